"""Three servers under the network lease, each with a container that writes over the network."""

import contextlib
import functools
import itertools
import json
import shutil
import time
from collections.abc import Iterator
from typing import Any

from harness import equal
from incus_cluster import Instance, lives, ran_once

from install.protect.failure import recovery_has_ended
from install.protect.lab import PATIENCE, Host, Lab, call
from install.protect.power import Server
from install.protect.setup import knows_it_runs, leader, verdict, wait
from install.protect.switch import Storage

# In seconds. Frames that were sent in time may be seen a moment later.
LEASE, UNDER_WAY = 40, 0.5
# The time in which a container that waits for its storage does not count as stalled.
LONGEST_PAUSE = 10
# A server that fails so often within so many seconds is reported as flapping. The report may last a little longer.
FLAPS, FLAP_WINDOW = 3, 1200
AGENT = "apelora-lease.service"


def sleep_until(moment: float) -> None:
    time.sleep(max(0, moment - time.time()))


def shown(host: Host) -> dict[str, dict[str, Any]]:
    """What `network-lease show` says about each member."""
    listed = json.loads(host.attempt("apelora network-lease show --format json").stdout or '{"members": []}')
    return {member["name"]: member for member in listed["members"]}


def valve(host: Host) -> str | None:
    return shown(host).get(host.name, {}).get("valve")


def has_valve(host: Host) -> bool:
    return "apelora_valve" in host.run("nft list tables")


def agent_pid(host: Host) -> int:
    return int(host.run(f"systemctl show --value --property=MainPID {AGENT}"))


def runs_installed_program(host: Host) -> bool:
    """Whether the agent and the valve's process run the file that is installed now."""
    same = "test /proc/$(systemctl show --value --property=MainPID {})/exe -ef /usr/lib/apelora/apelora-lease"
    return host.attempt(" && ".join(map(same.format, (AGENT, "apelora-valve.service")))).returncode == 0


def kill_agent_for_good(host: Host) -> None:
    """It stays dead until it is started by hand, or the host boots."""
    host.run(f"systemctl edit --runtime --stdin {AGENT}", "[Service]\nRestart=no\n")
    host.run(f"kill -KILL {agent_pid(host)}")


