"""One emulated server, and the ways in which it can fail."""

import contextlib
import dataclasses
import os
import pathlib
import socket
import subprocess
import time

from . import network, qemu
from .host import LabError, wait_until
from .setups import Setup

COMMON_HARDWARE = (
    *("-nodefaults", "-no-user-config", "-display", "none"),
    *("-accel", "tcg,tb-size=768"),
    *("-global", "virtio-net-pci.ioeventfd=off"),
    *("-device", "virtio-blk-pci,drive=root"),
    *("-device", "virtio-blk-pci,drive=shared,share-rw=on,werror=report"),
    *("-device", "virtio-serial-pci", "-device", "virtconsole,chardev=witness"),
    *("-device", "virtio-rng-pci", "-device", "i6300esb"),
)
KERNEL_OPTIONS = (
    "console=ttyS0 quiet net.ifnames=0 apparmor=0 no_timer_check "
    # These cost much under emulation, most of all the timers with which Go's scheduler naps for microseconds.
    "highres=off mitigations=off init_on_alloc=0 randomize_kstack_offset=off hardened_usercopy=off "
    "damon_stat.enabled=0 psi=0 audit=0 cgroup.memory=nokmem,nosocket"
)
# QEMU can emulate AMD's virtualization, but not Intel's.
NESTING_CPU = "Westmere,vendor=AuthenticAMD,+svm,+npt,-vmx"
SHARED_NODES = "node-name=shared-disk,file.node-name=shared-file"
ORDERLY_SHUTDOWN = """
    incusd=$(</run/incusd.pid)
    kill -PWR "$incusd"
    while kill -0 "$incusd" 2>/dev/null; do sleep 1; done
    vgchange --activate n
    vgchange --lockstop
    sync
"""


def hardware(setup: Setup) -> list[str]:
    """QEMU's options. Saved guests can only be restored on the same hardware."""
    cpu = NESTING_CPU if setup.instance == "virtual-machine" else "Westmere"
    return [*COMMON_HARDWARE, "-cpu", cpu, "-m", "2048" if setup.is_large else "1024"]


@dataclasses.dataclass(frozen=True)
class Folders:
    """Where the guests of one lab have their files."""

    image: pathlib.Path
    # The initrd, and the saved memory.
    saved: pathlib.Path
    disks: pathlib.Path
    logs: pathlib.Path


class Guest:
    """A QEMU process. It writes the workload's reports to the file descriptor `witness`."""

    def __init__(self, name: str, uuid: str, setup: Setup, folders: Folders, witness: int, *, restore: bool) -> None:
        self.name, self.folders = name, folders
        self.pid_file = folders.disks / f"{name}.pid"
        self.memory_file = folders.saved / f"{name}.memory"
        ours, theirs = socket.socketpair()
        command = [*qemu.emulator(folders.image), *hardware(setup), *self.own_options(), "-uuid", uuid]
        command += ["-chardev", f"file,id=witness,path=/proc/self/fd/{witness}"]
        command += ["-chardev", f"socket,id=qmp,fd={theirs.fileno()}", "-qmp", "chardev:qmp"]
        if restore:
            command += ["-S", "-incoming", f"file:{self.memory_file}"]
        with theirs, (folders.logs / f"{name}.log").open("ab") as log:
            inherited = (witness, theirs.fileno())
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, pass_fds=inherited
            )
        self.pid_file.write_text(str(self.process.pid))
        self.monitor = qemu.Monitor(ours)

    def own_options(self) -> list[str]:
        number, folders = network.number(self.name), self.folders
        options = ["-serial", "stdio", "-kernel", f"{folders.image}/vmlinuz", "-initrd", f"{folders.saved}/initrd"]
        options += ["-append", f"{KERNEL_OPTIONS} member={number}"]
        # All guests see the shared disk through the host's page cache, so it needs no flushes.
        shared = f"{SHARED_NODES},file={folders.disks}/shared.raw"
        options += ["-drive", f"if=none,id=shared,format=raw,cache=unsafe,{shared}"]
        options += ["-drive", f"if=none,id=root,format=qcow2,cache=unsafe,file={folders.disks}/{self.name}.qcow2"]
        for index, name in enumerate(network.NETWORKS, 1):
            options += ["-netdev", f"tap,id={name},ifname={network.tap(self.name, name)},script=no,downscript=no"]
            options += ["-device", f"virtio-net-pci,netdev={name},mac=02:00:00:00:0{index}:0{number},romfile="]
        return options

    def connect(self, port: int, seconds: float) -> socket.socket:
        connection = socket.create_connection((network.address(self.name, "control"), port), timeout=3)
        connection.settimeout(seconds)
        return connection

    def shell(self, script: str, seconds: float = 300) -> str:
        """Runs a script with `bash -e` and returns its output."""
        with self.connect(network.SHELL_PORT, seconds) as connection:
            connection.sendall(f'output=$(exec 2>&1 <&-; set -e\n{script}\n); echo "$? $output"; exit\n'.encode())
            status, _, output = connection.makefile(errors="replace").read().partition(" ")
        if status != "0":
            raise LabError(f"on {self.name}, `{script}` ended with {status or 'no status'}: {output}")
        return output.strip()

    def set_clock(self, ahead: float = 0) -> None:
        self.shell(f"date --set=@{time.time() + ahead:.3f}")

    def pause(self) -> None:
        self.monitor.execute("stop")

    def resume(self) -> None:
        self.monitor.execute("cont")

    def save(self) -> None:
        """Writes the memory of the paused guest to its file, and ends the guest."""
        self.monitor.save(self.memory_file)
        self.process.terminate()
        self.process.wait()
        self.pid_file.unlink()

    def has_power(self) -> bool:
        return self.process.poll() is None

    def kill(self) -> None:
        self.pid_file.unlink(missing_ok=True)
        self.process.kill()
        self.process.wait()

    def panic(self) -> None:
        with contextlib.suppress(TimeoutError):
            self.shell("echo c >/proc/sysrq-trigger", seconds=2)
        console = self.folders.logs / f"{self.name}.log"
        wait_until(lambda: b"Kernel panic" in console.read_bytes(), f"the kernel of {self.name} panics")
        # A kernel spins after a panic, which must not slow the other guests.
        for thread in os.listdir(f"/proc/{self.process.pid}/task"):
            with contextlib.suppress(ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, int(thread), 19)

    def lose_shared_disk(self) -> None:
        """Every later request beyond the disk's first sector fails, also after a reset."""
        # Not `drive_del`: QEMU crashes when it resets a guest whose drive is gone.
        shrunk = {"node-name": "shared-disk", "driver": "raw", "file": "shared-file", "size": 512}
        self.monitor.execute("blockdev-reopen", {"options": [{**shrunk, "cache": {"no-flush": True}}]})

    def shut_down(self) -> None:
        """Stops the instances, Incus and the lockspace. The guest then keeps its power and is silent until `boot`."""
        self.shell(ORDERLY_SHUTDOWN)
        self.pause()

    def boot(self) -> None:
        self.monitor.execute("system_reset")
        self.resume()
