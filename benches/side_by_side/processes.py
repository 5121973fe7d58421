"""Processor time and memory of running programs, from /proc."""

import os
import pathlib
import time
from collections.abc import Sequence

PROC = pathlib.Path("/proc")
TICK = 1 / os.sysconf("SC_CLK_TCK")


class Program:
    """A process and its descendants."""

    def __init__(self, pid: int) -> None:
        self.pid = pid

    def processes(self) -> dict[int, list[str]]:
        """The fields of each one's `stat`, from the third on."""
        everything = {}
        for path in PROC.glob("[0-9]*"):
            try:
                everything[int(path.name)] = (path / "stat").read_text().rpartition(")")[2].split()
            except (FileNotFoundError, ProcessLookupError):
                continue
        family = [self.pid]
        for parent in family:
            family += [pid for pid, fields in everything.items() if int(fields[1]) == parent]
        return {pid: everything[pid] for pid in family}

    def processor_time(self) -> float:
        """Seconds in user and kernel mode, including threads and children that have ended."""
        return TICK * sum(int(ticks) for fields in self.processes().values() for ticks in fields[11:15])

    def peak_resident(self) -> float:
        """In MB. It counts shared pages once for each process."""
        return self.megabytes("status", "VmHWM:")

    def proportional_size(self) -> float:
        """In MB, at this moment. It divides shared pages among the processes that use them."""
        return self.megabytes("smaps_rollup", "Pss:")

    def megabytes(self, file: str, label: str) -> float:
        lines = (line for pid in self.processes() for line in (PROC / str(pid) / file).read_text().splitlines())
        return sum(int(line.split()[1]) for line in lines if line.startswith(label)) * 1024 / 1e6


def wait_until_idle(programs: Sequence[Program]) -> None:
    """Until they use at most one clock tick together in a fifth of a second."""
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        before = sum(program.processor_time() for program in programs)
        time.sleep(0.2)
        if sum(program.processor_time() for program in programs) - before < 1.5 * TICK:
            return
    raise AssertionError("the servers did not become idle")
