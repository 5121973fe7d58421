"""A member in namespaces of its own. It has its own systemd, and shares the kernel and its page cache with the host."""

import os
import pathlib
import subprocess
import uuid

from .. import network
from ..host import ROOT, LabError, run, wait_until
from . import files
from .member import ipv4, ipv6

BOOT = ROOT / "tests/package/boot.sh"


class Container:
    def __init__(self, name: str, image: pathlib.Path, layer: pathlib.Path, disks: pathlib.Path) -> None:
        """The member's system is `layer` over the image's tree. It is off at first."""
        self.name, self.image, self.base = name, image, f"{layer}:{image}/tree"
        # The folder's name becomes that of a control group, which all labs on the host can see.
        self.root = disks / f"{name}-{uuid.uuid4().hex[:8]}" / "root"
        self.port = f"port-{name}"
        # Its process 1, as the lab sees it. None without power.
        self.process: pathlib.Path | None = None
        files.add(self.root, "etc/hostname", f"{name}\n")
        files.add(self.root, "etc/hosts", f"127.0.0.1 localhost {name}\n")

    def power_on(self) -> None:
        """Returns when systemd answers. The network namespace is new, so no socket of an earlier boot is left."""
        name, mac = self.name, f"02:00:00:00:01:0{network.number(self.name)}"
        outside = f"""
            netns add {name}
            link add {self.port} type veth peer eth0 address {mac} netns {name}
            link set {self.port} up master cluster
        """
        inside = f"""
            link set lo up
            link set eth0 up
            address add {ipv4(name)}/24 dev eth0
            address add {ipv6(name)}/64 dev eth0 nodad
        """
        run("ip", "-batch", "-", stdin=outside.strip())
        run("ip", "-netns", name, "-batch", "-", stdin=inside.strip())
        run("env", f"BOOT_BASE={self.base}", f"BOOT_NETWORK={name}", "BOOT_EARLY=1", BOOT, "start", self.root)
        self.process = pathlib.Path("/proc", (self.root.with_suffix(".boot") / "pid").read_text().strip())

    def shell(self, script: str) -> str:
        command = [str(BOOT), "run", str(self.root), "bash", "-ec", script]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300)
        if done.returncode:
            raise LabError(f"on {self.name}, `{script}` ended with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout.strip()

    def read(self, path: str) -> str:
        """Reads a file without starting a process."""
        return pathlib.Path(f"{self.process}/root{path}").read_text()

    def cut(self) -> None:
        """Its link stays up."""
        run("ip", "link", "set", self.port, "nomaster")

    def heal(self) -> None:
        run("ip", "link", "set", self.port, "master", "cluster")

    def shut_down(self, command: str) -> None:
        """Runs `systemctl poweroff` or `systemctl reboot`. Either leaves the member off."""
        # The shutdown may end the command before it has returned.
        subprocess.run([BOOT, "run", self.root, "systemctl", "--no-block", command], capture_output=True)
        wait_until(lambda: not os.path.exists(f"{self.process}/root"), f"{self.name} has shut down", 200)
        self.power_off()

    def power_off(self) -> None:
        """The link goes first, so that nobody hears the processes end."""
        subprocess.run(["ip", "link", "delete", self.port], capture_output=True)
        run(BOOT, "stop", self.root)
        subprocess.run(["ip", "netns", "delete", self.name], capture_output=True)
        self.process = None

    def save_journal(self, logs: pathlib.Path) -> None:
        """Saves that of all boots."""
        tree = self.image / "tree"
        libraries = ":".join(f"{tree}/usr/lib/x86_64-linux-gnu/{name}" for name in ("", "systemd"))
        loader = [f"{tree}/usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2", "--library-path", libraries]
        options = [f"--directory={self.root}/var/log/journal", "--output=short-precise"]
        with (logs / f"{self.name}.log").open("w") as log:
            subprocess.run([*loader, f"{tree}/usr/bin/journalctl", *options], stdout=log, stderr=log)
