"""The three servers together. They are saved with their memory, because forming them takes long."""

import pathlib
import socket
import subprocess
import threading
import time

from ... import network
from ...host import in_parallel, wait_until
from ...image import create_overlay
from .. import system
from ..member import ipv4
from . import clock
from .server import Server

# The lab's own address on the members' network.
OUTSIDE = f"{network.NETWORKS['cluster']}.254"


class Rack:
    def __init__(self, uuids: dict[str, str], disks: pathlib.Path, logs: pathlib.Path) -> None:
        """The servers are off at first. `uuids` are those of their hardware."""
        self.image, self.disks, self.logs = system.image(), disks, logs
        self.manager: subprocess.Popen[bytes] | None = None
        self.servers = [Server(name, uuids[name], self.image, disks, logs) for name in network.MEMBERS]
        # The guests' clocks stand still while they are saved, so that none of their timeouts ends.
        self.epoch = time.time() - clock.now()

    def start_ceph_manager(self) -> subprocess.Popen[bytes]:
        """Without one, Incus reports no member's state. It holds no data, so it runs outside, and without modules."""
        options = [f"--auth-{party}-required=none" for party in ("cluster", "service", "client")]
        options += [f"--mon-host={','.join(map(ipv4, network.MEMBERS))}", f"--public-addr={OUTSIDE}"]
        options += ["--conf=/dev/null", "--no-mon-config", "--mgr-module-path=/mnt", "--admin-socket=", "--crash-dir="]
        # Each of its reports makes all monitors write.
        options += ["--mgr-tick-period=20", "--clog-to-monitors=false"]
        with (self.logs / "ceph-mgr.log").open("a") as log:
            command = ["chroot", f"{self.image}/tree", "ceph-mgr", "-d", "--id=outside", *options]
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def now(self) -> float:
        """The time on the guests' clocks."""
        return self.epoch + clock.now()

    def boot(self) -> None:
        for server in self.servers:
            create_overlay(self.image, self.image / "root.raw", server.disk)
            server.power_on(self.now())
        in_parallel(self.wait_for_boot, self.servers)

    def wait_for_boot(self, server: Server) -> None:
        server.wait_for_boot()
        # The first time, the emulator has yet to translate the program, which sets the clock late.
        for _ in range(2):
            server.shell(f"date --set=@{self.now():.3f}")

    def save(self) -> None:
        """Leaves the servers off, with their memory beside their disks."""
        for server in self.servers:
            server.monitor.execute("stop")
        (self.disks / "time").write_text(str(self.now()))
        in_parallel(lambda server: server.monitor.save(self.disks / f"{server.name}.memory"), self.servers)
        for server in self.servers:
            server.process.terminate()
            server.process.wait()
        if self.manager:
            self.manager.kill()

    def restore(self, saved: pathlib.Path) -> None:
        then = float((saved / "time").read_text())
        for server in self.servers:
            create_overlay(self.image, saved / server.disk.name, server.disk)
            server.power_on(then, saved / f"{server.name}.memory")
        wait_until(lambda: all(one.monitor.state() == "paused" for one in self.servers), "the memory is loaded")
        for server in self.servers:
            server.monitor.execute("cont")
        self.epoch = then - clock.now()
        self.manager = self.start_ceph_manager()


def upload(server: Server, path: str, content: bytes) -> None:
    """Uses the network, because the serial port is too slow."""
    with socket.create_server((OUTSIDE, 0)) as listener:

        def send() -> None:
            with listener.accept()[0] as connection:
                connection.sendall(content)

        threading.Thread(target=send, daemon=True).start()
        server.shell(f"cat </dev/tcp/{OUTSIDE}/{listener.getsockname()[1]} >{path}")
