"""benches/recovery --roles: times the crash of a member with each role, and splits the time into its waits.

The workers run outside the members' networks, where the simulated BMCs are. Each has its member's name, uses its
member's Galera node, and is killed with it. Crashes come at random times, for healing too.
"""

import collections
import contextlib
import dataclasses
import functools
import itertools
import math
import os
import pathlib
import queue
import random
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from harness import Work, clean_environment
from incus_cluster import Bmcs, Cluster, clean_up, end_at
from incus_lab import Worker, worker_environment

from fencing.bench.galera_nodes import GaleraNodes
from fencing.bench.lease_agents import Agents
from fencing.bench.recovery_timing import (
    GRACE_PERIOD,
    HEALING_INTERVAL,
    HEALING_THRESHOLD,
    OFFLINE_THRESHOLD,
    START,
    OperationLog,
    Period,
    Timetable,
    boot,
    row,
    wait_until,
)

# The heartbeats and the renewals of the leader lease repeat within this many seconds.
CYCLE = 10
# Agents that have run for less time cannot show that a member has failed alone, while Incus did not answer.
AGENTS_AGE = 120
TOTAL = "crash to running"
# Seconds by the name of the wait.
Waits = dict[str, float]


@dataclasses.dataclass(frozen=True)
class Case:
    leads_incus: bool = False
    leads_workers: bool = False
    has_bmc: bool = True
    loses_bmc: bool = False
    # Its BMC then still answers, and reads Off.
    loses_power: bool = False
    has_lease: bool = False
    grace_period: int = GRACE_PERIOD


CASES = {
    "no-role": Case(),
    "no-role-short-grace": Case(grace_period=20),
    "no-role-power-loss": Case(loses_power=True),
    "no-role-dead-bmc": Case(loses_bmc=True, has_lease=True),
    "incus-leader": Case(leads_incus=True),
    "leading-worker": Case(leads_workers=True),
    "every-role": Case(leads_incus=True, leads_workers=True),
    "every-role-lease": Case(leads_incus=True, leads_workers=True, has_bmc=False, has_lease=True),
    "every-role-bmc-and-lease": Case(leads_incus=True, leads_workers=True, has_lease=True),
}
HEALING_CASES = ("no-role", "incus-leader")


def is_ready(worker: Worker) -> bool:
    address = worker.environment["APELORA_WORKER_LISTEN"]
    try:
        urllib.request.urlopen(f"http://{address}/readyz", timeout=5).close()
    except OSError:
        return False
    return True


