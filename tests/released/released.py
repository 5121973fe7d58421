#!/usr/bin/env python3
"""Checks that a binary keeps the promises of the releases whose fixtures are in this folder.

    released.py /path/to/apelora [FOLDER]...       check; exit 0 only if everything holds
    released.py /path/to/apelora --record FOLDER   write answers.jsonl, names.txt and openapi.json for its database.sql

For each release: `db upgrade` opens its database; the server and the commands give the recorded answers (added
fields are allowed); and each command, flag, setting, route, policy rule and metric is still offered.
An intended difference goes into FOLDER/accepted.txt: a regular expression a line, after a comment that says why.
"""

import csv
import http.client
import io
import json
import os
import re
import socket
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
# A request or a command, as one line of answers.jsonl has it.
Question = dict[str, Any]
# Compared by type only: ages, wording for people, and the program's own version.
LOOSE = re.compile(
    r"(.*age_secs|last_online_secs|began_secs|ended_secs|lease_expires_in_secs|age_ms"
    r"|sentence|remedy|error_message|version|max_version|api_max_version|microversion)$"
)
UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?\+00:00")


def free_port() -> int:
    """Any free loopback port, or one of PORTS=FIRST-LAST."""
    first, _, last = os.environ.get("PORTS", "0-0").partition("-")
    for port in range(int(first), int(last) + 1):
        with socket.socket() as s:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                s.bind(("127.0.0.1", port))
                return int(s.getsockname()[1])
            except OSError:
                continue
    raise Broken("no free port")


class Broken(Exception):
    """The check could not be carried out."""


class Rig:
    """The binary, with a copy of a release's database in a temporary folder."""

    def __init__(self, binary: str, folder: str | Path) -> None:
        self.binary, self.folder = binary, Path(folder)
        self.processes: list[subprocess.Popen[bytes]] = []
        self.env = {k: v for k, v in os.environ.items() if not k.startswith(("APELORA_", "OS_"))}
        self.env.update(APELORA_DATABASE_URL="sqlite://released.db", APELORA_HOST="released")

    def run(self, *args: str, input: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [self.binary, *args], cwd=self.folder, env=self.env, input=input, capture_output=True, text=True, timeout=20
        )

    def start(self, args: list[str], listen: str, **env: str) -> int:
        port, log = free_port(), self.folder / f"{args[0]}.log"
        with log.open("w") as output:
            process = subprocess.Popen(
                [self.binary, *args],
                cwd=self.folder,
                stdout=output,
                stderr=subprocess.STDOUT,
                env={**self.env, listen: f"127.0.0.1:{port}", **env},
            )
        self.processes.append(process)
        end = time.monotonic() + 15
        while process.poll() is None and time.monotonic() < end:
            try:
                request(port, "GET", "/healthz")
                return port
            except OSError:
                time.sleep(0.05)
        raise Broken(f"`apelora {args[0]}` does not start: {log.read_text()[-400:]}")

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def load(self, dump: Path) -> None:
        """Loads the dump, and moves the leader's last report to the present, so that it counts as current."""
        db = sqlite3.connect(self.folder / "released.db")
        db.executescript(dump.read_text(encoding="utf-8"))
        shift = int(time.time() * 1e6) - db.execute("SELECT at FROM apelora_leader_status").fetchone()[0]
        db.execute("UPDATE apelora_leader_status SET at = at + ?", [shift])
        db.execute("UPDATE apelora_leader_lease SET expires_at = expires_at + ? + 60000000", [shift])
        if db.execute("SELECT 1 FROM sqlite_master WHERE name = 'apelora_member_state'").fetchone():
            db.execute(
                "UPDATE apelora_member_state SET began_at = began_at + ?, ended_at = ended_at + ?", [shift, shift]
            )
        db.commit()
        db.close()
        done = self.run("db", "upgrade")
        if done.returncode:
            raise Broken(f"`db upgrade` exits with {done.returncode}: {done.stderr[-400:]}")
        self.port = self.start(["server"], "APELORA_LISTEN")
        self.url = self.env["APELORA_ENDPOINT"] = f"http://127.0.0.1:{self.port}"

    def answer(self, question: Question) -> dict[str, Any]:
        """Asks one question: `METHOD PATH [VERSION]` or a command. After a write, new ids and times are masked."""
        if "command" in question:
            done = self.run(*question["command"], input=question.get("input", ""))
            status, text = done.returncode, done.stdout
        else:
            method, path, *version = question["request"].split()
            status, text = request(self.port, method, path, question.get("body"), *version)
        text = text.replace(self.url, "http://SERVER").replace(self.url[7:], "SERVER")
        if question.get("after_write"):
            text = TIME.sub("TIME", UUID.sub("UUID", text))
        try:
            return {"status": status, "json": keyed(json.loads(text))}
        except ValueError:
            try:
                return {"status": status, "json": [keyed(json.loads(line)) for line in text.splitlines()]}
            except ValueError:
                # CSV may get new columns. Other text is for people.
                return {"status": status, "json": rows(text) if "csv" in str(question) else None}


