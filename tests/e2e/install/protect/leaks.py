"""Searches for passwords in every place where none may be."""

import base64
import subprocess
from collections.abc import Iterable

from install.protect.lab import Host, Lab
from install.protect.operator import with_role, workers
from install.protect.setup import ADMIN_PASSWORD

ACCOUNT_SECRET = "8c1f-quiet-lantern"


def password_of(account: str) -> str:
    """The password of an account that a scenario adds."""
    return f"{account}-{ACCOUNT_SECRET}"


def spellings(password: str) -> set[str]:
    """Plain, in hex, and in Base64 at each of its three offsets."""
    raw = password.encode()
    shifted = (raw[offset:] for offset in range(3))
    return {password, raw.hex(), *(base64.b64encode(one[: len(one) // 3 * 3]).decode() for one in shifted)}


def has_no_password(lab: Lab, text: str, place: str) -> None:
    for password in *lab.bmc_passwords(), ADMIN_PASSWORD, ACCOUNT_SECRET:
        for spelling in spellings(password):
            assert spelling not in text, f"the password {password!r} is in {place}, as {spelling!r}"


def files_with(host: Host, passwords: Iterable[str]) -> list[str]:
    """The files with one of these passwords, of all that the host has written to its disk or to /run."""
    patterns = "\n".join(spelling for password in passwords for spelling in spellings(password))
    search = "grep -rlaF -D skip -f -"
    disk = subprocess.run([*search.split(), host.root], input=patterns, text=True, capture_output=True, check=False)
    return disk.stdout.splitlines() + host.attempt(f"{search} /run /tmp", patterns).stdout.splitlines()


def passwords_stay_private(lab: Lab) -> None:
    has_no_password(lab, "".join(lab.screens), "the screens")
    has_no_password(lab, "".join(request.body.decode() for request in lab.receiver.accepted), "the messages")
    for host in filter(Host.is_up, lab.hosts.values()):
        has_no_password(lab, host.run("journalctl --no-pager --all"), f"the journal of {host.name}")
    for host in workers(lab):
        database = host.run("mariadb-dump --skip-lock-tables apelora")
        assert "apelora_member" in database
        has_no_password(lab, database, f"the database of {host.name}")
        read = "runuser -u apelora -- grep -rah -D skip '' /etc/apelora /var/lib/apelora* /run/apelora*"
        readable = host.attempt(read).stdout
        assert "auth_strategy" in readable
        has_no_password(lab, readable, f"the files that the server of {host.name} can read")
        assert files_with(host, lab.bmc_passwords()), f"the search finds no password even on {host.name}"
    for host in with_role(lab, "member"):
        found = files_with(host, lab.bmc_passwords())
        assert not found, f"{host.name} runs no worker, and has BMC passwords in {found}"
    traffic = lab.capture.text()
    assert len(traffic) > 1000, "the capture has next to nothing of the agents' traffic"
    has_no_password(lab, traffic, "the traffic between the agents")
