"""Lays out what a member has besides Debian: Apelora as its package installs it, and the lab's services."""

import pathlib
import shutil

from ..host import ROOT, run

SOURCES = pathlib.Path(__file__).resolve().parent
UNITS = "usr/lib/systemd/system"
# These only cost time, most of all under emulation.
MASKED = (
    *("systemd-udevd.service", "systemd-udev-trigger.service", "systemd-udevd-control.socket", "getty.target"),
    *("systemd-udevd-kernel.socket", "systemd-hwdb-update.service", "ldconfig.service", "timers.target"),
    *("ceph-crash.service", "rbdmap.service", "e2scrub_reap.service", "smartmontools.service"),
    *("lvm2-monitor.service", "blk-availability.service", "nvmf-autoconnect.service"),
    "nvmefc-boot-connections.service",
)


def add(folder: pathlib.Path, path: str, content: str | pathlib.Path, mode: int = 0o644) -> None:
    target = folder / path
    target.parent.mkdir(parents=True, exist_ok=True)
    if isinstance(content, str):
        target.write_text(content)
    else:
        shutil.copyfile(content, target)
    target.chmod(mode)


def link(folder: pathlib.Path, path: str, target: str) -> None:
    name = folder / "etc/systemd/system" / path
    name.parent.mkdir(parents=True, exist_ok=True)
    name.symlink_to(target)


def enable(folder: pathlib.Path, unit: str) -> None:
    link(folder, f"multi-user.target.wants/{unit}", f"/{UNITS}/{unit}")


def add_service(folder: pathlib.Path, name: str, script: str, *, unit: str = "", service: str = "") -> None:
    """Runs one of the lab's scripts at each boot. `unit` and `service` are more lines for these sections."""
    add(folder, f"usr/local/bin/{script}", SOURCES / script, 0o755)
    add(folder, f"{UNITS}/{name}", f"[Unit]\n{unit}\n[Service]\nExecStart=/usr/local/bin/{script}\n{service}\n")
    enable(folder, name)


def add_network(folder: pathlib.Path, script: str) -> None:
    """An emulated member runs this script at each boot, and then takes the lab's commands."""
    order = "After=openvswitch-switch.service\nBefore=network.target\nWants=network.target"
    add_service(folder, "lab-network.service", script, unit=order, service="Type=oneshot")
    add_service(folder, "lab-shell.service", "guest-shell.sh", unit="After=network.target")


def add_lease(folder: pathlib.Path, programs: pathlib.Path) -> None:
    packaging = ROOT / "packaging/systemd"
    for pattern in ("*.service", "*.path", "*.timer"):
        for unit in packaging.glob(pattern):
            add(folder, f"{UNITS}/{unit.name}", unit)
    add(folder, f"{UNITS}/incus.service.d/apelora-lease.conf", packaging / "incus-gate.conf")
    add(folder, "usr/lib/sysusers.d/apelora.conf", packaging / "sysusers.conf")
    add(folder, "usr/lib/apelora/apelora-lease", programs / "apelora-lease", 0o755)
    run("strip", folder / "usr/lib/apelora/apelora-lease")
    for name in ("apelora-lease.path", "apelora-lease.service"):
        enable(folder, name)
    # Debian's firewall, which flushes all rules in a shutdown.
    link(folder, "sysinit.target.wants/nftables.service", f"/{UNITS}/nftables.service")
    for name in MASKED:
        link(folder, name, "/dev/null")


def add_server(folder: pathlib.Path, programs: pathlib.Path) -> None:
    """Adds what the server and the replicated database need besides their units."""
    add(folder, "usr/bin/apelora", programs / "apelora", 0o755)
    (folder / "usr/sbin").mkdir(exist_ok=True)
    (folder / "usr/sbin/apelora-galera").symlink_to("../bin/apelora")
    add(folder, "usr/lib/tmpfiles.d/apelora.conf", ROOT / "packaging/systemd/tmpfiles.conf")
    add(folder, "etc/apelora/apelora.toml", 'auth_strategy = "noauth"\n')
    for name in ("server.env", "worker.env"):
        add(folder, f"etc/apelora/{name}", ROOT / "packaging/debian" / name, 0o600)