class Crash:
    """One crash of a member whose container can go to only one other member."""

    def __init__(self, cluster: Cluster, timetable: Timetable, case: Case) -> None:
        self.cluster, self.timetable, self.case = cluster, timetable, case
        leader = cluster.leader()
        first, self.target = (member for member in cluster.members if member != leader)
        self.victim, self.bystander = (leader, first) if case.leads_incus else (first, leader)
        # The clusters share the machine's control groups.
        self.instance = cluster.environment["INCUS_LAB_TAG"]

    def play(self, program: pathlib.Path | None) -> Waits:
        """Without a program, Incus heals."""
        self.cluster.set_scheduler(self.bystander, "manual")
        self.cluster.make(self.instance, self.victim, run=False, raw_lxc="").start(self.victim)
        waits = self.recover(program) if program else self.heal()
        boot(self.cluster, self.victim)
        self.cluster.recover()
        return waits

    def crash(self, spread: float, end_the_rest: Callable[[], None]) -> tuple[float, Period]:
        """Returns when the member crashed, and the start of its container elsewhere."""
        with contextlib.closing(OperationLog(self.cluster, self.target)) as log:
            times = itertools.count(time.time() + 2 + random.uniform(0, spread))
            time.sleep(max(0, self.timetable.reserve(times, (0, 0), 1) - time.time()))
            if (self.cluster.leader() == self.victim) != self.case.leads_incus:
                raise RuntimeError("Incus has changed its leader by itself; use fewer --clusters")
            self.cluster.script("cut", self.victim, "all")
            crashed_at = time.time()
            end_the_rest()
            self.cluster.script("poweroff", self.victim)
            wait_until(lambda: bool(log.succeeded(START)), "the container has started")
            if (running := self.cluster.running()) != {(self.target, self.instance)}:
                raise RuntimeError(f"after the recovery, these run: {running}")
            return crashed_at, log.succeeded(START)[0]

    def heal(self) -> Waits:
        def set_threshold(seconds: int) -> None:
            config = {"cluster.healing_threshold": str(seconds)}
            self.cluster.ask("PATCH", "/1.0", {"config": config}, member=self.target)

        set_threshold(HEALING_THRESHOLD)
        seconds = math.inf
        # After the loss of its leader, Incus sometimes starts nothing.
        with contextlib.suppress(TimeoutError):
            crashed_at, start = self.crash(HEALING_INTERVAL, lambda: None)
            seconds = start.end - crashed_at
            statuses = functools.partial(self.cluster.statuses, self.target)
            wait_until(lambda: (statuses() or {}).get(self.victim) == "Evacuated", "healing has ended")
        set_threshold(0)
        return {TOTAL: seconds}

    def recover(self, program: pathlib.Path) -> Waits:
        cluster, case, victim = self.cluster, self.case, self.victim
        with Work() as work, contextlib.ExitStack() as stack:
            galera, agents, bmcs = GaleraNodes(cluster, work), Agents(cluster, work, program), Bmcs(cluster, work)
            for part in galera, agents, bmcs:
                stack.callback(part.end)
            galera.start()
            upgrade = [str(program), "db", "upgrade", "--database-url", galera.url(victim)]
            subprocess.run(upgrade, env=clean_environment(), check=True, capture_output=True)
            if case.has_lease:
                agents.switch_on()
            agents_began = time.monotonic()
            settings = {
                "APELORA_BMC_FENCE_AFTER_SECS": str(case.grace_period),
                "APELORA_NETWORK_LEASE_ROSTER": str(agents.roster),
                # Outside of labs, only members with Ceph arm.
                "APELORA_BMC_ALLOW_LAB": "1",
            }
            workers = {}
            inventory = "SELECT instances FROM apelora.apelora_inventory"
            # The first worker leads.
            for member in sorted(cluster.members, key=lambda member: (member == victim) != case.leads_workers):
                environment = worker_environment(cluster, galera.url(member), bmcs) | settings
                if not case.has_bmc:
                    del environment["APELORA_BMC_MAP"]
                workers[member] = Worker(work, member, environment, program).start()
                stack.callback(workers[member].kill)
                wait_until(functools.partial(is_ready, workers[member]), f"the worker of {member} is ready")
                wait_until(lambda: self.instance in galera.query(victim, inventory), "the leader knows the container")
            if case.has_lease:
                wait_until(lambda: agents.shown()[victim]["is_protected"], f"{victim} is armed")
                if case.leads_incus:
                    time.sleep(max(0, agents_began + AGENTS_AGE + CYCLE - time.monotonic()))

            def end_the_rest() -> None:
                workers[victim].kill()
                galera.kill(victim)
                agents.kill(victim)
                if case.loses_bmc:
                    bmcs.tell(f"trouble {victim} unreachable")
                if case.loses_power:
                    bmcs.tell(f"lose {victim}")

            crashed_at, start = self.crash(CYCLE, end_the_rest)
            power_offs = int(case.has_bmc and not case.loses_bmc)
            if (asked := bmcs.asked()) != {**dict.fromkeys(cluster.members, 0), victim: power_offs}:
                raise RuntimeError(f"{victim} has crashed, and the BMCs got these power-offs: {asked}")
            notices = sorted(notice for worker in workers.values() for notice in worker.told())
            return self.split(crashed_at, start, [notice for notice in notices if notice[0] > crashed_at])

    def split(self, crashed_at: float, start: Period, notices: list[tuple[float, str, str]]) -> Waits:
        """Each wait lasts from the end of the one before it."""

        def times(*kinds: str, about: str = self.victim) -> list[float]:
            return [at for at, kind, sentence in notices if kind in kinds and about in sentence]

        intent = min(times("intent", "bar_intent"))
        # After the loss of its leader, Incus first lists all members as Offline.
        others_online = [at for at in times("seen", about="as Online") if at < intent]
        # Without power, the BMC reads Off already before the request.
        readings = times("sent") if self.case.loses_power else times("power_read", about="reads Off") + times("fenced")
        ends = {
            "until a worker leads": min(times("elected", about="")) if self.case.leads_workers else crashed_at,
            "until it reads that member alone as Offline": max([min(times("grace")), *others_online]),
            "the rest of the grace period": intent,
            "until the first Off, or the bar's proof": min(at for at in readings if at > intent),
            "until the start is requested": start.begin,
            "the start": start.end,
        }
        lengths = (end - begin for begin, end in itertools.pairwise([crashed_at, *ends.values()]))
        return {TOTAL: start.end - crashed_at} | dict(zip(ends, lengths, strict=True))


def compare(programs: list[pathlib.Path], cases: list[str], rounds: int, count: int) -> None:
    kinds: list[tuple[str, pathlib.Path | None]] = [(name, None) for name in cases if name in HEALING_CASES]
    kinds += itertools.product(cases, programs)
    clean_up()
    clusters = [Cluster("7.0", OFFLINE_THRESHOLD) for _ in range(min(count, len(kinds) * rounds))]
    end_at(clusters, signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    timetable = Timetable()
    free: queue.SimpleQueue[Cluster] = queue.SimpleQueue()
    measured: dict[tuple[str, pathlib.Path | None], list[Waits]] = collections.defaultdict(list)

    def start(cluster: Cluster) -> None:
        cluster.start()
        cluster.script("lock", "sh")
        free.put(cluster)

    def run(kind: tuple[str, pathlib.Path | None]) -> None:
        (name, program), cluster = kind, free.get()
        try:
            waits = Crash(cluster, timetable, CASES[name]).play(program)
        finally:
            free.put(cluster)
        measured[kind].append(waits)
        print(f"{name}, {program or 'healing'}:", *(f"{wait:.1f}" for wait in waits.values()), file=sys.stderr)

    try:
        with ThreadPoolExecutor(len(clusters)) as pool:
            list(pool.map(start, clusters))
            print(f"Incus {clusters[0].version}, {len(clusters)} clusters, {os.cpu_count()} cores", flush=True)
            list(pool.map(run, kinds * rounds))
    finally:
        for cluster in clusters:
            cluster.end()
        for name, program in filter(measured.get, kinds):
            print(f"{name}, {program or 'healing'}: the median, and all, in seconds")
            for title in measured[name, program][0]:
                row(title, (waits[title] for waits in measured[name, program]))
