"""The valve closes when its lease ends, and not before."""

import random
import socket
import time

from harness import equal

from lease.valve.checks import MOTD, armed, closes, flows, is_closed_since, never_closes
from lease.valve.lab import OPEN_PORT, PORT, TUNNEL_END, network, until
from lease.valve.sender import EXEMPT


def test_a_cut_closes_the_valve_and_says_so_and_healing_opens_it() -> None:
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


def test_the_lease_is_regained_over_ipv6_with_empty_neighbour_caches() -> None:
    with armed(is_ipv6=True) as site:
        closes(site, site.cut())
        for member in site.members:
            member.sh("ip -6 neigh flush all")
        site.heal()
        flows(site)


def test_a_killed_agent_closes_the_valve_and_a_flush_does_not_open_it() -> None:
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


def test_the_kernel_alone_closes_the_valve_of_frozen_processes() -> None:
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


def test_the_deadline_alone_closes_the_valve_as_after_a_late_renewal() -> None:
    one_limit_alone("flush set TABLE timer; add element TABLE timer { 0 timeout 1h }")


def test_the_timer_alone_closes_the_valve_as_after_a_clock_was_set_back() -> None:
    one_limit_alone("flush chain TABLE lease; add rule TABLE lease meta mark & 0 == @timer accept")


def test_a_flush_a_killed_nft_and_a_restarted_agent_leave_a_healthy_member_armed() -> None:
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


def test_rubbish_datagrams_and_a_damaged_roster_change_nothing() -> None:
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
        never_closes(site, since)
        equal(s1.turn(), turn)


def test_a_member_whose_roster_file_is_deleted_releases_and_arms_when_it_is_back() -> None:
    with armed() as site:
        s1, since = site.s1, time.time()
        (s1.root / "etc/apelora/network-lease.json").unlink()
        s1.becomes("released")
        equal(s1.tables(), [])
        site.share("on")
        s1.becomes("open")
        never_closes(site, since)


def test_a_closed_valve_survives_its_nft_and_covers_new_devices() -> None:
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