def rows(text: str) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(text)))


def request(port: int, method: str, path: str, body: Any = None, version: str = "1.116") -> tuple[int, str]:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=15)
    headers = {"X-OpenStack-Ironic-API-Version": version, **({"Content-Type": "application/json"} if body else {})}
    try:
        connection.request(method, path, json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def keyed(value: Any) -> Any:
    """Turns the lists of guards and of settings into objects, so that new ones count as added fields."""
    if isinstance(value, dict):
        return {k: keyed(v) for k, v in value.items()}
    if not isinstance(value, list):
        return value
    if value and all(isinstance(v, dict) and "guard" in v for v in value):
        return {v["guard"]: keyed(v) for v in value}
    if value and all(isinstance(v, dict) and "name" in v and "source" in v for v in value):
        return {v["name"]: v for v in value}
    return [keyed(v) for v in value]


def kind(value: Any) -> str:
    return "number" if type(value) in (int, float) else type(value).__name__


def short(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)[:100]


def differences(old: Any, new: Any, where: str) -> Iterator[str]:
    if kind(old) != kind(new):
        yield f"{where}: was {short(old)}, is {short(new)}"
    elif isinstance(old, dict):
        for key, value in old.items():
            if key not in new:
                yield f"{where}.{key}: is gone"
            elif not (LOOSE.match(key) and kind(value) == kind(new[key]) and ".extra" not in where):
                yield from differences(value, new[key], f"{where}.{key}")
    elif isinstance(old, list):
        if len(old) != len(new):
            yield f"{where}: had {len(old)} elements, has {len(new)}"
        else:
            for i, (old_item, new_item) in enumerate(zip(old, new, strict=True)):
                yield from differences(old_item, new_item, f"{where}[{i}]")
    elif old != new:
        yield f"{where}: was {short(old)}, is {short(new)}"


def questions(rig: Rig) -> list[Question]:
    """The questions for a new fixture. Those that need a current leader report come first, writes last."""

    def get(path: str) -> Any:
        return json.loads(request(rig.port, "GET", path)[1])

    paths = get("/openapi.json")["paths"]
    members = [m["name"] for m in get("/apelora/v1/members")["members"]]
    nodes = get("/v1/nodes")["nodes"]
    reads = ["/apelora/v1/members", "/apelora/v1/settings"]
    reads += [f"/apelora/v1/members/{m}{tail}" for m in members for tail in ("", "/explain")]
    reads += [p for p in ("/apelora/v1/member-states", "/apelora/v1") if p in paths]
    commands = ["member list", "settings show"] + [
        f"{verb} {m}" for m in members[-2:] for verb in ("member show", "fence explain")
    ]
    asked: list[Question] = [{"request": f"GET {path}"} for path in reads]
    asked += [{"command": (c + " --format json").split()} for c in commands]

    reads = [
        "/",
        "/v1",
        "/v1/drivers",
        "/v1/nodes/detail",
        "/v1/nodes 1.1",
        "/v1/nodes/rich 1.50",
        "/v1/nodes/rich/states",
        "/v1/nodes?limit=3&sort_key=name&sort_dir=desc",
        "/v1/nodes?maintenance=true&fields=name,maintenance_reason,fault",
        "/v1/nodes?owner=finance",
        "/v1/nodes/nope",
        "/v1/nodes/rich/maintenance 1.115",
        "/v1/nodes?limit=x",
        "/apelora/v1/members/nope",
        "/apelora/v1/maintenance",
        "/apelora/v1/maintenance?stale=true",
        "/apelora/v1/maintenance?limit=2",
        "/apelora/v1/fence/records",
        "/apelora/v1/audit",
        "/apelora/v1/audit?format=csv&limit=12",
        "/apelora/v1/audit?format=jsonl&node=deleted",
        "/apelora/v1/audit?action=cluster.member.fenced&outcome=success",
        "/apelora/v1/audit?sort_dir=desc&limit=2",
    ]
    reads += [f"/v1/nodes/{n['uuid']}/{tail}" for n in nodes for tail in ("maintenance", "history?detail=true")]
    reads += [f"/apelora/v1/fence/records/{r['id']}" for r in get("/apelora/v1/fence/records")["records"]]
    entry = get("/v1/nodes/rich/maintenance")["maintenance"][0]["uuid"]
    reads += [
        f"/v1/nodes/rich/maintenance/{entry}",
        f"/v1/nodes/rich/history/{get('/v1/nodes/rich/history')['history'][0]['uuid']}",
    ]
    reads += ["/apelora/v1/nodes/rich/release-check"] if "/apelora/v1/nodes/{node_ident}/release-check" in paths else []
    commands = [
        "version",
        "node list",
        "node show rich",
        "node show nope",
        "node maintenance list rich",
        "history list rich",
        "node maintenance list --all-nodes",
        "audit list --node deleted",
        "node maintenance add rich --type legacy",
        "node show",
        f"member confirm-off {members[0]} --reason x",
        "policy check",
        "policy check baremetal:node:maintenance:add --role member --project p --owner p",
        "policy check baremetal:node:maintenance:add --role reader --project p --owner p",
    ]
    asked += [{"request": f"GET {path}"} for path in reads]
    asked += [{"command": (c + " --format json").split()} for c in commands]
    worlds = [rig.run("fence", "explain", members[-1], "--world").stdout]
    worlds += [
        json.dumps(r["evidence"]["world"]) for r in get("/apelora/v1/audit")["audit"] if "world" in r["evidence"]
    ]
    asked += [{"command": ["fence", "replay"], "input": world} for world in dict.fromkeys(worlds)]

    writes: list[Question] = [
        {"request": "POST /v1/nodes", "body": {"driver": "fake-hardware", "name": "later"}},
        {
            "request": "POST /v1/nodes/later/maintenance",
            "body": {"type": "operator_hold", "reason": "r", "extra": {"a": 1}},
        },
        {"request": "POST /v1/nodes/later/maintenance", "body": {"type": "operator_hold", "reason": "twice"}},
        {"request": "PUT /v1/nodes/later/maintenance", "body": {"reason": "flag"}},
        {"request": "PATCH /v1/nodes/later", "body": [{"op": "add", "path": "/extra/a", "value": 1}]},
        {"request": "DELETE /v1/nodes/later/maintenance 1.115"},
        {"request": f"POST /apelora/v1/members/{members[1]}/trust", "body": {"reason": "checked"}},
        {
            "request": f"POST /apelora/v1/members/{members[1]}/confirm-off",
            "body": {"member": members[1], "incarnation": 1, "reason": "it runs"},
        },
    ]
    commands = [
        "node maintenance add later --type hardware_failure --reason r",
        "node maintenance add later --type hardware_failure --reason r",
        "node maintenance add later --type hardware_failure --reason another",
        "node maintenance remove later --all",
        f"node maintenance remove rich {entry}",
        f"node maintenance remove rich {entry}",
        "node maintenance set later --reason r",
        "node maintenance unset later",
        "node set later --extra b=2",
        "node delete later",
        "node create --driver ipmi --name last",
    ]
    writes += [{"command": (c + " --format json").split()} for c in commands]
    writes += [
        {"request": "GET /apelora/v1/audit?node=later"},
        {"request": "GET /v1/nodes/rich?fields=maintenance,maintenance_reason"},
    ]
    return asked + [{**w, "after_write": True} for w in writes]


def names(rig: Rig) -> set[str]:
    """Everything that the binary offers by name, one line for each."""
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


def title(question: Question) -> str:
    return question.get("request") or "apelora " + " ".join(question["command"])


def check(rig: Rig, release: Path) -> list[str]:
    rig.load(release / "database.sql")
    recorded = [json.loads(line) for line in (release / "answers.jsonl").read_text(encoding="utf-8").splitlines()]
    problems = [d for q in recorded for d in differences(q["answer"], rig.answer(q), title(q) + " ")]
    promised = (release / "names.txt").read_text().splitlines()
    if not recorded or not promised:
        raise Broken("the fixture is empty")
    problems += [f"no longer offered: {name}" for name in sorted(set(promised) - names(rig))]
    accepted = release / "accepted.txt"
    patterns = (
        [p for p in accepted.read_text().splitlines() if p and not p.startswith("#")] if accepted.exists() else []
    )
    left = [p for p in problems if not any(re.search(pattern, p) for pattern in patterns)]
    checked = f"{len(recorded)} answers, {len(promised)} names"
    print(f"{release.name}: {checked}; {len(left)} broken, {len(problems) - len(left)} accepted")
    return left


def record(rig: Rig, release: Path) -> list[str]:
    rig.load(release / "database.sql")
    lines = [json.dumps({**q, "answer": rig.answer(q)}, ensure_ascii=False) + "\n" for q in questions(rig)]
    (release / "answers.jsonl").write_text("".join(lines), encoding="utf-8")
    (release / "names.txt").write_text("".join(name + "\n" for name in sorted(names(rig))))
    (release / "openapi.json").write_text(request(rig.port, "GET", "/openapi.json")[1], encoding="utf-8")
    return []


def all_releases() -> list[Path]:
    return sorted(dump.parent for dump in HERE.glob("*/database.sql"))


def main(args: list[str]) -> int:
    if not args:
        sys.exit(__doc__)
    binary, action = os.path.abspath(args[0]), record if args[1:2] == ["--record"] else check
    releases = [Path(a).resolve() for a in args[1:] if a != "--record"]
    if action is check and not releases:
        releases = all_releases()
    failed = not releases
    for release in releases:
        with tempfile.TemporaryDirectory(prefix="apelora-released-") as folder:
            rig = Rig(binary, folder)
            try:
                problems = action(rig, release)
            except (Broken, OSError, ValueError, subprocess.TimeoutExpired) as error:
                problems = [f"{type(error).__name__}: {error}"]
            finally:
                rig.close()
        for problem in problems:
            print(f"BROKEN {release.name}: {problem}")
        failed |= bool(problems)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
