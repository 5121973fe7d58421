"""Three members with the real `apelora-lease` and nft, each in network, PID and mount namespaces of its own.

A member's boot is the life of its PID namespace, which reboot(2) ends. The switch counts what the first member sends,
also while that member is cut off. The test plays the leader.
"""

import base64
import contextlib
import hmac
import itertools
import json
import os
import pathlib
import re
import secrets
import shutil
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Iterator
from typing import Any, NamedTuple

from harness import ROOT, TARGET, eventually
from namespaces import CLONE_NEWNET, LIBC, private_namespaces

PROGRAM = pathlib.Path(os.environ.get("APELORA_LEASE_PROGRAM", TARGET / "debug/apelora-lease"))
PORT, OPEN_PORT, LEADER, LEASE = 7386, 179, 255, 40
MESSENGER, RESOLVER = 901, 902
TUNNEL_END = "198.51.100.99"
VALVES = ["released", "open", "releasing", "closed", "barred", "holds_incus", "opened_by_hand", "not_enrolled"]
SO_TIMESTAMPNS, ETH_P_ALL = 35, 3
NUMBERS = itertools.count()

# The name in a frame of sender.py. A checksum before it may read `<<` too.
TAG = re.compile(rb"<<([\w-]+)>>")


@contextlib.contextmanager
def isolated() -> Iterator[None]:
    """Namespaces for sites, with whose end all their links and mounts vanish.

    APELORA_TEST_NFT_SYSTEM names the directory of a Debian system whose nft is used instead of this machine's.
    """
    with private_namespaces():
        sh("mount -t tmpfs none /run")
        users = f"apelora:x:{MESSENGER}:1::/:\nsystemd-resolve:x:{RESOLVER}:1::/:\n"
        pathlib.Path("/run/passwd").write_text("root:x:0:0::/:\n" + users)
        sh("mount --bind /run/passwd /etc/passwd")
        if system := os.environ.get("APELORA_TEST_NFT_SYSTEM"):
            pathlib.Path("/run/nft").write_text(f'#!/bin/sh\nexec /usr/sbin/chroot {system} /usr/sbin/nft "$@"\n')
            sh("chmod +x /run/nft; mount --bind /run/nft /usr/sbin/nft")
        yield


def sh(script: str, *prefix: str) -> str:
    done = subprocess.run([*prefix, "sh", "-ec", script], text=True, capture_output=True, check=False)
    assert done.returncode == 0, f"{script}: {done.stdout}{done.stderr}"
    return done.stdout


@contextlib.contextmanager
def network(name: str) -> Iterator[None]:
    """Moves this thread into a network namespace. A socket stays where it was made."""
    with open("/proc/thread-self/ns/net") as home, open(f"/run/netns/{name}") as there:
        assert LIBC.setns(there.fileno(), CLONE_NEWNET) == 0
        try:
            yield
        finally:
            assert LIBC.setns(home.fileno(), CLONE_NEWNET) == 0


def until(check: Any, seconds: float, what: str) -> Any:
    """`eventually`, for many scenarios at once."""

    def slowly() -> Any:
        if not (found := check()):
            time.sleep(0.2)
        return found

    return eventually(slowly, seconds, what)


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


class Report(NamedTuple):
    quote: bytes
    valve: str
    hindrance: str | None

    @classmethod
    def parse(cls, body: bytes) -> "Report":
        """Reads the fields that follow the nonce."""
        end = [at for at, byte in enumerate(body) if byte < 128][2] + 1
        _phase, valve, _wish, has_hindrance, low, high = body[end : end + 6]
        start, length = (end + 5, low) if low < 128 else (end + 6, low & 127 | high << 7)
        return cls(body[:end], VALVES[valve], body[start : start + length].decode() if has_hindrance else None)


