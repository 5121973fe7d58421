"""A member with a kernel of its own. The lab reaches it through a serial port, which no valve closes."""

import base64
import pathlib
import socket
import subprocess
import threading
from collections.abc import Sequence

from .. import qemu
from ..guest import KERNEL_OPTIONS
from ..host import LabError

HARDWARE = (
    *("-nodefaults", "-no-user-config", "-display", "none", "-accel", "tcg"),
    *("-global", "virtio-net-pci.ioeventfd=off", "-device", "virtio-blk-pci,drive=root", "-device", "virtio-rng-pci"),
    *("-device", "virtio-serial-pci", "-device", "virtconsole,chardev=shell", "-serial", "stdio"),
)
LOG_TO_CONSOLE = "systemd.journald.forward_to_console=1 systemd.show_status=0"
# The first boot copies the lab's files from the initrd's folder `guest` to the disk.
INITRD_SCRIPT = """#!/busybox sh
for module in /modules/*; do /busybox insmod "$module"; done
/busybox mkdir -p /dev /disk
/busybox mount -t devtmpfs devtmpfs /dev
/busybox mount -t ext4 /dev/vda /disk
[ -e /disk/usr/local/bin/guest-shell.sh ] || { /busybox cp -af /guest/. /disk; /busybox sync; }
exec /busybox switch_root /disk /usr/lib/systemd/systemd
"""


class Machine:
    # Variables for QEMU, as NAME=VALUE.
    environment: Sequence[str] = ()

    def __init__(self, name: str, image: pathlib.Path, disks: pathlib.Path, logs: pathlib.Path) -> None:
        """It is off at first. Its disk and its initrd must be made before it starts."""
        self.name, self.image, self.console = name, image, logs / f"{name}.log"
        self.disk, self.initrd = disks / f"{name}.qcow2", disks / f"{name}.initrd"
        self.asking = threading.Lock()

    def start(self, options: Sequence[str], cables: Sequence[socket.socket] = ()) -> None:
        """Runs QEMU with more `options`, and hands the sockets `cables` over to it."""
        (monitor, their_monitor), (shell, their_shell) = socket.socketpair(), socket.socketpair()
        command = [*qemu.emulator(self.image, self.environment), *HARDWARE, *options]
        command += ["-kernel", f"{self.image}/vmlinuz", "-initrd", str(self.initrd)]
        command += ["-append", f"{KERNEL_OPTIONS} {LOG_TO_CONSOLE}"]
        command += ["-drive", f"if=none,id=root,format=qcow2,cache=unsafe,file={self.disk}"]
        command += ["-chardev", f"socket,id=shell,fd={their_shell.fileno()}"]
        command += ["-chardev", f"socket,id=qmp,fd={their_monitor.fileno()}", "-qmp", "chardev:qmp"]
        theirs = [their_monitor, their_shell, *cables]
        with self.console.open("ab") as log:
            inherited = [end.fileno() for end in theirs]
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, pass_fds=inherited
            )
        for end in theirs:
            end.close()
        self.monitor = qemu.Monitor(monitor)
        shell.settimeout(900)
        self.connection, self.lines = shell, shell.makefile(errors="replace")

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
        with self.asking:
            self.connection.sendall(base64.b64encode(script.encode()) + b"\n")
            status, _, encoded = self.lines.readline().strip().partition(" ")
        output = base64.b64decode(encoded).decode(errors="replace").strip()
        if status != "0":
            raise LabError(f"on {self.name}, `{script}` ended with {status or 'no status'}: {output}")
        return output
