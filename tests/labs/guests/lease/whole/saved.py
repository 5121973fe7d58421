"""Saves the rack once the cluster is formed, and again with Apelora. A new package repeats only the latter."""

import pathlib

from ...guest import KERNEL_OPTIONS
from ...host import cached
from .. import system
from . import clock, formation, installation
from .formation import SOURCES
from .rack import Rack

# A change to one of these files forms the cluster anew.
RECIPE = (
    "formation.py",
    "ledger.s",
    "ledger.sh",
    "network.sh",
    "server.py",
    "../ceph.py",
    "../machine.py",
    "../files.py",
    "../guest-shell.sh",
    "../../instance.py",
)


def formed(uuids: dict[str, str]) -> pathlib.Path:
    def build(folder: pathlib.Path) -> None:
        rack = Rack(uuids, folder, folder)
        formation.form(rack)
        rack.save()

    settings = repr((str(system.image()), sorted(uuids.items()), KERNEL_OPTIONS, clock.SLOWDOWN)).encode()
    return cached("whole-cluster", [settings, *((SOURCES / name).read_bytes() for name in RECIPE)], build)


def installed(uuids: dict[str, str], package: pathlib.Path) -> pathlib.Path:
    cluster = formed(uuids)

    def build(folder: pathlib.Path) -> None:
        rack = Rack(uuids, folder, folder)
        rack.restore(cluster)
        installation.install(rack, package)
        rack.save()

    recipe = [path.read_bytes() for path in (cluster / "time", package, SOURCES / "installation.py")]
    return cached("whole-installed", recipe, build)
