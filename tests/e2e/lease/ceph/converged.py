"""Scenarios of the network lease for three armed members that also run Ceph and Apelora's database.

A closed valve stops the storage and the database too, so each could keep the others from coming back. No leader helps.
"""

import contextlib
import json
import time
from collections.abc import Iterator

from guests import network
from guests.host import in_parallel, wait_until
from guests.lease import ceph, files
from guests.lease.container import Container
from guests.lease.lab import Lab
from guests.lease.leader import is_armed
from guests.lease.member import boot_id, expect_closed, ipv4

# In seconds.
TOTAL_CUT, CLOSES_WITHIN, RETURNS_WITHIN = 600, 45, 240
# Tells a closed valve from a Ceph that is down, and both from a client that waits on an old connection.
WHY_NO_WRITES = f"""
    nft list chain inet apelora_valve_spare lease || true
    timeout 20 ceph osd dump || true
    timeout 20 rados --pool {ceph.POOL} put probe /etc/hostname && echo "a new client writes"
    ss --tcp --numeric --options --info --processes | grep -A 1 writer || true
"""
CERTIFICATE = "/etc/mysql/apelora.pem"
RECOVERY_STATE = "/var/lib/apelora-galera/recovery.json"
BOOTSTRAP_DATABASE = """
    data=$(mariadbd --verbose --help | sed -n 's/^datadir  *//p')
    sed -i 's/^safe_to_bootstrap: 0/safe_to_bootstrap: 1/' "$data/grastate.dat"
    touch /run/apelora-galera.bootstrap
    systemctl start mariadb
"""
# Without host agents, the answer to a stored change says that no other host has confirmed it.
CREATE_NODE = """python3 -c '
import http.client
headers = {"Content-Type": "application/json", "X-OpenStack-Ironic-API-Version": "1.115"}
server = http.client.HTTPConnection("127.0.0.1", 6385, timeout=10)
server.request("POST", "/v1/nodes", b"{\\"driver\\": \\"fake-hardware\\"}", headers)
print(server.getresponse().read().decode())'
"""


class Site:
    def __init__(self, lab: Lab, hosts: list[Container]) -> None:
        self.lab, self.hosts = lab, hosts
        ceph.create(hosts, network.MEMBERS)
        self.create_database()
        in_parallel(lambda host: host.shell("systemctl enable --now apelora-server"), hosts)
        lab.leader.switch_on(hosts)
        lab.leader.arm(*network.MEMBERS)
        self.expect_return("the start")

    def create_database(self) -> None:
        """The steps that `apelora setup` takes for the database."""
        first, *others = self.hosts
        in_parallel(lambda host: host.shell("systemd-tmpfiles --create apelora.conf"), self.hosts)
        first.shell(f"apelora-galera create-cluster {' '.join(map(ipv4, network.MEMBERS))}")
        for host in others:
            host.shell(f"echo '{first.read(CERTIFICATE)}' >{CERTIFICATE}; apelora-galera join-cluster")

    def recover_database(self) -> None:
        """Stands in for the host agents, which this lab lacks. All hosts must have the same data."""
        first, *others = self.hosts
        in_parallel(lambda host: host.shell("systemctl stop mariadb"), self.hosts)
        first.shell(BOOTSTRAP_DATABASE)
        for host in others:
            host.shell("systemctl start mariadb")

    def is_settled(self) -> bool:
        """Without host agents, a node that loses power while joining discards its saved primary component."""
        return all(json.loads(host.read(RECOVERY_STATE)).get("is_settled") for host in self.hosts)

    def written(self, host: Container) -> dict[str, int]:
        report: dict[str, int] = json.loads(host.read("/run/written"))
        return report

    def expect_writing(self, host: Container) -> None:
        first = wait_until(lambda: self.written(host), f"the client of {host.name} starts", RETURNS_WITHIN)
        # The next write may be under way already.
        later = first["stored"] + 2
        try:
            wait_until(lambda: self.written(host)["stored"] >= later, f"{host.name} writes to Ceph", RETURNS_WITHIN)
        except TimeoutError as error:
            error.add_note(host.shell(WHY_NO_WRITES))
            raise

    def expect_return(self, event: str) -> None:
        """Every client writes to Ceph, every server to the database, and every member is armed."""
        began = time.monotonic()

        def writes(host: Container) -> float:
            self.expect_writing(host)
            return time.monotonic() - began

        def serves(host: Container) -> float:
            what = f"{host.name} writes to the database"
            wait_until(lambda: "the change was made" in host.shell(CREATE_NODE), what, RETURNS_WITHIN, every=3)
            return time.monotonic() - began

        storage, database = in_parallel(lambda check: max(in_parallel(check, self.hosts)), (writes, serves))
        self.lab.leader.wait_for(network.MEMBERS, is_armed, "all members are armed")
        armed = time.monotonic() - began
        wait_until(lambda: " 3 up" in self.hosts[0].shell("ceph osd stat"), "all OSDs are up", RETURNS_WITHIN, every=5)
        self.lab.note(
            f"after {event}, all write to Ceph within {storage:.0f} s and to the database within {database:.0f} s, "
            f"and are armed within {armed:.0f} s"
        )

    @contextlib.contextmanager
    def rebooting(self, hosts: list[Container], event: str) -> Iterator[None]:
        """The block reboots these hosts. No stored write may be lost, and no other host may reboot."""
        stored = [self.written(host)["stored"] for host in hosts]
        others = {host: boot_id(host) for host in self.hosts if host not in hosts}
        yield
        self.expect_return(event)
        for host, number in zip(hosts, stored, strict=True):
            assert self.written(host)["found"] >= number, f"{host.name} has lost a write"
        assert others == {host: boot_id(host) for host in others}


