"""The valve with the real program and nft, judged by the frames that reach the switch: valve.py [--long] [WORD...]

All scenarios run at once, because they mostly wait for leases to end. WORDs choose those whose name has one of them.
APELORA_TEST_NFT_SYSTEM names the folder of a Debian system whose nft is used instead of this machine's.
"""

import contextlib
import itertools
import random
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

from harness import equal, report
from valve_lab import LEASE, OPEN_PORT, PORT, TUNNEL_END, Site, isolate, network, sh, until
from valve_sender import EXEMPT, GUARDED

SCENARIOS: list[tuple[str, Callable[[], None]]] = []
IS_LONG = "--long" in sys.argv
HIDE_NFT = "mount --bind /dev/null /usr/sbin/nft"
WIPE_MARKS = "nft 'table inet other { chain c { type filter hook postrouting priority 0; meta mark set 0; }; }'"
MOTD = "run/motd.d/apelora-valve"


def scenario(case: Callable[[], None]) -> Callable[[], None]:
    SCENARIOS.append((case.__name__.replace("_", " "), case))
    return case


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


@scenario
def a_cut_closes_the_valve_and_says_so_and_healing_opens_it() -> None:
    with armed() as site:
        s1 = site.s1
        closes(site, site.cut())
        for told in (s1.text("dev/console"), s1.text("log"), s1.text(MOTD), s1.run("show").stdout):
            assert "valve is closed" in told and "open-valve" in told, told
        equal(s1.run("released").returncode, 1)
        s1.sh("ip neigh flush dev br0")
        site.heal()
        flows(site)
        until(lambda: "open again" in s1.text("dev/console") and not s1.text(MOTD), 10, "the notice is taken down")


@scenario
def the_lease_is_regained_over_ipv6_with_empty_neighbour_caches() -> None:
    with armed(is_ipv6=True) as site:
        closes(site, site.cut())
        for member in site.members:
            member.sh("ip -6 neigh flush all")
        site.heal()
        flows(site)


@scenario
def a_killed_agent_closes_the_valve_and_a_flush_does_not_open_it() -> None:
    with armed() as site:
        s1, tables = site.s1, site.s1.tables()
        s1.signal("KILL", "agent")
        killed = time.time()
        s1.sh("nft flush ruleset")
        end = closes(site, killed)
        s1.sh("nft flush ruleset")
        is_closed_since(site, end)
        until(lambda: len(s1.tables()) == len(tables), 10, "the spare tables are back")
        assert "agent is not running" in s1.run("show").stdout
        with network(s1.netns):
            servers = [socket.create_server(("", port)) for port in (22, 23)]
        with network(site.switch), servers[0], servers[1]:
            socket.create_connection((s1.address, 22), timeout=5).close()
            with socket.socket() as other:
                other.settimeout(2)
                assert other.connect_ex((s1.address, 23)) != 0, "more than SSH is answered"
        s1.start_agent()
        flows(site)


@scenario
def the_kernel_alone_closes_the_valve_of_frozen_processes() -> None:
    with armed() as site:
        site.s1.signal("STOP", "agent", "valve", "nft")
        closes(site, time.time())
        site.s1.signal("CONT", "nft", "valve", "agent")
        flows(site)


def one_limit_alone(change: str) -> None:
    """Leaves only the spare tables, whose rules can be changed, and lifts one limit with `change`."""
    with armed() as site:
        site.s1.signal("STOP", "agent", "valve")
        stopped = time.time()
        site.s1.signal("KILL", "nft")
        until(lambda: len(site.s1.tables()) == 2, 10, "the owned tables vanish")
        for family in ("inet", "netdev"):
            site.s1.sh(f"nft '{change.replace('TABLE', f'{family} apelora_valve_spare')}'")
        closes(site, stopped)


@scenario
def the_deadline_alone_closes_the_valve_as_after_a_late_renewal() -> None:
    one_limit_alone("flush set TABLE timer; add element TABLE timer { 0 timeout 1h }")


