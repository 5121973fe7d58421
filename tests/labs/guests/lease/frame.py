"""Says what an Ethernet frame of the emulated member is."""

import dataclasses
import ipaddress
from typing import Literal

from .leader import AGENT_PORT
from .member import ipv4

# guest-network.sh has the same values.
MEMBER = "m1"
VLAN_TAG = bytes.fromhex("8100 0032")
SENDERS = {bytes.fromhex("020000000101"): "host", bytes.fromhex("020000000121"): "instance"}
CHATTER_PORT = 9

IPV4, ARP, IPV6, LACP = 0x0800, 0x0806, 0x86DD, 0x8809
HOP_BY_HOP, UDP, ICMPV6 = 0, 17, 58
# Reports of multicast listeners, solicitations of routers and neighbours, and advertisements of neighbours.
NEIGHBOUR_DISCOVERY = (131, 143, 133, 135, 136)

Kind = Literal["LACP", "neighbours", "lease", "chatter", "other"]


@dataclasses.dataclass(frozen=True)
class Frame:
    # When the switch received it, by `time.monotonic`.
    at: float
    # Without the VLAN's tag.
    data: bytes

    @property
    def ethertype(self) -> int:
        return int.from_bytes(self.data[12:14])

    @property
    def sender(self) -> str | None:
        return SENDERS.get(self.data[6:12])

    @property
    def ip_version(self) -> int | None:
        return {IPV4: 4, ARP: 4, IPV6: 6}.get(self.ethertype)

    def transport(self) -> tuple[int | None, bytes]:
        """The protocol above IP, and its header and content."""
        packet = self.data[14:]
        if self.ethertype == IPV4:
            return packet[9], packet[(packet[0] & 15) * 4 :]
        if self.ethertype == IPV6 and packet[6] == HOP_BY_HOP:
            return packet[40], packet[48 + packet[41] * 8 :]
        return (packet[6], packet[40:]) if self.ethertype == IPV6 else (None, b"")

    @property
    def kind(self) -> Kind:
        protocol, content = self.transport()
        ports = (int.from_bytes(content[0:2]), int.from_bytes(content[2:4])) if protocol == UDP else ()
        if self.ethertype == LACP:
            return "LACP"
        if self.ethertype == ARP or (protocol == ICMPV6 and content[0] in NEIGHBOUR_DISCOVERY):
            return "neighbours"
        if AGENT_PORT in ports:
            return "lease"
        return "chatter" if CHATTER_PORT in ports else "other"

    @property
    def may_pass_closed_valve(self) -> bool:
        """The lab sends none of the other things that may pass: DHCP, replies of SSH, and messages to people."""
        if self.ethertype == ARP and self.data[28:32] != ipaddress.ip_address(ipv4(MEMBER)).packed:
            return False
        return self.kind == "LACP" or (self.sender == "host" and self.kind in ("neighbours", "lease"))

    def __str__(self) -> str:
        return f"{self.kind} of {self.sender} at {self.at:.1f}: {self.data[:80].hex()}"