class Member:
    def __init__(self, site: "Site", seat: int) -> None:
        self.site, self.seat, self.netns = site, seat, f"{site.name}-s{seat + 1}"
        self.address = f"2001:db8::{seat + 11}" if site.is_ipv6 else f"192.0.2.{seat + 11}"
        self.root = site.folder / f"s{seat + 1}"
        self.state = self.root / "var/lib/apelora-lease"
        for folder in (self.state, self.root / "etc/apelora", self.root / "dev"):
            folder.mkdir(parents=True)
        (self.root / "dev/console").touch()
        sh(f"mount -t tmpfs -o size=1m none {self.state}")

    def boot(self) -> None:
        """Begins a boot, in which nothing runs yet."""
        shutil.rmtree(self.root / "run", ignore_errors=True)
        boot_id = self.root / str(uuid.uuid4())
        boot_id.write_text(boot_id.name)
        init = f"mount --bind {boot_id} /proc/sys/kernel/random/boot_id; echo; while :; do sleep 999; done"
        namespaces = ["--pid", "--fork", "--kill-child", "--mount-proc"]
        command = ["nsenter", f"--net=/run/netns/{self.netns}", "unshare", *namespaces, "bash", "-ec", init]
        # The member also ends if the test is killed.
        self.kernel = subprocess.Popen(["setpriv", "--pdeathsig=KILL", *command], stdout=subprocess.PIPE)
        assert self.kernel.stdout and self.kernel.stdout.readline()
        init_pid = pathlib.Path(f"/proc/{self.kernel.pid}/task/{self.kernel.pid}/children").read_text().strip()
        self.enter = ["nsenter", "--target", init_pid, "--net", "--pid", "--mount"]

    def lose_power(self) -> None:
        self.kernel.kill()
        self.kernel.wait()

    def has_rebooted(self) -> bool:
        return self.kernel.poll() == -signal.SIGHUP

    def sh(self, script: str) -> str:
        return sh(script, *self.enter)

    def spawn(self, script: str) -> subprocess.Popen[bytes]:
        """`lease` in the script is the program."""
        script = re.sub(r"\blease (?=[a-z])", f"{PROGRAM} --root {self.root} ", script)
        environment = {**os.environ, "PATH": f"{self.root}/run/bin:{os.environ['PATH']}"}
        with open(self.root / "log", "a") as log:
            return subprocess.Popen([*self.enter, "sh", "-c", script], stdout=log, stderr=log, env=environment)

    def begin_shutdown(self) -> None:
        """Gives the member a `systemctl` that lists the job of a reboot."""
        self.sh(f"""cd {self.root}/run; mkdir -p systemd/system bin
            printf '#!/bin/sh\\necho 1 reboot.target start waiting' >bin/systemctl; chmod +x bin/systemctl""")

    def start_holder(self) -> None:
        """Returns when it is ready, as its unit does. An agent that removes a valve kills a holder that is silent."""
        self.holder = self.spawn("lease valve; lease valve-ended")
        eventually(self.holder_answers, 30, f"the holder of {self.netns} answers")

    def holder_answers(self) -> bool:
        with socket.socket(socket.AF_UNIX) as stream, contextlib.suppress(OSError):
            stream.settimeout(5)
            stream.connect(str(self.root / "run/apelora-lease/valve.sock"))
            stream.sendall(b'"check"\n')
            return bool(stream.recv(1))
        return False

    def start_agent(self, prefix: str = "") -> None:
        self.agent = self.spawn(f"exec {prefix} lease agent --no-systemd")

    def start(self) -> None:
        self.start_holder()
        self.start_agent()

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        arguments = [*self.enter, str(PROGRAM), "--root", str(self.root), command]
        return subprocess.run(arguments, text=True, capture_output=True, check=False, timeout=30)

    def pid(self, process: str) -> str:
        """The id of `agent`, `valve` or the latter's `nft`, as the member sees it."""
        if process == "nft":
            holder = self.pid("valve")
            return self.sh(f"cat /proc/{holder}/task/{holder}/children").split()[0]
        lock = (self.root / f"run/apelora-lease/{process}.lock").stat().st_ino
        return self.sh(f"awk '$6 ~ /:{lock}$/ {{ print $5 }}' /proc/locks").split()[0]

    def signal(self, name: str, *processes: str) -> None:
        self.sh(f"kill -{name} {' '.join(self.pid(process) for process in processes)}")

    def tables(self) -> list[str]:
        return sorted(sh("nft list tables", "nsenter", f"--net=/run/netns/{self.netns}").splitlines())

    def text(self, path: str) -> str:
        """A file below the member's root; empty if it is missing."""
        try:
            return (self.root / path).read_text(errors="replace")
        except FileNotFoundError:
            return ""

    def turn(self) -> int:
        return int(re.findall(r'"turn":(\d+)', self.text("var/lib/apelora-lease/state"))[0])

    def check(self, order: bytes = b"", address: str | None = None) -> Report | None:
        """Asks the agent through a connected socket, which takes an answer only from the address that it has asked."""
        address = address or self.address
        with network(self.site.switch):
            udp = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
        nonce = varint(secrets.randbits(64))
        with udp, contextlib.suppress(OSError):
            udp.settimeout(1)
            udp.connect((address, PORT))
            udp.send(self.site.seal(bytes([1, LEADER, self.seat, 2]) + nonce + (order or b"\0")))
            answer, head = udp.recv(2000), bytes([1, self.seat, LEADER, 3]) + nonce
            assert answer == self.site.seal(answer[:-32]) and answer.startswith(head), answer
            return Report.parse(answer[len(head) : -32])
        return None

    def order(self, wish: bool | None = None, bar: tuple[int, int] | None = None) -> None:
        rest = (b"\0" if wish is None else bytes([1, wish])) + (bytes([1, *bar]) if bar else b"\0")
        until(lambda: (report := self.check()) and self.check(b"\1" + report.quote + rest), 20, "an order arrives")

    def becomes(self, valve: str, seconds: float = 30) -> None:
        until(lambda: (report := self.check()) and report.valve == valve, seconds, f"{self.netns} is {valve}")

    def is_hindered(self, words: str | None, seconds: float = 60) -> None:
        def fits() -> bool:
            report = self.check()
            return report is not None and (words in (report.hindrance or "") if words else not report.hindrance)

        until(fits, seconds, f"{self.netns} has the hindrance {words}")


