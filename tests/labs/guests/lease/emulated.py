"""The member with a kernel of its own. The lab reaches it through a serial port, which no valve closes."""

import base64
import pathlib
import socket
import subprocess

from .. import network, qemu
from ..guest import KERNEL_OPTIONS
from ..host import LabError
from ..image import create_overlay, write_initrd
from . import files
from .frame import MEMBER
from .lab import DISKS, Lab
from .switch import Bond, Switch

HARDWARE = (
    *("-nodefaults", "-no-user-config", "-display", "none", "-accel", "tcg", "-cpu", "Westmere", "-m", "768"),
    *("-global", "virtio-net-pci.ioeventfd=off", "-device", "virtio-blk-pci,drive=root", "-device", "virtio-rng-pci"),
    *("-device", "virtio-serial-pci", "-device", "virtconsole,chardev=shell"),
)
LOG_TO_CONSOLE = "systemd.journald.forward_to_console=1 systemd.show_status=0"
INITRD_SCRIPT = """#!/busybox sh
for module in /modules/*; do /busybox insmod "$module"; done
/busybox mkdir -p /dev /disk
/busybox mount -t devtmpfs devtmpfs /dev
/busybox mount -t ext4 /dev/vda /disk
[ -e /disk/usr/lib/apelora ] || { /busybox cp -af /guest/. /disk; /busybox sync; }
exec /busybox switch_root /disk /usr/lib/systemd/systemd
"""


class Emulated:
    name = MEMBER

    def __init__(self, lab: Lab, bond: Bond) -> None:
        """Starts to boot."""
        image, self.console = lab.image, lab.logs / f"{self.name}.log"
        write_initrd(image, INITRD_SCRIPT, self.lay_out(DISKS / "guest", lab.programs, bond), DISKS / "initrd")
        create_overlay(image, image / "root.raw", DISKS / "root.qcow2")
        self.switch = Switch(network.tap(self.name, "cluster"), bond)
        (monitor, their_monitor), (shell, their_shell) = socket.socketpair(), socket.socketpair()
        command = [*qemu.emulator(image), *HARDWARE, "-serial", "stdio"]
        command += ["-kernel", f"{image}/vmlinuz", "-initrd", f"{DISKS}/initrd"]
        command += ["-append", f"{KERNEL_OPTIONS} {LOG_TO_CONSOLE}"]
        command += ["-drive", f"if=none,id=root,format=qcow2,cache=unsafe,file={DISKS}/root.qcow2"]
        command += ["-chardev", f"socket,id=shell,fd={their_shell.fileno()}"]
        command += ["-chardev", f"socket,id=qmp,fd={their_monitor.fileno()}", "-qmp", "chardev:qmp"]
        for port in self.switch.ports:
            # A bond uses only ports whose speed it knows.
            card = f"netdev=port{port.number},mac=02:00:00:00:03:0{port.number},speed=1000,duplex=full,romfile="
            command += ["-netdev", f"socket,id=port{port.number},fd={port.theirs.fileno()}"]
            command += ["-device", f"virtio-net-pci,{card}"]
        theirs = [their_monitor, their_shell, *(port.theirs for port in self.switch.ports)]
        with self.console.open("ab") as log:
            inherited = [end.fileno() for end in theirs]
            subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, pass_fds=inherited)
        for end in theirs:
            end.close()
        self.monitor = qemu.Monitor(monitor)
        shell.settimeout(300)
        self.connection, self.lines = shell, shell.makefile(errors="replace")

    def lay_out(self, folder: pathlib.Path, programs: pathlib.Path, bond: Bond) -> pathlib.Path:
        files.add_lease(folder, programs)
        files.add(folder, "etc/bond-mode", bond)
        files.add(folder, "etc/hostname", f"{self.name}\n")
        # Nothing takes the network down in a shutdown, which is the worst case for the valve.
        network_up = {"unit": "Before=network.target\nWants=network.target", "service": "Type=oneshot"}
        files.add_service(folder, "lab-network.service", "guest-network.sh", **network_up)
        files.add_service(folder, "lab-shell.service", "guest-shell.sh", unit="After=network.target")
        files.add_service(folder, "incus.service", "guest-instance.sh", unit="After=network.target")
        return folder

    def wait_for_boot(self) -> None:
        """Must be called once for each boot, before `shell`."""
        if not any(line.endswith("booted\n") for line in self.lines):
            raise LabError(f"{self.name} is off")
        self.monitor.state()
        self.monitor.events.clear()

    def was_reset(self) -> bool:
        """Whether that has happened since `wait_for_boot`."""
        return self.monitor.has_seen("RESET")

    def shell(self, script: str) -> str:
        self.connection.sendall(base64.b64encode(script.encode()) + b"\n")
        status, _, encoded = self.lines.readline().strip().partition(" ")
        output = base64.b64decode(encoded).decode(errors="replace").strip()
        if status != "0":
            raise LabError(f"on {self.name}, `{script}` ended with {status or 'no status'}: {output}")
        return output
