"""Databases that refuse: failovers behind HAProxy, PgBouncer, a full disk, a read-only file."""

import contextlib
import json
import os
import resource
import subprocess
import time

import pytest
from harness import APELORA, Server, apelora, clean_environment, equal, eventually

from database.failover_lab import HaProxy, MariaDb, Postgres, start_pgbouncer

# Apelora promises to work again within 10 s plus the leader lease.
PROMISED_SECONDS = 10 + 30
PATIENCE = 120
NODE = "/v1/nodes/n"
ON_BOTH_ENGINES = pytest.mark.parametrize("engine", [MariaDb, Postgres])


def start_worker(stack, work, url):
    worker = Server(work, url, name="worker", APELORA_INCUS_URL=f"unix://{work}/no-incus")
    worker.command[1], worker.listen = "worker", "--worker-listen"
    stack.enter_context(worker)
    eventually(lambda: leads(worker), PATIENCE, "the worker leads")
    return worker


def ask(process, method, path, body=None):
    with contextlib.closing(process.api()) as api:
        return api(method, path, body)


def readiness(process):
    answer = ask(process, "GET", "/readyz")
    return answer.status, answer.text.strip()


def leads(worker):
    return readiness(worker)[1].startswith("leading")


def create_node(server):
    equal(ask(server, "POST", "/v1/nodes", {"driver": "fake-hardware", "name": "n"}).status, 201)


def write(server, reason):
    return ask(server, "PUT", f"{NODE}/maintenance", {"reason": reason})


def write_problem(url):
    return json.loads(apelora("db", "status", "--format", "json", "--database-url", url))["write_problem"]


def refuses(server, cause):
    """`/readyz` names the cause before any client has tried a write. Then a client learns it too."""
    expected = (503, f"the database takes no writes: {cause}")
    eventually(lambda: readiness(server) == expected, PATIENCE, expected)
    answer = write(server, "refused")
    equal((answer.status, answer.fault), (503, f"The database is not available at the moment: {cause}. Please retry"))
    equal(ask(server, "GET", NODE).status, 200)


def recovers(server):
    """`/readyz` succeeds again before any client has tried a write."""
    eventually(lambda: readiness(server) == (200, "ok"), PATIENCE, "ready again")
    equal(write(server, "accepted").status, 202)


class Site:
    """A server and a leading worker behind HAProxy, on the primary `old` of a replicated pair."""

    def __init__(self, stack, work, engine):
        self.old = engine(stack)
        self.new = engine(stack, primary=self.old)
        self.proxy = HaProxy(stack, self.old, self.new)
        self.url = self.old.url(self.proxy.port)
        apelora("db", "upgrade", "--database-url", self.url)
        self.server = stack.enter_context(Server(work, self.url))
        self.worker = start_worker(stack, work, self.url)
        create_node(self.server)
        equal(write(self.server, "before").status, 202)
        self.new.catch_up(self.old)

    def lease(self):
        return self.new.sql("SELECT renewed_at FROM apelora_leader_lease")

    def await_service(self, title):
        """From the end of the failover: a write succeeds, and the worker takes or renews its lease on `new`."""
        began, lease, refused = time.monotonic(), self.lease(), 0
        while (answer := write(self.server, "after")).status != 202:
            equal(answer.status, 503, repr(answer))
            refused += 1
            assert time.monotonic() - began < PROMISED_SECONDS, answer
        written = time.monotonic() - began
        eventually(lambda: self.lease() != lease and leads(self.worker), PROMISED_SECONDS - written, "a leader")
        led = time.monotonic() - began
        print(f"# {title}: a write after {written:.1f} s ({refused} refused), the lease after {led:.1f} s")
        equal(self.new.sql("SELECT maintenance_reason FROM nodes"), [("after",)])
        eventually(lambda: readiness(self.server) == (200, "ok"), PATIENCE, "ready")
        for process in (self.server, self.worker):
            assert "Canary" not in process.log(), process.log_path
        return refused


@ON_BOTH_ENGINES
def test_switchover(engine, stack, work):
    """The old primary stays up, read-only, and keeps its connections."""
    site = Site(stack, work, engine)
    reader = stack.enter_context(Server(work, site.url, name="reader"))
    site.old.make_read_only()
    site.new.catch_up(site.old)
    site.new.promote()
    site.proxy.switch()
    equal(site.await_service(f"{engine.name}, switchover"), 0, "refused writes")
    # This server gets neither a write nor a health check.
    eventually(lambda: ask(reader, "GET", NODE).json["maintenance_reason"] == "after", PATIENCE, "no stale data")


