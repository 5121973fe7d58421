"""The network and the disks of one scenario. Everything here runs inside `network.isolated`."""

import contextlib
import pathlib
import time
from collections.abc import Iterator, Sequence

from .. import network
from ..host import in_parallel, run
from . import files, system
from .container import Container
from .leader import Leader
from .member import IPV6_PREFIX

# Only this lab sees the mount, and the disks vanish with it.
DISKS = pathlib.Path("/run")


class Lab:
    def __init__(self, programs: pathlib.Path, logs: pathlib.Path) -> None:
        """`programs` is Cargo's folder with `apelora`, `apelora-lease` and the examples."""
        network.create()
        run("ip", "address", "add", f"{IPV6_PREFIX}254/64", "dev", "cluster", "nodad")
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", DISKS)
        self.programs, self.logs, self.image = programs, logs, system.image()
        self.leader = Leader(programs, DISKS / "roster.json")
        self.began = time.monotonic()
        # What all members in namespaces have besides Debian.
        self.layer = DISKS / "layer"
        files.add_lease(self.layer, programs)

    def note(self, text: str) -> None:
        """Adds a line to the scenario's report."""
        with (self.logs / "notes").open("a") as notes:
            print(f"{time.monotonic() - self.began:5.0f} s  {text}", file=notes)

    @contextlib.contextmanager
    def containers(self, names: Sequence[str]) -> Iterator[list[Container]]:
        """Boots members in namespaces. Afterwards it saves their journals, and removes their control groups."""
        hosts = [Container(name, self.image, self.layer, DISKS) for name in names]
        try:
            # The first `ip netns add` prepares a mount, which must not happen twice at once.
            run("ip", "netns", "add", "first")
            in_parallel(Container.power_on, hosts)
            in_parallel(lambda host: host.shell("systemd-sysusers apelora.conf"), hosts)
            yield hosts
        finally:
            for host in hosts:
                host.power_off()
                host.save_journal(self.logs)
