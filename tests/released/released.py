#!/usr/bin/env python3
"""Checks that a binary keeps the promises of the releases whose fixtures are in this folder.

    released.py /path/to/apelora [FOLDER]...       check; exit 0 only if everything holds
    released.py /path/to/apelora --record FOLDER   write answers.jsonl, names.txt and openapi.json for its database.sql

For each release: `db upgrade` opens its database; the server and the commands give the recorded answers (added
fields are allowed); and each command, flag, setting, route, policy rule and metric is still offered. If the folder has
them, its accounts keep their roles, its BMC map is read, and its waiting message is delivered.
An intended difference goes into FOLDER/accepted.txt: a regular expression a line, after a comment that says why.
"""

import base64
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
from collections.abc import Callable, Container, Iterator
from pathlib import Path
from typing import Any

from receiver import Receiver

HERE = Path(__file__).resolve().parent
# A request or a command, as one line of answers.jsonl has it.
Question = dict[str, Any]
# Compared by type only: ages, wording for people, and the program's own version.
LOOSE = re.compile(
    r"(.*age_secs|last_online_secs|began_secs|ended_secs|lease_expires_in_secs|age_ms"
    r"|sentence|remedy|headline|waiting|error_message|version|max_version|api_max_version|microversion)$"
)
UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
# Planned windows lie in 2099, and their times are compared.
TIME = re.compile(r"(?!2099)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?\+00:00")
# The columns that say how recent the leader's report is.
RECENT = {
    "apelora_leader_status": ["at"],
    "apelora_leader_lease": ["expires_at"],
    "apelora_member_state": ["began_at", "ended_at"],
    "apelora_worker": ["at"],
    "apelora_outbox": ["at"],
}


