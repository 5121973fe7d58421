"""The failures of test_real_storage.py. Each hits the member that runs the container, unless it says otherwise."""

import dataclasses
import time
from collections.abc import Callable

from guests import incus, network
from guests.host import RARELY, wait_until
from guests.setups import CEPH_CONTAINER, LVM_CONTAINER, LVM_VM, Setup
from harness import equal

from fencing.real_storage.site import NEEDS_ATTENTION, OBSERVER, VICTIM, Site, hardware_uuids

# In seconds: Incus' offline threshold, Apelora's grace period, and a margin.
BEYOND_A_POWER_OFF = 20 + 30 + 20
# In seconds: the two renewal intervals that a takeover waits for, twice.
BEYOND_A_TAKEOVER = 80
CLOCK_ERROR = 300


@dataclasses.dataclass(frozen=True)
class Scenario:
    """A failure with its checks, and whether the worker may take locks over."""

    play: Callable[[Site], None]
    takeover: bool = False
    setup: Setup = LVM_CONTAINER


def expect_power_off_and_recovery(site: Site) -> None:
    site.expect_recovery("power-off", takeovers=int(site.takeover))
    site.expect_power_offs(1)


def expect_container_undisturbed(site: Site) -> None:
    now = time.time()
    wait_until(lambda: site.witness.stored_since(now), "the container still stores numbers", 60)
    equal(site.hosts(), [VICTIM], "starts of the container")


def crash(site: Site) -> None:
    """The server stops dead while its BMC reads On. It is switched off, and the container restarts."""
    site.victim.kill()
    expect_power_off_and_recovery(site)


def cut_off(site: Site) -> None:
    """The server loses the cluster's network and keeps writing. It is switched off, and the container restarts."""
    network.cut_from_cluster(VICTIM)
    expect_power_off_and_recovery(site)
    writers = {report.member for report in site.witness.stored_since(site.first_notice("grace"))}
    assert VICTIM in writers, f"{VICTIM} stored nothing while it was Offline"


def kernel_panic(site: Site) -> None:
    """The kernel panics. The server is switched off, and the container restarts."""
    site.victim.panic()
    expect_power_off_and_recovery(site)


def back_after_takeover(site: Site) -> None:
    """The server is switched on after its locks were taken over. It joins the lockspace, and starts nothing."""
    crash(site)
    starts = site.hosts()
    site.bmcs.switch_on(VICTIM)
    site.cluster.power_on(VICTIM)
    site.wait_until_protected()
    equal(site.hosts(), starts, "starts of the container")
    equal(site.takeovers(), 1, "audited takeovers")
    site.expect_power_offs(1)


def dead_bmc(site: Site) -> None:
    """The BMC dies with its server. The dead lease is the proof, and no lock is taken over."""
    site.bmcs.tell(f"trouble {VICTIM} unreachable")
    site.victim.kill()
    site.expect_recovery("lease-dead")
    site.expect_power_offs(0)


def lost_disks(site: Site) -> None:
    """The server loses its disks for good and its watchdog resets it. The container restarts, or a person is asked."""
    site.victim.lose_shared_disk()
    wait_until(lambda: site.victim.monitor.has_seen("WATCHDOG"), f"the watchdog resets {VICTIM}")
    # Apelora may switch the server off later, but the emulator itself must survive the reset.
    time.sleep(5)
    assert site.victim.has_power(), f"{VICTIM} ended at its reset"

    def is_handled() -> bool:
        # While the member is Offline, `status` says that something is down whatever becomes of the container.
        is_over = not site.victim.has_power() or incus.statuses(OBSERVER)[VICTIM] == "Online"
        return site.runs_again() or (is_over and site.status().returncode == NEEDS_ATTENTION)

    # At first Incus still lists the member as Online. Twice, because a verdict may linger from the reset.
    for _ in range(2):
        time.sleep(30)
        wait_until(is_handled, "the container runs again, or a person is asked", 240, every=RARELY)


def clean_reboot(site: Site) -> None:
    """The server takes its shutdown lock and reboots slowly. It is not switched off, and keeps its container."""
    site.apelora("member", "shutdown-lock", "--host", VICTIM, "--hardware-uuid", hardware_uuids()[VICTIM])
    site.victim.shut_down()
    time.sleep(BEYOND_A_POWER_OFF)
    equal(incus.statuses(OBSERVER)[VICTIM], "Offline", f"{VICTIM} during its reboot")
    site.expect_power_offs(0)
    site.victim.boot()
    wait_until(site.runs_again, "the container runs again")
    site.wait_until_protected()
    equal(site.hosts(), [VICTIM, VICTIM], "starts of the container")
    equal(site.proofs(), [], "proofs")
    site.expect_power_offs(0)


def wrong_clock(site: Site) -> None:
    """The clock of the member that the worker asks first is minutes ahead, then behind. Nothing is switched off."""
    guest = site.cluster.guests[OBSERVER]
    for error in CLOCK_ERROR, -CLOCK_ERROR:
        guest.set_clock(ahead=error)
        time.sleep(BEYOND_A_POWER_OFF)
        site.expect_power_offs(0)
    guest.set_clock()
    wait_until(incus.all_online, "all members are Online", every=RARELY)
    site.wait_until_protected()
    site.expect_power_offs(0)
    equal(site.proofs(), [], "proofs")
    expect_container_undisturbed(site)


def lying_bmc(site: Site) -> None:
    """The server is cut off, and its BMC reads Off but leaves it running. No lock is taken over; a person is asked."""
    site.bmcs.lie_once(VICTIM)
    network.cut_from_cluster(VICTIM)
    proven_at = wait_until(lambda: site.first_notice("fenced"), "the worker believes the BMC")
    wait_until(site.asks_for_a_person, "a person is asked", 300)
    time.sleep(max(0, proven_at + BEYOND_A_TAKEOVER - time.time()))
    assert site.asks_for_a_person(), "a person is no longer asked"
    equal(site.takeovers(), 0, "audited takeovers")
    expect_container_undisturbed(site)


SCENARIOS = {
    "lost-disks": Scenario(lost_disks),
    "cut-off": Scenario(cut_off),
    "kernel-panic": Scenario(kernel_panic),
    "dead-bmc": Scenario(dead_bmc, takeover=True),
    "clean-reboot": Scenario(clean_reboot),
    "crash": Scenario(crash),
    "wrong-clock": Scenario(wrong_clock),
    "lying-bmc": Scenario(lying_bmc, takeover=True),
    "cut-off-takeover": Scenario(cut_off, takeover=True),
    "back-after-takeover": Scenario(back_after_takeover, takeover=True),
    "cut-off-vm": Scenario(cut_off, setup=LVM_VM),
    "cut-off-ceph": Scenario(cut_off, setup=CEPH_CONTAINER),
    "crash-takeover": Scenario(crash, takeover=True),
}
# The suite plays these only if they are named.
FOR_THE_BENCHMARK = {"crash-takeover"}
