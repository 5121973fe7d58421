"""The network lease on three servers without BMCs, as jobs of scenarios.py.

What a member does is judged from the switch: by the writes that reach a storage there, and by the frames that arrive.
"""

import concurrent.futures
import contextlib
import json
import re
import time
from typing import Any

from harness import ROOT, equal
from incus_cluster import lives, ran_once

from install.protect import restore
from install.protect.lab import RECEIVER, Host, Lab, at_once
from install.protect.lease_site import (
    LEASE,
    UNDER_WAY,
    Site,
    agent_pid,
    has_valve,
    kill_agent_for_good,
    runs_installed_program,
    shown,
    sleep_until,
    valve,
)
from install.protect.operator import TOKEN, Job, tokens
from install.protect.power import Server
from install.protect.screens import BLOCK, assert_shows
from install.protect.setup import SETUP, add_bmc, install, verdict, wait
from install.protect.switch import Frames
from install.protect.year import Year

YES = {r"\byes\b.*[:?] $": lambda _: "yes"}
# In seconds: a peer's wait after its last promise, and a barred member's wait before it reboots.
WAIT, BARRED_REBOOT = 50, 180
ASK_INTERVAL = 2


def words(screen: str) -> str:
    """The text without its line breaks."""
    return " ".join(screen.split())


def has_closed(frames: Frames, lease_began: float) -> float:
    """Waits until the host and its container have fallen silent, and not too early. Returns the lease's end."""
    ended = lease_began + LEASE + UNDER_WAY
    sleep_until(ended + 3)
    frames.none_between(ended)
    assert frames.between(ended - 10), f"{frames.name} has fallen silent long before the end of its lease"
    senders = {frame.is_of_host for frame in frames.seen}
    equal(senders, {True, False}, f"whether the frames of {frames.name} were its host's")
    return ended


def setup_offers_the_lease(lab: Lab) -> None:
    install(lab, lab.members)
    site = Site.of(lab)
    first, *others = lab.members
    screen = first.type(SETUP, {})
    assert "apelora network-lease enable" in words(screen), screen
    for host in others:
        host.type(f"apelora setup --yes --join {tokens(screen)[host.name]}", {})
    first.run(f"apelora notify add ntfy https://{RECEIVER}/lease")
    site.give_each_a_writer()
    assert "is disabled" in first.type("apelora network-lease show", {})
    equal([agent_pid(host) for host in lab.members], [0] * 3, "the agents before the lease is switched on")


def enable_says_what_can_happen_and_probes_each_member(lab: Lab) -> None:
    screen = words(lab.members[1].type("apelora network-lease enable", YES))
    assert "REBOOTS" in screen.partition("Type yes to go on")[0], screen
    assert "exclusive-lock" in screen, screen
    for host in lab.members:
        assert f"{host.name} ({host.cluster_address}, {host.address})" in screen, "the second network is not used"
    equal(re.findall(r"(\S+) can arm\.", screen), list(lab.cluster.members), screen)


def members_arm_only_on_storage_that_counts(lab: Lab) -> None:
    first = lab.members[0]
    first.attempt("apelora enable")
    wait(lambda: "not on Ceph" in words(first.attempt("apelora status").stdout), "the verdict names the storage")
    equal([has_valve(host) for host in lab.members], [False] * 3, "the kernels' valves")
    first.run("apelora config set bmc_allow_lab 1")
    Site.of(lab).all_are_armed()
    first.type("apelora status", {})
    first.type("apelora network-lease show", {})


def kill(site: Site, failed: Server) -> None:
    told = site.lab.receiver.accepted
    with site.unharmed(site.others(failed)):
        killed_at, earlier = time.time(), len(told)
        failed.kill()
        restarted_at = site.restarts_elsewhere(failed, killed_at, "cut-off")
        assert restarted_at > killed_at + WAIT - 2 * ASK_INTERVAL, "the peers have not waited for the lease"
        title = f"Failover of {failed.name} has ended"
        summaries = wait(lambda: [one.json for one in told[earlier:] if title in one.json["title"]], title)
        assert f"{site.writers[failed.name].name} runs again" in summaries[0]["message"], summaries
        assert "its BMC" not in summaries[0]["message"], summaries
        assert "(BMC power-off)" not in summaries[0]["message"], summaries


