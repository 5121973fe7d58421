"""Runs the commands that need an Incus cluster against the binary's own demo. Only for the namespaces of hosts.py."""

import gzip
import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from hosts_answers import Done, answer, repeat, run
from hosts_configuration import ROOT, SERVICE, Host, succeeds
from rig import PATIENCE, Broken, Question

# Releases since 0.3.0 have this backup of s1's database.
BACKUP = "hosts-backup.db.gz"
DEMO_MEMBERS = 4


def start_demo(work: Path) -> dict[str, str]:
    """Starts the demo, waits until all its servers are protected, and returns its worker's environment."""
    binary, home, log = work / "bin/apelora", work / "demo", work / "demo.log"
    home.mkdir()
    with log.open("w") as output:
        env = dict.fromkeys(("HOME", "TMPDIR", "APELORA_INSTALL_ROOT"), str(home))
        demo = subprocess.Popen([binary, "demo", "--listen", "127.0.0.1:6400"], env=env, stdout=output, stderr=output)
    end = time.monotonic() + PATIENCE
    while demo.poll() is None and time.monotonic() < end:
        for file in home.glob("*/worker.env"):
            env = dict(re.findall(r"^(\w+)=(.*)\n", file.read_text(), re.M))
            # The demo may still be writing the file, which ends with the BMC passwords.
            if f"APELORA_BMC_SECRET_S{DEMO_MEMBERS}" in env:
                repeat(lambda env=env: run([binary, "status", "--format", "json"], env), is_protected, "the demo")
                return env
        time.sleep(0.2)
    raise Broken(f"the demo does not start: {log.read_text()[-400:]}")


def is_protected(status: Done) -> bool:
    return bool(status.stdout) and json.loads(status.stdout).get("protected") == DEMO_MEMBERS


def planned_work(work: Path, env: dict[str, str]) -> Iterator[Question]:
    """Starts and stops planned maintenance: on two servers at once, with evacuation, and on an unknown server."""
    for arguments in [
        "start s2 --reason r",
        "start s1 --reason r",
        "stop s1",
        "stop s2",
        "stop s2",
        "start s2 --reason r --evacuate",
        "stop s2",
        "start s9 --reason r",
    ]:
        done = run([work / "bin/apelora", "member", "work", *arguments.split(), "--format", "json"], env)
        title = f"apelora member work {arguments} on the demo"
        line = answer(title, done.returncode, done.stdout, ["node", "entry", "since"])
        # Lock ids, the wording of objections and the demo's set of instances are not stable.
        result = line["answer"]["json"] or {}
        for key, value in result.items():
            if key in ("released", "objections"):
                result[key] = len(value)
            elif key == "instances" and value:
                result[key] = value[:1]
        if result:
            result.setdefault("instances", None)
        yield line


def replacement_host(work: Path, lost: dict[str, Any], demo: dict[str, str]) -> Host:
    """Returns a freshly installed host, with the lost host's /etc/apelora in /root/copy, pointed at the demo."""
    empty = ["etc/apelora/server.env", "etc/apelora/worker.env", "var/lib/apelora/apelora.db"]
    files = {place: lost[place] for place in ("etc/passwd", "etc/group")}
    files |= {place: {**lost[place], "text": ""} for place in empty}
    settings = 'host = "s3"\nlisten = "127.0.0.1:6387"\n'
    files["etc/apelora/apelora.toml"] = {"text": settings, "owner": [0, SERVICE], "mode": "640"}
    host = Host(work, "s3", files)
    (host.folder / "var/lib/apelora-agent").mkdir()

    copy = {Path(place).name: file["text"] for place, file in lost.items() if place.startswith("etc/apelora/")}
    url = f'incus_url = "{demo["APELORA_INCUS_URL"]}"'
    copy["apelora.toml"] = re.sub("^incus_url = .*", url, copy["apelora.toml"], flags=re.M)
    copy["incus-client.crt"] = Path(demo["APELORA_INCUS_CLIENT_CERT"]).read_text()
    copy["incus-client.key"] = Path(demo["APELORA_INCUS_CLIENT_KEY"]).read_text()
    copy["incus-cluster.crt"] = Path(demo["APELORA_INCUS_SERVER_CERT"]).read_text()
    (host.folder / "root/copy").mkdir()
    for name, text in copy.items():
        (host.folder / "root/copy" / name).write_text(text)
    return host


def restore(work: Path, host: Host, backup: Path) -> Iterator[Question]:
    """Restores the installation on `host`. It is refused until s1 is declared lost, and can then be repeated."""
    # `setup` needs units that have a state, and a running agent.
    script = Path(__file__).with_name("hosts_systemctl.py").read_text()
    (work / "bin/systemctl").write_text(f"#!{sys.executable}\n{script}")
    (host.folder / "root/backup.db").write_bytes(gzip.decompress(backup.read_bytes()))
    command = f"setup --yes --address 127.0.0.3 --restore {ROOT}/root/copy --backup {ROOT}/root/backup.db"
    yield host.ask(command)
    for options in ("--ended s1=12345678", "--lost s1 --dry-run", "--lost s1", "--lost s1"):
        yield host.ask(f"{command} {options}")
    yield host.settled()
    shown = host.ask("config show --format json")
    # The demo listens on random ports.
    if url := (shown["answer"]["json"] or {}).get("parts", {}).get("setting/incus_url"):
        url["value"] = None
    yield shown
    yield host.ask("user list --format json")
    yield host.read("bmc-passwords.json")
    host.start(f"server --config {ROOT}/etc/apelora/apelora.toml")
    yield host.ask("audit list --format json", "seq", "uuid", "at", "evidence", "summary", until=succeeds)


def planned_work_and_restore(work: Path, lost: dict[str, Any], backup: Path) -> Iterator[Question]:
    """The restore comes last, because it revokes the Incus certificate that the demo's worker uses."""
    demo = start_demo(work)
    yield from planned_work(work, demo)
    yield from restore(work, replacement_host(work, lost, demo), backup)
