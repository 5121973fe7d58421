"""One of the three emulated servers: its hardware, its cables and its power."""

import datetime
import pathlib
import tempfile

from ... import network
from ...guest import NESTING_CPU
from ...host import run
from ...image import write_initrd
from .. import files
from ..machine import INITRD_SCRIPT, Machine
from . import clock

# `rbd map` waits for udev.
UNMASKED = ("systemd-udevd.service", "systemd-udevd-control.socket", "systemd-udevd-kernel.socket")


class Server(Machine):
    def __init__(self, name: str, uuid: str, image: pathlib.Path, disks: pathlib.Path, logs: pathlib.Path) -> None:
        super().__init__(name, image, disks, logs)
        self.uuid, self.environment = uuid, [f"LD_PRELOAD={clock.library()}"]
        # Both lead to the same switch.
        self.taps = [network.tap(name, one) for one in network.NETWORKS]
        with tempfile.TemporaryDirectory() as folder:
            write_initrd(image, INITRD_SCRIPT, self.lay_out(pathlib.Path(folder, "guest")), self.initrd)
        self.heal()

    def lay_out(self, folder: pathlib.Path) -> pathlib.Path:
        files.add(folder, "etc/hostname", f"{self.name}\n")
        files.add(folder, "etc/hosts", f"127.0.0.1 localhost {self.name}\n")
        files.add(folder, "etc/resolv.conf", "")
        files.add(folder, "etc/machine-id", self.uuid.replace("-", "").lower() + "\n")
        files.add(folder, "etc/openvswitch/system-id.conf", f"{self.name}\n")
        # Fewer garbage collections leave processor time for the other guests.
        files.add(folder, f"{files.UNITS}/incus.service.d/lab.conf", "[Service]\nEnvironment=GOGC=400\n")
        files.add_network(folder, "whole/network.sh")
        files.enable(folder, "openvswitch-switch.service")
        for name in set(files.MASKED) - set(UNMASKED):
            files.link(folder, name, "/dev/null")
        return folder

    def power_on(self, now: float, memory: pathlib.Path | None = None) -> None:
        """Boots with its clock at `now`, or loads a saved `memory` and stays paused."""
        date = datetime.datetime.fromtimestamp(round(now), datetime.UTC)
        options = ["-cpu", NESTING_CPU, "-m", "3072", "-uuid", self.uuid, "-rtc", f"base={date:%FT%T},clock=vm"]
        for index, tap in enumerate(self.taps, 1):
            mac = f"02:00:00:00:0{index}:0{network.number(self.name)}"
            options += ["-netdev", f"tap,id={tap},ifname={tap},script=no,downscript=no"]
            options += ["-device", f"virtio-net-pci,netdev={tap},mac={mac},romfile="]
        self.start([*options, "-S", "-incoming", f"file:{memory}"] if memory else options)

    def power_off(self) -> None:
        self.process.kill()
        self.process.wait()

    def cut(self) -> None:
        """Its links stay up."""
        for tap in self.taps:
            run("ip", "link", "set", tap, "nomaster")

    def heal(self) -> None:
        for tap in self.taps:
            run("ip", "link", "set", tap, "master", "cluster")

    def set_cables(self, *, are_in: bool) -> None:
        for tap in self.taps:
            self.monitor.execute("set_link", {"name": tap, "up": are_in})
