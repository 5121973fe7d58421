"""Keeps the lab of scenarios.py after its scenarios, for trials by hand. It takes orders through a named pipe."""

import contextlib
import os
import time
import traceback
from collections.abc import Callable

import pytest

from install.protect.lab import BOOT, Lab
from install.protect.scenarios import cases_of

ORDERS = """run SCENARIO[:JOB,...] | new-server | remove MEMBER | cut MEMBER | break MEMBER | on MEMBER
reboot MEMBER SECONDS | bmc-password MEMBER | bmc-certificate MEMBER | show | end"""


def serve(lab: Lab) -> None:
    def run(scenario: str) -> None:
        for title, case in cases_of(lab, scenario):
            print(f"# {title}", flush=True)
            with contextlib.suppress(pytest.skip.Exception):
                case()

    def show() -> None:
        for name in lab.cluster.machines:
            fingerprint = lab.bmc_fingerprint(name) if name in lab.redfish else ""
            print(f"# {name}: {BOOT} run {lab.hosts[name].root} bash")
            print("#   its BMC:", lab.bmc_addresses[name], *lab.bmc_account(name), fingerprint)
        print(f"# {lab.bmcs.tell('status')}")

    def reboot(member: str, seconds: str) -> None:
        with lab.in_firmware(member):
            time.sleep(float(seconds))

    orders: dict[str, Callable[..., object]] = {
        "run": run,
        "new-server": lab.new_server,
        "remove": lab.cluster.remove,
        "cut": lambda member: lab.cluster.script("cut", member, "all"),
        "break": lab.break_mainboard,
        "on": lab.switch_on,
        "reboot": reboot,
        "bmc-password": lambda member: lab.redfish[member].change_password(),
        "bmc-certificate": lambda member: lab.redfish[member].change_certificate(),
        "show": show,
    }
    pipe = lab.logs / "orders"
    lab.logs.mkdir(parents=True, exist_ok=True)
    os.mkfifo(pipe)
    show()
    print(f"# The lab stays. echo ORDER >{pipe}\n#   " + ORDERS.replace("\n", "\n#   "), flush=True)
    # Opened for writing too, so that it does not end with its first writer.
    with open(os.open(pipe, os.O_RDWR)) as lines:
        for verb, *arguments in filter(None, map(str.split, lines)):
            if verb == "end":
                break
            try:
                orders[verb](*arguments)
            except Exception:
                traceback.print_exc()
            print("# done:", verb, *arguments, flush=True)
    pipe.unlink()