class Site:
    """s1 has its address on a bridge over eth0, with a bridged guest, and a macvlan guest on eth1."""

    def __init__(self, is_ipv6: bool = False) -> None:
        self.name, self.is_ipv6 = f"site{next(NUMBERS)}", is_ipv6
        self.folder, self.switch = pathlib.Path("/run") / self.name, f"{self.name}-switch"
        self.key, self.generation = secrets.token_bytes(32), 1
        self.members = [Member(self, seat) for seat in range(3)]
        self.s1, self.s2, self.s3 = self.members
        self.addresses = [[member.address] for member in self.members]
        # When each kind of frame has reached the switch, by the kernel's wall clock.
        self.arrivals: dict[str, list[float]] = {}
        self.wire()
        for member in self.members:
            member.boot()

    def __enter__(self) -> "Site":
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        for member in self.members:
            member.lose_power()
            if error:
                error.add_note(f"{member.netns}:\n{member.text('log')[-2500:]}")

    def ip(self, name: str, commands: str) -> None:
        lines = "\n".join(command.strip() for command in re.split("[;\n]", commands) if command.strip())
        sh(f"ip -n {self.name}-{name} -batch - <<END\n{lines}\nEND")

    def wire(self) -> None:
        name = self.name
        sh(f"for it in switch s1 s2 s3 bridged macvlan routed; do ip netns add {name}-$it; done")
        ports = [("s1", "eth0", "p1"), ("s1", "eth1", "p1b"), ("s2", "eth0", "p2"), ("s3", "eth0", "p3")]
        self.ip(
            "switch",
            "link add br0 up type bridge; addr add 192.0.2.1/24 dev br0; addr add 2001:db8::1/64 dev br0 nodad;"
            + "".join(f"link add {port} up type veth peer {end} netns {name}-{it};" for it, end, port in ports)
            + "link set p1 master br0; link set p2 master br0; link set p3 master br0",
        )
        for number, device in ((1, "br0"), (2, "eth0"), (3, "eth0")):
            self.ip(
                f"s{number}",
                ("link add br0 address 02:00:00:00:00:11 up type bridge; link set eth0 master br0;" * (number == 1))
                + f"""link set lo up; link set eth0 up; addr add 192.0.2.1{number}/24 dev {device}
                    addr add 2001:db8::1{number}/64 dev {device} nodad""",
            )
        self.ip(
            "s1",
            f"""link set eth1 up; link add mac0000000a link eth1 netns {name}-macvlan type macvlan mode bridge
            link add veth0000000a master br0 up type veth peer eth0 netns {name}-bridged
            link add veth0000000b up type veth peer eth0 netns {name}-routed
            addr add 10.0.0.1/24 dev veth0000000b; tuntap add tap0000000a mode tap; link set tap0000000a master br0 up
            neigh add 192.0.2.99 lladdr 02:00:00:00:00:99 dev br0
            neigh add 2001:db8::99 lladdr 02:00:00:00:00:99 dev br0""",
        )
        self.ip("bridged", "link set eth0 up")
        self.ip("macvlan", "link set mac0000000a name eth0 up")
        self.ip("routed", "link set eth0 up; addr add 10.0.0.2/24 dev eth0; route add default via 10.0.0.1")
        with network(self.s1.netns):
            pathlib.Path("/proc/sys/net/ipv4/ip_forward").write_text("1")

    def seal(self, datagram: bytes) -> bytes:
        names = b"".join(struct.pack(">Q2s", 2, f"s{seat + 1}".encode()) for seat in range(3))
        return datagram + hmac.digest(self.key, struct.pack(">QQ", self.generation, 3) + names + datagram, "sha256")

    def share(self, phase: str) -> None:
        roster = {
            "generation": self.generation,
            "phase": phase,
            "port": PORT,
            "key": base64.b64encode(self.key).decode(),
            "members": [{"name": f"s{seat + 1}", "addresses": it} for seat, it in enumerate(self.addresses)],
            "open_ports": [OPEN_PORT],
        }
        for member in self.members:
            (member.root / "draft").write_text(json.dumps(roster))
            (member.root / "draft").rename(member.root / "etc/apelora/network-lease.json")

    def try_out(self) -> None:
        self.share("trial")
        for member in self.members:
            member.start()

    def arm(self, *members: Member) -> None:
        """Switches the lease on, and arms s1 or `members`."""
        self.try_out()
        for member in self.members:
            member.is_hindered(None)
        self.share("on")
        for member in members or [self.s1]:
            member.order(wish=True)
        for member in members or [self.s1]:
            member.becomes("open")

    def send(self) -> None:
        """Has s1 and its guests send every kind of frame, until the boot ends."""
        with network(self.switch):
            sniffer = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
        sniffer.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
        sniffer.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 22)
        self.counter = threading.Thread(target=self.count, args=(sniffer,), daemon=True)
        self.counter.start()
        rules = self.s1.sh("nft list table inet apelora_valve_spare")
        mark = re.findall(r"meta mark set (0x\w+)", rules)[0]
        self.s1.spawn(f"PYTHONPATH={ROOT}/tests/e2e exec {sys.executable} -m lease.valve.sender {self.name} {mark}")

    def count(self, sniffer: socket.socket) -> None:
        while True:
            frame, [(_, _, stamp)], _, (device, _, kind, *_) = sniffer.recvmsg(200, 64)
            if device.startswith("p1") and kind != socket.PACKET_OUTGOING and (tag := TAG.search(frame)):
                seconds, nanoseconds = struct.unpack("qq", stamp)
                way = "tunnelled-" if frame[30:34] == socket.inet_aton(TUNNEL_END) else ""
                self.arrivals.setdefault(way + tag[1].decode(), []).append(seconds + nanoseconds / 1e9)

    def since(self, moment: float) -> set[str]:
        """The kinds of frames that have arrived since then."""
        assert self.counter.is_alive(), "nothing counts the frames, so their absence shows nothing"
        return {kind for kind, times in list(self.arrivals.items()) if times and times[-1] > moment}

    def cut(self) -> float:
        self.ip("switch", "link set p1 nomaster")
        return time.time()

    def heal(self) -> None:
        self.ip("switch", "link set p1 master br0")
