"""The scenario of incus.py that only LXD 5.0 has."""

from harness import equal, eventually
from incus_lab import Site
from incus_scenarios import LONG


def no_uptimes(site: Site) -> None:
    """A member of LXD 5.0 is cut off, and its containers run elsewhere. When it is back, a person is asked."""
    web, db = (site.make(f"old-{name}", "m3") for name in ("web", "db"))
    site.worker()
    site.knows()
    site.broken()
    site.cluster.script("cut", "m3", "cluster")
    site.wait_for("recovered", "m3", LONG)
    site.times("m3")
    hosts = [site.runs_elsewhere(instance, "m3") for instance in (web, db)]
    site.power_offs(m3=1)
    site.warnings = 1
    site.bmcs.switch_on("m3")
    site.cluster.script("heal", "m3")

    def findings() -> dict[str, str]:
        return {one["code"]: one["sentence"] for one in site.get("/apelora/v1/status")["findings"]}

    eventually(lambda: "may_run_twice" in findings(), LONG, "the verdict asks about m3")
    assert "LXD 5.0 cannot show that it has rebooted" in findings()["may_run_twice"], findings()
    assert findings()["uptime_unreadable"].startswith("LXD 5.0 reports no uptimes"), findings()
    equal([instance.where() for instance in (web, db)], [[host] for host in hosts], "where they run")
