"""The network lease with real Ceph, a real kernel and the package's units. See docs/contributing.md.

real_storage_lease.py [SCENARIO...]

This file is also the program that plays one scenario inside its namespaces.
"""

import contextlib
import functools
import os
import pathlib
import subprocess
import sys
import threading
from collections.abc import Iterator

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "labs"))

import real_storage_lease_converged as converged
import real_storage_lease_guest as guest
import real_storage_lease_whole as whole
from guests import network
from guests.lease import system
from guests.lease.lab import Lab
from harness import APELORA, Work, report

# These need all processors.
WHOLE = {
    "whole-power-loss": whole.power_loss,
    "whole-bmc": whole.power_loss_with_bmc,
    "whole-cut-heals": whole.cut_heals,
    "whole-cables": whole.cables_out,
    "whole-reboots": whole.rolling_reboot,
    "whole-exclusive-lock": whole.exclusive_lock,
}
# The longest first.
SCENARIOS = {
    "total-cut": converged.total_cut,
    "rolling-reboots": converged.rolling_reboots,
    "cut-heals": guest.cut_heals,
    "all-off": converged.all_off,
    "dead-agent-reboot": guest.dead_agent_reboot,
    "cut-shutdown": converged.cut_shutdown,
    "open-vswitch": guest.open_vswitch,
    "lacp": guest.lacp,
    "stalled-card": guest.stalled_card,
    "active-backup": guest.active_backup,
    "no-valve": guest.no_valve,
    **WHOLE,
}
# The others mostly wait.
SIDE_BY_SIDE = int(os.environ.get("APELORA_TEST_CLUSTERS", len(os.sched_getaffinity(0))))
INSIDE = "--inside"
PLACES, QUEUE = threading.Semaphore(SIDE_BY_SIDE), threading.Lock()


@contextlib.contextmanager
def places(count: int) -> Iterator[None]:
    with QUEUE:
        for _ in range(count):
            PLACES.acquire()
    try:
        yield
    finally:
        PLACES.release(count)


def play(name: str) -> None:
    with places(SIDE_BY_SIDE if name in WHOLE else 1), Work() as work:
        (work / "notes").touch()
        command = network.isolated(pathlib.Path(__file__).resolve(), INSIDE, name, work)
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        print("".join(f"# {name}:{line}\n" for line in (work / "notes").read_text().splitlines()), end="", flush=True)
        if done.returncode:
            raise AssertionError(f"{name} failed; see {work}\n{done.stderr}")


def main() -> None:
    if sys.argv[1:2] == [INSIDE]:
        name, work = sys.argv[2:]
        SCENARIOS[name](Lab(APELORA.parent, pathlib.Path(work)))
        return
    names = sys.argv[1:] or list(SCENARIOS)
    if unknown := set(names) - set(SCENARIOS):
        sys.exit(f"no scenario {', '.join(sorted(unknown))}; there are: {', '.join(SCENARIOS)}")
    # This builds the image, outside the namespaces, which cannot reach a mirror.
    print(f"# {system.versions()}", flush=True)
    report([(name, functools.partial(play, name)) for name in names], SIDE_BY_SIDE)


if __name__ == "__main__":
    main()
