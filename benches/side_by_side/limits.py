"""What no server could beat on this machine: answers from memory, and the disk's rate of syncs."""

import os
import pathlib
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass

from checks import REASON
from servers import Side
from traffic import Work, send

# One page, and about what SQLite writes for one change of maintenance.
SYNC_SIZES = (4 << 10, 128 << 10)
# SQLite reuses its log from about this size on.
FILE_SIZE = 4 << 20


@dataclass(frozen=True)
class FromMemory:
    body_size: int
    # Requests per second in each round, by the number of connections.
    rates: dict[int, list[float]]


def from_memory(
    program: pathlib.Path,
    folder: pathlib.Path,
    apelora: Side,
    work: Work,
    connections: Sequence[int],
    rounds: int,
    seconds: float,
) -> FromMemory:
    """Measures the example `from_memory` with the status, headers and body of Apelora's answer."""
    if work.writes:
        answer = apelora.ask(202, "PUT", work.path, REASON)
        apelora.ask(202, "DELETE", work.path)
    else:
        answer = apelora.ask(200, "GET", work.path)
    body = folder / "answer"
    size = body.write_bytes(answer.text.encode())
    headers = [word for header in answer.headers.items() for word in header]
    with subprocess.Popen([program, str(answer.status), body, *headers], stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout
            port = int(server.stdout.readline())
            rates = {count: [send(port, work, count, seconds).rate for _ in range(rounds)] for count in connections}
        finally:
            server.kill()
    return FromMemory(size, rates)


def sync_rate(folder: pathlib.Path, size: int, seconds: float) -> float:
    """How often a second the disk takes `size` bytes and an fdatasync, in a file whose blocks exist."""
    data = os.urandom(size)
    with (folder / "syncs").open("wb", buffering=0) as file:
        # In small writes, or the page cache may use large folios, and write a whole one for each sync.
        for _ in range(FILE_SIZE // 4096):
            file.write(bytes(4096))
        os.fsync(file)
        count, began = 0, time.monotonic()
        while (elapsed := time.monotonic() - began) < seconds:
            os.pwrite(file.fileno(), data, count * size % FILE_SIZE)
            os.fdatasync(file)
            count += 1
    return count / elapsed