def free_port(taken: Container[int] = ()) -> int:
    """Any free loopback port, or one of PORTS=FIRST-LAST."""
    first, _, last = os.environ.get("PORTS", "0-0").partition("-")
    for port in (p for p in range(int(first), int(last) + 1) if p not in taken):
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
        self.env = {k: v for k, v in os.environ.items() if not k.startswith(("APELORA_", "OS_", "XDG_"))}
        self.env.update(APELORA_DATABASE_URL="sqlite://released.db", APELORA_HOST="released", HOME=str(folder))
        # This host's installation must not count. The first releases refuse the variable.
        if b"APELORA_INSTALL_ROOT" in Path(binary).read_bytes():
            self.env["APELORA_INSTALL_ROOT"] = str(folder)
        self.receiver: Receiver | None = None
        # The port of the server that has accounts, if the release has any.
        self.accounts_port = 0
        # The sockets that stand for BMCs, by their ports.
        self.closed: dict[int, socket.socket] = {}

    def run(self, *args: str, input: str = "", **more: str) -> subprocess.CompletedProcess[str]:
        env = self.env | more
        return subprocess.run(
            [self.binary, *args], cwd=self.folder, env=env, input=input, capture_output=True, text=True, timeout=20
        )

    def start(self, args: list[str], listen: str, **env: str) -> int:
        port = free_port(self.closed)
        log = self.folder / f"{args[0]}-{port}.log"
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
        for bound in self.closed.values():
            bound.close()
        if self.receiver:
            self.receiver.close()

    def closed_port(self) -> int:
        """Reserves a port that takes no connection."""
        port, bound = free_port(self.closed), socket.socket()
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind(("127.0.0.1", port))
        self.closed[port] = bound
        return port

    def refresh(self) -> None:
        """Moves the leader's last report to the present, so that it counts as current."""
        db = sqlite3.connect(self.folder / "released.db", timeout=15)
        shift = int(time.time() * 1e6) - db.execute("SELECT at FROM apelora_leader_status").fetchone()[0]
        for (table,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
            for column in RECENT.get(table, []):
                db.execute(f"UPDATE {table} SET {column} = {column} + ?", [shift])
        db.commit()
        db.close()
        self.refreshed = time.monotonic()

    def load(self, release: Path) -> None:
        """Loads a release's database and files, with addresses that lead only to this process."""
        dump = (release / "database.sql").read_text(encoding="utf-8")
        if ":RECEIVER" in dump:
            self.receiver = Receiver(free_port())
            dump = dump.replace(":RECEIVER", f":{self.receiver.server_port}")
            # No target is due before it is tested.
            dump += f"UPDATE apelora_target SET due_at = {int((time.time() + 1800) * 1e6)};"
        for file in (release / name for name in ("users", "bmc.json", "bmc-passwords.json")):
            if file.exists():
                copy = self.folder / file.name
                copy.write_text(re.sub(":CLOSED", lambda _: f":{self.closed_port()}", file.read_text()))
                copy.chmod(0o600)
        db = sqlite3.connect(self.folder / "released.db")
        db.executescript(dump + "UPDATE apelora_leader_lease SET expires_at = expires_at + 60000000;")
        db.close()
        self.refresh()
        done = self.run("db", "upgrade")
        if done.returncode:
            raise Broken(f"`db upgrade` exits with {done.returncode}: {done.stderr[-400:]}")
        self.port = self.start(["server"], "APELORA_LISTEN")
        self.url = self.env["APELORA_ENDPOINT"] = f"http://127.0.0.1:{self.port}"
        if (release / "users").exists():
            self.accounts_port = self.start(
                ["server"],
                "APELORA_LISTEN",
                APELORA_AUTH_STRATEGY="http_basic",
                APELORA_HTTP_BASIC_USER_FILE="users",
                APELORA_MACHINE_ACCOUNTS="robot",
            )

    def ask(self, question: Question) -> tuple[int, str]:
        """Makes a request (`METHOD PATH [VERSION]`), runs a command, or waits for a message. A `user` logs in."""
        user = question.get("user", "")
        port = self.accounts_port if user else self.port
        if "received" in question:
            assert self.receiver, "this release has no targets"
            return self.receiver.wait_for(question["received"])
        if "request" in question:
            method, path, *version = question["request"].split()
            return request(port, method, path, question.get("body"), *version, user=user)
        env = {"APELORA_ENDPOINT": f"http://127.0.0.1:{port}"}
        if user:
            env |= {"OS_AUTH_TYPE": "http_basic", "OS_USERNAME": user, "OS_PASSWORD": f"password-of-{user}"}
            env["OS_ENDPOINT"] = env["APELORA_ENDPOINT"]
        done = self.run(*question["command"], input=question.get("input", ""), **env)
        return done.returncode, done.stdout

    def answer(self, question: Question) -> dict[str, Any]:
        """Asks one question. After a write, new ids and times are masked. The keys in `loose` are left out."""
        if time.monotonic() - self.refreshed > 5:
            self.refresh()
        status, text = self.ask(question)

        def without_loose(value: dict[str, Any]) -> dict[str, Any]:
            return {k: v for k, v in value.items() if k not in question.get("loose", [])}

        text = re.sub(r"127\.0\.0\.1:(\d+)", lambda found: "BMC" if int(found[1]) in self.closed else found[0], text)
        if self.accounts_port:
            text = text.replace(f"127.0.0.1:{self.accounts_port}", self.url[7:])
        text = text.replace(self.url, "http://SERVER").replace(self.url[7:], "SERVER")
        if question.get("after_write"):
            text = TIME.sub("TIME", UUID.sub("UUID", text))
        try:
            return {"status": status, "json": keyed(json.loads(text, object_hook=without_loose))}
        except ValueError:
            try:
                return {"status": status, "json": [keyed(json.loads(line)) for line in text.splitlines()]}
            except ValueError:
                # CSV may get new columns. Other text is for people.
                return {"status": status, "json": rows(text) if "csv" in str(question) else None}


def rows(text: str) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(text)))


