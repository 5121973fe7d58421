"""Collects the names that a binary offers."""

import json
import re
import time

from rig import OUTAGE_DUMP, PATIENCE, Rig, request


def simulate_backup(rig: Rig) -> None:
    """Creates the marker of a successful backup, and waits until the server exports its age."""
    marker = rig.folder / "var/lib/apelora-backup/succeeded"
    marker.parent.mkdir(parents=True)
    marker.touch()
    end = time.monotonic() + PATIENCE
    while time.monotonic() < end and not re.search(
        "^apelora_backup_age", request(rig.port, "GET", "/metrics")[1], re.M
    ):
        time.sleep(0.2)


def names(rig: Rig) -> set[str]:
    """Everything that the binary offers by name, one line for each."""
    if (rig.release / OUTAGE_DUMP).exists():
        simulate_backup(rig)
    found: set[str] = set()
    waiting: list[list[str]] = [[]]
    while waiting:
        command = waiting.pop()
        text, name = rig.run(*command, "--help").stdout, " ".join(["apelora", *command])
        found.add(f"command {name}")
        listed = re.search(r"^Commands:\n((?:  .*\n)+)", text, re.M)
        waiting += [[*command, c] for c in re.findall(r"^  (\S+)", listed[1] if listed else "", re.M) if c != "help"]
        for letter, flag in re.findall(r"^ {2,6}(?:(-\w), )?(--[\w-]+)", text, re.M):
            found |= {f"flag {name} {f}" for f in (letter, flag) if f}
        found |= {f"variable {name} {v}" for v in re.findall(r"\[env: (APELORA_\w+)", text)}
        found |= {f"default {v}={d}" for d, v in re.findall(r"\[default: ([^\]]*)\] \[env: (APELORA_\w+)", text)}
    rig.run("package-files", "package")
    sample = rig.folder / "package" / "apelora.toml"
    found |= {
        f"setting {key}" for key in re.findall(r"^#?(\w+) = ", sample.read_text() if sample.exists() else "", re.M)
    }
    found |= {f"rule {rule}" for rule in re.findall(r'^"([^"]+)":', rig.run("policy", "sample").stdout, re.M)}
    for path, methods in json.loads(request(rig.port, "GET", "/openapi.json")[1])["paths"].items():
        for method, operation in methods.items():
            route = f"{method.upper()} {re.sub('{.*?}', '{}', path)}"
            found.add(f"route {route}")
            found |= {
                f"parameter {route} {p['name']}" for p in operation.get("parameters", []) if p.get("in") == "query"
            }
    ports = {"server": rig.port}
    # The worker gets a socket that does not exist, and the gateway this server: they reach nothing else.
    ports["worker"] = rig.start(
        ["worker", "--dry-run"],
        "APELORA_WORKER_LISTEN",
        APELORA_DATABASE_URL="sqlite://worker.db",
        APELORA_INCUS_URL=f"unix://{rig.folder}/no.socket",
    )
    if "command apelora gateway" in found:
        ports["gateway"] = rig.start(
            ["gateway"],
            "APELORA_GATEWAY_LISTEN",
            APELORA_GATEWAY_IRONIC_URL=rig.url,
            APELORA_GATEWAY_APELORA_URL=rig.url.replace("127.0.0.1", "localhost"),
        )
        request(ports["gateway"], "GET", "/v1")
    for process, port in ports.items():
        text = request(port, "GET", "/metrics")[1]
        found |= {f"metric {process} {n} {type_}" for n, type_ in re.findall(r"^# TYPE (\S+) (\S+)", text, re.M)}
        if process == "server":
            for n, labels in re.findall(r"^(\w+)\{(.*)\}", text, re.M):
                found |= {f"label {n} {label}" for label in re.findall(r'(\w+)="', labels)}
    return found