def the_container_of_a_killed_server_runs_elsewhere(lab: Lab) -> None:
    site = Site.whole(lab)
    kill(site, site.following())


def the_server_returns_and_arms_again(lab: Lab) -> None:
    Site.whole(lab).all_are_armed()


def another_worker_goes_on_when_the_leaders_server_is_killed(lab: Lab) -> None:
    site = Site.whole(lab)
    kill(site, site.leading())


def shows_what_the_runbook_says(host: Host) -> None:
    """What a person finds on a member whose valve is closed, while the whole network is away."""
    runbook = (ROOT / "docs/runbooks/night.md").read_text()
    login = BLOCK.findall(runbook.partition("\n## A valve is closed\n")[2])[0]
    assert_shows(host.type("cat /run/motd.d/apelora-valve", {}), login)
    for command, phrases in {
        "apelora network-lease show": ["CLOSED", "no answer"],
        "apelora status": ["The database on this host has no quorum", "may be isolated"],
        "apelora-galera status": ["no majority"],
    }.items():
        screen = host.type(f"{command} || true", {})
        for phrase in phrases:
            assert f"`{phrase}`" in runbook, f"the runbook does not quote `{phrase}`"
            assert phrase in words(screen), f"{command} does not say `{phrase}`:\n{screen}"


def two_minutes_without_cables_lose_nothing(lab: Lab) -> None:
    """One server loses its links. The others keep theirs, so that their frames can be counted."""
    site = Site.whole(lab)
    unplugged, *others = site.servers
    with site.unharmed(site.servers, may_pause=True), contextlib.ExitStack() as stack:
        watched = [stack.enter_context(Frames.of(server.host)) for server in others]
        at_once(lambda server: server.pull_cables() if server is unplugged else server.cut(), site.servers)
        cut_at = time.time()
        closed_at = max(has_closed(frames, cut_at) for frames in watched)
        for server in site.servers:
            equal(valve(server.host), "closed", f"the valve of {server.name}")
        shows_what_the_runbook_says(others[0].host)
        sleep_until(cut_at + 120)
        back_at = time.time()
        for frames in watched:
            frames.none_between(closed_at, back_at)
        stack.close()
        at_once(Server.reconnect, site.servers)
        site.all_are_armed()
        print(f"# protected again {time.time() - back_at:.0f} s after the cables were back")
    firsts = (min(at for at in lives(one.lines())[-1].times if at > back_at) for one in site.writers.values())
    print(f"# all containers write again after {max(firsts) - back_at:.1f} s")

    def incident_of_all() -> list[dict[str, Any]]:
        listed = json.loads(unplugged.host.run("apelora incident list --format json"))["incidents"]
        return [one for one in listed if one.get("members") == [server.name for server in site.servers]]

    # Nobody led and nothing could be stored, so the record comes from the agents.
    incident = wait(incident_of_all, "the outage is an incident")[0]
    print(f"# {incident['sentence']}")
    assert "m1, m2 and m3 were isolated" in incident["sentence"], incident
    assert incident["longest_downtime_secs"] >= back_at - closed_at, incident


def a_dead_agent_stays_silent_through_flushes_and_a_reboot(lab: Lab) -> None:
    site = Site.whole(lab)
    failed = site.following()
    host = failed.host
    with site.unharmed(site.others(failed)):
        with Frames.of(host) as frames:
            kill_agent_for_good(host)
            killed_at = time.time()
            host.run("nft flush ruleset")
            closed_at = has_closed(frames, killed_at)
            host.run("nft flush ruleset && systemctl restart nftables")
            time.sleep(3)
            equal(agent_pid(host), 0, "the agent")
            assert host.attempt("systemctl stop apelora-valve").returncode != 0, "the valve's unit can be stopped"
            rebooted_at = time.time()
            host.attempt("reboot")
            gone_at = failed.wait_until_off()
            print(f"# the host was gone {gone_at - rebooted_at:.1f} s after `reboot`")
            frames.none_between(closed_at, gone_at - Server.END_TOLERANCE)
        assert site.restarts_elsewhere(failed, killed_at, "cut-off") > closed_at
        site.returns(failed)


