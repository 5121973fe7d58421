"""Counts the instances' writes in Ceph, and the answers that a client outside gets. See ledger.sh and ledger.s."""

import contextlib
import http.client
import itertools
import json
import pathlib
import re
import threading
from typing import NamedTuple

from ...host import run
from ...network import MEMBERS
from ..member import ipv4
from . import clock
from .formation import FORWARD, SOURCES

# The container's two files, and the virtual machine's disk.
SYNCED, CACHED, VM = "synced", "cached", "vm"


class Entry(NamedTuple):
    """What one start of an instance has stored."""

    # The last number of the start before it.
    found: int
    number: int


Ledgers = dict[str, list[Entry]]


def read(image: pathlib.Path) -> Ledgers:
    """Each ledger has one entry for each start that has written to it."""
    reader = ("chroot", image / "tree", "python3", "-B", "-", ",".join(map(ipv4, MEMBERS)))
    ledgers: Ledgers = {SYNCED: [], CACHED: [], VM: []}
    for kind, _, found, number in sorted(json.loads(run(*reader, stdin=(SOURCES / "read_ledgers.py").read_text()))):
        if number:
            ledgers[kind].append(Entry(found, number))
    return ledgers


def late_writes(ledgers: Ledgers) -> list[str]:
    """Names each start that has written after the next one had read its number."""
    return [
        f"{kind}: start {start} wrote {old.number}, and the next found {new.found}"
        for kind in (SYNCED, VM)
        for start, (old, new) in enumerate(itertools.pairwise(ledgers[kind]), 1)
        if old.number != new.found
    ]


class Answer(NamedTuple):
    # By `clock.now`.
    at: float
    start: int
    found: int
    number: int


class Client:
    """Asks the container once a second, through OVN's network forward."""

    def __init__(self) -> None:
        self.answers: list[Answer] = []
        threading.Thread(target=self.keep_asking, daemon=True).start()

    def keep_asking(self) -> None:
        while True:
            connection = http.client.HTTPConnection(FORWARD, timeout=2 * clock.SLOWDOWN)
            with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
                connection.request("GET", "/")
                if found := re.fullmatch(rb"LEDGER synced (\d) +(\d+) +(\d+)\n", connection.getresponse().read()):
                    self.answers.append(Answer(clock.now(), *map(int, found.groups())))
            clock.sleep(1)

    def since(self, moment: float) -> list[Answer]:
        return [answer for answer in list(self.answers) if answer.at > moment]

    def longest_pause(self, since: float) -> float:
        times = [since, *(answer.at for answer in self.since(since)), clock.now()]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def faults(self) -> list[str]:
        """Names each answer of an old copy, and each stored number that a later start did not find."""
        return [
            f"{later} came after {earlier}"
            for earlier, later in itertools.pairwise(list(self.answers))
            if later.start < earlier.start or (later.start > earlier.start and later.found < earlier.number)
        ]