@scenario
def the_timer_alone_closes_the_valve_as_after_a_clock_was_set_back() -> None:
    one_limit_alone("flush chain TABLE lease; add rule TABLE lease meta mark & 0 == @timer accept")


@scenario
def a_flush_a_killed_nft_and_a_restarted_agent_leave_a_healthy_member_armed() -> None:
    with armed() as site:
        s1, since, turn = site.s1, time.time(), site.s1.turn()
        s1.sh("nft flush ruleset")
        s1.signal("KILL", "nft")
        time.sleep(3)
        s1.signal("KILL", "agent")
        s1.agent.wait(10)
        s1.start_agent()
        never_closes(site, since)
        s1.becomes("open")
        equal((s1.turn(), len(s1.tables())), (turn, 4), "the turn and the number of tables")


@scenario
def rubbish_datagrams_and_a_damaged_roster_change_nothing() -> None:
    with armed() as site:
        s1, since, turn = site.s1, time.time(), site.s1.turn()
        roster = s1.root / "etc/apelora/network-lease.json"
        roster.write_text(roster.read_text()[:50])
        with network(site.switch), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
            for length in range(2000):
                udp.sendto(random.randbytes(length), (s1.address, PORT))
                udp.sendto(site.seal(b"\1\1\0" + bytes([200]) + random.randbytes(length % 40)), (s1.address, PORT))
                time.sleep(0.002)
        until(lambda: "it is not a roster" in s1.text("log"), 10, "the roster's damage is logged")
        roster.unlink()
        never_closes(site, since)
        equal(s1.turn(), turn)


@scenario
def a_closed_valve_survives_its_nft_and_covers_new_devices() -> None:
    with armed() as site:
        s1 = site.s1
        end = closes(site, site.cut())
        for how in ("KILL", "STOP"):
            before = s1.tables()
            s1.signal(how, "nft")
            until(lambda: len(now := s1.tables()) == 4 and now != before, 20, "a new nft owns the tables")  # noqa: B023
        is_closed_since(site, end)
        site.ip("switch", f"link add p1c up type veth peer eth2 netns {s1.netns}")
        # The tunnel's own port passes a closed valve.
        site.ip(
            "s1",
            f"""addr add 198.51.100.11/24 dev eth1; neigh add {TUNNEL_END} lladdr 02:00:00:00:00:98 dev eth1
            link add vx0 type vxlan id 1 remote {TUNNEL_END} dstport {OPEN_PORT} dev eth1""",
        )
        until(lambda: s1.sh("nft list ruleset netdev").count('"vx0"') == 2, 10, "the new devices are covered")
        site.ip("s1", "link set eth2 master br0 up; link set vx0 master br0 up")
        time.sleep(3)
        equal({kind.removeprefix("tunnelled-") for kind in site.since(end)}, EXEMPT)
        site.heal()
        until(lambda: "tunnelled-bridged" in site.since(end), 30, "the open valve lets the tunnel carry a guest")
        site.ip("s1", "link del eth2; link del vx0")
        flows(site)


@scenario
def no_signal_that_can_be_caught_resets_a_member_or_closes_its_valve() -> None:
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


@scenario
def a_killed_holder_is_replaced_or_else_its_member_releases() -> None:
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


@scenario
def a_killed_holder_of_a_closed_valve_reboots_the_host_at_once() -> None:
    with armed() as site:
        closes(site, site.cut())
        site.s1.signal("STOP", "agent")
        site.s1.spawn(f"kill -KILL {site.s1.pid('valve')}")
        until(lambda: "restarts at once" in site.s1.text("dev/console"), 10, "the console tells of the reboot")
        # nsenter has stopped with its child, and the host cannot end before it goes on.
        site.s1.agent.send_signal(signal.SIGCONT)
        until(site.s1.has_rebooted, 10, "the host reboots")