def request(
    port: int, method: str, path: str, body: Any = None, version: str = "1.116", user: str = ""
) -> tuple[int, str]:
    """`version` is a microversion, or `typed-1.1` for that version of the maintenance API."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=15)
    headers = {"X-OpenStack-Ironic-API-Version": version}
    if version.startswith("typed-"):
        headers = {"OpenStack-API-Version": f"baremetal 1.109, baremetal-maintenance {version.removeprefix('typed-')}"}
    if body is not None:
        headers["Content-Type"] = "application/json"
    if user:
        headers["Authorization"] = "Basic " + base64.b64encode(f"{user}:password-of-{user}".encode()).decode()
    try:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def keyed(value: Any) -> Any:
    """Turns the lists of guards, settings and findings into objects, so that new ones count as added fields."""
    if isinstance(value, dict):
        return {k: keyed(v) for k, v in value.items()}
    if not isinstance(value, list):
        return value
    if value and all(isinstance(v, dict) and "guard" in v for v in value):
        return {v["guard"]: keyed(v) for v in value}
    if value and all(isinstance(v, dict) and "name" in v and "source" in v for v in value):
        return {v["name"]: v for v in value}
    if value and all(isinstance(v, dict) and "code" in v and "members" in v for v in value):
        return {" ".join([v["code"], *v["members"]]): v for v in value}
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
    if rig.accounts_port:
        asked += reads_about_holds_and_targets(rig, get)
        writes += writes_by_accounts()
    return asked + [{**w, "after_write": True} for w in writes]


def json_command(text: str, **more: Any) -> Question:
    return {"command": (text + " --format json").split(), "loose": ["details"], **more}


def typed(text: str, **more: Any) -> Question:
    return {"request": text + " typed-1.1", **more}


def reads_about_holds_and_targets(rig: Rig, get: Callable[[str], Any]) -> list[Question]:
    """The reads for a release that has accounts: references, windows, the verdict, targets and the BMC map."""
    record = get("/apelora/v1/fence/records")["records"][0]["id"]
    # The server refuses an action that it does not know, and lists the others.
    actions = re.findall(r"[a-z]+(?:\.[a-z_]+)+", get("/apelora/v1/audit?action=zzzz")["error_message"])
    plain = ["status", "instances", "targets", f"fence/records/{record}/world"]
    plain += [f"audit?action={action}&from=2099-01-01" for action in actions]
    holds = [f"maintenance?{query}" for query in ("planned=true", "reference=CHG-1", "overdue=true")]
    holds += ["maintenance?author=otto&text=FAN", "audit?reference=CHG-5", "audit?type=legal_hold&format=csv"]
    holds += ["nodes/rich/gate-check?action=power", "nodes/booked/gate-check"]
    lists = ["instance list", "notify list", "node maintenance list --planned", "node maintenance list --overdue"]
    return [
        *({"request": f"GET /apelora/v1/{path}"} for path in plain),
        *(typed(f"GET /apelora/v1/{path}") for path in holds),
        typed("GET /v1/nodes/rich/maintenance"),
        typed("GET /v1/nodes/booked/maintenance?planned=true"),
        *map(json_command, ["status", *lists, "user list --http-basic-user-file users"]),
        json_command("db status", loose=["found", "wanted"]),
        json_command("bmc check --bmc-map bmc.json --incus-url unix:///dev/null/no.socket", loose=["took_ms"]),
        json_command(
            "node maintenance add --nodes-from - --type operator_hold --ref CHG-7 --dry-run",
            input="Rack;Node\r\n4;rich\r\n4;booked\r\n",
        ),
        {"command": ["fence", "replay"], "input": rig.run("fence", "world", record).stdout},
    ]


def writes_by_accounts() -> list[Question]:
    """Changes by each role, and the messages that follow."""

    def add(user: str, **fields: str) -> Question:
        body = {"type": "operator_hold", "reason": "r", **fields}
        return typed("POST /v1/nodes/last/maintenance", body=body, user=user)

    period = {"from": "2099-03-01T00:00:00Z", "until": "2099-03-02T00:00:00Z"}
    switches = [("otto", "enable"), ("robot", "enable"), ("ada", "disable"), ("ada", "enable")]
    changes = [
        ("robot", "remove --ref CHG-7"),
        ("ada", "remove --ref CHG-7"),
        ("otto", "remove --ref CHG-4"),
        ("ada", "remove --ref CASE-9"),
        ("ada", "remove --ref CASE-9 --note lifted"),
        ("otto", "add rich --type power_lock --reason longer"),
        ("otto", "add last booked --type scheduled_window --ref CHG-9 --from 2099-04-01T22:00Z --until 4h"),
    ]
    return [
        add("rita"),
        add("otto", reference="CHG-7"),
        add("otto", reference="CHG-7", reason="amended"),
        add("ada", reference="CHG-7"),
        add("otto", type="scheduled_window", reference="CHG-8", **period),
        add("otto", type="legal_hold"),
        add("nobody"),
        typed("DELETE /v1/nodes/last/maintenance", user="ada"),
        typed("DELETE /v1/nodes/last", user="ada"),
        typed("GET /v1/nodes/last/maintenance", user="rita"),
        typed("GET /apelora/v1/targets", user="rita"),
        typed("POST /v1/nodes", body={"driver": "fake-hardware"}, user="otto"),
        *(typed(f"POST /apelora/v1/{verb}", body={}, user=user) for user, verb in switches),
        *(json_command(f"node maintenance {text}", user=user) for user, text in changes),
        json_command("disable --reason again", user="ada"),
        json_command("notify test json", user="ada"),
        {"received": "its message waits"},
        json_command("notify test ntfy", user="ada"),
        {"received": '"topic"', "loose": ["title", "message"]},
        json_command("notify remove heartbeat", user="ada"),
    ]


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
    if "received" in question:
        return f"message {question['received']}"
    text = question.get("request") or "apelora " + " ".join(question["command"])
    return text + (f" as {question['user']}" if "user" in question else "")


def check(rig: Rig, release: Path) -> list[str]:
    rig.load(release)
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
    rig.load(release)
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
