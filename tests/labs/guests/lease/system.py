"""The Debian system that all members run."""

import pathlib
import shutil

from ..host import ONLINE, ROOT, cached, run, say
from ..image import BOOT_MODULES, debian_mirror, kernel_release, make_bootable

DEBIAN, BACKPORTS = "13", "trixie-backports"
PACKAGES = (
    *("linux-image-cloud-amd64", "kmod", "busybox-static", "nftables", "procps", "python3"),
    *("ceph-mon", "ceph-mgr", "ceph-osd", "ceph-common", "python3-rbd"),
    *("mariadb-server", "mariadb-backup", "galera-4", "socat"),
    *("openvswitch-switch", "ovn-host", "ovn-central", "e2fsprogs", "gdisk", "xz-utils"),
    *(f"{name}/{BACKPORTS}" for name in ("incus-base", "incus-client")),
    # For the host, and for Incus' virtual machines.
    *("qemu-system-x86", "qemu-utils", "qemu-block-extra", "qemu-system-modules-spice", "ovmf"),
)
DISABLED = (
    *("mariadb.service", "mariadb.socket", "mariadb-extra.socket", "ssh.service"),
    *("openvswitch-switch.service", "ovn-host.service", "ovn-central.service", "lxcfs.service"),
    *("incus.socket", "incus-user.socket", "incus-startup.service"),
)


def image() -> pathlib.Path:
    """Returns a folder like that of `system_image`, whose packages are installed and not only unpacked."""
    return cached("lease-image", [repr((DEBIAN, PACKAGES, DISABLED, BOOT_MODULES)).encode()], build)


def build(folder: pathlib.Path) -> None:
    say(f"building the members' image from Debian {DEBIAN}")
    tree = folder / "tree"
    run("cp", "-a", run(ROOT / "tests/labs/debian.sh", DEBIAN, "host").strip(), tree)
    (tree / "usr/sbin/policy-rc.d").write_text("#!/bin/sh\nexit 101\n")
    (tree / "usr/sbin/policy-rc.d").chmod(0o755)
    (tree / "etc/apt/sources.list.d/backports.list").write_text(f"deb {debian_mirror()} {BACKPORTS} main\n")
    inside(tree, "apt-get", "update")
    inside(tree, "apt-get", "install", "-qy", "--no-install-recommends", *PACKAGES)
    inside(tree, "apt-get", "clean")
    inside(tree, "systemctl", "disable", *DISABLED)
    (tree / "usr/sbin/policy-rc.d").unlink()
    shutil.rmtree(tree / "var/lib/apt/lists")
    make_bootable(folder)


def inside(tree: pathlib.Path, *command: str) -> str:
    """Runs a command of the installation in the tree. No process that it starts outlives it."""
    environment = (
        "PATH=/usr/sbin:/usr/bin:/sbin:/bin",
        "LC_ALL=C.UTF-8",
        "DEBIAN_FRONTEND=noninteractive",
        "INITRD=No",
    )
    script = 'mount -t proc proc "$0/proc" && exec chroot "$0" "$@"'
    unshare = ("unshare", "--mount", "--pid", "--fork")
    return run(ONLINE, "env", "-i", *environment, *unshare, "sh", "-c", script, tree, *command)


def versions() -> str:
    tree = image() / "tree"
    listing = ("dpkg-query", "--show", "--showformat=${Package} ${source:Upstream-Version}\n")
    names = ("ceph-osd", "incus-base", "mariadb-server", "nftables", "openvswitch-switch", "ovn-central", "systemd")
    found = run("chroot", tree, *listing, *names).splitlines()
    return ", ".join([f"Linux {kernel_release(tree)} in the guest", *found])
