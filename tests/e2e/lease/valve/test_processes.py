"""The holder, the agent or nft ends or fails, and the member releases or reboots."""

import signal
import time

from harness import equal

from lease.valve.checks import HIDE_NFT, armed, closes, flows, incus_waits, never_closes
from lease.valve.lab import LEASE, until

WIPE_MARKS = "nft 'table inet other { chain c { type filter hook postrouting priority 0; meta mark set 0; }; }'"


def test_no_signal_that_can_be_caught_resets_a_member_or_closes_its_valve() -> None:
    with armed() as site:
        s1, since = site.s1, time.time()
        harmless = ["HUP", "QUIT", "ABRT", "USR1", "USR2", "PIPE", "ALRM", "TSTP", "XCPU", "PWR", "34", "64"]
        for name in harmless:
            s1.signal(name, "agent", "valve")
        for name in ("TERM", "INT"):
            s1.signal(name, "valve")
        never_closes(site, since)
        s1.becomes("open")
        s1.signal("TERM", "valve", "agent")
        equal((s1.agent.wait(20), s1.holder.wait(20), s1.tables(), s1.has_rebooted()), (0, 0, [], False))


def test_a_killed_holder_is_replaced_or_else_its_member_releases() -> None:
    with armed() as site:
        s1, since, turn = site.s1, time.time(), site.s1.turn()
        s1.signal("KILL", "valve")
        equal(s1.holder.wait(20), 1, "the unit, which systemd then starts again")
        s1.sh("nft flush ruleset")
        s1.start_holder()
        time.sleep(3)
        equal((s1.turn(), len(s1.tables())), (turn, 4), "the turn and the number of tables")
        s1.signal("KILL", "valve")
        s1.becomes("released")
        never_closes(site, since)


def test_a_killed_holder_of_a_closed_valve_reboots_the_host_at_once() -> None:
    with armed() as site:
        closes(site, site.cut())
        site.s1.signal("STOP", "agent")
        site.s1.spawn(f"kill -KILL {site.s1.pid('valve')}")
        until(lambda: "restarts at once" in site.s1.text("dev/console"), 10, "the console tells of the reboot")
        # nsenter has stopped with its child, and the host cannot end before it goes on.
        site.s1.agent.send_signal(signal.SIGCONT)
        until(site.s1.has_rebooted, 10, "the host reboots")


def test_killing_both_processes_resets_nobody_if_they_are_restarted_in_time() -> None:
    with armed() as site:
        s1, since, turn = site.s1, time.time(), site.s1.turn()
        s1.signal("KILL", "agent", "valve")
        equal(s1.holder.wait(20), 1, "the unit, which systemd then starts again")
        s1.agent.wait(10)
        s1.start()
        never_closes(site, since)
        equal((s1.has_rebooted(), s1.turn()), (False, turn))


def test_a_holder_that_cannot_start_again_reboots_the_host_before_its_lease_ends() -> None:
    with armed() as site:
        s1, killed = site.s1, time.time()
        s1.signal("KILL", "agent", "valve")
        s1.holder.wait(20)
        s1.spawn("nft flush ruleset; while sleep 1; do lease valve-ended; done")
        until(s1.has_rebooted, LEASE + 5, "the host reboots")
        equal(site.since(killed + LEASE), set())


def test_a_holder_that_systemd_has_stopped_reboots_the_host_and_incus_then_waits_for_the_peers() -> None:
    with armed() as site:
        s1 = site.s1
        site.cut()
        s1.signal("KILL", "agent", "valve")
        s1.holder.wait(20)
        s1.spawn("SERVICE_RESULT=timeout lease valve-ended")
        until(s1.has_rebooted, 10, "the host reboots")
        assert "restarts at once" in s1.text("dev/console")
        s1.boot()
        s1.start()
        gate = incus_waits(site)
        equal(s1.tables(), [], "the tables of the earlier boot")
        site.heal()
        equal(gate.wait(20), 0)
        equal(s1.text("run/motd.d/apelora-incus-gate"), "")


def test_after_a_boot_the_probe_finds_a_firewall_that_would_keep_a_closed_valve_closed() -> None:
    with armed() as site:
        s1 = site.s1
        s1.lose_power()
        s1.boot()
        s1.sh(WIPE_MARKS)
        s1.start()
        equal(s1.run("wait").returncode, 0)
        s1.is_hindered("did not pass the closed valve")
        assert s1.text("log").count("This member is armed") == 1, "it has armed without a probe"
        s1.sh("nft flush ruleset")
        s1.becomes("open", 60)


