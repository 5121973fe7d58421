"""Measures the two servers in alternating turns."""

import sys
from dataclasses import dataclass, field

from checks import Changes
from processes import wait_until_idle
from servers import Pair, Side
from traffic import Traffic, Work, send

# A turn is repeated if the other server has used more than this part of a core meanwhile.
DISTURBANCE = 0.05
ATTEMPTS = 5


@dataclass(frozen=True)
class Turn:
    traffic: Traffic
    # Processor seconds per request. They include what the turn left to do in the background.
    server_time: float
    database_time: float
    # The proportional set size after the turn, in MB.
    memory: float


@dataclass(frozen=True)
class Comparison:
    """All turns of one kind of work at one number of connections."""

    work: Work
    connections: int
    ironic: list[Turn] = field(default_factory=list)
    apelora: list[Turn] = field(default_factory=list)


def compare(pair: Pair, work: Work, connections: int, rounds: int, seconds: float) -> Comparison:
    """Ironic's turns are twice as long, because it answers only a few requests a second."""
    comparison = Comparison(work, connections)
    # Opens the database connections, and fills the caches of statements and pages.
    for side in (pair.ironic, pair.apelora):
        send(side.port, work, connections, seconds / 8)
    wait_until_idle(pair.programs)
    for _ in range(rounds):
        comparison.ironic.append(take_turn(pair, pair.ironic, work, connections, 2 * seconds))
        comparison.apelora.append(take_turn(pair, pair.apelora, work, connections, seconds))
        rates = f"Ironic {comparison.ironic[-1].traffic.rate:.1f}, Apelora {comparison.apelora[-1].traffic.rate:.0f}"
        print(f"{work.title}, {connections} at once: {rates} requests/s", file=sys.stderr)
    return comparison


def take_turn(pair: Pair, side: Side, work: Work, connections: int, seconds: float) -> Turn:
    """Expects that everything is idle, and leaves it so."""
    other = pair.ironic if side is pair.apelora else pair.apelora

    def clocks() -> tuple[float, float, float]:
        database = pair.mariadb.processor_time() if pair.mariadb else 0
        return side.program.processor_time(), database, other.program.processor_time()

    for _ in range(ATTEMPTS):
        changes = Changes(pair, side) if work.writes else None
        if changes:
            wait_until_idle(pair.programs)
        before = clocks()
        traffic = send(side.port, work, connections, seconds)
        wait_until_idle(pair.programs)
        server, database, disturbance = (now - then for now, then in zip(clocks(), before, strict=True))
        if changes:
            changes.check(traffic.requests, connections)
        if disturbance <= DISTURBANCE * max(traffic.seconds, 1):
            memory = side.program.proportional_size()
            return Turn(traffic, server / traffic.requests, database / traffic.requests, memory)
        print(f"{other.name} worked for {disturbance:.2f} s in {side.name}'s turn, which is repeated", file=sys.stderr)
    raise AssertionError(f"{other.name} does not stay idle")
