"""The servers' time passes at a third of its speed. Otherwise their idle daemons alone would need more than two cores.

So every timeout of Incus, Ceph, OVN and Apelora is three times as long. The lab counts in their seconds.
"""

import pathlib
import time

from ...host import cached, run

SLOWDOWN = 3
SOURCE = pathlib.Path(__file__).resolve().with_suffix(".c")


def library() -> pathlib.Path:
    """What QEMU must preload."""
    command = ("cc", "-O2", "-shared", "-fPIC", f"-DSLOWDOWN={SLOWDOWN}", SOURCE)
    recipe = [repr(command).encode(), SOURCE.read_bytes()]
    return cached("clock", recipe, lambda folder: run(*command, "-o", folder / "clock.so")) / "clock.so"


def now() -> float:
    return time.monotonic() / SLOWDOWN


def sleep(seconds: float) -> None:
    time.sleep(seconds * SLOWDOWN)