@ON_BOTH_ENGINES
def test_late_promotion(engine, stack, work):
    """The proxy moves to the standby, which stays one until the worker has lost its lease."""
    site = Site(stack, work, engine)
    site.old.make_read_only()
    site.new.catch_up(site.old)
    site.proxy.switch()
    refuses(site.server, "it is read-only")
    assert write_problem(site.url).startswith("it is read-only")
    eventually(lambda: "it is read-only" in readiness(site.worker)[1], PATIENCE, "the worker names the cause")
    site.new.promote()
    site.await_service(f"{engine.name}, late promotion")
    equal(write_problem(site.url), None)


@ON_BOTH_ENGINES
def test_silent_primary(engine, stack, work):
    site = Site(stack, work, engine)
    site.old.freeze()
    site.new.promote()
    site.proxy.switch()
    site.await_service(f"{engine.name}, silent primary")


def test_abandoned_primary(stack, work):
    """The synchronous standby is promoted, and every commit on the old primary waits for it."""
    site = Site(stack, work, Postgres)
    site.old.configure("synchronous_standby_names", "*")
    site.new.promote()
    expected = (503, "the database takes no writes: it waits for its synchronous standby")
    eventually(lambda: readiness(site.server) == expected, PATIENCE, expected)
    site.proxy.switch()
    site.await_service("PostgreSQL, abandoned primary")


def test_pgbouncer(stack, work):
    """PgBouncer works with its defaults, and the password shows nowhere."""
    database = Postgres(stack)
    url = database.url(start_pgbouncer(stack, database))
    apelora("db", "upgrade", "--database-url", url)
    # The second server gets the sessions in which the first one has prepared its statements.
    with Server(work, url) as first:
        create_node(first)
        equal(write(first, "first").status, 202)
    server = stack.enter_context(Server(work, f"{url}?passwd=Canary", APELORA_LOG="trace"))
    start_worker(stack, work, url)
    equal(write(server, "second").status, 202)
    equal(database.sql("SELECT maintenance_reason FROM nodes"), [("second",)])
    settings = ask(server, "GET", "/apelora/v1/settings").text
    assert "postgresql://service@127.0.0.1" in settings, settings
    assert "Canary" not in settings + server.log(), server.log_path


def test_full_disk(stack, work):
    """A full disk fails /readyz until there is room.

    A limit on the size of files stands in for the disk, which needs no mount.
    """
    server = Server(work, f"sqlite://{work}/a.db", APELORA_LOG="warn")
    server.command = ["sh", "-c", 'trap "" XFSZ; exec "$@"', "sh", *server.command]
    stack.enter_context(server)
    create_node(server)
    unlimited = resource.prlimit(server.process.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(server.process.pid, resource.RLIMIT_FSIZE, ((work / "a.db-wal").stat().st_size, unlimited[1]))
    refuses(server, "its disk is full or faulty")
    resource.prlimit(server.process.pid, resource.RLIMIT_FSIZE, unlimited)
    recovers(server)


@pytest.mark.parametrize("has_health_check", [True, False], ids=["health_check", "no_health_check"])
def test_read_only_file(has_health_check, stack, work):
    """A read-only file fails /readyz until it is writable, and is opened again without a health check too."""
    url = f"sqlite://{work}/a.db"
    with Server(work, url, name="first") as first:
        create_node(first)
        equal(first.stop(), 0)
    (work / "a.db").chmod(0o444)
    # Root ignores the mode of a file, unless it gives up this capability.
    restricted = ["setpriv", "--bounding-set=-dac_override", "--inh-caps=-dac_override"] if os.geteuid() == 0 else []
    server = Server(work, url)
    server.command = [*restricted, *server.command]
    server.ready = lambda: "the database takes no writes: it is read-only" in server.log()
    stack.enter_context(server)
    refuses(server, "it is read-only")
    command = [*restricted, APELORA, "db", "status", "--database-url", url]
    status = subprocess.run(command, env=clean_environment(), capture_output=True, text=True, check=True).stdout
    assert "fail: it is read-only" in status, status
    for file in work.glob("a.db*"):
        file.chmod(0o600)
    if has_health_check:
        recovers(server)
    else:
        eventually(lambda: write(server, "accepted").status == 202, PATIENCE, "a write succeeds")
