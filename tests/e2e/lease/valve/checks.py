"""What the scenarios share: an armed site, and the checks of the frames that arrive."""

import contextlib
import itertools
import subprocess
import time
from collections.abc import Iterator

from harness import equal

from lease.valve.lab import LEASE, Site, until
from lease.valve.sender import EXEMPT, GUARDED

HIDE_NFT = "mount --bind /dev/null /usr/sbin/nft"
MOTD = "run/motd.d/apelora-valve"


@contextlib.contextmanager
def armed(is_ipv6: bool = False, is_everyone: bool = False) -> Iterator[Site]:
    """A site whose first member is armed, and sends."""
    with Site(is_ipv6) as site:
        site.arm(*(site.members if is_everyone else []))
        site.send()
        flows(site)
        yield site


def flows(site: Site) -> None:
    since = time.time()
    try:
        until(lambda: site.since(since) >= GUARDED | EXEMPT, 30, "all kinds of frames arrive")
    except AssertionError as error:
        error.add_note(f"missing: {(GUARDED | EXEMPT) - site.since(since)}")
        raise


def sleep_until(moment: float) -> None:
    time.sleep(max(0, moment - time.time()))


def is_closed_since(site: Site, moment: float) -> None:
    """Only what may pass has arrived since `moment`, and it still does, so the senders are alive."""
    sleep_until(moment + 2)
    now = time.time()
    until(lambda: site.since(now) >= EXEMPT, 10, "what may pass arrives")
    time.sleep(1)
    equal(site.since(moment), EXEMPT, "frames through the closed valve")


def closes(site: Site, last_renewal: float) -> float:
    """The valve closes with the lease, and not much earlier. Returns the latest time at which that ends."""
    end = last_renewal + LEASE
    is_closed_since(site, end)
    equal(site.since(end - 8), GUARDED | EXEMPT, "frames shortly before the lease ends")
    return end


def never_closes(site: Site, since: float) -> None:
    """Frames arrive without a gap for longer than a lease."""
    sleep_until(since + LEASE + 4)
    for kind in ("host", "bridged", "macvlan"):
        times = [since, *(at for at in site.arrivals[kind] if at > since), time.time()]
        gap = max(later - earlier for earlier, later in itertools.pairwise(times))
        assert gap < 2, f"no frame of {kind} for {gap:.1f} s"
    assert "closed" not in site.s1.text("dev/console")


def incus_waits(site: Site) -> subprocess.Popen[bytes]:
    gate = site.s1.spawn("exec lease wait")
    until(lambda: "Incus waits" in site.s1.text("run/motd.d/apelora-incus-gate"), 20, "the gate says that it waits")
    assert gate.poll() is None
    return gate