@scenario
def a_killed_holder_without_an_agent_reboots_the_host_and_incus_then_waits_for_the_peers() -> None:
    with armed() as site:
        s1 = site.s1
        site.cut()
        s1.signal("KILL", "agent")
        s1.agent.wait(10)
        s1.spawn(f"kill -KILL {s1.pid('valve')}")
        until(s1.has_rebooted, 10, "the host reboots")
        assert "restarts at once" in s1.text("dev/console")
        s1.boot()
        s1.start()
        gate = incus_waits(site)
        equal(s1.tables(), [], "the tables of the earlier boot")
        site.heal()
        equal(gate.wait(20), 0)
        equal(s1.text("run/motd.d/apelora-incus-gate"), "")


@scenario
def after_a_boot_the_probe_finds_a_firewall_that_would_keep_a_closed_valve_closed() -> None:
    with armed() as site:
        s1 = site.s1
        s1.lose_power()
        s1.boot()
        s1.sh(WIPE_MARKS)
        s1.start()
        equal(s1.run("wait").returncode, 0)
        s1.is_hindered("did not pass the closed valve")
        assert s1.text("log").count("This member is armed.") == 1, "it has armed without a probe"
        s1.sh("nft flush ruleset")
        s1.becomes("open", 60)


@scenario
def the_agent_reboots_a_host_whose_holder_has_vanished() -> None:
    with armed() as site:
        s1, cut = site.s1, site.cut()
        holder = s1.pid("valve")
        s1.sh(f"kill -KILL $(cut -d ' ' -f 4 /proc/{holder}/stat) {holder}; sleep 1; nft flush ruleset")
        until(s1.has_rebooted, LEASE + 5, "the host reboots")
        equal(site.since(cut + LEASE), set())


@scenario
def a_host_reboots_before_its_lease_ends_if_the_tables_cannot_be_restored() -> None:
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


@scenario
def a_stop_releases_and_the_released_member_needs_neither_process() -> None:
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


@scenario
def a_shutdown_without_a_release_reboots_before_the_tables_go() -> None:
    with armed() as site:
        s1 = site.s1
        site.cut()
        s1.signal("TERM", "agent")
        equal(s1.agent.wait(30), 1)
        assert "ends without a release" in s1.text("log")
        s1.signal("TERM", "valve")
        until(lambda: "ignores the signal" in s1.text("log"), 10, "the holder stays outside a shutdown")
        s1.begin_shutdown()
        s1.spawn(f"kill -TERM {s1.pid('valve')}")
        until(s1.has_rebooted, 10, "the host reboots")
        assert "the unit that keeps its valve is ending" in s1.text("dev/console")


@scenario
def a_member_that_loses_nft_is_released_with_an_open_valve() -> None:
    with armed() as site:
        s1, since = site.s1, time.time()
        s1.sh(HIDE_NFT)
        s1.signal("KILL", "nft")
        s1.is_hindered("install the package nftables")
        s1.becomes("released")
        never_closes(site, since)
        equal(s1.tables(), [])


@scenario
def a_frozen_holder_does_not_close_a_healthy_valve() -> None:
    with armed() as site:
        since = time.time()
        site.s1.signal("STOP", "valve")
        never_closes(site, since)
        site.s1.becomes("released")


@scenario
def a_full_disk_takes_changes_and_a_read_only_one_closes_nothing() -> None:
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


@scenario
def a_barred_member_closes_and_refuses_to_open_and_its_next_boot_is_free() -> None:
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
        if IS_LONG:
            sleep_until(barred + 170)
            assert not s1.has_rebooted()
            until(s1.has_rebooted, 20, "the host reboots")
            equal(site.since(barred), EXEMPT)
        s1.lose_power()
        s1.boot()
        s1.start()
        equal(s1.run("wait").returncode, 0)
        s1.becomes("open", 60)


@scenario
def a_member_without_an_agent_learns_of_its_bar_before_it_opens() -> None:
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


@scenario
def a_person_opens_the_valve_without_agent_holder_nft_and_peers() -> None:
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
        assert "opened by hand" in s1.run("show").stdout
        flows(site)


@scenario
def a_person_opens_the_valve_beside_the_agent_and_later_the_gate() -> None:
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


