"""Counts the frames that a server sends on its cables."""

import collections
import select
import socket
import time
from collections.abc import Callable

from ...host import run
from ..frame import UDP, Frame
from .formation import FORWARD
from .server import Server

ALL_PROTOCOLS, GENEVE_PORT = 3, 6081
# The kinds that OVN adds to those of `Frame`.
TUNNEL, ROUTER = "tunnel", "router"


def router_mac() -> bytes:
    """The MAC address that has answered the client. It moves with the gateway."""
    words = run("ip", "neighbour", "show", FORWARD).split()
    return bytes.fromhex(words[words.index("lladdr") + 1].replace(":", ""))


def kind(frame: Frame, router: bytes) -> str:
    protocol, content = frame.transport()
    if protocol == UDP and int.from_bytes(content[2:4]) == GENEVE_PORT:
        return TUNNEL
    return ROUTER if frame.data[6:12] == router else frame.kind


def count_sent(server: Server, seconds: float, until: Callable[[], bool] = lambda: False) -> dict[str, int]:
    """Counts by kind. Meanwhile the client keeps forgetting the router, so that each gateway is asked to claim it."""
    router = router_mac()
    counts: collections.Counter[str] = collections.Counter()
    listeners = [socket.socket(socket.AF_PACKET, socket.SOCK_RAW) for _ in server.taps]
    for listener, tap in zip(listeners, server.taps, strict=True):
        listener.bind((tap, ALL_PROTOCOLS))
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline and not until():
        run("ip", "neighbour", "flush", "to", FORWARD)
        next_flush = time.monotonic() + 5
        while time.monotonic() < next_flush:
            for listener in select.select(listeners, [], [], 1)[0]:
                data, (_, _, direction, *_) = listener.recvfrom(256)
                if direction != socket.PACKET_OUTGOING:
                    counts[kind(Frame(time.monotonic(), data), router)] += 1
    for listener in listeners:
        listener.close()
    return dict(counts)
