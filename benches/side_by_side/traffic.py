"""The kinds of work, and one turn of wrk."""

import json
import pathlib
import signal
import subprocess
from dataclasses import dataclass

from fleet import NODES, uuid_of

SCRIPT = pathlib.Path(__file__).with_name("turn.lua")
# How long a server may take for its last answers, in seconds.
PATIENCE = 30


@dataclass(frozen=True)
class Work:
    title: str
    path: str
    # As a multiple of Ironic's requests per second, on SQLite.
    goal: int
    writes: bool = False


WORKS = {
    "list": Work("list of 100", "/v1/nodes?limit=100", 100),
    "detail": Work("100 in detail", "/v1/nodes/detail?limit=100", 100),
    "one": Work("one node", f"/v1/nodes/{uuid_of(500)}", 100),
    "write": Work("set and unset maintenance", f"/v1/nodes/{uuid_of(1)}/maintenance", 60, writes=True),
}


@dataclass(frozen=True)
class Traffic:
    """What wrk has counted. All times are in seconds."""

    requests: int
    seconds: float
    p99: float

    @property
    def rate(self) -> float:
        return self.requests / self.seconds


def send(port: int, work: Work, connections: int, seconds: float) -> Traffic:
    """Sends requests for so many seconds, and waits for the last answers. Fails if any request fails."""
    threads = connections if work.writes else 1
    options = [f"-t{threads}", f"-c{connections}", f"-d{int(seconds) + PATIENCE}", f"--timeout={PATIENCE}"]
    arguments = [seconds, connections // threads, *([NODES // threads] if work.writes else [])]
    command = ["wrk", *options, f"-s{SCRIPT}", f"http://127.0.0.1:{port}{work.path}", "--", *map(str, arguments)]
    lines = []
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as wrk:
        try:
            for line in wrk.stdout or []:
                lines.append(line)
                if line == "drained\n" and lines.count(line) == threads:
                    wrk.send_signal(signal.SIGINT)
        except BaseException:
            wrk.kill()
            raise
    if wrk.returncode or lines.count("drained\n") != threads:
        raise AssertionError(f"{' '.join(command)} did not get all its answers:\n{''.join(lines)}")
    result = json.loads(lines[-1])
    if result["refused"] or result["broken"] or not result["requests"]:
        raise AssertionError(f"{' '.join(command)} had failures:\n{''.join(lines)}")
    return Traffic(result["requests"], result["seconds"], result["p99"])
