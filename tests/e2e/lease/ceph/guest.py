"""Scenarios of the network lease for one member with a kernel of its own: a VLAN over a bond, and kernel RBD."""

import collections
import contextlib
import itertools
import re
import time
from collections.abc import Iterator

from guests.host import run, wait_until
from guests.lease import ceph, files
from guests.lease.container import Container
from guests.lease.emulated import Emulated
from guests.lease.frame import Frame
from guests.lease.lab import Lab
from guests.lease.leader import BARRED_REBOOT, LEASE, WAIT, is_armed
from guests.lease.member import Member, ipv4, reboot
from guests.lease.switch import LACP_TIMEOUT, Bond, Port

# For a frame to get from the guest's kernel to the switch, on a busy machine.
IN_FLIGHT = 1
ALL_CHATTER = {(sender, version) for sender in ("host", "instance") for version in (4, 6)}
OLD, NEW = "old copy", "new copy"
# Blanks a field in both slots of the agent's state, and mends their checksums.
AS_BEFORE_OPEN_VSWITCH = """python3 - <<'END'
import hashlib
field = b',"may_use_open_vswitch":true'
with open("/var/lib/apelora-lease/state", "r+b") as file:
    for start in (0, 65536):
        file.seek(start)
        head = file.read(16)
        slot = head + file.read(int.from_bytes(head[8:])).replace(field, b" " * len(field))
        file.seek(start)
        file.write(slot + hashlib.sha256(slot).digest())
END
"""


class Site:
    """The emulated member m1, and its peers. Ceph runs on m2."""

    def __init__(self, lab: Lab, peers: list[Container], bond: Bond, *, open_vswitch: bool) -> None:
        self.lab, self.leader, self.peers = lab, lab.leader, peers
        self.guest = Emulated(lab, bond, open_vswitch=open_vswitch)
        self.switch = self.guest.switch
        ceph.create(peers[:1], [self.guest.name])
        self.wait_for_instance()
        self.guest.shell("systemd-sysusers apelora.conf")
        self.members: list[Member] = [self.guest, *peers]
        self.leader.switch_on(self.members)
        lab.note("the lease is on, and all members have probed")

    def wait_for_instance(self) -> None:
        self.guest.wait_for_boot()
        wait_until(lambda: self.guest.shell("pgrep -fx 'sleep infinity'"), "the disk is mapped", 200, every=2)
        self.expect_chatter()

    def expect_chatter(self) -> None:
        since = time.monotonic()

        def chatter() -> set[tuple[str | None, int | None]]:
            return {(frame.sender, frame.ip_version) for frame in self.switch.sent(since) if frame.kind == "chatter"}

        wait_until(lambda: chatter() == ALL_CHATTER, "host and instance send with IPv4 and IPv6", 60)

    def expect_silence(self, since: float) -> None:
        frames = self.switch.sent(since)
        leaked = [frame for frame in frames if not frame.may_pass_closed_valve]
        assert not leaked, f"{len(leaked)} frames passed the valve after {since:.1f}, first {leaked[0]}"
        counts = collections.Counter(frame.kind for frame in frames)
        self.lab.note(f"all that m1 has sent in {time.monotonic() - since:.0f} s: {dict(counts)}")

    def close_valve(self) -> float:
        """Returns from when on the valve must have been closed."""
        # With a whole cut, the guest would soon know no neighbour, and send nothing even without a valve.
        self.switch.forwards = lambda frame: frame.kind != "lease"
        blocked_at = time.monotonic()
        time.sleep(LEASE + 10)
        last = max(frame.at for frame in self.switch.sent(blocked_at) if frame.kind == "chatter") - blocked_at
        self.lab.note(f"the last chatter came {last:.1f} s after the agents' port was blocked")
        assert last > LEASE - 10, "the valve has closed early"
        # Everybody has to find the others again, through the closed valve.
        run("ip", "neighbour", "flush", "all")
        for member in self.members:
            member.shell("ip neighbour flush all")
        self.guest.shell("ip -netns instance neighbour flush all")
        time.sleep(5)
        return blocked_at + LEASE + IN_FLIGHT

    def regain_lease(self, version: int) -> None:
        self.switch.forwards = lambda frame: frame.ip_version == version
        healed_at = time.monotonic()
        self.leader.wait_for(["m1"], is_armed, f"m1 regains its lease with IPv{version} alone")
        self.lab.note(f"it has its lease again after {time.monotonic() - healed_at:.0f} s, with IPv{version} alone")
        self.switch.heal()
        self.expect_chatter()
        assert not self.guest.was_reset()

    def write(self, block: int, text: str, *, flags: str = "notrunc") -> None:
        """Writes to the guest's page cache."""
        options = f"of=/dev/rbd0 bs={ceph.BLOCK} seek={block} iflag=fullblock conv={flags}"
        self.guest.shell(f"printf %-{ceph.BLOCK}s '{text}' | dd {options}")

    def stored(self, blocks: int = 2) -> list[str]:
        return ceph.read(self.peers[0], self.guest.name, blocks)

    def restart_elsewhere(self) -> None:
        """The new copy writes both blocks, while the old one has a write under way and gets another dirty page."""
        wait_until(lambda: self.guest.shell("cat /sys/block/rbd0/inflight").split()[1] != "0", "a write waits", 60)
        self.write(1, OLD)
        assert self.stored() == ["", ""], "the old copy has written in time"
        for block in (0, 1):
            ceph.write(self.peers[0], self.guest.name, block, NEW)

    def expect_harmless_reset(self, closed_at: float, seconds: float) -> None:
        wait_until(self.guest.was_reset, "m1 resets itself", seconds, every=0.2)
        self.expect_silence(closed_at)
        reason = re.search(r"This host restarts at once[^.]*", self.guest.console.read_text(errors="replace"))
        assert reason, "the console does not say why"
        self.lab.note(f"its console says: {reason[0]}")
        self.wait_for_instance()
        self.write(2, "next boot", flags="notrunc,fsync")
        assert self.stored(3) == [NEW, NEW, "next boot"], self.stored(3)
        self.lab.note("nothing was overwritten, and the next boot writes")
        self.leader.wait_for(["m1"], is_armed, "the next boot is armed")


