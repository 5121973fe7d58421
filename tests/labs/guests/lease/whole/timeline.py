"""Splits a failover of the container into its waits, from the logs of the surviving members."""

import datetime
import json
import pathlib
import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from . import clock
from .formation import CONTAINER
from .server import Server

OPERATIONS = "/run/operations.jsonl"
# Each line of these begins with its time.
LOG_FILES = ("/var/log/ceph/ceph.log", "/var/log/ovn/ovn-controller.log")
# Prints when the container's web server began, in seconds since 1970.
SERVER_BEGAN = """
    for pid in $(pgrep --oldest -f 'httpd -h /dev/ww[w]'); do
        awk -v now="$(date +%s.%N)" 'NR == 1 { up = $1 } NR == 2 { printf "%f\\n", now - up + $22 / 100 }' \\
            /proc/uptime "/proc/$pid/stat"
    done
"""
# Each wait ends with the first line that matches after the previous wait.
WAITS = {
    "detection": r'offline for .*kind="state"',
    "grace period": r'kind="(bar_)?intent"',
    "fencing": r'kind="fenced"',
    "checks before the move": rf"Migrating instance {CONTAINER}: Pending",
    "move": rf"Migrating instance {CONTAINER}: Success",
    "checks before the start": rf"Starting instance {CONTAINER}: Pending",
    "storage": r"EXT4-fs \(rbd\d+\): mounted",
    "rest of the start": rf"Starting instance {CONTAINER}: Success",
    "guest boot": "the web server has started",
    "network": "the client is answered",
}
# These happen meanwhile.
EVENTS = {
    "Ceph has a new monitor quorum": r"is new leader, mons",
    "Ceph marks the failed OSD down": r"osd\.\d+ (failed|marked down)",
    "OVN has a new gateway": r"Claiming lport cr-|Changing chassis for lport cr-",
}


class Line(NamedTuple):
    # In the members' seconds since the failure.
    at: float
    member: str
    text: str


def watch(servers: Sequence[Server]) -> None:
    """Starts to record Incus' operations, which it does not log."""
    for server in servers:
        server.shell(f"systemd-run -p StandardOutput=file:{OPERATIONS} incus monitor --type=operation --format=json")


def seconds(timestamp: str) -> float:
    return datetime.datetime.fromisoformat(timestamp).timestamp()


def logged(server: Server) -> Iterator[tuple[float, str]]:
    """Yields the server's log lines, with their times on its own clock."""
    for line in server.shell("journalctl --quiet --output=short-unix --no-hostname --since=-15min").splitlines():
        if found := re.match(r"(\d+\.\d+) (.*)", line):
            yield float(found[1]), found[2]
    for line in server.shell(f"cat {' '.join(LOG_FILES)} || true").splitlines():
        if found := re.match(r"(\d{4}-\d\d-\d\dT[\d:.]+(?:Z|\+0000))[ |](.*)", line):
            yield seconds(found[1]), found[2]
    for event in map(json.loads, filter(None, server.shell(f"cat {OPERATIONS}").splitlines())):
        operation = event["metadata"]
        if event["location"] == server.name:
            urls = (operation["resources"] or {}).get("instances") or [""]
            text = f"{operation['description']} {urls[0].rpartition('/')[2]}: {operation['status']}"
            yield seconds(event["timestamp"]), text
    for began in server.shell(SERVER_BEGAN).split():
        yield float(began), "the web server has started"


def collect(servers: Sequence[Server], failed_at: float, answered_at: float) -> list[Line]:
    """Merges the servers' logs. Both arguments are by `clock.now`."""
    lines = [Line(answered_at - failed_at, "client", "the client is answered")]
    for server in servers:
        asked_at, own_time = clock.now(), float(server.shell("date +%s.%N"))
        offset = (asked_at + clock.now()) / 2 - own_time - failed_at
        lines += (Line(at + offset, server.name, text) for at, text in logged(server) if at + offset > 0)
    return sorted(lines)


def save(lines: Sequence[Line], path: pathlib.Path) -> None:
    path.write_text("".join(f"{line.at:7.2f} {line.member} {line.text}\n" for line in lines))


def describe(lines: Sequence[Line]) -> Iterator[str]:
    def first(pattern: str, since: float) -> float | None:
        return next((line.at for line in lines if line.at >= since and re.search(pattern, line.text)), None)

    began = 0.0
    for name, pattern in WAITS.items():
        if (ended := first(pattern, began)) is None:
            yield f"{name}: it ended during an earlier wait, or was not logged"
        else:
            yield f"{name}: {ended - began:.1f} s, until {ended:.1f} s"
            began = ended
    for name, pattern in EVENTS.items():
        if (at := first(pattern, 0)) is not None:
            yield f"{name} after {at:.1f} s"
