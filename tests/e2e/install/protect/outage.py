"""The scenarios `site-outage` and `ups`: all servers lose their power or shut down, and one does not return."""

import time

from harness import equal
from incus_cluster import ran_once

from install.protect.lab import Lab, at_once
from install.protect.operator import a_protected_cluster, all_are_protected, database_has
from install.protect.setup import Cases, knows_it_runs, named, verdict, wait

# From the survivors' boot until the dead server's container runs.
DEADLINE = 6 * 60


def site_outage(lab: Lab, has_ups: bool) -> Cases:
    first, second, third = lab.members
    made = {}

    def notified(text: str) -> str:
        bodies = (request.body.decode() for request in lab.receiver.accepted[made["notifications"] :])
        return next((body for body in bodies if text in body), "")

    def a_container_runs_on_the_third_server() -> None:
        a_protected_cluster(lab)
        made["web"] = lab.cluster.make("web", third.name)
        wait(lambda: knows_it_runs(first, "web"), "Apelora knows the container")
        all_are_protected(lab)

    def it_runs_again_without_a_command_when_only_two_servers_return() -> None:
        if has_ups:
            for host in lab.members:
                host.attempt("systemctl poweroff")
                wait(lambda host=host: not host.is_up(), f"{host.name} has shut down")
                lab.cluster.script("shutdown", host.name)
                lab.cluster.script("poweroff", host.name)
                host.power_off()
                lab.cut_power(host.name)
        else:
            at_once(lambda host: host.power_off(), lab.members)
            for host in lab.members:
                lab.cut_power(host.name)
        made["notifications"], began = len(lab.receiver.accepted), time.monotonic()
        for host in second, first:
            lab.bmcs.switch_on(host.name)
            lab.cluster.script("heal", host.name)
            host.boot(is_awaited=False)
        wait(lambda: "No action required yet" in first.attempt("apelora status").stdout, "the status has the diagnosis")
        wait(lambda: first.attempt("apelora-galera status").stdout.startswith("works"), "the database works")
        print(f"# the database works {time.monotonic() - began:.0f} s after the survivors' boot")
        wait(made["web"].where, "the container runs")
        took = time.monotonic() - began
        print(f"# the container runs {took:.0f} s after the survivors' boot")
        assert took < DEADLINE
        wait(lambda: notified("recovered automatically"), "the recovery is notified")
        assert not notified("--force")
        equal(ran_once(made["web"].lines()), [])

    def the_third_server_rejoins() -> None:
        lab.switch_on(third.name)
        database_has(lab, lab.members)
        wait(lambda: verdict(first).get("protected") == len(lab.members), "all servers are protected")
        wait(lambda: '"is_settled": true' in third.run("cat /var/lib/apelora-galera/recovery.json"), "it has settled")
        assert not third.run("cat /var/lib/apelora-backup/unreplicated 2>/dev/null || true").strip()
        all_are_protected(lab)
        assert len(made["web"].where()) == 1, made["web"].where()
        equal(ran_once(made["web"].lines()), [])

    return named(
        a_container_runs_on_the_third_server,
        it_runs_again_without_a_command_when_only_two_servers_return,
        the_third_server_rejoins,
    )
