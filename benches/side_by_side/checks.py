"""Checks that both servers do the same work."""

import json

from fleet import NODES, uuid_of
from harness import equal
from servers import Pair, Side
from traffic import WORKS, Work

REASON = {"reason": "Disk 3 has bad sectors"}


def same_answers(pair: Pair, work: Work) -> None:
    """Reads must give equal JSON, apart from the port in links. Writes must reach the database."""
    if work.writes:
        for side in (pair.ironic, pair.apelora):
            side.ask(202, "PUT", work.path, REASON)
            equal(in_maintenance(side), [(uuid_of(1), REASON["reason"])], f"{side.name}'s nodes in maintenance")
            side.ask(202, "DELETE", work.path)
            equal(in_maintenance(side), [], f"{side.name}'s nodes in maintenance")
        return
    wanted, got = (
        json.loads(side.ask(200, "GET", work.path).text.replace(f"127.0.0.1:{side.port}", "server"))
        for side in (pair.ironic, pair.apelora)
    )
    equal(got.keys(), wanted.keys(), work.path)
    equal(got.get("next"), wanted.get("next"), work.path)
    equal(len(wanted.get("nodes", [wanted])), 1 if work is WORKS["one"] else 100, f"nodes in {work.path}")
    for ours, theirs in zip(got.get("nodes", [got]), wanted.get("nodes", [wanted]), strict=True):
        equal(ours, theirs, work.path)


def in_maintenance(side: Side) -> list[tuple[str, str]]:
    return list(side.database.rows("SELECT uuid, maintenance_reason FROM nodes WHERE maintenance"))


class Changes:
    """Looks at a server's database before a turn of writes, to check afterwards that each request was a change."""

    def __init__(self, pair: Pair, side: Side) -> None:
        self.side, self.is_audited = side, side is pair.apelora
        # The column may count whole seconds, so an old value could equal a new one.
        side.database.write("UPDATE nodes SET updated_at = NULL")
        self.last_row = self.number("SELECT coalesce(max(seq), 0) FROM apelora_audit") if self.is_audited else 0

    def number(self, query: str) -> int:
        return int(self.side.database.rows(query)[0][0])

    def check(self, requests: int, connections: int) -> None:
        """Apelora audits each change. Ironic records none, so there each pair must have updated another node."""
        equal(in_maintenance(self.side), [], f"{self.side.name}'s nodes in maintenance")
        pairs, updated = requests // 2, self.number("SELECT count(updated_at) FROM nodes")
        # A connection that has been through its share of the nodes begins again.
        if not min(pairs, NODES // connections) <= updated <= pairs:
            raise AssertionError(f"{self.side.name} has updated {updated} nodes for {requests} requests")
        if self.is_audited:
            for action in ("maintenance.asserted", "maintenance.released"):
                query = f"SELECT count(*) FROM apelora_audit WHERE seq > {self.last_row} AND action = '{action}'"
                equal(2 * self.number(query), requests, f"twice the rows of {action}")
