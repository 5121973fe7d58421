"""The scenario `year-servers` of scenarios.py: servers come and go."""

import time

from harness import equal

from install.protect.failure import others, protected_instance, recovery_has_ended, runs_again
from install.protect.lab import Host, Lab
from install.protect.operator import (
    Job,
    all_are_protected,
    all_have_one_version,
    database_has,
    host_list,
    named_by,
    roles,
    with_role,
    workers,
)
from install.protect.setup import repeating_changes_nothing, wait
from install.protect.year import CUT, Year

# A member without a shutdown lock is switched off after about 40 s of silence.
FIRMWARE = 75


def status(host: Host) -> str:
    return host.attempt("apelora status").stdout


def is_forgotten(lab: Lab, gone: Host) -> None:
    all_have_one_version(lab.members)
    all_are_protected(lab)
    for host in lab.members:
        equal(roles(host).keys(), set(lab.cluster.members), f"the hosts that {host.name} lists")
    for host in workers(lab):
        wait(lambda host=host: gone.name not in status(host), f"the verdict of {host.name} has forgotten {gone.name}")
        assert f'"{gone.name}"' not in host.run("cat /etc/apelora/bmc.json"), f"{host.name} has kept its BMC"
        host.run("apelora bmc check")


def dies_with_its_bmc(dead: Host, job: Job) -> None:
    """A person confirms that it is off, and then its instance runs elsewhere."""
    lab, survivor = dead.lab, others(dead.lab, dead)[0]
    with protected_instance(dead) as instance:
        lab.break_mainboard(dead.name)
        wait(lambda: f"confirm-off {dead.name}" in status(survivor), "the verdict asks for a confirmation")
        equal(instance.where(), [], "where the instance runs before the confirmation")
        job.type(survivor, f"apelora member confirm-off {dead.name} --reason 'mainboard is dead' --yes {dead.name}")
        runs_again(instance, dead)
        recovery_has_ended(survivor)
        lab.cluster.remove(dead.name)


def fails_for_good(dead: Host) -> None:
    """Its BMC proves it off, and it is taken out of the cluster."""
    lab = dead.lab
    with protected_instance(dead) as instance:
        lab.cut_power(dead.name)
        runs_again(instance, dead)
        recovery_has_ended(others(lab, dead)[0])
        lab.cluster.remove(dead.name)


def a_dead_database_host_is_replaced_by_one_with_a_new_address(lab: Lab) -> None:
    dead, *survivors = workers(lab)
    job = Job(at_most=4)
    dies_with_its_bmc(dead, job)

    before = roles(survivors[0])
    refused = survivors[0].attempt(f"apelora host remove {survivors[1].name} --yes")
    assert refused.returncode == 1 and "quorum" in refused.stderr, refused
    equal(roles(survivors[0]), before, "the hosts after a refusal")

    new = lab.new_server()
    job.install(new)
    job.join(new, job.invite(survivors[0], new, f"--replace {dead.name}"))
    database_has(lab, [*survivors, new])
    is_forgotten(lab, dead)
    for host in workers(lab):
        named = host.attempt(f"grep -rlwF {dead.cluster_address} /etc/mysql /etc/apelora/apelora.toml").stdout
        equal(named, "", f"the files of {host.name} with the old address")


def add_server(lab: Lab) -> Host:
    first = workers(lab)[0]
    new = lab.new_server()
    wait(lambda: new.name in named_by(first, "not_joined"), "the verdict names the member that has not joined")
    job = Job(at_most=3)
    job.install(new)
    job.join(new, job.invite(first, new))
    equal(roles(first)[new.name], "member")
    all_have_one_version(lab.members)
    all_are_protected(lab)
    return new


def plain_member(lab: Lab) -> Host:
    """A member without a worker, which is added if there is none."""
    return next(iter(with_role(lab, "member")), None) or add_server(lab)


def a_new_server_joins_and_runs_only_the_agent(lab: Lab) -> None:
    database = workers(lab)
    new = add_server(lab)
    states = new.attempt(
        "systemctl is-active apelora-agent apelora-shutdown apelora-server apelora-worker"
    ).stdout.split()
    equal(states, ["active", "active", "inactive", "inactive"])
    new.run("! command -v mariadbd")
    database_has(lab, database)
    for code in "not_joined", "no_shutdown_lock":
        equal(named_by(new, code), set(), code)
    repeating_changes_nothing(new, "apelora setup")


def its_clean_reboot_switches_nothing_off(lab: Lab) -> None:
    host, first = plain_member(lab), workers(lab)[0]
    locks = f"apelora audit list --member {host.name} --action cluster.member.shutdown_began --format jsonl"
    with protected_instance(host) as instance:
        asked, taken = lab.bmcs.asked(), len(first.run(locks).splitlines())
        with lab.in_firmware(host.name):
            equal(len(first.run(locks).splitlines()), taken + 1, "its shutdown locks")
            time.sleep(FIRMWARE)
            equal(lab.cluster.statuses(first.name, limit=30)[host.name], "Offline")
        wait(lambda: instance.where() == [host.name], "its instance runs there again")
        instance.counts(starts=2)
        all_are_protected(lab)
        equal(lab.bmcs.asked(), asked, "power-offs")
        wait(lambda: all(map(lab.cluster.is_reached_by_all, lab.cluster.members)), "Incus is whole again")
    print(f"# {status(host).splitlines()[0]}")


def a_member_takes_the_place_of_a_dead_database_host(lab: Lab) -> None:
    new = plain_member(lab)
    dead, *survivors = workers(lab)
    fails_for_good(dead)
    Job(at_most=1).type(survivors[0], f"apelora host replace {dead.name} {new.name} --yes")
    database_has(lab, [*survivors, new])
    is_forgotten(lab, dead)


def three_database_hosts_become_five(lab: Lab) -> None:
    while len(lab.members) < 5:
        add_server(lab)
    new = with_role(lab, "member")
    Job(at_most=1).type(workers(lab)[0], f"apelora host promote {' '.join(host.name for host in new)} --yes")
    for host in new:
        assert "Synced" in host.run("mariadb -N -e \"SHOW STATUS LIKE 'wsrep_local_state_comment'\""), host.name
    database_has(lab, lab.members)
    all_are_protected(lab)
    for host in new:
        host.run("systemctl is-active apelora-server && systemctl is-active apelora-worker && apelora bmc check")


def a_dead_member_is_forgotten(lab: Lab) -> None:
    if len(lab.members) < 4:
        add_server(lab)
    first, dead = lab.members[0], lab.members[-1]
    role, version = roles(first)[dead.name], host_list(first)["version"]
    fails_for_good(dead)
    screen = Job(at_most=1).type(first, f"apelora host remove {dead.name} --yes")
    if role == "worker":
        for host in lab.members:
            assert host.name in screen.lower(), f"it does not say that the BMC password of {host.name} was known"
    assert host_list(first)["version"] > version
    is_forgotten(lab, dead)


YEAR = Year(
    {
        "replace": [a_dead_database_host_is_replaced_by_one_with_a_new_address, CUT],
        "fourth": [a_new_server_joins_and_runs_only_the_agent, its_clean_reboot_switches_nothing_off, CUT],
        "exchange": [a_member_takes_the_place_of_a_dead_database_host, CUT],
        "promote": [three_database_hosts_become_five, CUT],
        "remove": [a_dead_member_is_forgotten, CUT],
    }
)
