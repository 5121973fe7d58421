"""The switch of the emulated member: has two ports for its bond, carries one VLAN, and records what the member sends.

It is a program, so that the host's kernel needs neither bonds nor VLANs.
"""

import contextlib
import fcntl
import os
import socket
import struct
import threading
import time
from collections.abc import Callable
from typing import Literal

from .frame import LACP, VLAN_TAG, Frame

TUNSETIFF, TAP_WITHOUT_HEADER = 0x400454CA, 0x1002
OWN_MAC, LACP_MAC = bytes.fromhex("0200000001fd"), bytes.fromhex("0180c2000002")
# Active, with the short timeout, aggregated, in sync, collecting and distributing.
PORT_STATE = 0x3F
# A port that hears no LACP for so many seconds carries nothing.
LACP_TIMEOUT = 3

Bond = Literal["802.3ad", "active-backup"]


class Port:
    """One cable. On QEMU's end of it, each frame follows its length."""

    def __init__(self, number: int, bond: Bond) -> None:
        self.number, self.needs_lacp = number, bond == "802.3ad"
        # A broken port keeps its link, and carries nothing.
        self.is_broken = False
        self.ours, self.theirs = socket.socketpair()
        self.sending = threading.Lock()
        # When the member has sent LACP, and how it has last described its port.
        self.heard: list[float] = []
        self.partner = bytes(18)

    def is_up(self) -> bool:
        has_lacp = bool(self.heard) and time.monotonic() < self.heard[-1] + LACP_TIMEOUT
        return not self.is_broken and (has_lacp or not self.needs_lacp)

    def send(self, data: bytes) -> None:
        with self.sending, contextlib.suppress(OSError):
            self.ours.sendall(len(data).to_bytes(4) + data)

    def send_lacp(self) -> None:
        actor = struct.pack("!H6sHHHB3x", 1, OWN_MAC, 1, 1, self.number, PORT_STATE)
        fields = b"\x01\x14" + actor + b"\x02\x14" + self.partner + b"\x03\x10"
        self.send(LACP_MAC + OWN_MAC + LACP.to_bytes(2) + (b"\x01\x01" + fields).ljust(110, b"\0"))


class Switch:
    def __init__(self, tap: str, bond: Bond) -> None:
        """`tap` leads to the other members, without a tag."""
        self.ports = [Port(1, bond), Port(2, bond)]
        # The port from which it has last forwarded a frame.
        self.active = self.ports[0]
        # All that the member has sent, whether it was forwarded or not.
        self.frames: list[Frame] = []
        # Which frames it forwards, in both directions. LACP goes on.
        self.forwards: Callable[[Frame], bool] = lambda _: True
        self.uplink = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(self.uplink, TUNSETIFF, struct.pack("16sH22x", tap.encode(), TAP_WITHOUT_HEADER))
        for port in self.ports:
            threading.Thread(target=self.from_member, args=(port,), daemon=True).start()
        for work in (self.to_member, self.keep_ports_up):
            threading.Thread(target=work, daemon=True).start()

    def cut(self) -> None:
        self.forwards = lambda _: False

    def heal(self) -> None:
        self.forwards = lambda _: True

    def deliver_late(self, since: float) -> None:
        """Forwards what the member has sent during a cut, as if it had waited in the queue of its card."""
        for frame in self.sent(since):
            if frame.kind == "other":
                os.write(self.uplink, frame.data)

    def sent(self, since: float, until: float = float("inf")) -> list[Frame]:
        return [frame for frame in list(self.frames) if since <= frame.at <= until]

    def from_member(self, port: Port) -> None:
        stream = port.ours.makefile("rb")
        while length := stream.read(4):
            data = stream.read(int.from_bytes(length))
            is_tagged = data[12:16] == VLAN_TAG
            frame = Frame(time.monotonic(), data[:12] + data[16:] if is_tagged else data)
            self.frames.append(frame)
            if frame.ethertype == LACP:
                port.partner = data[18:36]
                port.heard.append(frame.at)
            elif is_tagged and port.is_up() and self.forwards(frame):
                self.active = port
                os.write(self.uplink, frame.data)

    def to_member(self) -> None:
        while data := os.read(self.uplink, 1 << 16):
            if self.forwards(Frame(time.monotonic(), data)):
                for port in self.ports_for(data):
                    port.send(data[:12] + VLAN_TAG + data[12:])

    def ports_for(self, data: bytes) -> list[Port]:
        ports = [port for port in self.ports if port.is_up()]
        if ports and ports[0].needs_lacp:
            # By the sender's address, so that both ports are used and no stream is reordered.
            return [ports[data[11] % len(ports)]]
        is_multicast = data[0] & 1
        return [port for port in ports if is_multicast or port is self.active]

    def keep_ports_up(self) -> None:
        while True:
            for port in self.ports:
                if port.heard:
                    port.send_lacp()
            time.sleep(1)