@contextlib.contextmanager
def site_in(lab: Lab, bond: Bond = "802.3ad", *, open_vswitch: bool = False) -> Iterator[Site]:
    # A member arms only if it has this unit.
    files.add(lab.layer, f"{files.UNITS}/incus.service", "[Service]\nExecStart=sleep infinity\n")
    with lab.containers(["m2", "m3"]) as peers:
        yield Site(lab, peers, bond, open_vswitch=open_vswitch)


def lacp(lab: Lab) -> None:
    """Only the allowed frames pass a closed valve. They keep LACP up, and regain the lease with either IP version."""
    with site_in(lab) as site:
        site.leader.arm("m1")
        for version in (6, 4):
            closed_at = site.close_valve()
            site.expect_silence(closed_at)
            for port in site.switch.ports:
                heard = [closed_at, *(at for at in port.heard if at > closed_at), time.monotonic()]
                pause = max(later - earlier for earlier, later in itertools.pairwise(heard))
                assert pause < LACP_TIMEOUT, f"LACP paused for {pause:.1f} s on port {port.number}"
            assert site.guest.shell("cat /sys/class/net/bond0/bonding/ad_num_ports") == "2"
            site.regain_lease(version)


def active_backup(lab: Lab) -> None:
    """Behind a closed valve, a bond that watches its ports with ARP keeps a sound one, and leaves a broken one."""
    with site_in(lab, "active-backup") as site:

        def failures(port: Port) -> int:
            return int(site.guest.shell(f"cat /sys/class/net/eth{port.number - 1}/bonding_slave/link_failure_count"))

        site.leader.arm("m1")
        first = site.switch.active
        before = failures(first)
        closed_at = site.close_valve()
        assert failures(first) == before, "the closed valve has taken a sound port down"
        first.is_broken = True
        wait_until(lambda: site.switch.active is not first, "the bond changes its port", 30)
        time.sleep(5)
        site.expect_silence(closed_at)
        site.regain_lease(4)


def open_vswitch(lab: Lab) -> None:
    """The valve is as tight, and opens again, with the host's address on Open vSwitch. Other datapaths release it."""
    with site_in(lab, open_vswitch=True) as site:

        def expect_release(script: str, words: str) -> None:
            site.guest.shell(script)
            site.leader.wait_for(["m1"], lambda it: it.valve == "released" and words in (it.hindrance or ""), words)

        expect_release(
            f"systemctl stop apelora-lease\n{AS_BEFORE_OPEN_VSWITCH}systemctl start apelora-lease", "did not cover"
        )
        site.leader.switch_on(site.members, generation=2)
        site.leader.arm("m1")
        for version in (6, 4):
            closed_at = site.close_valve()
            site.guest.shell("ovs-appctl fdb/flush; ovs-appctl revalidator/purge; sleep 5")
            site.expect_silence(closed_at)
            site.regain_lease(version)
            # From now on, every frame makes a detour through user space, where it loses its socket.
            site.guest.shell("ovs-vsctl set open_vswitch . other_config:flow-limit=0")
        site.guest.shell("kill -STOP $(</run/openvswitch/ovsdb-server.pid)")
        # A clean stop would release it.
        site.guest.shell("systemctl kill --signal=KILL apelora-lease; sleep 15")
        site.leader.wait_for(["m1"], lambda it: it.valve == "open" and not it.hindrance, "it stays armed")
        site.guest.shell("kill -CONT $(</run/openvswitch/ovsdb-server.pid)")
        expect_release("mv /run/openvswitch/db.{sock,away}", "cannot be read")
        site.guest.shell("mv /run/openvswitch/db.{away,sock}")
        site.leader.arm("m1")
        for change, words in (
            ("set bridge lan stp_enable=true -- set port bond0 other_config:stp-enable=false", "spanning tree"),
            ("add-br other -- add-port other fast -- set interface fast type=afxdp", "of the type afxdp"),
            ("add-bond other pair one two", "the bond pair"),
            ("set bridge other datapath_type=netdev", "in user space"),
            ("set open_vswitch . other_config:dpdk-init=try", "DPDK"),
            ("set open_vswitch . other_config:hw-offload=true", "offloads"),
        ):
            expect_release(f"ovs-vsctl {change}", words)
        # The daemon keeps offloading without the setting.
        site.guest.shell("ovs-vsctl remove open_vswitch . other_config hw-offload")
        expect_release("systemctl restart apelora-lease; sleep 15", "offloads")


