"""Apelora with its default settings on a restored cluster of tests/labs/guests, and the checks that scenarios share."""

import contextlib
import itertools
import json
import pathlib
import subprocess
import tempfile
import time
import types
from typing import Any

from databases import Sqlite
from guests import cluster, incus, instance
from guests.host import wait_until
from guests.network import MEMBERS
from guests.setups import Setup
from harness import Server, clean_environment, equal
from incus_cluster import Bmcs, ran_once
from incus_lab import Worker

VICTIM = instance.HOST
# The worker runs outside the guests, and uses the sanlock daemon of this one.
OBSERVER = MEMBERS[0]
# The exit code of `apelora status` when something is down or a person is needed.
NEEDS_ATTENTION = 2


def hardware_uuids() -> dict[str, str]:
    """The UUIDs that the simulated BMCs report, which are the same at every start."""
    with tempfile.TemporaryDirectory() as folder:
        bmcs = Bmcs(types.SimpleNamespace(power_off_command=lambda: "false"), folder)
        bmcs.end()
        return {member: entry["uuid"] for member, entry in bmcs.entries().items()}


class Site:
    """The cluster, its BMCs, a server and a worker. All of them end with the lab's namespaces."""

    def __init__(self, setup: Setup, program: pathlib.Path, work: pathlib.Path, *, takeover: bool) -> None:
        self.program, self.work, self.takeover = program, work, takeover
        self.cluster = cluster.restore(setup, hardware_uuids(), work)
        self.victim, self.witness = self.cluster.guests[VICTIM], self.cluster.witness
        self.bmcs = Bmcs(self.cluster, work)
        self.database = Sqlite(work)
        self.server = Server(work, self.database.url, APELORA_LOG="warn")
        self.server.command[0] = program
        self.server.start()
        self.settings = self.connection_settings()
        if setup.storage == "lvmcluster":
            self.use_storage_leases()
        if takeover:
            self.settings["APELORA_SANLOCK_TAKEOVER"] = "1"
        self.worker = Worker(work, "worker", self.settings, program).start()
        self.wait_until_protected()
        self.failed_at = time.time()

    def connection_settings(self) -> dict[str, str]:
        saved = self.cluster.folders.saved
        return {
            "APELORA_DATABASE_URL": self.database.url,
            "APELORA_ENDPOINT": self.server.url,
            "APELORA_INCUS_URL": ",".join(f"https://{incus.https_address(member)}" for member in MEMBERS),
            "APELORA_INCUS_CLIENT_CERT": str(saved / "client.crt"),
            "APELORA_INCUS_CLIENT_KEY": str(saved / "client.key"),
            "APELORA_INCUS_SERVER_CERT": str(saved / "cluster.crt"),
            "APELORA_BMC_MAP": self.bmcs.map,
            "APELORA_LOG": "info,apelora_worker::notice=debug",
            **self.bmcs.secrets(),
        }

    def use_storage_leases(self) -> None:
        """Does what an operator does: prints the hosts file, and attests the watchdogs in it."""
        self.settings["APELORA_SANLOCK_SOCKET"] = str(self.cluster.forward_sanlock(OBSERVER))
        hosts = json.loads(self.apelora("lease", "hosts").stdout)
        wanted = {name: {"host_ids": {"lvm_shared": n}, "watchdog": False} for n, name in enumerate(MEMBERS, 1)}
        equal(hosts, {"lockspaces": ["lvm_shared"], "members": wanted}, "apelora lease hosts")
        for member in hosts["members"].values():
            member["watchdog"] = True
        path = self.work / "sanlock-hosts.json"
        path.write_text(json.dumps(hosts))
        self.settings["APELORA_SANLOCK_HOSTS"] = str(path)

    def wait_until_protected(self) -> None:
        wait_until(self.is_protected, "every member is protected, and its lease could serve as proof", every=2)

    def is_protected(self) -> bool:
        inventory = self.database.rows("SELECT instances FROM apelora_inventory")
        if not any(json.loads(instances) for (instances,) in inventory) or self.status().returncode:
            return False
        if "APELORA_SANLOCK_HOSTS" not in self.settings:
            return True
        leases = self.apelora("lease", "check", check=False).stdout
        (self.work / "lease-check.txt").write_text(leases)
        return leases.split().count("yes") == len(MEMBERS)

    def apelora(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        environment = clean_environment(**self.settings)
        done = subprocess.run([self.program, *arguments], env=environment, text=True, capture_output=True, timeout=120)
        assert done.returncode == 0 or not check, f"apelora {' '.join(arguments)}: {done.stdout}{done.stderr}"
        return done

    def status(self) -> subprocess.CompletedProcess[str]:
        done = self.apelora("status", check=False)
        (self.work / "status.txt").write_text(done.stdout + done.stderr)
        return done

    def get(self, path: str) -> Any:
        with contextlib.closing(self.server.api()) as api:
            return api.must(200, "GET", f"/apelora/v1/{path}").json

    def fail_now(self) -> None:
        """Times count from here."""
        self.failed_at = time.time()

    def first_notice(self, kind: str, about: str = VICTIM) -> float | None:
        notices = self.worker.told()
        found = (at for at, its_kind, text in notices if its_kind == kind and about in text and at > self.failed_at)
        return next(found, None)

    def proofs(self) -> list[str]:
        return [proof["kind"] for proof in self.get(f"members/{VICTIM}")["proofs"]]

    def asks_for_a_person(self) -> bool:
        needs_person = self.get(f"members/{VICTIM}")["member"]["condition"]["needs_person"]
        return bool(needs_person) and self.status().returncode == NEEDS_ATTENTION

    def takeovers(self) -> int:
        return sum("locks_taken_over" in row["action"] for row in self.get(f"audit?member={VICTIM}")["audit"])

    def hosts(self) -> list[str]:
        """The member of each start of the instance."""
        return [report.member for report in self.witness.starts()]

    def runs_again(self) -> bool:
        """Whether a second start has stored numbers for some seconds."""
        starts = self.witness.starts()
        return len(starts) > 1 and bool(self.witness.stored_since(starts[-1].at + 3))

    def expect_recovery(self, proof: str, *, takeovers: int = 0) -> None:
        wait_until(self.runs_again, "the instance runs again", 480)
        wait_until(lambda: self.first_notice("recovered"), "the worker ends the recovery")
        _, host = self.hosts()
        assert host != VICTIM, f"the instance runs on {VICTIM} again"
        listed = incus.request(host, "GET", f"/1.0/instances/{instance.NAME}")
        equal((listed["location"], listed["status"]), (host, "Running"), "the instance in Incus")
        assert not self.victim.has_power(), f"{VICTIM} still runs"
        equal(self.proofs(), [proof], "proofs")
        equal(self.takeovers(), takeovers, "audited takeovers")

    def expect_power_offs(self, of_victim: int) -> None:
        equal(self.bmcs.asked(), {**dict.fromkeys(MEMBERS, 0), VICTIM: of_victim}, "power-offs that the BMCs received")

    def expect_nothing_ran_twice(self) -> None:
        """No start reported after a later one had begun, and each began with all that the one before had stored."""
        reports = list(self.witness.reports)
        turns = [turn for turn, _ in itertools.groupby((report.start, report.member) for report in reports)]
        assert len(turns) == len(set(turns)), f"the instance ran twice at once: {turns[:6]}"
        stored = [report for report in reports if report.number is not None]
        # The witness has not heard the numbers from before the cluster was saved.
        earlier = stored[0].number - 1
        lines = [f"{report.start} {report.member} {report.number - earlier} {report.at}" for report in stored]
        equal(ran_once(lines), [], "faults in the stored numbers")
        assert self.first_notice("may_run_twice", about="") is None, "the worker believes that it runs twice"

    def times(self) -> dict[str, float | None]:
        """Seconds after the failure."""
        moments = {
            "offline": self.first_notice("grace"),
            "proven": self.first_notice("fenced"),
            "moved": self.first_notice("moved", about=instance.NAME),
            "running": next((report.at for report in self.witness.starts()[1:]), None),
        }
        return {name: at and at - self.failed_at for name, at in moments.items()}

    def save_evidence(self) -> None:
        (self.work / "witness.txt").write_text("".join(f"{report}\n" for report in list(self.witness.reports)))
        self.status()
        (self.work / "member.txt").write_text(self.apelora("member", "show", VICTIM, check=False).stdout)
