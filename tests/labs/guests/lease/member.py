"""What the two kinds of members have in common."""

import shlex
from typing import Protocol

from .. import network

# guest-network.sh has the same addresses.
IPV6_PREFIX = "fd00:18::"


class Member(Protocol):
    name: str

    def shell(self, script: str) -> str:
        """Runs a script with `bash -e` and returns its output."""


def ipv4(member: str) -> str:
    return network.address(member, "cluster")


def ipv6(member: str) -> str:
    return f"{IPV6_PREFIX}{network.number(member)}"


def boot_id(member: Member) -> str:
    return member.shell("cat /proc/sys/kernel/random/boot_id")


def expect_closed(member: Member) -> None:
    rules = member.shell("nft list chain inet apelora_valve_spare lease")
    assert "accept" not in rules, f"the valve of {member.name} is open: {rules}"


def reboot(member: Member) -> None:
    """Returns before the shutdown begins."""
    member.shell("systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot")


def write_file(member: Member, path: str, text: str) -> None:
    """Replaces a file at once. Only root can read it."""
    member.shell(f"""
        mkdir -p "$(dirname {path})"
        (umask 077; printf %s {shlex.quote(text)} >{path}.new)
        sync {path}.new
        mv {path}.new {path}
        sync "$(dirname {path})"
    """)
