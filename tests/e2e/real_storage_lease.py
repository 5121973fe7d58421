"""The network lease with real Ceph, a real kernel and the package's units. See docs/contributing.md.

real_storage_lease.py [SCENARIO...]

This file is also the program that plays one scenario inside its namespaces.
"""

import functools
import os
import pathlib
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "labs"))

import real_storage_lease_converged as converged
import real_storage_lease_guest as guest
from guests import network
from guests.lease import system
from guests.lease.lab import Lab
from harness import APELORA, Work, report

# The longest first.
SCENARIOS = {
    "total-cut": converged.total_cut,
    "rolling-reboots": converged.rolling_reboots,
    "cut-heals": guest.cut_heals,
    "all-off": converged.all_off,
    "dead-agent-reboot": guest.dead_agent_reboot,
    "cut-shutdown": converged.cut_shutdown,
    "lacp": guest.lacp,
    "active-backup": guest.active_backup,
    "no-valve": guest.no_valve,
}
# They mostly wait.
SIDE_BY_SIDE = int(os.environ.get("APELORA_TEST_CLUSTERS", len(os.sched_getaffinity(0))))
INSIDE = "--inside"


def play(name: str) -> None:
    with Work() as work:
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