def test_the_agent_reboots_a_host_whose_holder_has_vanished() -> None:
    with armed() as site:
        s1, cut = site.s1, site.cut()
        holder = s1.pid("valve")
        s1.sh(f"kill -KILL $(cut -d ' ' -f 4 /proc/{holder}/stat) {holder}; sleep 1; nft flush ruleset")
        until(s1.has_rebooted, LEASE + 5, "the host reboots")
        equal(site.since(cut + LEASE), set())


def test_a_host_reboots_before_its_lease_ends_if_the_tables_cannot_be_restored() -> None:
    with armed() as site:
        s1 = site.s1
        s1.signal("KILL", "agent")
        killed = time.time()
        s1.sh(f"nft=$(command -v nft); cp $nft {s1.root}/nft; {HIDE_NFT}")
        s1.signal("KILL", "nft")
        s1.sh(f"{s1.root}/nft flush ruleset")
        time.sleep(20)
        assert not s1.has_rebooted()
        until(s1.has_rebooted, LEASE, "the host reboots")
        equal(site.since(killed + LEASE), set())


def test_a_stop_releases_and_the_released_member_needs_neither_process() -> None:
    with armed() as site:
        s1 = site.s1
        s1.signal("TERM", "agent")
        equal((s1.agent.wait(20), s1.tables(), s1.run("released").returncode), (0, [], 0))
        equal(s1.holder.wait(20), 0, "the holder, which ends by itself")
        s1.start()
        s1.becomes("open")
        s1.order(wish=False)
        s1.becomes("released")
        s1.signal("KILL", "valve", "agent")
        equal(s1.holder.wait(20), 0)
        flows(site)
        s1.lose_power()
        s1.boot()
        equal(s1.run("wait").returncode, 0)


def test_an_agent_that_cannot_release_ends_once_its_valve_has_closed() -> None:
    with armed() as site:
        s1, cut = site.s1, site.cut()
        s1.signal("TERM", "agent")
        equal(s1.agent.wait(LEASE + 10), 1)
        assert time.time() > cut + LEASE - 8 and "ends without a release" in s1.text("log")
        s1.begin_shutdown()
        until(s1.has_rebooted, 20, "the host reboots")
        assert "shuts down with a closed valve" in s1.text("dev/console")


def test_a_shutdown_without_a_release_reboots_before_the_tables_go() -> None:
    with armed() as site:
        s1 = site.s1
        s1.signal("KILL", "agent")
        s1.agent.wait(10)
        s1.signal("TERM", "valve")
        until(lambda: "ignores the signal" in s1.text("log"), 10, "the holder stays outside a shutdown")
        s1.begin_shutdown()
        s1.spawn(f"kill -TERM {s1.pid('valve')}")
        until(s1.has_rebooted, 10, "the host reboots")
        assert "the unit that keeps its valve is ending" in s1.text("dev/console")


def test_a_member_that_loses_nft_is_released_with_an_open_valve() -> None:
    with armed() as site:
        s1, since = site.s1, time.time()
        agent, nft = s1.pid("agent"), s1.pid("nft")
        # An agent that ran meanwhile could miss the program, and be released before the process is lost.
        s1.sh(f"kill -STOP {agent} && {HIDE_NFT} && kill -KILL {nft} && kill -CONT {agent}")
        s1.is_hindered("install the package nftables")
        s1.becomes("released")
        never_closes(site, since)
        equal(s1.tables(), [])


def test_a_frozen_holder_does_not_close_a_healthy_valve() -> None:
    with armed() as site:
        since = time.time()
        site.s1.signal("STOP", "valve")
        never_closes(site, since)
        site.s1.becomes("released")


def test_a_full_disk_takes_changes_and_a_read_only_one_closes_nothing() -> None:
    with armed() as site:
        s1 = site.s1
        for member in site.members:
            member.sh(f"! cat /dev/zero >{member.state}/ballast")
        for wish, valve in ((False, "released"), (True, "open")):
            s1.order(wish=wish)
            s1.becomes(valve)
        since = time.time()
        for member in site.members:
            member.sh(f"mount -o remount,ro {member.state}")
        s1.order(wish=False)
        s1.is_hindered("cannot write to its disk")
        s1.signal("KILL", "agent")
        s1.agent.wait(10)
        s1.start_agent()
        never_closes(site, since)


def test_a_stop_waits_for_a_slow_disk_while_the_valve_is_open() -> None:
    with armed() as site:
        s1, since = site.s1, time.time()
        s1.sh(f"mount -o remount,ro {s1.state}")
        s1.begin_shutdown()
        s1.signal("TERM", "agent")
        never_closes(site, since)
        s1.sh(f"mount -o remount,rw {s1.state}")
        equal((s1.agent.wait(20), s1.tables(), s1.has_rebooted()), (0, [], False))