def a_cut_that_heals_after_the_restart_has_no_second_writer(lab: Lab) -> None:
    site = Site.whole(lab)
    failed = site.following()
    host, writer, resets = failed.host, site.writers[failed.name], len(failed.ends)
    with site.unharmed(site.others(failed)):
        with Frames.of(host) as frames:
            failed.cut()
            cut_at = time.time()
            closed_at = has_closed(frames, cut_at)
            for place in "cat /dev/console", "cat /run/motd.d/*", f"journalctl --since @{cut_at:.0f} -u apelora-valve":
                told = host.type(f"{place} | tail", {})
                assert re.search(r"(?i)valve.* closed", words(told)), f"{place}: {told}"
            site.restarts_elsewhere(failed, cut_at, "cut-off")
            equal(len(writer.where()), 2, "the copies that execute")

            healed_at = time.time()
            failed.reconnect()
            wait(lambda: valve(host) == "barred", f"{failed.name} knows that it is barred")
            refused = host.attempt("apelora network-lease open-valve --yes")
            assert refused.returncode == 1 and "barred" in refused.stderr, refused
            site.others(failed)[0].host.type("apelora status || true", {})
            equal(len(failed.ends), resets, "the resets")
            gone_at = failed.wait_until_off()
            print(f"# {failed.name} has rebooted {gone_at - healed_at:.1f} s after the cut had healed")
            assert gone_at > healed_at + BARRED_REBOOT
            frames.none_between(closed_at, gone_at - Server.END_TOLERANCE)
        site.returns(failed)


def work_start_returns_when_the_valve_is_gone(lab: Lab) -> None:
    site = Site.whole(lab)
    first, _, last = lab.members
    with site.unharmed(site.servers):
        first.type(f"apelora member work start {last.name} --reason cables", {})
        equal([has_valve(host) for host in lab.members], [True, True, False], "the kernels' valves")
        first.type(f"apelora member work stop {last.name}", {})
        site.all_are_armed()


def one_of_three_conditional_locks_succeeds(lab: Lab) -> None:
    """Each host asks its own Galera node."""
    site = Site.whole(lab)
    for _ in range(3):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            start = "apelora member work start {} --reason kernel --if-safe"
            attempts = list(pool.map(lambda host, start=start: host.attempt(start.format(host.name)), lab.members))
        equal(sorted(done.returncode for done in attempts), [0, 1, 1], f"the exit codes of {attempts}")
        winner = next(host for host, done in zip(lab.members, attempts, strict=True) if done.returncode == 0)
        listed = json.loads(winner.run("apelora member list --format json"))["members"]
        equal([one["name"] for one in listed if one["power_locks"]], [winner.name], "the locked members")
        winner.run(f"apelora member work stop {winner.name}")
        site.all_are_armed()


def disable_returns_when_all_valves_are_gone(lab: Lab) -> None:
    site = Site.whole(lab)
    with site.unharmed(site.servers):
        lab.members[1].type("apelora disable", {})
        equal([has_valve(host) for host in lab.members], [False] * 3, "the kernels' valves")
        assert "3 of 3 servers are protected" in lab.members[1].type("apelora enable", {})
        site.all_are_armed()


def a_clean_reboot_moves_nothing(lab: Lab) -> None:
    site = Site.whole(lab)
    server = site.leading()
    writer, other = site.writers[server.name], site.others(server)[0].host
    starts = len(lives(writer.lines()))
    with site.unharmed(site.others(server)):
        server.host.attempt("reboot")
        server.wait_until_off()
        equal(writer.where(), [], "the places where its container runs")
        equal(shown(other)[server.name]["standing"], "released", "what its peers say")
        server.boot()
        site.incus_is_whole()
        writer.counts(starts + 1, 60)
        equal({life.member for life in lives(writer.lines())}, {server.name}, "the places where its container has run")
        equal(ran_once(writer.lines()), [])
        assert "shutdown_began" in other.run(f"apelora audit list --member {server.name} --format json")
        site.all_are_armed()


def a_flush_and_a_killed_agent_close_no_valve(lab: Lab) -> None:
    site = Site.whole(lab)
    flushed, killed, _ = lab.members
    with site.unharmed(site.servers):
        before = agent_pid(killed)
        flushed.run("nft flush ruleset")
        killed.run(f"kill -KILL {before}")
        began = time.time()
        assert has_valve(flushed) and has_valve(killed)
        wait(lambda: agent_pid(killed) not in (0, before), "systemd has restarted the agent")
        sleep_until(began + LEASE + 5)
        equal([valve(host) for host in lab.members], ["open"] * 3, "the valves")


