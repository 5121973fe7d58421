"""The upgrade scenarios of scenarios.py, on three servers under the network lease.

scripts/suites/protect builds the package of the last release, and a later one with a higher version and a migration.
"""

import itertools
import json
import pathlib
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from harness import ROOT, equal

from install.protect.lab import RECEIVER, Host, Lab
from install.protect.lease import YES, kill
from install.protect.lease_site import Site
from install.protect.operator import tokens
from install.protect.power import Server
from install.protect.setup import SETUP, Cases, add_bmc, findings, install, named, verdict, wait

LATER = "99.0.0"
APT = "apt-get install -y -o Dpkg::Options::=--force-confold ./new.deb"
STOP = "systemctl stop apelora-worker apelora-server"
SHARED = "/var/lib/apelora-agent/configuration.json"
LEASE_ROW = "SELECT name, expires_at > @@timestamp * 1000000, holder FROM apelora_leader_lease"
# The longest time without a leader, in seconds.
PAUSE = 60


def package(name: str) -> pathlib.Path:
    found = next((ROOT / f".work/deb-{name}").glob("*.deb"), None)
    assert found, f"the {name} package is missing; run scripts/test --full --prepare protect"
    return found


def upgrade_host(host: Host, to: pathlib.Path) -> None:
    host.put("new.deb", to.read_bytes())
    shown = host.run(APT)
    assert "1 upgraded" in shown and "WARNING" not in shown, shown


def lease_row(host: Host) -> list[str]:
    """The active version, 1 if a worker leads, and that worker. Empty while this host has no database."""
    return host.attempt(f"mariadb -N -e '{LEASE_ROW}' apelora").stdout.split()


def has_switched(host: Host) -> bool:
    return lease_row(host)[:1] == [LATER]


def holds(host: Host) -> list[str]:
    listed = json.loads(host.run("apelora node maintenance list rack1-n1 --format json"))
    return [entry["reason"] for entry in listed]


def stands_by(host: Host) -> bool:
    texts = host.run("systemctl show --value --property=StatusText apelora-server apelora-worker")
    return texts.count("Standing by") == 2


def set_up(lab: Lab, first_package: pathlib.Path | None) -> Site:
    install(lab, lab.members, first_package)
    site = Site.of(lab)
    first, *others = lab.members
    printed = tokens(first.run(SETUP))
    for host in others:
        host.run(f"apelora setup --yes --join {printed[host.name]}")
    first.run(f"apelora notify add ntfy https://{RECEIVER}/upgrade")
    first.run("apelora config set bmc_allow_lab 1")
    first.type("apelora network-lease enable", YES)
    first.attempt("apelora enable")
    site.all_are_armed()
    first.run("apelora node create --driver fake-hardware --name rack1-n1")
    add_hold(first, "before")
    return site


def add_hold(host: Host, reason: str) -> None:
    host.run(f"apelora hold add rack1-n1 --ref {reason} --reason {reason}")


def reboot(site: Site, server: Server) -> None:
    """The server's container is moved away first, as for any planned reboot."""
    writer = site.writers.pop(server.name)
    writer.stop()
    site.lab.cluster.ask("DELETE", f"/1.0/instances/{writer.name}")
    server.host.attempt("reboot")
    server.wait_until_off()
    server.boot()
    site.incus_is_whole()
    site.all_are_armed()