@scenario
def all_links_go_down_and_come_back_and_nobody_reboots() -> None:
    with armed(is_everyone=True) as site:
        site.ip("switch", "link set p1 down; link set p2 down; link set p3 down")
        # systemd-networkd removes the addresses of a link without a carrier.
        site.ip("s2", "addr del 192.0.2.12/24 dev eth0")
        time.sleep(120 if IS_LONG else LEASE + 2)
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


@scenario
def switching_off_ends_all_processes_and_removes_the_tables() -> None:
    with armed(is_everyone=True) as site:
        site.share("releasing")
        for member in site.members:
            member.becomes("released")
        site.generation += 1
        site.share("off")
        for member in site.members:
            equal((member.agent.wait(20), member.holder.wait(20), member.tables()), (0, 0, []))
            equal(member.run("show").stdout, "The network lease is off.\n")


@scenario
def a_member_says_what_keeps_it_from_arming() -> None:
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


@scenario
def a_lost_state_holds_incus_while_the_address_is_missing_and_open_says_what_it_could_not_check() -> None:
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


@scenario
def a_stale_flag_does_not_let_a_lone_holder_remove_the_valve() -> None:
    with armed() as site:
        s1, flag = site.s1, site.s1.root / "run/apelora-lease/released"
        s1.signal("KILL", "agent")
        s1.agent.wait(10)
        flag.touch()
        s1.start_agent()
        s1.becomes("open")
        s1.signal("KILL", "agent")
        closes(site, time.time())


@scenario
def members_that_were_opened_by_hand_bar_no_late_one_even_after_a_reboot_without_an_agent() -> None:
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


@scenario
def an_opening_that_leaves_only_its_flag_makes_the_promises_endless() -> None:
    with armed(is_everyone=True) as site:
        s2, state = site.s2, "var/lib/apelora-lease/state"
        site.s1.signal("KILL", "agent")
        s2.sh(f"touch {s2.root}/run/apelora-lease/opened-by-hand")
        until(lambda: '"opening"' in s2.text(state), 10, "the agent stores the opening")
        s2.order(bar=(0, 1))
        assert '"bar":1' not in s2.text(state)


@scenario
def a_barred_member_is_named_by_its_peers_and_stays_closed_without_its_state() -> None:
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


@scenario
def a_systemd_that_reads_nothing_closes_no_valve() -> None:
    with armed() as site:
        s1, path = site.s1, str(site.s1.root / "notify")
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as unread, contextlib.ExitStack() as stack:
            unread.bind(path)
            filler = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK))
            with contextlib.suppress(BlockingIOError):
                while filler.sendto(b"x", path):
                    pass
            s1.signal("KILL", "agent")
            s1.agent.wait(10)
            s1.start_agent(f"env NOTIFY_SOCKET={path}")
            never_closes(site, time.time())


@scenario
def a_disk_that_hangs_closes_no_valve_and_nothing_is_promised_before_it_is_stored() -> None:
    with armed() as site:
        s1, since, turn = site.s1, time.time(), site.s1.turn()
        # Whoever opens a pipe waits for the other end.
        s1.sh(f"cd {s1.state}; mv state kept; mkfifo state")
        s1.order(wish=False)
        s1.is_hindered("cannot write to its disk")
        never_closes(site, since)
        s1.becomes("open")
        s1.sh(f"cd {s1.state}; mv state pipe; cp kept state; cat kept >pipe")
        s1.is_hindered(None)
        equal(s1.turn(), turn)
        s1.order(wish=False)
        s1.becomes("released")


