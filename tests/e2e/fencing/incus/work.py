"""The scenario of incus.py about `apelora member work`."""

import subprocess
from typing import Any

from harness import APELORA, clean_environment, equal, eventually
from incus_lab import Site, worker_environment
from incus_scenarios import LONG

from fencing.incus.placement import hosts

EVACUATE = "start m3 --reason disk --evacuate"
LOCKED_MEMBER = "/1.0/cluster/members/m1"


def planned_work(site: Site) -> None:
    """`member work start --evacuate` names what it stops, spares a locked member and leaves its settings as they were,
    and deletes an ephemeral container only with --yes."""
    cluster = site.cluster
    web = site.make("work-web", "m3")
    stay = site.make("work-stay", "m3", cluster_evacuate="stop")
    # The cluster prefers the emptiest member, which is m1.
    site.make("work-other", "m2")
    site.worker()
    site.knows()
    eventually(lambda: all(site.member(name)["member"]["node_uuid"] for name in ("m1", "m3")), LONG, "they have nodes")

    original = settings(site)
    try:
        cluster.ask("POST", "/1.0/cluster/groups", {"name": "rack", "members": ["m1"]})
        config = {"scheduler.instance": "all", "user.rack": "7"}
        configure(site, {"description": "top of the rack", "failure_domain": "hall-a", "config": config})
        before = settings(site)
        expect(work(site, "start m1 --reason fans"), 0, "m1 is locked for you")
        expect(
            work(site, EVACUATE),
            0,
            "m1 is locked",
            "Running on other servers: work-web on m2.",
            "STOPPED on m3: work-stay.",
        )
        equal((site.runs_elsewhere(web, "m3"), stay.where()), ("m2", []), "where they run during the work")
        equal(settings(site), before, "the settings of the locked member")
    finally:
        configure(site, original)
    expect(work(site, "stop m1"), 0, "Released the power lock of m1")
    expect(work(site, "stop m3"), 0, "It is restored.", "Moved back: work-web from m2.")
    web.counts(starts=3)
    stay.counts(starts=2)
    equal((hosts(web), hosts(stay)), (["m3", "m2", "m3"], ["m3", "m3"]), "where they ran")

    build = site.make("work-build", "m3", ephemeral=True)
    expect(work(site, EVACUATE), 1, "will be DELETED: work-build.", "nothing was changed", "--yes")
    equal((build.where(), site.member("m3")["member"]["power_locks"]), (["m3"], []), "after the refusal")
    done = work(site, f"{EVACUATE} --yes")
    assert "\nDELETED: work-build." in done.stdout, done.stdout
    equal((build.where(), build.listed()), ([], None), str(build))
    expect(done, 0, "Running on other servers: work-web on ", "STOPPED on m3: work-stay.")
    expect(work(site, "stop m3"), 0, "It is restored.", "Moved back: work-web from ")
    equal((web.where(), stay.where()), (["m3"], ["m3"]), "where they run after the work")
    site.power_offs()


def work(site: Site, line: str) -> subprocess.CompletedProcess[str]:
    """Runs `apelora member work` as a script does, with the worker's settings. The output includes the warnings."""
    variables = worker_environment(site.cluster, site.database.url, site.bmcs)
    return subprocess.run(
        [APELORA, "member", "work", *line.split()],
        env=clean_environment(APELORA_ENDPOINT=site.server.url, **variables),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=300,
        check=False,
    )


def expect(done: subprocess.CompletedProcess[str], code: int, *parts: str) -> None:
    missing = [part for part in parts if part not in done.stdout]
    equal(
        (done.returncode, missing), (code, []), f"the exit code of {done.args}, and what is missing in:\n{done.stdout}"
    )


def settings(site: Site) -> dict[str, Any]:
    """What an owner has set on m1. The cluster itself hands its roles out."""
    shown = site.cluster.ask("GET", LOCKED_MEMBER)
    return {key: shown[key] for key in ("config", "description", "failure_domain")} | {
        "groups": sorted(shown["groups"])
    }


def configure(site: Site, changes: dict[str, Any]) -> None:
    site.cluster.ask("PUT", LOCKED_MEMBER, site.cluster.ask("GET", LOCKED_MEMBER) | changes)
