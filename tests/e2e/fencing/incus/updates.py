"""The scenarios of incus.py in which Incus is restarted or updated on one member."""

from concurrent.futures import ThreadPoolExecutor

from harness import equal, eventually
from incus_cluster import FENCE_AFTER, LXD, OFFLINE_THRESHOLD
from incus_scenarios import LONG, nothing_is_sent

# How long the `exec` stays open, in seconds: well beyond the time after which a dead member is switched off.
EXEC_TIME = OFFLINE_THRESHOLD + FENCE_AFTER + 30


def daemon_restart(site):
    """A member's daemon is restarted while an `exec` is open: it is Offline for long, and nothing is switched off."""
    cluster = site.cluster
    web = site.make("restart-web", "m3")
    site.worker()
    site.knows()
    # Incus 7.0.2 cancels an exec that has websockets, but waits for one without.
    opened = cluster.raw("POST", f"/1.0/instances/{web.name}/exec", {"command": ["sleep", str(EXEC_TIME)]}, "m3", 30)
    equal(opened["type"], "async", "the exec is open")
    with ThreadPoolExecutor() as pool:
        site.broken()
        stopped = pool.submit(cluster.script, "term", "m3")
        told_at, _ = site.wait_for("state", "it still reaches the cluster's database", LONG)
        site.say(f"a person is told {told_at - site.began:.1f} s after SIGTERM")
        eventually(lambda: site.member("m3")["member"]["condition"]["needs_person"], 10, "m3 asks for a person")
        stopped.result()
    assert cluster.refuses_connections("m3"), "the kernel of m3 does not answer"
    nothing_is_sent(site)
    sentence = site.member("m3")["member"]["condition"]["sentence"]
    assert f"only its {'LXD' if cluster.series == LXD else 'Incus'} daemon is away" in sentence, sentence
    cluster.script("up", "m3")
    eventually(cluster.all_online, 90, "m3 is back")
    site.power_offs()
    equal(web.where(), ["m3"])
    equal(len({line.split()[0] for line in web.lines()}), 1, f"starts of {web}")


def blocked_survivors(site):
    """One member is updated, so the others are Blocked. It is cut off, and its instance restarts on one of them."""
    cluster = site.cluster
    cluster.script("lock", "sh")
    web = site.make("blocked-web", "m3")
    cluster.add_api_extensions("m3", 1)
    try:
        equal(cluster.statuses("m1"), {"m1": "Blocked", "m2": "Blocked", "m3": "Online"})
        site.worker()
        site.knows()
        site.broken()
        cluster.script("cut", "m3", "cluster")
        site.wait_for("recovered", "m3", LONG)
        site.times("m3")
        equal(cluster.statuses("m1"), {"m1": "Blocked", "m2": "Blocked", "m3": "Offline"})
        site.runs_elsewhere(web, "m3")
        site.power_offs(m3=1)
    finally:
        cluster.add_api_extensions("m3", -1)
