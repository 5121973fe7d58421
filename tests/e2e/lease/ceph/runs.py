"""Plays the scenarios of the network lease with real Ceph, each in namespaces of its own.

This module is also the program that runs inside the namespaces.
"""

import pathlib
import subprocess
import sys

from guests import network
from guests.lease.lab import Lab
from harness import APELORA

from lease.ceph import converged, guest, whole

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


def play(name: str, work: pathlib.Path) -> None:
    (work / "notes").touch()
    command = network.isolated(__name__, name, work)
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    print((work / "notes").read_text(), end="")
    if done.returncode:
        raise AssertionError(f"{name} failed; see {work}\n{done.stderr}")


if __name__ == "__main__":
    SCENARIOS[sys.argv[1]](Lab(APELORA.parent, pathlib.Path(sys.argv[2])))
