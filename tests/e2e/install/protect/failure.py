"""The failure that follows each job: the leader's host is cut off, its instance restarts once, and it is repaired.

APELORA_TEST_NO_CUTS=1 skips it.
"""

import contextlib
import itertools
import os
from collections.abc import Callable, Iterator

import pytest
from harness import equal
from incus_cluster import Instance, ran_once

from install.protect.lab import PATIENCE, Host, Lab
from install.protect.operator import all_are_protected
from install.protect.setup import knows_it_runs, leader, verdict, wait

NUMBERS = itertools.count(1)

# Holds while the failure is handled. It is given the other members.
Circumstance = Callable[[list[Host]], contextlib.AbstractContextManager[None]]


def others(lab: Lab, host: Host) -> list[Host]:
    return [other for other in lab.members if other is not host]


def leading(lab: Lab) -> Host:
    all_are_protected(lab)
    return lab.hosts[leader(lab.members[0])]


@contextlib.contextmanager
def protected_instance(host: Host) -> Iterator[Instance]:
    """An instance on this member. At the end it must run in one place, and must never have run in two."""
    lab = host.lab
    instance = lab.cluster.make(f"app{next(NUMBERS)}", host.name)
    wait(lambda: knows_it_runs(others(lab, host)[0], instance.name), "Apelora knows the instance")
    all_are_protected(lab)
    yield instance
    equal(len(instance.where()), 1, f"the number of places where {instance} runs")
    equal(ran_once(instance.lines()), [])
    instance.stop()
    lab.cluster.ask("DELETE", f"/1.0/instances/{instance.name}")


def runs_again(instance: Instance, failed: Host) -> None:
    instance.counts(starts=2, seconds=PATIENCE)
    assert failed.name not in instance.where(), f"{instance} runs on {instance.where()}"


def recovery_has_ended(host: Host) -> None:
    wait(lambda: verdict(host).get("level") == "at_risk", "nothing is down any more")


def cut_off(failed: Host, circumstance: Circumstance = lambda _: contextlib.nullcontext()) -> None:
    """Apelora switches this member off and no other, and restarts its instance."""
    lab = failed.lab
    with protected_instance(failed) as instance:
        asked = lab.bmcs.asked()
        with circumstance(others(lab, failed)):
            lab.cluster.script("cut", failed.name, "all")
            runs_again(instance, failed)
        recovery_has_ended(others(lab, failed)[0])
        equal(lab.bmcs.asked(), asked | {failed.name: asked[failed.name] + 1}, "power-offs")
        lab.switch_on(failed.name)
        all_are_protected(lab)
        wait(lambda: all(map(lab.cluster.is_reached_by_all, lab.cluster.members)), "Incus is whole again")


def skip_unless_cuts_are_wanted() -> None:
    if os.environ.get("APELORA_TEST_NO_CUTS"):
        pytest.skip("APELORA_TEST_NO_CUTS is set")


def the_leader_is_cut_off_and_recovered(lab: Lab) -> None:
    skip_unless_cuts_are_wanted()
    cut_off(leading(lab))
