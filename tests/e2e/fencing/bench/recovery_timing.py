"""What the parts of benches/recovery share: when clusters crash, and how their operations are timed."""

import contextlib
import dataclasses
import datetime
import json
import os
import pathlib
import signal
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterable
from typing import Any

from incus_cluster import SCRIPT, Cluster, Refused

# All in seconds.
OFFLINE_THRESHOLD = 20  # Incus' default
GRACE_PERIOD = 30  # Apelora's default
HEALING_THRESHOLD = 50
HEALING_INTERVAL = 60
# The time that is set aside for the moves and starts of one recovery.
BUSY_TIME, BUSY_TIME_PER_CONTAINER = 3, 0.6
TIME_LIMIT = 400

MOVE, START = "Migrating instance", "Starting instance"


@dataclasses.dataclass(frozen=True, order=True)
class Period:
    """A period in seconds since 1970."""

    begin: float
    end: float

    def overlaps(self, other: "Period") -> bool:
        return self.begin < other.end and other.begin < self.end


class Timetable:
    """Gives each recovery a period in which no other cluster moves or starts containers."""

    def __init__(self) -> None:
        self.reserved: list[Period] = []
        self.lock = threading.Lock()

    def reserve(self, crash_times: Iterable[float], first_move: tuple[float, float], containers: int) -> float:
        """Returns the first crash time that fits. `first_move` is the earliest and latest time after the crash."""
        busy_time = BUSY_TIME + BUSY_TIME_PER_CONTAINER * containers
        with self.lock:
            for crash_time in crash_times:
                period = Period(crash_time + first_move[0], crash_time + first_move[1] + busy_time)
                if crash_time > time.time() and not any(period.overlaps(other) for other in self.reserved):
                    self.reserved.append(period)
                    return crash_time
        raise ValueError("no crash time fits")


class OperationLog:
    """Records the operations of one member."""

    def __init__(self, cluster: Cluster, member: str) -> None:
        self.member = member
        self.path: pathlib.Path = cluster.folder / "operations.jsonl"
        with self.path.open("wb") as output:
            command = ["bash", str(SCRIPT), "monitor", member, str(cluster.folder)]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, start_new_session=True)

    def events(self) -> list[Any]:
        # What follows the last line break is still being written.
        return [json.loads(line) for line in self.path.read_text().split("\n")[:-1] if line]

    def count_failed(self) -> int:
        return sum(event["metadata"]["status"] == "Failure" for event in self.events())

    def succeeded(self, description: str) -> list[Period]:
        return [
            Period(seconds(event["metadata"]["created_at"]), seconds(event["timestamp"]))
            for event in self.events()
            if (event["location"], event["metadata"]["description"], event["metadata"]["status"])
            == (self.member, description, "Success")
        ]

    def close(self) -> None:
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


def boot(cluster: Cluster, member: str) -> None:
    def is_back() -> bool:
        if not cluster.is_ready(member):
            return False
        if (cluster.statuses(member) or {}).get(member) == "Evacuated":
            restore = {"action": "restore", "mode": "skip"}
            cluster.ask("POST", f"/1.0/cluster/members/{member}/state", restore, member=member)
        cluster.has_its_hardware()
        return bool(cluster.all_online())

    cluster.script("heal", member)
    wait_until(is_back, f"{member} is back")


def seconds(timestamp: str) -> float:
    return datetime.datetime.fromisoformat(timestamp).timestamp()


def wait_until(holds: Callable[[], bool], what: str) -> None:
    """Polls once a second, and also past a refusal by Incus."""
    deadline = time.monotonic() + TIME_LIMIT
    while time.monotonic() < deadline:
        with contextlib.suppress(Refused):
            if holds():
                return
        time.sleep(1)
    raise TimeoutError(f"not within {TIME_LIMIT} s: {what}")


def row(title: str, values: Iterable[float]) -> None:
    ordered = sorted(values)
    print(f"  {title:44}{statistics.median(ordered):7.2f}   {' '.join(f'{value:.2f}' for value in ordered)}")