class Site:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.servers = [Server(host) for host in lab.members]
        self.storage = Storage(lab)
        self.writers: dict[str, Instance] = {}
        self.numbers = itertools.count(1)

    @staticmethod
    @functools.cache
    def of(lab: Lab) -> "Site":
        return Site(lab)

    @staticmethod
    def whole(lab: Lab) -> "Site":
        """The same, after a server that an earlier job has left off has returned."""
        site = Site.of(lab)
        for server in site.servers:
            if server.is_off.is_set():
                site.returns(server)
        return site

    def others(self, server: Server) -> list[Server]:
        return [other for other in self.servers if other is not server]

    def give_each_a_writer(self) -> None:
        for server in self.servers:
            if server.name not in self.writers:
                self.writers[server.name] = self.storage.writer(f"writer{next(self.numbers)}", server.name)

    def all_are_armed(self) -> None:
        first = self.servers[0].host
        self.give_each_a_writer()
        for writer in self.writers.values():
            wait(functools.partial(knows_it_runs, first, writer.name), f"Apelora knows {writer}")
        wait(lambda: [one["is_protected"] for one in shown(first).values()] == [True] * 3, "all members are armed")
        for server in self.servers:
            wait(functools.partial(self.is_protected, server.host), f"{server.name} calls all servers protected")
        equal([has_valve(server.host) for server in self.servers], [True] * 3, "the kernels' valves")

    def is_protected(self, host: Host) -> bool:
        """Whether nothing is at risk, apart from the servers that the jobs have made fail again and again."""
        status, since = verdict(host), time.time() - FLAP_WINDOW
        flapping = [[one.name] for one in self.servers if sum(at > since for at in one.ends) >= FLAPS]
        risks = [one for one in status.get("findings", []) if one["level"] != "protected"]
        return status.get("protected") == len(self.servers) and all(
            one["code"] == "flapping" and one["members"] in flapping for one in risks
        )

    def leading(self) -> Server:
        name = wait(lambda: leader(self.servers[0].host), "a worker leads")
        return next(server for server in self.servers if server.name == name)

    def following(self) -> Server:
        """A server that leads neither the workers nor Incus. An election would delay the recovery."""
        return next(one for one in self.others(self.leading()) if one.name != self.lab.cluster.leader())

    @contextlib.contextmanager
    def unharmed(self, servers: list[Server], may_pause: bool = False) -> Iterator[None]:
        """These servers are not reset, and their containers neither restart nor lose a write."""
        began = time.time()
        before = {server: (len(server.ends), len(lives(self.writers[server.name].lines()))) for server in servers}
        yield
        ended = time.time()
        for server in servers:
            writer = self.writers[server.name]
            wait(lambda writer=writer: lives(writer.lines())[-1].times[-1] > ended, f"{writer} writes")
            runs = lives(writer.lines())
            equal((len(server.ends), len(runs)), before[server], f"the resets of {server.name} and starts of {writer}")
            equal(ran_once(writer.lines()), [])
            times = [began, *(at for at in runs[-1].times if at > began)]
            pause = max(later - earlier for earlier, later in itertools.pairwise(times))
            assert may_pause or pause < LONGEST_PAUSE, f"{writer} on {server.name} could not write for {pause:.0f} s"

    def restarts_elsewhere(self, failed: Server, since: float, proof: str) -> float:
        """Waits for the first write of the failed server's container on another. Returns its time."""
        writer, survivor = self.writers[failed.name], self.others(failed)[0].host

        def new_life() -> Any:
            return next((life for life in lives(writer.lines()) if life.member != failed.name), None)

        first_write = wait(new_life, f"{writer} writes on another server").times[0]
        print(
            f"# {writer} writes on {new_life().member} {first_write - since:.1f} s after the failure of {failed.name}"
        )
        listed = json.loads(survivor.run("apelora member list --format json"))["members"]
        equal({one["name"]: one["proof"]["kind"] for one in listed if one["fenced"]}, {failed.name: proof}, "proofs")
        recovery_has_ended(survivor)
        return first_write

    def returns(self, server: Server) -> None:
        """Boots a server whose container has moved."""
        server.reconnect()
        server.boot()
        self.incus_is_whole()
        self.forget_moved_writer(server)
        self.all_are_armed()

    def reinstall(self, dead: Server) -> Server:
        """Gives a server whose container has moved a new disk. It joins Incus again, with its name and address."""
        lab, host = self.lab, dead.host
        self.forget_moved_writer(dead)
        lab.cluster.remove(dead.name)
        self.wipe(dead)
        shutil.rmtree(lab.cluster.folder / dead.name)
        lab.spares.insert(0, host)
        new = Server(lab.new_server())
        # The lab runs Incus outside of the host's processes, where the lease's agent looks for it.
        host.run("cp /usr/bin/sleep incusd && systemd-run --quiet /root/incusd infinity")
        self.servers = [*self.others(dead), new]
        return new

    def new_system(self, dead: Server) -> None:
        """Gives a server a new Debian with the package. Its Incus keeps its data."""
        self.wipe(dead)
        dead.host.reinstall()
        dead.host.run("apt-get install -y ./apelora_*.deb")
        self.servers[self.servers.index(dead)] = Server(dead.host)

    def wipe(self, dead: Server) -> None:
        dead.remove()
        # Unlike a kernel, the lab's network namespace keeps the tables of the boot that has ended.
        call("ip", "netns", "exec", dead.host.namespace, "chroot", self.lab.base, "nft", "flush", "ruleset")
        dead.reconnect()
        dead.set_cards("up")
        self.lab.bmcs.switch_on(dead.name)

    def forget_moved_writer(self, server: Server) -> None:
        """Deletes the container that has left the server. It must never have had two writers."""
        moved = self.writers.pop(server.name)
        equal(ran_once(moved.lines()), [])
        equal(moved.where(), [lives(moved.lines())[-1].member], f"the places where {moved} runs")
        moved.stop()
        self.lab.cluster.ask("DELETE", f"/1.0/instances/{moved.name}", limit=PATIENCE)

    def incus_is_whole(self) -> None:
        cluster = self.lab.cluster
        wait(lambda: cluster.all_online() and all(map(cluster.is_reached_by_all, cluster.members)), "Incus is whole")