@scenario
def an_armed_member_is_released_when_its_way_becomes_a_tunnel_and_when_tc_redirects() -> None:
    ipsec = "dst 192.0.2.13/32 src 192.0.2.11/32 dir out"
    changes = {
        "the tunnel vx0": ("ip link add vx0 master br0 up type vxlan id 1 dstport 4789", "ip link del vx0"),
        "tc redirect": (
            """tc qdisc add dev veth0000000b clsact
            tc filter add dev veth0000000b ingress u32 match u32 1 1 action mirred egress redirect dev eth1""",
            "tc qdisc del dev veth0000000b clsact",
        ),
        "tc filter with BPF": (
            "tc qdisc add dev eth1 clsact; tc filter add dev eth1 egress bpf bytecode '1,6 0 0 0'",
            "tc qdisc del dev eth1 clsact",
        ),
        "through IPsec": (
            f"ip xfrm policy add {ipsec} tmpl proto esp mode transport level use",
            "ip xfrm policy flush",
        ),
    }
    with armed() as site:
        s1, since = site.s1, time.time()
        # Incus limits an instance's traffic with such a filter.
        s1.sh("tc qdisc add dev veth0000000a ingress; tc filter add dev veth0000000a parent ffff: u32 match u32 0 0")
        for words, (make, undo) in changes.items():
            s1.sh(make)
            s1.is_hindered(words)
            s1.becomes("released")
            s1.sh(undo)
            s1.becomes("open", 90)
        never_closes(site, since)


@scenario
def an_address_on_the_loopback_does_not_arm() -> None:
    with Site() as site:
        site.ip("s2", "addr del 192.0.2.12/24 dev eth0; addr add 192.0.2.12/32 dev lo; route add 192.0.2.0/24 dev eth0")
        site.try_out()
        site.s2.is_hindered("192.0.2.12 is on lo")


@scenario
def a_lost_address_releases_nobody_although_there_is_a_default_route() -> None:
    with armed() as site:
        s1, turn = site.s1, site.s1.turn()
        site.ip("s1", "addr add 198.51.100.11/24 dev eth1; route add default via 198.51.100.1")
        site.ip("s1", "addr del 192.0.2.11/24 dev br0")
        time.sleep(15)
        site.ip("s1", "addr add 192.0.2.11/24 dev br0")
        time.sleep(10)
        s1.becomes("open")
        equal(s1.turn(), turn)


@scenario
def a_closed_valve_answers_arp_for_its_own_address_and_not_for_a_floating_one() -> None:
    floating = ["192.0.2.100", "192.0.2.101", "2001:db8::100"]

    def claimed() -> list[str]:
        site.ip("switch", "neigh flush dev br0")
        with network(site.switch):
            for address in [site.s1.address, *floating]:
                with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as udp:
                    udp.sendto(b"", (address, 9))
        time.sleep(2)
        known = sh(f"ip -n {site.switch} neigh show dev br0").splitlines()
        return sorted(line.split()[0] for line in known if "02:00:00:00:00:11" in line and not line.startswith("fe80"))

    with armed() as site:
        site.ip("s1", "addr add 192.0.2.100/32 dev br0; addr add 192.0.2.101/24 dev br0")
        site.ip("s1", "addr add 2001:db8::100/128 dev br0 nodad")
        assert set(claimed()) >= {site.s1.address, *floating}
        site.s2.order(bar=(0, 1))
        site.s1.becomes("barred")
        equal([it for it in claimed() if it != "2001:db8::11"], [site.s1.address])


@scenario
def a_saved_firewall_cuts_off_neither_a_released_member_nor_the_agent_of_a_closed_one() -> None:
    with armed() as site:
        s1, saved = site.s1, site.s1.root / "nftables.conf"
        saved.write_text(
            "flush ruleset\n" + s1.sh("for it in inet netdev; do nft list table $it apelora_valve_spare; done")
        )
        s1.signal("KILL", "valve")
        s1.holder.wait(20)
        s1.start_holder()
        site.cut()
        until(lambda: "valve is closed" in s1.text(MOTD), LEASE + 5, "the valve closes")
        s1.sh(f"nft -f {saved}")
        site.heal()
        until(lambda: not s1.text(MOTD), 20, "the valve opens")
        s1.order(wish=False)
        s1.becomes("released")
        s1.sh(f"nft -f {saved}")
        until(lambda: not s1.tables(), 10, "the saved tables are removed")


if __name__ == "__main__":
    isolate()
    words = [word for word in sys.argv[1:] if word != "--long"]
    chosen = [it for it in SCENARIOS if not words or any(word in it[0] for word in words)]
    report(chosen, at_once=len(chosen))