def a_reinstalled_package_comes_into_use_and_closes_no_valve(lab: Lab) -> None:
    site = Site.whole(lab)
    with site.unharmed(site.servers):
        for host in lab.members:
            host.type("apt-get install -y --reinstall ./apelora_*.deb", {})
        for host in lab.members:
            wait(lambda host=host: runs_installed_program(host), f"{host.name} runs the new program")
        site.all_are_armed()


def a_server_that_was_cut_off_is_reinstalled_and_cut_off_again(lab: Lab) -> None:
    site = Site.whole(lab)
    dead = site.following()
    peer, through = (server.host for server in site.others(dead))
    kill(site, dead)
    with site.unharmed(site.others(dead)):
        failed, job = site.reinstall(dead), Job(at_most=3)
        job.install(failed.host)
        # Without a terminal, it asks for no BMC.
        job.join(failed.host, re.findall(TOKEN, through.run(f"apelora host add {failed.name}"))[0])
        assert "The network lease is on" in job.type(through, "apelora network-lease enable", YES)
        site.all_are_armed()
        peer.run("systemctl restart apelora-lease")
        site.all_are_armed()
        with Frames.of(failed.host) as frames:
            failed.cut()
            cut_at = time.time()
            closed_at = has_closed(frames, cut_at)
            assert site.restarts_elsewhere(failed, cut_at, "cut-off") > closed_at
            failed.reconnect()
            wait(lambda: valve(failed.host) == "barred", f"{failed.name} knows that it is barred")
            frames.none_between(closed_at)
        failed.kill()
        site.returns(failed)


def a_frozen_agent_is_replaced_before_its_lease_ends(lab: Lab) -> None:
    site = Site.whole(lab)
    host = lab.members[2]
    with site.unharmed(site.servers):
        frozen = agent_pid(host)
        host.run(f"kill -STOP {frozen}")
        began = time.time()
        wait(lambda: agent_pid(host) not in (0, frozen), "systemd has replaced the agent")
        print(f"# replaced after {time.time() - began:.0f} s")
        assert time.time() < began + LEASE - ASK_INTERVAL
        sleep_until(began + LEASE + 5)
        site.all_are_armed()


def open_valve_needs_neither_peers_nor_database(lab: Lab) -> None:
    """The whole network is away, and one server boots meanwhile."""
    site = Site.whole(lab)
    closed, other, booted = site.servers
    writer = site.writers[booted.name]
    starts = len(lives(writer.lines()))
    with site.unharmed([closed, other], may_pause=True):
        with Frames.of(closed.host) as frames:
            at_once(Server.cut, site.servers)
            cut_at = time.time()
            booted.kill()
            booted.boot()
            closed_at = has_closed(frames, cut_at)
            equal((valve(booted.host), booted.runs_incus()), ("holds_incus", False), f"{booted.name} and its Incus")
            equal(booted.host.attempt("systemctl is-active incus-startup").stdout, "inactive\n", "incus-startup")
            frames.none_between(closed_at)
            for server in closed, booted:
                assert "IF THEY HAVE" in words(server.host.type("apelora network-lease open-valve", YES))
            wait(lambda: frames.between(closed_at), f"{closed.name} sends again")
            wait(booted.runs_incus, f"Incus starts on {booted.name}")
        at_once(Server.reconnect, site.servers)
        site.incus_is_whole()
        writer.counts(starts + 1, 60)
        equal(ran_once(writer.lines()), [])
        site.all_are_armed()


def bmcs_are_added(lab: Lab) -> None:
    site = Site.whole(lab)
    for member in lab.cluster.members:
        add_bmc(lab.members[0], member)
    site.all_are_armed()
    lab.members[0].type("apelora status", {})


def a_power_loss_with_a_dead_bmc_needs_nobody(lab: Lab) -> None:
    site = Site.whole(lab)
    failed = site.following()
    with site.unharmed(site.others(failed)):
        lab.bmcs.tell(f"trouble {failed.name} unreachable")
        lost_at = time.time()
        failed.kill()
        site.restarts_elsewhere(failed, lost_at, "cut-off")
        lab.bmcs.tell(f"trouble {failed.name} none")
        site.returns(failed)


