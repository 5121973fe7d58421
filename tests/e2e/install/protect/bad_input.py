"""Jobs of the scenario `year-changes` that go wrong: every host keeps the old version or gets the new one."""

import concurrent.futures
import contextlib
import subprocess
import time
from collections.abc import Iterator

from harness import equal

from install.protect.failure import cut_off, leading, skip_unless_cuts_are_wanted
from install.protect.lab import Host, Lab
from install.protect.leaks import password_of
from install.protect.operator import (
    Job,
    accounts,
    all_are_protected,
    all_have_one_version,
    host_list,
    logs_in,
    roles,
    soon,
    workers,
)
from install.protect.setup import ADMIN, ADMIN_PASSWORD, findings, state, wait

SERVICES = "apelora-agent apelora-server apelora-worker"
FOLDERS = "/etc/apelora /var/lib/apelora*"

Outcome = subprocess.CompletedProcess[str]


def try_to_add(host: Host, account: str) -> Outcome:
    done = host.attempt(f"apelora user add {account}", password_of(account))
    assert done.returncode == 0 or (done.returncode == 1 and done.stderr and "panicked" not in done.stderr), done
    return done


def is_on_all_hosts(lab: Lab, account: str) -> bool:
    """Fails if only some hosts have the account."""
    all_have_one_version(lab.members)
    has = {host.name: account in accounts(host) for host in workers(lab)}
    assert len(set(has.values())) == 1, f"the hosts differ about {account}: {has}"
    return all(has.values())


def a_mistyped_and_a_used_token_are_refused(lab: Lab) -> None:
    first, new = workers(lab)[0], lab.new_server()

    def is_refused(token: str, word: str, *codes: int) -> None:
        before = state(new)
        refused = new.attempt(f"apelora setup --yes --join {token}")
        assert refused.returncode in codes and word in refused.stderr, refused
        equal(state(new), before)

    job = Job(at_most=3)
    job.install(new)
    token = job.invite(first, new)
    middle = len(token) // 2
    is_refused(f"{token[:middle]}{'3' if token[middle] == '2' else '2'}{token[middle + 1 :]}", "mistyped", 1, 2)
    is_refused(token[:-3], "mistyped", 1, 2)
    job.join(new, token)
    all_are_protected(lab)

    new.reinstall()
    job = Job(at_most=3)
    job.install(new)
    is_refused(token, "used", 1)
    job.join(new, job.invite(first, new))
    equal(roles(first)[new.name], "member")
    all_have_one_version(lab.members)
    all_are_protected(lab)


def two_changes_at_once_lose_neither(lab: Lab) -> None:
    hosts = workers(lab)[-2:]
    for number in range(3):
        names = [f"{host.name}-twin{number}" for host in hosts]
        with concurrent.futures.ThreadPoolExecutor() as pool:
            outcomes = list(pool.map(try_to_add, hosts, names))
        assert any(done.returncode == 0 for done in outcomes), outcomes
        for name, done in zip(names, outcomes, strict=True):
            equal(is_on_all_hosts(lab, name), done.returncode == 0, f"whether {name} exists after {done}")


@contextlib.contextmanager
def small_disk(host: Host) -> Iterator[None]:
    """Apelora's folders are on small file systems. Its services restart, because they do not see later mounts."""

    def for_each_folder(script: str) -> None:
        host.run(f"systemctl stop {SERVICES}")
        host.run(f"set -e; for folder in {FOLDERS}; do {script}; done")
        host.run(f"systemctl start {SERVICES}")
        all_are_protected(host.lab)

    for_each_folder("cp -a $folder kept; mount -t tmpfs -o size=8m tmpfs $folder; cp -aT kept $folder; rm -r kept")
    yield
    for_each_folder(
        "cp -a $folder kept; umount $folder; find $folder -mindepth 1 -delete; cp -aT kept $folder; rm -r kept"
    )


def a_full_disk_leaves_the_old_version_whole(lab: Lab) -> None:
    first, *_, full = workers(lab)
    with small_disk(full):
        before = accounts(full)
        filled = full.attempt(f"for folder in {FOLDERS}; do cat /dev/zero >$folder/filler; done")
        assert "No space left" in filled.stderr, filled

        equal(try_to_add(first, "elsewhere").returncode, 0, "a change that a majority can store")
        wait(lambda: "host_behind" in findings(first), "the verdict names the host that is behind")
        equal(accounts(full), before, "the accounts on the full disk")
        soon(lambda: logs_in(first, "elsewhere", password_of("elsewhere")) == 200, "the new account works")
        there = try_to_add(full, "there")

        full.run(f"for folder in {FOLDERS}; do rm -f $folder/filler; done")
        assert is_on_all_hosts(lab, "elsewhere")
        assert is_on_all_hosts(lab, "there") or there.returncode == 1, there
        wait(lambda: "host_behind" not in findings(first), "the host has caught up")


def an_agent_that_is_killed_during_a_change_splits_nothing(lab: Lab) -> None:
    typist, other, *_ = workers(lab)
    began = time.monotonic()
    equal(try_to_add(typist, "undisturbed").returncode, 0)
    duration = time.monotonic() - began
    # Most of the command's time is the hash of the password. The change itself comes last.
    for number, (victim, share) in enumerate([(typist, 0.6), (other, 0.7), (typist, 0.8), (other, 0.9), (typist, 0.9)]):
        with concurrent.futures.ThreadPoolExecutor() as background:
            change = background.submit(try_to_add, typist, f"killed{number}")
            time.sleep(duration * share)
            victim.run("systemctl kill --signal=KILL apelora-agent")
        wait(lambda victim=victim: victim.attempt("systemctl is-active apelora-agent").returncode == 0, "it restarts")
        wait(lambda number=number: try_to_add(other, f"next{number}").returncode == 0, "the next change is made")
        assert is_on_all_hosts(lab, f"killed{number}") or change.result().returncode == 1, change.result()
        assert is_on_all_hosts(lab, f"next{number}")


@contextlib.contextmanager
def without_agents(hosts: list[Host]) -> Iterator[None]:
    for host in hosts:
        host.run("systemctl stop apelora-agent")
    yield
    for host in hosts:
        host.run("systemctl start apelora-agent")


def a_change_without_a_majority_is_refused(lab: Lab) -> None:
    first, *rest = workers(lab)
    version = host_list(first)["version"]
    with without_agents(rest):
        wait(lambda: "agent_silent" in findings(first), "the verdict names the silent agents")
        equal(try_to_add(first, "minority").returncode, 1)
        equal(host_list(first)["version"], version)
        for host in first, *rest:
            equal(logs_in(host, "minority", password_of("minority")), 401, host.name)
            equal(logs_in(host, ADMIN, ADMIN_PASSWORD), 200, host.name)
    wait(lambda: try_to_add(first, "majority").returncode == 0, "a change is made again")
    assert is_on_all_hosts(lab, "majority")
    all_are_protected(lab)


def fencing_goes_on_without_the_agents(lab: Lab) -> None:
    skip_unless_cuts_are_wanted()
    cut_off(leading(lab), without_agents)