@contextmanager
def short_pause(host: Host) -> Iterator[None]:
    """Watches the leader lease through a host that stays up. A lease of the previous version does not count."""
    done, led_at = threading.Event(), [time.time()]

    def watch() -> None:
        leaders: dict[str, str] = {}
        while not done.wait(0.5):
            match lease_row(host):
                case [version, "1", holder] if leaders.setdefault(holder, version) == version:
                    led_at.append(time.time())

    thread = threading.Thread(target=watch, daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    pause = max(later - earlier for earlier, later in itertools.pairwise([*led_at, time.time()]))
    print(f"# no worker led for {pause:.0f} s")
    assert pause <= PAUSE, f"no worker led for {pause:.0f} s"


def all_run_the_later_version(lab: Lab, *reasons: str) -> Callable[[], None]:
    def all_run_the_later_version_and_no_hold_is_lost() -> None:
        Site.of(lab).all_are_armed()
        for host in lab.members:
            wait(lambda host=host: "other_version" not in findings(host) and not stands_by(host), f"{host.name} acts")
            equal(holds(host), list(reasons), host.name)
        first = lab.members[0]
        first.run("mariadb -e 'SELECT * FROM apelora_later' apelora")
        rows = json.loads(first.run("apelora audit list --action database.upgraded --format json"))
        (evidence,) = (row["evidence"] for row in rows if row["evidence"]["version"] == LATER)
        lab.hosts[evidence["host"]].run(f"gzip --test {evidence['backup']}")

    return all_run_the_later_version_and_no_hold_is_lost


def upgrade(lab: Lab) -> Cases:
    first, second, third = lab.members

    def the_released_package_protects_the_cluster() -> None:
        set_up(lab, package("released"))
        first.run("grep dry_run /etc/apelora/apelora.toml")

    def the_package_refuses_a_running_worker_and_a_database_without_agents() -> None:
        first.put("new.deb", lab.package.read_bytes())
        refused = first.attempt(APT)
        assert refused.returncode != 0 and STOP in refused.stdout + refused.stderr, refused
        refused = first.attempt(f"mv {SHARED} shared; dpkg --install new.deb; code=$?; mv shared {SHARED}; exit $code")
        assert refused.returncode != 0 and "apelora config share" in refused.stderr, refused
        assert "0.4.0" in first.run("apelora --version")

    def the_steps_of_the_changelog_upgrade_it() -> None:
        assert STOP in (ROOT / "CHANGELOG.md").read_text()
        site = Site.of(lab)
        with site.unharmed(site.servers):
            for host in lab.members:
                host.run(STOP)
            for host in first, second:
                upgrade_host(host, lab.package)
                wait(lambda host=host: stands_by(host), f"{host.name} stands by")
            time.sleep(20)
            equal(lease_row(first)[0], "supervisor", "the active version while a host has the release")
            upgrade_host(third, lab.package)
            began = time.time()
            site.all_are_armed()
            print(f"# protected {time.time() - began:.0f} s after the last package")
        for host in lab.members:
            host.run("! grep -ri '^[a-z_]*dry_run' /etc/apelora")
            equal(holds(host), ["before"], host.name)

    def the_first_host_stands_by_and_is_rebooted() -> None:
        site = Site.of(lab)
        with short_pause(third), site.unharmed(site.servers[1:]):
            upgrade_host(first, package("later"))
            wait(lambda: stands_by(first) and "other_version" in findings(second), "the status names the host")
            reboot(site, site.servers[0])
        assert stands_by(first) and not has_switched(first)
        print(f"# {[one['sentence'] for one in verdict(first)['findings'] if one['code'] == 'other_version']}")
        add_hold(first, "between")

    def the_second_package_switches_the_version() -> None:
        site = Site.of(lab)
        with short_pause(first), site.unharmed(site.servers):
            upgrade_host(second, package("later"))
            wait(lambda: has_switched(first) and stands_by(third), "the third host stands by")
            site.all_are_armed()
        add_hold(third, "after")

    def the_others_are_rebooted_before_and_after_their_package() -> None:
        site = Site.of(lab)
        with short_pause(first), site.unharmed(site.servers[:1]):
            reboot(site, site.servers[1])
            reboot(site, site.servers[2])
            assert stands_by(third)
            upgrade_host(third, package("later"))
        locks = json.loads(first.run("apelora audit list --action cluster.member.shutdown_began --format json"))
        equal([row["member"] for row in locks], [host.name for host in lab.members], "the shutdown locks")
        equal(json.loads(first.run("apelora incident list --format json"))["incidents"], [], "the incidents")

    return named(
        the_released_package_protects_the_cluster,
        the_package_refuses_a_running_worker_and_a_database_without_agents,
        the_steps_of_the_changelog_upgrade_it,
        the_first_host_stands_by_and_is_rebooted,
        the_second_package_switches_the_version,
        the_others_are_rebooted_before_and_after_their_package,
        all_run_the_later_version(lab, "before", "between", "after"),
    )


def crash(lab: Lab, is_after_switch: bool) -> Cases:
    def the_first_host_gets_the_later_package() -> None:
        site = set_up(lab, None)
        upgrade_host(site.servers[0].host, package("later"))
        wait(lambda: stands_by(site.servers[0].host), "the first host stands by")
        site.all_are_armed()

    def the_leaders_server_crashes_before_the_second_host() -> None:
        site = Site.of(lab)
        failed = site.leading()
        kill(site, failed)
        assert not has_switched(lab.members[0])
        site.returns(failed)

    def the_second_host_crashes_just_after_the_switch() -> None:
        """It needs a BMC, because the restart of its lease agent has released all members for a minute."""
        site = Site.of(lab)
        for host in lab.members:
            add_bmc(lab.members[2], host.name)
        site.all_are_armed()
        failed = site.servers[1]
        with site.unharmed(site.others(failed)):
            upgrade_host(failed.host, package("later"))
            wait(lambda: has_switched(lab.members[0]), "the switch")
            killed_at = time.time()
            failed.kill()
            site.restarts_elsewhere(failed, killed_at, "power-off")
        site.returns(site.servers[1])

    def the_other_hosts_get_the_later_package() -> None:
        for host in lab.members[2 if is_after_switch else 1 :]:
            upgrade_host(host, package("later"))
        wait(lambda: has_switched(lab.members[0]), "the switch")

    return named(
        the_first_host_gets_the_later_package,
        the_second_host_crashes_just_after_the_switch
        if is_after_switch
        else the_leaders_server_crashes_before_the_second_host,
        the_other_hosts_get_the_later_package,
        all_run_the_later_version(lab, "before"),
    )
