"""Follows docs/protect.md word by word on three hosts with real Incus, then cuts a host off and waits for the message.

A lab's scenarios, each SCENARIO[:JOB,...], run one after the other on one cluster, the page first. `whole-page` goes on
after the repair. setup.py has `flags`, `outside` and `database`, upgrade.py has those
that begin with `upgrade` and need a lab of their own, outage.py has `site-outage` and `ups`, and strict.py `strict`.
`year-servers` (servers.py) and `year-changes` (changes.py) go on with the installation that they find,
or make one. They change the cluster's members, so no other scenario can follow them. `lease` (lease.py) makes
an installation without BMCs, and must be last too. So must `restore` (restore.py), which loses all hosts,
`year-replacement` (replacement.py) and `patch-day` (patch_day.py). JOB limits these six to some jobs, and
`SCENARIO:not:JOB,...` to all others. If `lxd` (lxd.py) is among the scenarios, the cluster is Debian's LXD.

    APELORA_TEST_NO_CUTS=1       skips the failure that follows each job
    APELORA_TEST_KEEP_LAB=1      keeps the lab afterwards, for trials by hand
    APELORA_TEST_PATIENCE=120    gives up a wait after so many seconds, instead of 400
"""

import functools
import re
import time
from collections.abc import Callable

from harness import equal
from incus_cluster import LXD, MEMBERS, ran_once
from receivers import Request

from install.protect import changes, lease, lxd, page, patch_day, replacement, restore, servers
from install.protect.lab import Answers, Host, Lab, at_once
from install.protect.leaks import passwords_stay_private
from install.protect.operator import answers, tokens
from install.protect.outage import site_outage
from install.protect.screens import assert_shows
from install.protect.setup import (
    ADMIN,
    ADMIN_PASSWORD,
    SCENARIOS,
    Cases,
    findings,
    is_protected,
    knows_it_runs,
    leader,
    repeating_changes_nothing,
    wait,
)
from install.protect.strict import strict
from install.protect.upgrade import crash, upgrade


class Reader:
    """A person who knows only the page, and the addresses and accounts of the BMCs."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.screens: dict[str, str] = {}
        self.began = 0.0

    def answers(self, command: str) -> Answers:
        if command.startswith(("apt ", "apelora bmc add")):
            return answers(self.lab)
        return {
            r"\byes\b.*[:?] $": lambda _: page.quoted("yes"),
            r"(?i)(password|again).*: $": lambda _: ADMIN_PASSWORD,
            r"(?i)name.*: $": lambda _: ADMIN,
        }

    def message(self, title: str) -> Request | None:
        return next((request for request in self.lab.receiver.accepted if title in request.json["title"]), None)

    def follow(self, step: page.Step) -> None:
        self.began = self.began or time.monotonic()

        def type_on(host: Host) -> None:
            command = step.command
            if "TOKEN" in command:
                command = command.replace("TOKEN", tokens(self.screens["apelora setup"])[host.name])
            self.screens[step.command] = host.type(command, self.answers(command))

        hosts = [self.lab.members[position] for position in step.servers]
        if step.command.startswith("apt "):
            at_once(type_on, hosts)
        else:
            for host in hosts:
                type_on(host)
        self.check(step.command, hosts[-1])
        if step.command.startswith("apelora "):
            # LXD adds a note on its limits to the verdict.
            screen = re.sub(r"^Notes:\n\* LXD 5\.0 .*\n\Z", "", self.screens[step.command], flags=re.M)
            product = "LXD" if self.lab.cluster.series == LXD else "Incus"
            assert_shows(screen, step.sample.replace("Incus quorum", f"{product} quorum"))

    def check(self, command: str, host: Host) -> None:
        """What the page says about the result of a command."""
        screen = self.screens[command]
        if command == "apelora setup":
            assert re.search(r"(?i)\b(0 of 3 servers|none of the 3 servers|no server)\b.* protected", screen), screen
            equal(tokens(screen).keys(), set(MEMBERS[1:]), "the servers that get a token")
        elif command.startswith("apelora bmc add"):
            assert "Every member has a BMC" in screen, screen
        elif command.startswith("apelora notify add"):
            equal(self.lab.receiver.wait_for("Notifications are set up").json["topic"], command.rpartition("/")[2])
            assert "dry_run" in findings(host), "protection is on before the last command"
            host.run(page.quoted("apelora audit list"))
        elif command == "apelora enable":
            print(f"# protected {time.monotonic() - self.began:.0f} s after the first command")
            assert page.quoted("3 of 3") in screen, screen

    def every_server_shows_the_verdict(self) -> None:
        for host in self.lab.members:
            wait(functools.partial(is_protected, host), f"{host.name} calls all servers protected")
            assert page.quoted("3 of 3") in host.run(page.quoted("apelora status"))

    def passwords_stay_private(self) -> None:
        passwords_stay_private(self.lab)
        for host in self.lab.members:
            stranger = host.attempt("runuser -u nobody -- env -C / HOME=/nonexistent apelora audit list")
            assert stranger.returncode != 0, f"another user of {host.name} needs no account:\n{stranger.stdout}"

    def setup_can_be_repeated(self) -> None:
        for host in self.lab.members:
            repeating_changes_nothing(host, "apelora setup")
        wait(lambda: is_protected(self.lab.members[0]), "protection is still on")

    def a_failure_is_handled_and_reported(self) -> None:
        """The leader's host fails, so all that handles it has come from other hosts."""
        lab = self.lab
        failed = leader(lab.members[0])
        survivor = next(host for host in lab.members if host.name != failed)
        instance = lab.cluster.make("web", failed)
        wait(lambda: knows_it_runs(survivor, "web"), "Apelora knows the instance")
        wait(lambda: is_protected(survivor), "the instance is protected")
        equal(lab.bmcs.asked(), dict.fromkeys(lab.cluster.machines, 0), "power-offs before the failure")

        cut_at = time.monotonic()
        lab.cluster.script("cut", failed, "all")
        message = wait(lambda: self.message(f"Failover of {failed} has ended"), "the summary arrives")
        print(f"# {message.at - cut_at:.0f} s after the cut: {message.json['title']} | {message.json['message']!r}")
        assert message.json["message"].startswith(f"{failed} is fenced (BMC power-off). No instance is down.")
        assert "\nweb runs again." in message.json["message"]
        equal(lab.bmcs.asked(), {member: int(member == failed) for member in lab.cluster.machines}, "power-offs")
        instance.counts(starts=2)
        assert len(instance.where()) == 1 and instance.where() != [failed], instance.where()
        equal(ran_once(instance.lines()), [])

    def the_repaired_server_is_protected_again(self) -> None:
        (failed,) = (member for member, count in self.lab.bmcs.asked().items() if count)
        self.lab.switch_on(failed)
        wait(lambda: is_protected(self.lab.hosts[failed]), "its services have started by themselves")
        wait(lambda: self.message("All clear"), "the all-clear arrives")

    def a_clean_reboot_takes_its_own_lock(self) -> None:
        first, _, last = self.lab.members
        last.attempt("systemctl poweroff")
        locks = f"apelora audit list --member {last.name} --action cluster.member.shutdown_began --format json"
        wait(lambda: "shutdown_began" in first.attempt(locks).stdout, "the lock is in the audit trail")


