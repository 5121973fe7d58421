"""What an operator sees and does, such as bars, opening by hand and switching off."""

import time

from harness import equal

from lease.valve.checks import (
    HIDE_NFT,
    MOTD,
    armed,
    closes,
    flows,
    incus_waits,
    is_closed_since,
    sleep_until,
)
from lease.valve.lab import LEASE, Site, until
from lease.valve.sender import EXEMPT


def test_a_barred_member_closes_and_refuses_to_open_and_its_next_boot_is_free(is_long: bool) -> None:
    with armed() as site:
        s1 = site.s1
        time.sleep(3)
        for peer in (site.s2, site.s3):
            peer.order(bar=(0, 1))
        s1.becomes("barred")
        barred = time.time()
        refusal = s1.run("open")
        assert refusal.returncode == 1 and "barred" in refusal.stderr, refusal
        is_closed_since(site, barred)
        assert "have barred it" in s1.text(MOTD)
        for wish, words in ((False, "does not restart by itself"), (True, "restarts by itself at")):
            s1.order(wish=wish)
            until(lambda: words in s1.run("show").stdout, 10, f"`show` says: {words}")  # noqa: B023
            assert words in s1.text("dev/console") and words in s1.text(MOTD + "-reboot")
        if is_long:
            sleep_until(barred + 170)
            assert not s1.has_rebooted()
            until(s1.has_rebooted, 20, "the host reboots")
            equal(site.since(barred), EXEMPT)
        s1.lose_power()
        s1.boot()
        s1.start()
        equal(s1.run("wait").returncode, 0)
        s1.becomes("open", 60)


def test_a_member_without_an_agent_learns_of_its_bar_before_it_opens() -> None:
    with armed() as site:
        s1 = site.s1
        time.sleep(3)
        s1.signal("KILL", "agent")
        killed = time.time()
        site.s3.order(bar=(0, 1))
        closes(site, killed)
        refusal = s1.run("open")
        assert refusal.returncode == 1 and "barred" in refusal.stderr, refusal
        is_closed_since(site, time.time())


def test_a_person_opens_the_valve_without_agent_holder_nft_and_peers() -> None:
    with armed() as site:
        s1 = site.s1
        s1.signal("KILL", "agent")
        s1.signal("STOP", "valve")
        closes(site, site.cut())
        s1.sh(HIDE_NFT)
        told = s1.run("open").stdout
        assert "run twice" in told and "no answer from s2, s3" in told, told
        flows(site)
        equal(s1.tables(), [])
        s1.start()
        time.sleep(3)
        assert "opened manually" in s1.run("show").stdout
        flows(site)


def test_a_person_opens_the_valve_beside_the_agent_and_later_the_gate() -> None:
    with armed() as site:
        s1 = site.s1
        closes(site, site.cut())
        equal(s1.run("open").returncode, 0)
        time.sleep(5)
        flows(site)
        s1.lose_power()
        s1.boot()
        gate = incus_waits(site)
        equal((s1.run("open").returncode, gate.wait(10)), (0, 0))
        s1.start()
        site.heal()
        s1.becomes("open", 60)


def test_all_links_go_down_and_come_back_and_nobody_reboots(is_long: bool) -> None:
    with armed(is_everyone=True) as site:
        site.ip("switch", "link set p1 down; link set p2 down; link set p3 down")
        # systemd-networkd removes the addresses of a link without a carrier.
        site.ip("s2", "addr del 192.0.2.12/24 dev eth0")
        time.sleep(120 if is_long else LEASE + 2)
        for member in site.members:
            assert "valve is closed" in member.run("show").stdout
        site.ip("switch", "link set p1 up; link set p2 up; link set p3 up")
        site.ip("s2", "addr add 192.0.2.12/24 dev eth0")
        site.ip("s1", "neigh replace 192.0.2.99 lladdr 02:00:00:00:00:99 dev br0")
        site.ip("s1", "neigh replace 2001:db8::99 lladdr 02:00:00:00:00:99 dev br0")
        flows(site)
        for member in site.members:
            until(lambda: not member.text(MOTD), 20, "the valve opens")  # noqa: B023
            assert not member.has_rebooted()


def test_switching_off_ends_all_processes_and_removes_the_tables() -> None:
    with armed(is_everyone=True) as site:
        site.share("releasing")
        for member in site.members:
            member.becomes("released")
        site.generation += 1
        site.share("off")
        for member in site.members:
            equal((member.agent.wait(20), member.holder.wait(20), member.tables()), (0, 0, []))
            equal(member.run("show").stdout, "The network lease is disabled.\n")


