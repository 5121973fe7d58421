"""The scenario `year-replacement` of scenarios.py: a new server takes the name of a member that stays on."""

import json
import re
import time

from harness import equal
from incus_cluster import lives

from install.protect import lease
from install.protect.lab import Host, Lab
from install.protect.lease import WAIT, YES, words
from install.protect.lease_site import Site, has_valve, shown, valve
from install.protect.operator import TOKEN, Job
from install.protect.power import Server
from install.protect.setup import add_bmc, findings, knows_it_runs, verdict, wait
from install.protect.year import Year

ENABLE = "apelora network-lease enable"


def listed(host: Host, name: str) -> dict:
    members = json.loads(host.run("apelora member list --format json"))["members"]
    return next(member for member in members if member["name"] == name)


def take_name(site: Site, old: Server) -> Server:
    """Replaces a member in Incus alone. The old machine keeps its roster file and its agent."""
    lab = site.lab
    site.forget_moved_writer(old)
    lab.cluster.remove(old.name)
    new = Server(lab.new_server())
    # The lab runs Incus outside of the host's processes, where the lease's agent looks for it.
    new.host.run("cp /usr/bin/sleep incusd && systemd-run --quiet /root/incusd infinity")
    site.writers[new.name] = site.storage.writer("successor", new.name)
    lab.cluster.ask("POST", f"/1.0/cluster/members/{new.name}", {"server_name": old.name})
    return new


def disconnect(site: Site, peer: Host, new: Server, old: Server) -> None:
    """The new server has no valve, and the BMC entry is the old machine's, so nothing may fence it."""
    writer = site.writers[new.name]
    new.cut()
    wait(lambda: f"confirm-off {old.name}" in words(peer.attempt("apelora status").stdout), "an operator is asked")
    peer.type("apelora status || true", {})
    time.sleep(2 * WAIT)
    assert not listed(peer, old.name)["fenced"]
    equal(writer.where(), [new.name], "the places where its container runs")
    equal(shown(peer)[old.name]["barred_by"], [], "the bars of the old machine")
    back_at = time.time()
    new.reconnect()
    wait(lambda: lives(writer.lines())[-1].times[-1] > back_at, f"{writer} writes again")
    equal(len(lives(writer.lines())), 1, f"the starts of {writer}")
    wait(lambda: listed(peer, old.name)["status"] == "Online", "the new server is online again")


def follow_advice(peer: Host, new: Server, old: Server) -> None:
    refused = peer.attempt(f"{ENABLE} --yes")
    assert refused.returncode == 1, refused
    remove, add = f"apelora host remove {old.name}", f"apelora host add {old.name}"
    assert remove in words(refused.stderr) and add in words(refused.stderr), refused
    job = Job(at_most=4)
    job.type(peer, remove, YES)
    equal(json.loads(peer.run("cat /etc/apelora/bmc.json"))["members"], {}, "the BMC map without the old machine")
    job.install(new.host)
    # Without a terminal, it asks for no BMC.
    job.join(new.host, re.findall(TOKEN, peer.run(f"{add} --worker"))[0])
    assert "The network lease is on" in job.type(peer, ENABLE, YES)


def the_old_machine_proves_nothing_for_its_successor(lab: Lab) -> None:
    site = Site.whole(lab)
    old = site.following()
    peer = site.others(old)[0].host
    add_bmc(peer, old.name)
    power_offs = lab.bmcs.asked()
    with site.unharmed(site.others(old)):
        new = take_name(site, old)
        wait(lambda: knows_it_runs(peer, "successor"), "Apelora knows the new server's container")
        wait(lambda: f"the former {old.name}" in words(peer.attempt("apelora status").stdout), "the roster is outdated")
        assert "roster_outdated" in findings(peer) and ENABLE in words(peer.type("apelora status || true", {}))
        wait(lambda: valve(old.host) == "released", "the old machine has released")
        equal(has_valve(old.host), False, "the old machine's valve")

        disconnect(site, peer, new, old)
        follow_advice(peer, new, old)
        wait(lambda: verdict(peer).get("protected") == 3, "all servers are protected")
        assert "roster_outdated" not in findings(peer) and has_valve(new.host)
        equal((old.ends, new.ends), ([], []), "the resets")
    equal(lab.bmcs.asked(), power_offs, "the power-offs")


YEAR = Year(
    first=lease.YEAR.first,
    jobs={"same-name": [the_old_machine_proves_nothing_for_its_successor]},
    search=lease.the_key_stays_private,
)
