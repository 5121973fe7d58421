"""Forms the cluster once and saves it, and restores it for each lab.

Forming takes minutes, and so does a failed member's return. Restoring the guests' memory and disks takes seconds.
Everything here runs inside `network.isolated`.
"""

import pathlib
import subprocess
import time

from . import formation, incus, network
from .guest import KERNEL_OPTIONS, Folders, Guest, hardware
from .host import RARELY, SOURCES, cached, in_parallel, run, say, wait_until
from .image import create_overlay, system_image, write_initrd
from .setups import Setup
from .witness import Witness

INITRD_SCRIPT = """#!/busybox sh
for module in /modules/*; do /busybox insmod "$module"; done
/busybox mkdir -p /dev /disk
/busybox mount -t devtmpfs devtmpfs /dev
/busybox mount -t ext4 /dev/vda /disk
/busybox mount -t devtmpfs devtmpfs /disk/dev
/busybox cp /boot.sh /disk
exec /busybox switch_root /disk /boot.sh
"""
# A change to one of these files forms the clusters anew.
RECIPE = ("boot.sh", "formation.py", "storage.py", "instance.py", "workload.sh", "workload.s")
# For how many seconds all members must be Online: before the cluster is saved, and after it is restored.
SETTLE_NEW, SETTLE_RESTORED = 30, 5


class Cluster:
    """Three running guests. They end with the namespaces."""

    def __init__(self, setup: Setup, uuids: dict[str, str], folders: Folders, *, restore: bool) -> None:
        network.create()
        self.setup, self.uuids, self.folders = setup, uuids, folders
        self.witness = Witness()
        self.guests = {
            name: Guest(name, uuids[name], setup, folders, self.witness.port(name), restore=restore)
            for name in network.MEMBERS
        }

    def power_on(self, name: str) -> None:
        """Boots a guest that was switched off, from its disk."""
        self.guests[name] = Guest(
            name, self.uuids[name], self.setup, self.folders, self.witness.port(name), restore=False
        )

    def settle(self, seconds: float) -> None:
        def stays_well() -> bool:
            began = time.time()
            while incus.all_online():
                if time.time() - began > seconds:
                    return bool(self.witness.stored_since(began))
                time.sleep(RARELY)
            return False

        wait_until(stays_well, f"all members are Online for {seconds} s, and the instance counts", every=RARELY)

    def power_off_command(self) -> str:
        """A shell command that cuts the power of the member "$1"."""
        pid_file = f'"{self.folders.disks}/$1.pid"'
        return f'{{ [ ! -e {pid_file} ] || kill -KILL "$(cat {pid_file})"; }}'

    def forward_sanlock(self, member: str) -> pathlib.Path:
        """Returns a Unix socket that leads to the sanlock daemon of this member."""
        path = self.folders.disks / f"{member}-sanlock.sock"
        target = f"TCP:{network.address(member, 'control')}:{network.SANLOCK_SOCKET_PORT},nodelay"
        subprocess.Popen(["socat", "-t", "10", f"UNIX-LISTEN:{path},fork", target], stdin=subprocess.DEVNULL)
        wait_until(path.exists, "socat listens")
        return path


def saved_cluster(setup: Setup, uuids: dict[str, str]) -> pathlib.Path:
    """Returns the folder of the saved cluster whose members have these hardware UUIDs, and forms it if need be."""
    image = system_image(setup)
    sources = [(SOURCES / name).read_bytes() for name in RECIPE]
    settings = repr((str(image), sorted(uuids.items()), hardware(setup), KERNEL_OPTIONS, INITRD_SCRIPT))
    return cached(setup.name, [settings.encode(), *sources], lambda folder: form_and_save(setup, uuids, image, folder))


def form_and_save(setup: Setup, uuids: dict[str, str], image: pathlib.Path, folder: pathlib.Path) -> None:
    say(f"forming the cluster {setup.name}; the guests' consoles are in {folder}")
    write_initrd(image, INITRD_SCRIPT, SOURCES / "boot.sh", folder / "initrd")
    run("truncate", "--size=2G", folder / "shared.raw")
    for member in network.MEMBERS:
        create_overlay(image, image / "root.raw", folder / f"{member}.qcow2")
    cluster = Cluster(setup, uuids, Folders(image, saved=folder, disks=folder, logs=folder), restore=False)
    guests = list(cluster.guests.values())
    formation.form(setup, guests, image, folder)
    cluster.settle(SETTLE_NEW)
    # All stop before one is saved, so that none sees another miss a renewal of its lease.
    for guest in guests:
        guest.pause()
    in_parallel(Guest.save, guests)
    run("fallocate", "--dig-holes", folder / "shared.raw")


def restore(setup: Setup, uuids: dict[str, str], logs: pathlib.Path) -> Cluster:
    """Returns a settled copy of the saved cluster."""
    image, saved = system_image(setup), saved_cluster(setup, uuids)
    # Only this lab sees the mount, and the disks vanish with it.
    disks = pathlib.Path("/run")
    run("mount", "-t", "tmpfs", "tmpfs", disks)
    run("cp", "--sparse=always", saved / "shared.raw", disks)
    for member in network.MEMBERS:
        create_overlay(image, saved / f"{member}.qcow2", disks / f"{member}.qcow2")
    cluster = Cluster(setup, uuids, Folders(image, saved, disks, logs), restore=True)
    guests = cluster.guests.values()
    wait_until(lambda: all(guest.monitor.state() == "paused" for guest in guests), "the guests' memory is loaded")
    for guest in guests:
        guest.resume()
    # The first time, the emulator has yet to translate the programs, which takes long enough to set a clock late.
    for _ in range(2):
        in_parallel(Guest.set_clock, guests)
    cluster.settle(SETTLE_RESTORED)
    return cluster