def stalled_card(lab: Lab) -> None:
    """Two writes pass the valve in time, and arrive after the restart. Only the image with `exclusive-lock` is safe."""
    with site_in(lab) as site:
        peer, images = site.peers[0], ("m1", "locked")
        peer.shell(f"rbd create {ceph.POOL}/locked --size 32M --image-feature layering,exclusive-lock")
        # Ceph shuts out a whole client, so the second image gets its own.
        mapping = f"{ipv4(peer.name)}:6789 name=admin,noshare {ceph.POOL} locked -"
        site.guest.shell(f"echo '{mapping}' >/sys/bus/rbd/add_single_major")
        site.leader.arm("m1")

        def write_both(text: str, then: str) -> None:
            options = f"bs={ceph.BLOCK} iflag=fullblock oflag=direct"
            for disk in ("rbd0", "rbd1"):
                site.guest.shell(f"(printf %-{ceph.BLOCK}s '{text}' | dd of=/dev/{disk} {options}) &>/dev/null {then}")

        stalled_ports: set[bytes] = set()

        def passes(frame: Frame) -> bool:
            """Each connection stalls at its write. After any earlier loss, TCP would keep that in the kernel."""
            port = frame.transport()[1][:2]
            if OLD.encode() in frame.data:
                stalled_ports.add(port)
            return port not in stalled_ports

        write_both("before", then="")
        stalled_at, site.switch.forwards = time.monotonic(), passes
        write_both(OLD, then="&")
        wait_until(lambda: len(stalled_ports) == len(images), "both writes have passed the valve", 20)
        site.switch.cut()
        site.leader.prove_cut_off("m1")
        for image in images:
            began = time.monotonic()
            ceph.write(peer, image, 0, NEW)
            lab.note(f"the new copy's first write to {image} takes {time.monotonic() - began:.1f} s")
        site.switch.deliver_late(stalled_at)
        wait_until(lambda: ceph.read(peer, "m1", 1) == [OLD], "the late write damages the image without a lock", 30)
        time.sleep(5)
        assert ceph.read(peer, "locked", 1) == [NEW], "the late write has damaged the image with the lock"
        assert ipv4("m1") in peer.shell("ceph osd blocklist ls")


def no_valve(lab: Lab) -> None:
    """The control for `cut-heals`: the same steps on a released member overwrite what the new copy has written."""
    with site_in(lab) as site:
        site.switch.cut()
        site.write(0, OLD)
        time.sleep(WAIT)
        site.restart_elsewhere()
        site.switch.heal()
        healed_at = time.monotonic()
        # No later than an armed member would reboot.
        wait_until(lambda: site.stored() == [OLD, OLD], "the old copy overwrites both blocks", BARRED_REBOOT, every=5)
        lab.note(f"both blocks were overwritten {time.monotonic() - healed_at:.0f} s after the cut had healed")


def cut_heals(lab: Lab) -> None:
    """A barred member with dirty pages gets its network back, overwrites nothing, and reboots itself."""
    with site_in(lab) as site:
        site.leader.arm("m1")
        site.switch.cut()
        cut_at = time.monotonic()
        site.write(0, OLD)
        site.leader.prove_cut_off("m1")
        lab.note(f"m1 is proven cut off {time.monotonic() - cut_at:.0f} s after the cut")
        site.restart_elsewhere()
        site.switch.heal()
        site.leader.wait_for(["m1"], lambda it: it.valve == "barred", "m1 learns that it is barred")
        lab.note("the cut has healed, and m1 knows that it is barred")
        site.expect_harmless_reset(cut_at + LEASE + IN_FLIGHT, BARRED_REBOOT + 20)


def dead_agent_reboot(lab: Lab) -> None:
    """A person reboots a member that has dirty pages, a whole network and no agent. A shutdown flushes the firewall."""
    with site_in(lab) as site:
        site.leader.arm("m1")
        site.guest.shell("""
            mkdir /run/systemd/system/apelora-lease.service.d
            printf '[Service]\\nRestart=no\\n' >/run/systemd/system/apelora-lease.service.d/stay-dead.conf
            systemctl daemon-reload
            systemctl is-active nftables
            systemctl kill --signal=KILL apelora-lease.service
        """)
        killed_at = time.monotonic()
        site.leader.prove_cut_off("m1")
        site.write(0, OLD)
        site.restart_elsewhere()
        reboot(site.guest)
        lab.note("m1 is proven cut off, and a person reboots it")
        site.expect_harmless_reset(killed_at + LEASE + IN_FLIGHT, 60)
