"""The emulated member whose bond is connected to the lab's own switch."""

import pathlib

from .. import network
from ..image import create_overlay, write_initrd
from . import files
from .frame import MEMBER
from .lab import DISKS, Lab
from .machine import INITRD_SCRIPT, Machine
from .switch import Bond, Switch


class Emulated(Machine):
    def __init__(self, lab: Lab, bond: Bond, *, open_vswitch: bool) -> None:
        """Starts to boot."""
        super().__init__(MEMBER, lab.image, DISKS, lab.logs)
        folder = self.lay_out(DISKS / "guest", lab.programs, bond)
        if open_vswitch:
            files.enable(folder, "openvswitch-switch.service")
        write_initrd(lab.image, INITRD_SCRIPT, folder, self.initrd)
        create_overlay(lab.image, lab.image / "root.raw", self.disk)
        self.switch = Switch(network.tap(self.name, "cluster"), bond)
        options = ["-cpu", "Westmere", "-m", "768"]
        for port in self.switch.ports:
            # A bond uses only ports whose speed it knows.
            card = f"netdev=port{port.number},mac=02:00:00:00:03:0{port.number},speed=1000,duplex=full,romfile="
            options += ["-netdev", f"socket,id=port{port.number},fd={port.theirs.fileno()}"]
            options += ["-device", f"virtio-net-pci,{card}"]
        self.start(options, [port.theirs for port in self.switch.ports])

    def lay_out(self, folder: pathlib.Path, programs: pathlib.Path, bond: Bond) -> pathlib.Path:
        files.add_lease(folder, programs)
        files.add(folder, "etc/bond-mode", bond)
        files.add(folder, "etc/hostname", f"{self.name}\n")
        # Nothing takes the network down in a shutdown, which is the worst case for the valve.
        files.add_network(folder, "guest-network.sh")
        files.add_service(folder, "incus.service", "guest-instance.sh", unit="After=network.target")
        return folder
