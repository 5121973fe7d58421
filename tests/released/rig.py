"""Runs a binary on a copy of a release's database, and asks it questions."""

import base64
import csv
import gzip
import http.client
import io
import json
import os
import re
import socket
import sqlite3
import subprocess
import time
from collections.abc import Container
from pathlib import Path
from typing import Any

from compare import keyed, parse
from receiver import Receiver

# A request or a command, as one line of answers.jsonl has it.
Question = dict[str, Any]
# The seconds after which a step counts as hung.
PATIENCE = 180
# Releases since 0.3.0 have this second dump.
OUTAGE_DUMP = "during-outage.sql.gz"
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
        # The ports of the servers on other copies of the data, by the names of the copies.
        self.others: dict[str, int] = {}
        # The ports that the recorded data names.
        self.recorded_ports: set[int] = set()
        # The monotonic time of the last `refresh`, by database name.
        self.refreshed: dict[str, float] = {}

    def run(self, *args: str, input: str = "", **more: str) -> subprocess.CompletedProcess[str]:
        env = self.env | more
        return subprocess.run(
            [self.binary, *args],
            cwd=self.folder,
            env=env,
            input=input,
            capture_output=True,
            text=True,
            timeout=PATIENCE,
        )

    def start(self, args: list[str], listen: str, **env: str) -> int:
        port = self.new_port()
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
        end = time.monotonic() + PATIENCE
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

    def new_port(self) -> int:
        """A free port that the data does not name, because the rig's own ports are masked in the answers."""
        while (port := free_port({*self.closed, *self.recorded_ports})) in self.recorded_ports:
            pass
        return port

    def closed_port(self) -> int:
        """Reserves a port that takes no connection."""
        port, bound = self.new_port(), socket.socket()
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind(("127.0.0.1", port))
        self.closed[port] = bound
        return port

    def refresh(self, database: str = "released") -> None:
        """Moves the leader's last report to the present, so that it counts as current."""
        db = sqlite3.connect(self.folder / f"{database}.db", timeout=PATIENCE)
        shift = int(time.time() * 1e6) - db.execute("SELECT at FROM apelora_leader_status").fetchone()[0]
        for (table,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
            for column in RECENT.get(table, []):
                db.execute(f"UPDATE {table} SET {column} = {column} + ?", [shift])
        db.commit()
        db.close()
        self.refreshed[database] = time.monotonic()

    def load(self, release: Path) -> None:
        """Loads a release's database and files, with addresses that lead only to this process."""
        self.release = release
        if (release / "backup.db.gz").exists():
            (self.folder / "backup.db").write_bytes(gzip.decompress((release / "backup.db.gz").read_bytes()))
            (self.folder / "backup.db.sha256").write_bytes((release / "backup.db.sha256").read_bytes())
        dump = (release / "database.sql").read_text(encoding="utf-8")
        self.recorded_ports = set(map(int, re.findall(r"127\.0\.0\.1:([1-9]\d*)", dump)))
        if ":RECEIVER" in dump:
            self.receiver = Receiver(free_port())
            dump = dump.replace(":RECEIVER", f":{self.receiver.server_port}")
            # No target is due before it is tested.
            dump += f"UPDATE apelora_target SET due_at = {int((time.time() + 1800) * 1e6)};"
            if "is_pause_asked" in dump:
                dump += "UPDATE apelora_target SET pause = 1800000000, is_pause_asked = 1;"
        for file in (release / name for name in ("users", "bmc.json", "bmc-passwords.json")):
            if file.exists():
                copy = self.folder / file.name
                copy.write_text(re.sub(":CLOSED", lambda _: f":{self.closed_port()}", file.read_text()))
                copy.chmod(0o600)
        db = sqlite3.connect(self.folder / "released.db")
        db.executescript(dump + "UPDATE apelora_leader_lease SET expires_at = expires_at + 60000000;")
        db.close()
        self.refresh()
        self.upgrade("released")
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

    def upgrade(self, database: str) -> None:
        done = self.run("db", "upgrade", APELORA_DATABASE_URL=f"sqlite://{database}.db")
        if done.returncode:
            raise Broken(f"`db upgrade` exits with {done.returncode}: {done.stderr[-400:]}")

    def load_recent(self) -> None:
        """Makes a copy without targets whose outages have just happened: availability counts back from today."""
        db = sqlite3.connect(self.folder / "recent.db")
        db.executescript((self.release / "database.sql").read_text(encoding="utf-8"))
        self.moved_to = int(time.time())
        shift = self.moved_to - db.execute("SELECT at FROM apelora_leader_status").fetchone()[0] // 10**6
        db.create_function("moved", 1, lambda text: re.sub(r"\b\d{10}\b", lambda at: str(int(at[0]) + shift), text))
        db.executescript(f"""
            DELETE FROM apelora_outbox;
            DELETE FROM apelora_target;
            UPDATE apelora_leader_status SET outages = moved(outages), at = at + {shift * 10**6};
            UPDATE apelora_audit SET evidence = moved(evidence), at = datetime(at, '{shift} seconds') || '.000000'
            WHERE action IN (
                'cluster.incident.ended', 'cluster.downtime.ended', 'cluster.watch.resumed', 'cluster.outage.ended'
            );
        """)
        db.close()
        self.upgrade("recent")

    def load_outage(self) -> None:
        """Loads the dump that was taken while the whole cluster was unreachable, without its notification targets."""
        db = sqlite3.connect(self.folder / "outage.db")
        with gzip.open(self.release / OUTAGE_DUMP, "rt", encoding="utf-8") as dump:
            db.executescript(dump.read())
        db.executescript("""
            DELETE FROM apelora_outbox;
            DELETE FROM apelora_target;
            UPDATE apelora_leader_lease SET expires_at = expires_at + 60000000;
        """)
        db.close()
        self.refresh("outage")
        self.upgrade("outage")

    def slack(self, question: Question) -> float:
        """By how much the seconds in the answer just given may differ. An open outage grows while the check runs."""
        return question["slack"] + time.time() - self.moved_to if "slack" in question else 0

    def port_for(self, question: Question) -> int:
        """A `database` has a server of its own: `recent`, `outage`, or one that an earlier question has restored."""
        name = question.get("database")
        if not name:
            return self.accounts_port if "user" in question else self.port
        if name not in self.others:
            if name == "recent":
                self.load_recent()
            elif name == "outage":
                self.load_outage()
            self.others[name] = self.start(["server"], "APELORA_LISTEN", APELORA_DATABASE_URL=f"sqlite://{name}.db")
        return self.others[name]

    def ask(self, question: Question) -> tuple[int, str]:
        """Makes a request (`METHOD PATH [VERSION]`), runs a command, or waits for a message. A `user` logs in."""
        user = question.get("user", "")
        port = self.port_for(question)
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
        """Asks one question. After a write, new ids and times are masked. The keys in `loose` are left out.

        With `columns`, the answer is that many leading names of the CSV header.
        """
        self.port_for(question)
        for database, refreshed in self.refreshed.items():
            if time.monotonic() - refreshed > 5:
                self.refresh(database)
        status, text = self.ask(question)
        text = re.sub(r"127\.0\.0\.1:(\d+)", lambda found: "BMC" if int(found[1]) in self.closed else found[0], text)
        text = text.replace(f"127.0.0.1:{self.port_for(question)}", self.url[7:])
        text = text.replace(str(self.folder.resolve()), "FOLDER")
        text = text.replace(self.url, "http://SERVER").replace(self.url[7:], "SERVER")
        if question.get("after_write"):
            text = TIME.sub("TIME", UUID.sub("UUID", text))
        if "columns" in question:
            header = next(csv.reader(io.StringIO(text)), None)
            return {"status": status, "json": header and header[: question["columns"]]}
        try:
            return {"status": status, "json": parse(text, question.get("loose", []))}
        except ValueError:
            try:
                return {"status": status, "json": [keyed(json.loads(line)) for line in text.splitlines()]}
            except ValueError:
                # CSV may get new columns. Other text is for people.
                return {"status": status, "json": rows(text, "slack" in question) if "csv" in str(question) else None}


def rows(text: str, parse_seconds: bool) -> list[dict[str, Any]]:
    """Parses CSV. With `parse_seconds`, durations become numbers, so that they can be compared with a tolerance."""
    table: list[dict[str, Any]] = list(csv.DictReader(io.StringIO(text)))
    if parse_seconds:
        for row in table:
            row.update({key: int(cell) for key, cell in row.items() if key.endswith("_secs") and cell.isdigit()})
    return table


def request(
    port: int, method: str, path: str, body: Any = None, version: str = "1.116", user: str = ""
) -> tuple[int, str]:
    """`version` is a microversion, or `typed-1.1` for that version of the maintenance API."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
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
