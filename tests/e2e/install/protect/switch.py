"""The witnesses on the lab's switch: a storage that containers reach over the network, and a count of frames."""

import asyncio
import contextlib
import dataclasses
import json
import select
import socket
import struct
import threading
import time
from collections.abc import Iterator

from incus_cluster import Instance

from install.protect.lab import Host, Lab, call
from install.protect.network import ETH_P_ALL, socket_in

LEASE_PORT = 7386
SO_TIMESTAMP = 29
ARP, IPV4, IPV6 = 0x0806, 0x0800, 0x86DD
NEIGHBOUR_DISCOVERY = (133, 135, 136)
LISTENER_REPORTS = (131, 143)


def cables(host: Host) -> dict[str, tuple[str, str]]:
    """For each network card of a member, its port on the switch and that port's bridge."""
    tag, number = host.lab.tag, host.name.removeprefix("m")
    return {"cl0": (f"{tag}-c{number}", "cbr"), "mg0": (f"{tag}-m{number}", "mbr")}


class Storage:
    """Keeps one number for each container, and logs every write in the format of the lab's witness.

    The lab's volumes are loop devices, which no valve stops. This is what Ceph is to a member: a write waits while the
    network is away, and arrives when it is back, whoever has the volume by then.
    """

    NETWORK, NUMBER, PORT = "uplink", 99, 9000

    def __init__(self, lab: Lab) -> None:
        self.lab, self.hub = lab, f"{lab.tag}-hub"
        self.address = f"{lab.network}.{self.NUMBER}"
        # For each start its member, and for each container the start and number of its latest write.
        self.members: dict[str, str] = {}
        self.latest: dict[str, tuple[str, int]] = {}
        call("ip", "-n", self.hub, "address", "add", f"{self.address}/24", "dev", "mbr")
        call("ip", "-n", self.hub, "route", "add", "10.0.0.0/8", "dev", "mbr")
        # As on Ceph, no lock keeps a second copy from starting.
        lab.cluster.script("lock", "sh")
        network = {"name": self.NETWORK, "type": "macvlan"}
        for member in lab.cluster.members:
            lab.cluster.ask("POST", f"/1.0/networks?target={member}", network | {"config": {"parent": "mg0"}})
        lab.cluster.ask("POST", "/1.0/networks", network)
        listener = lab.relays.listener(socket.SOCK_STREAM, (self.address, self.PORT))
        server = asyncio.start_server(self.serve, sock=listener)
        self.server = asyncio.run_coroutine_threadsafe(server, lab.relays.loop).result()

    def writer(self, name: str, member: str) -> Instance:
        """Starts a container on the shared pool that counts here, and nowhere else."""
        cluster = self.lab.cluster
        request = {
            "name": name,
            "source": {"type": "image", "alias": "tiny"},
            "config": {"environment.STORAGE": f"{self.address} {self.PORT}"},
            "devices": {
                "root": {"type": "disk", "path": "/", "pool": "shared"},
                "eth0": {"type": "nic", "name": "eth0", "network": self.NETWORK},
            },
        }
        cluster.ask("POST", f"/1.0/instances?target={member}", request, member=member)
        instance = Instance(cluster, "default", name)
        instance.start(member)
        instance.counts()
        return instance

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            if request := (await reader.readline()).decode().split():
                writer.write(f"{self.answer(*request)}\n".encode())

    def answer(self, name: str, start: str, mac: str, request: str) -> int:
        last_start, last = self.latest.get(name, ("", 0))
        if request == "read":
            port = json.loads(call("bridge", "-n", self.hub, "-json", "fdb", "get", mac, "br", "mbr"))[0]["ifname"]
            self.members[start] = port.rpartition("-")[2]
            return last
        # A write is repeated if its answer was lost.
        if start != last_start or int(request) > last:
            self.latest[name] = (start, int(request))
            with (self.lab.cluster.folder / "witness" / name).open("a") as log:
                log.write(f"{start} {self.members[start]} {request} {time.time():.3f}\n")
        return int(request)


@dataclasses.dataclass(frozen=True)
class Frame:
    at: float
    is_of_host: bool
    what: str


class Frames:
    """What a member sends that a closed valve must drop. The switch sees it even while it passes nothing on."""

    def __init__(self, host: Host) -> None:
        links = json.loads(call("ip", "-n", host.namespace, "-json", "link"))
        self.own = {bytes.fromhex(link["address"].replace(":", "")) for link in links if link["ifname"] in cables(host)}
        self.receiver = socket.inet_aton(f"{host.lab.network}.{Lab.RECEIVER_NUMBER}")
        self.name = host.name
        self.seen: list[Frame] = []
        self.enough = threading.Event()

    @classmethod
    @contextlib.contextmanager
    def of(cls, host: Host) -> Iterator["Frames"]:
        frames = cls(host)
        with contextlib.ExitStack() as stack:
            taps = []
            for port, _ in cables(host).values():
                taps.append(stack.enter_context(socket_in(f"{host.lab.tag}-hub", socket.AF_PACKET, socket.SOCK_RAW)))
                taps[-1].setsockopt(socket.SOL_SOCKET, SO_TIMESTAMP, 1)
                taps[-1].setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 22)
                taps[-1].bind((port, ETH_P_ALL))
            recorder = threading.Thread(target=frames.record, args=[taps], daemon=True)
            recorder.start()
            stack.callback(recorder.join)
            stack.callback(frames.enough.set)
            yield frames
            assert recorder.is_alive(), f"the frames of {host.name} were not recorded to the end"

    def record(self, taps: list[socket.socket]) -> None:
        while not self.enough.is_set():
            for tap in select.select(taps, [], [], 0.2)[0]:
                frame, [(_, _, stamp)], _, (_, _, direction, *_) = tap.recvmsg(128, socket.CMSG_SPACE(16))
                is_of_host = frame[6:12] in self.own
                if direction != socket.PACKET_OUTGOING and not (is_of_host and self.may_pass(frame)):
                    seconds, microseconds = struct.unpack("qq", stamp)
                    self.seen.append(Frame(seconds + microseconds / 1e6, is_of_host, frame[:54].hex(" ", -2)))

    def may_pass(self, frame: bytes) -> bool:
        """ARP, neighbour discovery, the agents' datagrams and messages to people."""
        kind, packet = int.from_bytes(frame[12:14]), frame[14:]
        if kind == IPV4:
            ports = struct.unpack_from("!HH", packet, (packet[0] & 15) * 4)
            return (packet[9] == socket.IPPROTO_UDP and LEASE_PORT in ports) or packet[16:20] == self.receiver
        if kind == IPV6 and packet[6] == socket.IPPROTO_HOPOPTS:
            return packet[40] == socket.IPPROTO_ICMPV6 and packet[48] in LISTENER_REPORTS
        if kind == IPV6:
            return packet[6] == socket.IPPROTO_ICMPV6 and packet[40] in NEIGHBOUR_DISCOVERY
        return kind == ARP

    def between(self, begin: float, end: float = float("inf")) -> list[Frame]:
        return [frame for frame in self.seen if begin <= frame.at < end]

    def none_between(self, begin: float, end: float = float("inf")) -> None:
        leaked = self.between(begin, end)
        first = "\n".join(f"after {frame.at - begin:.2f} s: {frame.what}" for frame in leaked[:8])
        assert not leaked, f"{self.name} has sent {len(leaked)} frames without a lease:\n{first}"
