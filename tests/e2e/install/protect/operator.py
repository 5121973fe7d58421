"""What an operator types on hosts that share one configuration, and how a test sees that it has arrived."""

import contextlib
import json
import re
import time
from collections.abc import Callable, Iterator
from typing import Any

from harness import equal, eventually

from install.protect.lab import RECEIVER, Answers, Host, Lab
from install.protect.network import login
from install.protect.setup import ADMIN, ADMIN_PASSWORD, SETUP, add_bmc, install, verdict, wait

TOKEN = r"apl_[A-Za-z0-9_-]+"
# A change is promised to arrive within 10 s. The rest is for a loaded machine.
ARRIVAL = 40


def answers(lab: Lab) -> Answers:
    """The answers of a person who knows the addresses and accounts of the BMCs."""

    def member(screen: str) -> str:
        return re.findall(r"^BMC of (\S+)", screen, re.M)[-1]

    def confirm(screen: str) -> str:
        _, asked, since = screen.rpartition("\nAddress (")
        if asked and "User name" not in since:
            shown = re.sub(r"[:\s]", "", since).lower()
            assert lab.bmc_fingerprint(member(screen)) in shown, f"this is not the BMC's fingerprint:\n{screen}"
        return "yes"

    # No pattern matches the question that follows a failure.
    return {
        r"\[Y/n\] $": lambda _: "",
        r"^Address \(": lambda screen: lab.bmc_addresses[member(screen)],
        r"Type yes": confirm,
        r"^User name": lambda screen: lab.bmc_account(member(screen))[0],
        r"^Password": lambda screen: lab.bmc_account(member(screen))[1],
    }


class Job:
    """Types the commands of one job on terminals, and counts them. Those of Incus itself are not counted."""

    def __init__(self, at_most: int) -> None:
        self.at_most = at_most
        self.typed: list[str] = []

    def type(self, host: Host, command: str, given: Answers | None = None) -> str:
        assert not re.search(r"[;&|]|\$\(", command), f"more than one command in a line: {command}"
        self.typed.append(f"{host.name}# {command}")
        assert len(self.typed) <= self.at_most, f"more than {self.at_most} commands: {self.typed}"
        return host.type(command, answers(host.lab) if given is None else given)

    def install(self, host: Host) -> None:
        self.type(host, "apt install ./apelora_*.deb")

    def invite(self, through: Host, new: Host, flags: str = "") -> str:
        """Returns the token."""
        screen = self.type(through, f"apelora host add {new.name} {flags}".strip())
        found = re.search(f"apelora setup --join ({TOKEN})", screen)
        assert found, screen
        return found[1]

    def join(self, host: Host, token: str) -> str:
        return self.type(host, f"apelora setup --join {token}")


def tokens(screen: str) -> dict[str, str]:
    """The token for each host in the output of `setup` or `config share`."""
    found = dict(re.findall(f"^ *on (\\S+): apelora setup --join ({TOKEN}) *$", screen, re.M))
    # Both commands succeed also if they get no token, and give the cause after the verdict.
    assert found, "no token is shown:\n" + "".join(screen.splitlines(keepends=True)[-8:])
    return found


def host_list(host: Host) -> dict[str, Any]:
    return json.loads(host.attempt("apelora host list --format json").stdout or '{"version": null, "hosts": []}')


def roles(host: Host) -> dict[str, str]:
    return {one["name"]: one["role"] for one in host_list(host)["hosts"]}


def with_role(lab: Lab, role: str) -> list[Host]:
    """The members that run and have this role."""
    running = [host for host in lab.members if host.is_up()]
    listed = wait(lambda: roles(running[0]), f"{running[0].name} lists the hosts")
    return [host for host in running if listed.get(host.name) == role]


def workers(lab: Lab) -> list[Host]:
    return with_role(lab, "worker")


def named_by(host: Host, code: str) -> set[str]:
    """The members that the verdict's findings with this code are about."""
    found = [finding for finding in verdict(host).get("findings", []) if finding["code"] == code]
    return {member for finding in found for member in finding["members"]}


def accounts(host: Host) -> set[str]:
    """The words of `user list`, among which are the names."""
    return set(host.run("apelora user list").split())


def logs_in(host: Host, user: str, password: str) -> int | str:
    return login(host.namespace, "127.0.0.1", user, password)


def soon(check: Callable[[], Any], what: str) -> None:
    eventually(lambda: check() or time.sleep(0.5), ARRIVAL, what)


def all_have_one_version(hosts: list[Host]) -> None:
    names, seen = {host.name for host in hosts}, {}

    def agree() -> bool:
        for host in hosts:
            listed = host_list(host)
            seen[host.name] = {one["name"]: one["version"] for one in listed["hosts"] if one["name"] in names}
            seen[host.name]["itself"] = listed["version"]
        versions = {told.get(name) for told in seen.values() for name in (*names, "itself")}
        return len(versions) == 1 and None not in versions

    try:
        soon(agree, "all hosts have the same version")
    except AssertionError as timeout:
        raise AssertionError(f"{timeout}; they list {seen}") from None


@contextlib.contextmanager
def one_change(host: Host) -> Iterator[Job]:
    """A job of one command, which makes a new version that reaches every host that runs."""
    before = host_list(host)["version"]
    yield Job(at_most=1)
    began = time.monotonic()
    assert host_list(host)["version"] > before, "the command has made no new version"
    all_have_one_version([one for one in host.lab.members if one.is_up()])
    print(f"# on all hosts {time.monotonic() - began:.1f} s after the command")


def all_are_protected(lab: Lab) -> None:
    count = len(lab.members)

    def says_so(host: Host) -> bool:
        # One answer must show both: a server loses its protection for a moment when its BMC entry changes.
        status = host.attempt("apelora status")
        return status.returncode == 0 and f"{count} of {count}" in status.stdout

    for host in lab.members:
        wait(lambda host=host: says_so(host), f"{host.name} calls all {count} servers protected")


def database_has(lab: Lab, hosts: list[Host]) -> None:
    size = "mariadb -N -e \"SHOW STATUS LIKE 'wsrep_cluster_size'\""
    equal({host.name for host in workers(lab)}, {host.name for host in hosts}, "the workers' hosts")
    for host in hosts:
        wait(lambda host=host: host.attempt("apelora-galera status").returncode == 0, f"{host.name} is healthy")
        equal(host.run(size).split()[1], str(len(hosts)), f"the size of the database on {host.name}")


def a_protected_cluster(lab: Lab) -> None:
    """Goes on with the installation that an earlier scenario has left, or makes one."""
    first = next((host for host in lab.members if host.is_up()), None)
    if first and roles(first).keys() == set(lab.cluster.members):
        for host in lab.members:
            if not host.is_up():
                lab.cut_power(host.name)
                lab.switch_on(host.name)
    else:
        install(lab, lab.members)
        first, *others = lab.members
        printed = tokens(first.run(SETUP))
        for host in others:
            host.run(f"apelora setup --yes --join {printed[host.name]}")
        for host in lab.members:
            add_bmc(first, host.name)
        first.run(f"apelora notify add ntfy https://{RECEIVER}/year && apelora enable")
    all_are_protected(lab)
    for host in workers(lab):
        equal(logs_in(host, ADMIN, ADMIN_PASSWORD), 200, f"the first administrator's login on {host.name}")
