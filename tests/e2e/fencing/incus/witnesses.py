"""The scenarios of incus.py in which a BMC's word, a certificate or a member's silence is not what it seems."""

import time

from harness import equal, eventually
from incus_cluster import FENCE_AFTER
from incus_lab import Site
from incus_scenarios import LONG

# In seconds: the longest time for which Intel's firmware lets the power button be held.
EARLY = 14


def early_off(site: Site) -> None:
    """OpenBMC reads Off 14 s before the power goes, and its cut-off member writes on: nothing starts before that."""
    site.cluster.script("lock", "sh")
    web, db = site.make("early-web", "m3"), site.make("early-db", "m3")
    site.bmcs.tell(f"early m3 {EARLY}")
    site.worker()
    site.knows()
    site.broken()
    site.cluster.script("cut", "m3", "all")
    sent, _ = site.wait_for("sent", "m3", LONG)
    proven, _ = site.wait_for("fenced", "m3", LONG)
    gone = float(site.bmcs.ended.read_text().split()[1])
    assert sent + EARLY - 1 < gone < proven, f"sent {sent}, power gone {gone}, proven off {proven}"
    site.wait_for("recovered", "m3", LONG)
    site.times("m3")
    for instance in (web, db):
        site.runs_elsewhere(instance, "m3")
    site.power_offs(m3=1)


def new_certificate(site: Site) -> None:
    """The cluster gets a new certificate, and then a member fails: the worker has followed without a restart."""
    site.cluster.script("lock", "sh")
    web, db = site.make("certificate-web", "m3"), site.make("certificate-db", "m3")
    worker = site.worker()
    site.knows()
    site.cluster.update_certificate()
    eventually(lambda: "the cluster has a new certificate" in worker.log_path.read_text(), 30, "the worker follows")
    site.broken()
    site.cluster.script("cut", "m3", "cluster")
    site.wait_for("recovered", "m3", LONG)
    site.times("m3")
    for instance in (web, db):
        site.runs_elsewhere(instance, "m3")
    site.power_offs(m3=1)
    equal(site.told("stepped_down"), [])


def nothing_restarts(site: Site) -> None:
    """A member's daemon freezes, and its only container is on a local disk: it is left on, and a person is asked."""
    local = site.make("stays-local", "m2", pool="local")
    site.worker()
    site.knows()
    site.broken()
    site.cluster.script("freeze", "m2")

    def is_asked() -> bool:
        condition = site.member("m2")["member"]["condition"]
        return bool(condition["needs_person"] and condition["reason"] == "nothing_to_restart")

    eventually(is_asked, LONG, "a person is asked about m2")
    time.sleep(FENCE_AFTER)
    assert is_asked()
    equal(local.where(), ["m2"])
    site.power_offs()