def cases_of_the_page(lab: Lab, whole: bool) -> Cases:
    reader = Reader(lab)
    cases: Cases = [(f"{step.title}: {step.command}", functools.partial(reader.follow, step)) for step in page.steps()]
    checks = [
        reader.every_server_shows_the_verdict,
        reader.passwords_stay_private,
        reader.setup_can_be_repeated,
        reader.a_failure_is_handled_and_reported,
    ]
    if whole:
        checks += [reader.the_repaired_server_is_protected_again, reader.a_clean_reboot_takes_its_own_lock]
    return cases + [(check.__name__.replace("_", " "), check) for check in checks]


ALL = {
    "page": functools.partial(cases_of_the_page, whole=False),
    "whole-page": functools.partial(cases_of_the_page, whole=True),
    "upgrade": upgrade,
    "upgrade-crash-before": functools.partial(crash, is_after_switch=False),
    "upgrade-crash-after": functools.partial(crash, is_after_switch=True),
    "site-outage": functools.partial(site_outage, has_ups=False),
    "ups": functools.partial(site_outage, has_ups=True),
    "strict": strict,
    "lxd": lxd.after_the_page,
    **SCENARIOS,
}
YEARS = {
    "year-servers": servers.YEAR,
    "year-changes": changes.YEAR,
    "year-replacement": replacement.YEAR,
    "restore": restore.YEAR,
    "lease": lease.YEAR,
    "patch-day": patch_day.YEAR,
}


def parse(scenario: str) -> Callable[[Lab], Cases]:
    name, _, listed = scenario.partition(":")
    jobs = listed.removeprefix("not:").split(",") if listed else []
    if name in YEARS and set(jobs) <= set(YEARS[name].names()):
        if listed.startswith("not:"):
            jobs = [job for job in YEARS[name].names() if job not in jobs]
        return functools.partial(YEARS[name].cases, chosen=jobs)
    if scenario in ALL:
        return ALL[scenario]
    known = [*ALL, *(f"{name}:{','.join(year.names())}" for name, year in YEARS.items())]
    raise ValueError(f"{scenario} is none of these: {' '.join(known)}")


def chained(lab: Lab, scenario: str, cases: Cases) -> Cases:
    """Each case builds on those before it, so after a failure the others fail at once."""
    broken: list[str] = []

    def run(name: str, case: Callable[[], None]) -> None:
        assert not broken, f"not tried, because this failed: {broken[0]}"
        try:
            case()
        except Exception:
            broken.append(name)
            lab.keep_journals(scenario)
            print(f"# screens and journals are in {lab.logs}")
            raise

    return [(name, functools.partial(run, name, case)) for name, case in cases]


def cases_of(lab: Lab, scenario: str) -> Cases:
    return chained(lab, scenario.partition(":")[0], parse(scenario)(lab))
