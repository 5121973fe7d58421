"""Hears the instance on whichever guest it runs, through a serial port that no failure cuts."""

import dataclasses
import os
import re
import threading
import time


@dataclasses.dataclass(frozen=True)
class Report:
    """One line of the workload."""

    # Differs for each start of the instance.
    start: str
    member: str
    # The number that it has just stored. None once a write has failed.
    number: int | None
    # When the host received it, in seconds since 1970.
    at: float


class Witness:
    """Collects the reports of all guests in the order of their arrival."""

    def __init__(self) -> None:
        self.reports: list[Report] = []
        self.lock = threading.Lock()

    def port(self, member: str) -> int:
        """Returns the file descriptor to which this member's serial port is to write."""
        reading, writing = os.pipe()
        threading.Thread(target=self.listen, args=(member, reading), daemon=True).start()
        return writing

    def listen(self, member: str, descriptor: int) -> None:
        with open(descriptor, errors="replace") as lines:
            for line in lines:
                # A reset or a restore may leave part of a line.
                if found := re.search(r"([0-9a-f]{8}) (?:(\d+)|failed)\n", line):
                    with self.lock:
                        number = int(found[2]) if found[2] else None
                        self.reports.append(Report(found[1], member, number, time.time()))

    def starts(self) -> list[Report]:
        """The first report of each start."""
        first: dict[str, Report] = {}
        for report in list(self.reports):
            first.setdefault(report.start, report)
        return list(first.values())

    def stored_since(self, moment: float) -> list[Report]:
        return [report for report in list(self.reports) if report.at > moment and report.number is not None]