@contextlib.contextmanager
def site_in(lab: Lab) -> Iterator[Site]:
    files.add_server(lab.layer, lab.programs)
    # Incus gives an instance as long to shut down.
    service = "TimeoutStopSec=30\nRestart=on-failure\nRestartSec=10"
    files.add_service(lab.layer, "incus.service", "writer.py", unit="After=network.target", service=service)
    with lab.containers(network.MEMBERS) as hosts:
        yield Site(lab, hosts)


def total_cut(lab: Lab) -> None:
    """No member reaches another for ten minutes. Afterwards the same processes go on."""
    with site_in(lab) as site:

        def running() -> list[tuple[str, int]]:
            return [(boot_id(host), site.written(host)["process"]) for host in site.hosts]

        before = running()
        in_parallel(Container.cut, site.hosts)
        lab.note("all members are cut off")
        time.sleep(CLOSES_WITHIN)
        in_parallel(expect_closed, site.hosts)
        stored = list(map(site.written, site.hosts))
        time.sleep(TOTAL_CUT - CLOSES_WITHIN)
        in_parallel(expect_closed, site.hosts)
        assert list(map(site.written, site.hosts)) == stored, "a client has written during the cut"
        in_parallel(Container.heal, site.hosts)
        lab.note("the cut heals")
        site.expect_return("the cut")
        assert running() == before


def all_off(lab: Lab) -> None:
    """All members shut down at once, and later lose their power at once. Each time, one comes back first."""
    with site_in(lab) as site:
        first, *others = site.hosts
        with site.rebooting(site.hosts, "a shutdown of all"):
            in_parallel(lambda host: host.shut_down("poweroff"), site.hosts)
            lab.note("all members have shut down")
            first.power_on()
            # It has released, so it needs nobody's word.
            wait_until(lambda: first.shell("systemctl is-active incus"), "Incus starts on a lone member", 60)
            in_parallel(Container.power_on, others)
        wait_until(site.is_settled, "all database nodes have finished joining", 60)
        with site.rebooting(site.hosts, "a power cut of all"):
            in_parallel(Container.cut, site.hosts)
            in_parallel(Container.power_off, site.hosts)
            first.power_on()
            lab.leader.wait_for([first.name], lambda it: it.valve == "holds_incus", "a lone member holds Incus")
            time.sleep(5)
            assert first.shell("systemctl show --value --property=MainPID incus") == "0"
            in_parallel(Container.power_on, others)


def cut_shutdown(lab: Lab) -> None:
    """The switch loses its power, and then a UPS shuts down all members, none of which can release."""
    with site_in(lab) as site, site.rebooting(site.hosts, "a shutdown of all during a cut"):
        in_parallel(Container.cut, site.hosts)
        time.sleep(CLOSES_WITHIN)
        began = time.monotonic()
        in_parallel(lambda host: host.shut_down("poweroff"), site.hosts)
        lab.note(f"all members are off {time.monotonic() - began:.0f} s after the command")
        in_parallel(Container.power_on, site.hosts)
        in_parallel(site.expect_writing, site.hosts)
        lab.leader.wait_for(network.MEMBERS, is_armed, "all members are armed without the database")
        lab.note("all write to Ceph and are armed; the database is bootstrapped")
        # The members may have saved different views, from which only the host agents would recover.
        site.recover_database()


def rolling_reboots(lab: Lab) -> None:
    """Each member reboots in turn, while all are armed. The others go on writing meanwhile."""
    with site_in(lab) as site:
        for host in site.hosts:
            with site.rebooting([host], f"a reboot of {host.name}"):
                host.shut_down("reboot")
                for other in set(site.hosts) - {host}:
                    site.expect_writing(other)
                host.power_on()