def test_a_member_says_what_keeps_it_from_arming() -> None:
    with Site() as site:
        s1, s2, s3 = site.members
        site.addresses[1].append("192.0.2.22")
        site.ip("s2", "addr add 192.0.2.22/24 dev eth0")
        site.share("trial")
        s1.start()
        s1.is_hindered("its probe has not finished, because no other member answers")
        s2.start_agent()
        s2.is_hindered("its valve's process does not answer")
        s2.start_holder()
        s3.start_holder()
        s3.start_agent("setpriv --bounding-set -sys_boot")
        s3.is_hindered("no right to restart the host")
        s1.is_hindered(None)
        s2.is_hindered(None)
        assert s2.check(address="192.0.2.22"), "no answer from the second address"
        site.ip("s1", "link add ifb9 up type ifb")
        site.ip("s2", "route add 192.0.2.13 via 192.0.2.1")
        s1.is_hindered("its device ifb9 is of the type ifb")
        s2.is_hindered("s3 is not on the same link")
        assert "does not arm: its device ifb9" in s1.run("show").stdout
        site.share("on")
        for member in site.members:
            member.order(wish=True)
        time.sleep(8)
        equal([member.tables() for member in site.members], [[], [], []])
        site.ip("s1", "link del ifb9")
        s1.becomes("open")


def test_a_lost_state_holds_incus_while_the_address_is_missing_and_open_says_what_it_could_not_check() -> None:
    with armed() as site:
        s1 = site.s1
        s1.lose_power()
        (s1.state / "state").unlink()
        site.ip("s1", "addr del 192.0.2.11/24 dev br0")
        s1.boot()
        s1.start()
        gate = incus_waits(site)
        opened = s1.run("open")
        assert opened.returncode == 0 and "NOT CHECKED" in opened.stdout and "state is lost" in opened.stdout, opened
        equal(gate.wait(10), 0)


def test_a_stale_flag_does_not_let_a_lone_holder_remove_the_valve() -> None:
    with armed() as site:
        s1, flag = site.s1, site.s1.root / "run/apelora-lease/released"
        s1.signal("KILL", "agent")
        s1.agent.wait(10)
        flag.touch()
        s1.start_agent()
        s1.becomes("open")
        s1.signal("KILL", "agent")
        closes(site, time.time())


def test_members_that_were_opened_by_hand_bar_no_late_one_even_after_a_reboot_without_an_agent() -> None:
    with armed(is_everyone=True) as site:
        s1, s2, s3 = site.members
        time.sleep(3)
        site.cut()
        s3.signal("KILL", "agent")
        for member in site.members:
            assert "open every other member" in member.run("open").stdout
        s3.lose_power()
        s3.boot()
        s3.start()
        for peer in (s2, s3):
            peer.order(bar=(0, 1))
        site.heal()
        s1.becomes("open")
        flows(site)
        assert "barred" not in s1.text("log")


def test_an_opening_that_leaves_only_its_flag_makes_the_promises_endless() -> None:
    with armed(is_everyone=True) as site:
        s2, state = site.s2, "var/lib/apelora-lease/state"
        site.s1.signal("KILL", "agent")
        s2.sh(f"touch {s2.root}/run/apelora-lease/opened-by-hand")
        until(lambda: '"opening"' in s2.text(state), 10, "the agent stores the opening")
        s2.order(bar=(0, 1))
        assert '"bar":1' not in s2.text(state)


def test_a_barred_member_is_named_by_its_peers_and_stays_closed_without_its_state() -> None:
    with armed(is_everyone=True) as site:
        s1, s2, s3 = site.members
        time.sleep(3)
        s1.signal("KILL", "agent")
        for peer in (s2, s3):
            peer.order(bar=(0, 1))
        s1.sh(f"rm {s1.state}/state")
        refused = s1.run("open")
        assert refused.returncode == 1 and "is barred" in refused.stderr and s1.tables(), refused
        assert "DO NOT OPEN s1" in s2.run("open").stdout


def test_a_rolled_back_member_says_so_and_a_new_roster_starts_its_incus() -> None:
    with armed() as site:
        s1, snapshot = site.s1, (site.s1.state / "state").read_bytes()
        for wish, valve in ((False, "released"), (True, "open")):
            s1.order(wish=wish)
            s1.becomes(valve)
        s1.lose_power()
        (s1.state / "state").write_bytes(snapshot)
        s1.boot()
        s1.start()
        s1.becomes("not_enrolled")
        gate = incus_waits(site)
        assert "rolled back. Run `apelora network-lease enable`" in s1.run("show").stdout
        site.share("releasing")
        site.generation += 1
        site.share("trial")
        equal(gate.wait(20), 0)
