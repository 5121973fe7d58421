"""kill -9 of the server while a window starts and while it ends: each node is whole, and the next server goes on."""

import collections
import time

from harness import Server, apelora, equal, eventually

from database import rack

# Several transactions, so that a kill can fall between two of them.
NODES = 300
# What a node's flag, planned windows, entries, history rows and audit rows count in each phase.
PLANNED, ACTIVE, ENDED = (0, 1, 0, 1, 1), (1, 0, 1, 2, 2), (0, 0, 0, 3, 3)


def phases(database):
    """Returns how many nodes have each combination of counts."""
    tables = ("apelora_window", "node_maintenance", "node_history")
    counts = ", ".join(f"(SELECT count(*) FROM {table} t WHERE t.node_id = n.id)" for table in tables)
    audited = collections.Counter(uuid for (uuid,) in database.rows("SELECT node_uuid FROM apelora_audit"))
    rows = database.rows(f"SELECT uuid, maintenance, {counts} FROM nodes n")
    return collections.Counter((*map(int, numbers), audited[uuid]) for uuid, *numbers in rows)


def interrupt(server, database, before, after):
    """Kills the server once the first nodes have changed, and lets the next server change the rest."""
    active = NODES if before == ACTIVE else 0
    deadline = time.monotonic() + 300
    while rack.count(database, "node_maintenance") == active:
        assert time.monotonic() < deadline, "no node changed"
        time.sleep(0.01)
    server.kill()
    database.wait_until_idle()
    found = phases(database)
    assert found.keys() <= {before, after}, found
    print(f"# killed after {found[after]} of {NODES} nodes")
    server.start()
    eventually(lambda: phases(database) == {after: NODES}, 120, "the other nodes follow")


def test_kill_9_at_the_start_and_at_the_end_of_a_window(engine, work):
    database = engine(work)
    apelora("db", "upgrade", "--database-url", database.url)
    with Server(work, database.url, APELORA_LOG="warn") as server:
        names, _ = rack.create(server, NODES)
        tomorrow = int(time.time()) + 86400
        rack.plan(server, names, tomorrow, tomorrow + 3600)
        equal(phases(database), {PLANNED: NODES})
        # Rewriting the stored times makes them due, however slow this machine is.
        for table, column, key, before, after in [
            ("apelora_window", "starts_at", '"from": "2020-01-01", "until": "2099-01-01"', PLANNED, ACTIVE),
            ("node_maintenance", "ends_at", '"from": "2020-01-01", "until": "2020-01-02"', ACTIVE, ENDED),
        ]:
            database.write(f"UPDATE {table} SET {column} = '2020-01-01 00:00:00.000000', extra = '{{{key}}}'")
            interrupt(server, database, before, after)
    database.drop()