def a_crash_has_two_witnesses(lab: Lab) -> None:
    site = Site.whole(lab)
    failed = site.following()
    survivor = site.others(failed)[0]
    asked = lab.bmcs.asked()
    with site.unharmed(site.others(failed)):
        crashed_at = time.time()
        failed.kill()
        site.restarts_elsewhere(failed, crashed_at, "power-off")
        equal(lab.bmcs.asked(), asked | {failed.name: asked[failed.name] + 1}, "power-offs")
        equal(shown(survivor.host)[failed.name]["standing"], "cut_off", "what its peers say")
        site.returns(failed)


def a_lying_bmc_starts_no_second_writer(lab: Lab) -> None:
    """Only Incus hangs, so the container writes on until the bar closes the valve."""
    site = Site.whole(lab)
    failed = site.following()
    writer = site.writers[failed.name]
    with site.unharmed(site.others(failed)):
        lab.bmcs.lie_once(failed.name)
        frozen_at = time.time()
        lab.cluster.script("freeze", failed.name)
        site.restarts_elsewhere(failed, frozen_at, "power-off")
        equal(len(writer.where()), 2, "the copies that execute")
        assert lives(writer.lines())[-2].times[-1] > frozen_at + LEASE, "the old copy has stopped before the power-off"
        time.sleep(5)
        equal(ran_once(writer.lines()), [])
        failed.kill()
        site.returns(failed)


def the_key_stays_private(lab: Lab) -> None:
    roster = "/etc/apelora/network-lease.json"
    running = [host for host in lab.members if host.is_up()]
    key = json.loads(running[0].run(f"cat {roster}"))["key"]
    texts = [*lab.screens, *(request.body.decode() for request in lab.receiver.accepted), lab.capture.text()]
    for host in running:
        texts += [host.run("journalctl --no-pager --all"), host.run("mariadb-dump --skip-lock-tables apelora")]
        texts.append(host.attempt(f"runuser -u apelora -- grep -rah '' {roster} /var/lib/apelora-lease").stdout)
    assert not [text for text in texts if key in text]


def switching_it_off_removes_all_valves(lab: Lab) -> None:
    site = Site.whole(lab)
    with site.unharmed(site.servers):
        assert "The network lease is disabled." in lab.members[2].type("apelora network-lease disable", YES)
        equal([has_valve(host) for host in lab.members], [False] * 3, "the kernels' valves")
        for host in lab.members:
            wait(lambda host=host: not shown(host), f"{host.name} knows that the lease is off")
        if not json.loads(lab.members[0].run("cat /etc/apelora/bmc.json"))["members"]:
            wait(lambda: verdict(lab.members[0]).get("level") == "at_risk", "the verdict says that nothing protects")


YEAR = Year(
    first=(
        setup_offers_the_lease,
        enable_says_what_can_happen_and_probes_each_member,
        members_arm_only_on_storage_that_counts,
    ),
    jobs={
        "cables": [two_minutes_without_cables_lose_nothing],
        "kill": [the_container_of_a_killed_server_runs_elsewhere],
        "leader": [the_server_returns_and_arms_again, another_worker_goes_on_when_the_leaders_server_is_killed],
        "dead-agent": [a_dead_agent_stays_silent_through_flushes_and_a_reboot],
        "healed-cut": [a_cut_that_heals_after_the_restart_has_no_second_writer],
        "release": [
            work_start_returns_when_the_valve_is_gone,
            one_of_three_conditional_locks_succeeds,
            disable_returns_when_all_valves_are_gone,
        ],
        "reboot": [a_clean_reboot_moves_nothing],
        "agents": [a_flush_and_a_killed_agent_close_no_valve, a_frozen_agent_is_replaced_before_its_lease_ends],
        "package": [a_reinstalled_package_comes_into_use_and_closes_no_valve],
        "reinstall": [a_server_that_was_cut_off_is_reinstalled_and_cut_off_again],
        "open-valve": [open_valve_needs_neither_peers_nor_database],
        "restore-armed": [restore.armed_survivors_of_a_restore_close_no_valve],
        "restore-barred": [restore.a_barred_survivor_reboots_before_it_joins],
        "restore-closed": [restore.a_closed_survivor_reboots_before_it_joins],
        "bmcs": [
            bmcs_are_added,
            a_power_loss_with_a_dead_bmc_needs_nobody,
            a_crash_has_two_witnesses,
            a_lying_bmc_starts_no_second_writer,
        ],
    },
    search=the_key_stays_private,
    final={"off": [switching_it_off_removes_all_valves]},
)
