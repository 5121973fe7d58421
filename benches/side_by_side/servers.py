"""Starts Ironic and Apelora, each on a durable database of its own with the same nodes."""

import contextlib
import os
import pathlib
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass

import harness
from databases import MariaDb, Sqlite
from fleet import Database, enrol
from processes import Program

ENGINES = {"sqlite": "SQLite", "mariadb": "MariaDB"}
INTERRUPTS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@dataclass(frozen=True)
class Side:
    name: str
    port: int
    program: Program
    database: Database

    def ask(self, status: int, method: str, path: str, body: object = None) -> harness.Answer:
        with contextlib.closing(harness.Api(self.port, harness.OLD)) as api:
            answer: harness.Answer = api.must(status, method, path, body)
            return answer


@dataclass(frozen=True)
class Pair:
    ironic: Side
    apelora: Side
    # It has the databases of both.
    mariadb: Program | None

    @property
    def programs(self) -> list[Program]:
        return [self.ironic.program, self.apelora.program, *([self.mariadb] if self.mariadb else [])]


class IronicDatabase(MariaDb):
    """A database as Ironic's installation guide makes it."""

    options = " CHARACTER SET utf8mb3"


@contextlib.contextmanager
def lab(script: str, folder: pathlib.Path, **environment: str) -> Iterator[str]:
    """Runs a server of tests/labs, and yields its URL."""
    path, log = harness.ROOT / "tests/labs" / script, folder.with_suffix(".log")

    def run(verb: str) -> None:
        # A file, because the server would keep a pipe open. A session of its own, which Ctrl-C does not reach.
        with interrupts_deferred(), log.open("ab") as out:
            done = subprocess.run(
                [path, verb, folder],
                env=os.environ | environment,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                start_new_session=True,
            )
        if done.returncode:
            raise AssertionError(f"{script} {verb}:\n{log.read_text()[-3000:]}")

    try:
        run("start")
        yield subprocess.check_output([path, "url", folder], text=True).strip()
    finally:
        run("stop")


@contextlib.contextmanager
def interrupts_deferred() -> Iterator[None]:
    """Lets a script finish: a server that is half started has no process id on file, and could not be stopped."""
    received: list[int] = []
    handlers = {each: signal.signal(each, lambda number, _: received.append(number)) for each in INTERRUPTS}
    try:
        yield
    finally:
        for each, handler in handlers.items():
            signal.signal(each, handler)
    if received:
        raise KeyboardInterrupt


@contextlib.contextmanager
def start(engine: str, folder: pathlib.Path) -> Iterator[Pair]:
    home = folder / "ironic"
    home.mkdir(parents=True)
    # MariaDB's own user has to get there.
    folder.chmod(0o711)
    with contextlib.ExitStack() as stack:
        original: Database
        copy: Database
        if engine == "sqlite":
            mariadb, original, copy = None, Sqlite(home), Sqlite(folder)
            ironic_url, apelora_url = f"sqlite:///{original.path}", copy.url
        else:
            admin_url = stack.enter_context(lab("mariadb.sh", folder / "mariadb", MARIADB_DURABLE="1"))
            os.environ[MariaDb.variable] = admin_url
            mariadb = Program(int((folder / "mariadb/server.pid").read_text()))
            original, copy = IronicDatabase(folder), IronicDatabase(folder)
            # Neither uses TLS. Apelora would by default.
            ironic_url, apelora_url = original.url.replace("mysql:", "mysql+pymysql:"), f"{copy.url}?ssl-mode=DISABLED"

        settings = {"IRONIC_PYTHON": sys.executable, "IRONIC_DATABASE": ironic_url, "IRONIC_MEASURED": "1"}
        port = int(stack.enter_context(lab("ironic.sh", home, **settings)).rpartition(":")[2])
        with contextlib.closing(harness.Api(port, harness.OLD)) as api:
            enrol(api, original)
        check_durable(original)
        duplicate(original, copy)
        harness.apelora("db", "upgrade", "--database-url", apelora_url)
        # With the name of Ironic's conductor, which is part of a node.
        server = stack.enter_context(harness.Server(folder, apelora_url, "--host", "lab-conductor"))
        yield Pair(
            Side("Ironic", port, Program(int((home / "pid").read_text())), original),
            Side("Apelora", server.port, Program(server.process.pid), copy),
            mariadb,
        )


def check_durable(database: Database) -> None:
    if isinstance(database, Sqlite):
        # Ironic keeps the default of this interpreter's library. Apelora always asks for FULL.
        harness.equal(database.rows("SELECT synchronous FROM nodes, pragma_synchronous LIMIT 1"), [(2,)], "synchronous")
    else:
        settings = "SELECT @@innodb_flush_log_at_trx_commit, @@innodb_doublewrite, @@innodb_flush_method"
        harness.equal(database.rows(settings), [(1, 1, "O_DIRECT")], settings)


def duplicate(original: Database, copy: Database) -> None:
    if isinstance(original, Sqlite) and isinstance(copy, Sqlite):
        with (
            contextlib.closing(sqlite3.connect(original.path)) as source,
            contextlib.closing(sqlite3.connect(copy.path)) as target,
        ):
            source.backup(target)
    elif isinstance(original, MariaDb) and isinstance(copy, MariaDb):
        user = original.admin.username or ""
        server = ["--no-defaults", "-h", "127.0.0.1", "-P", str(original.admin.port), "-u", user]
        dump = subprocess.check_output(["mariadb-dump", *server, original.database])
        subprocess.run(["mariadb", *server, copy.database], input=dump, check=True)
