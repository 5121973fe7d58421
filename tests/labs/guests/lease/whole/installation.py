"""Installs Apelora by docs/protect.md and docs/network-lease.md, with its default settings and no BMC."""

import json
import pathlib
from typing import Any

from ...host import in_parallel, say, wait_until
from .rack import Rack, upload
from .server import Server


def install(rack: Rack, package: pathlib.Path) -> None:
    say("installing Apelora")
    unpack(rack, package)
    set_up(rack)
    protect(rack)


def unpack(rack: Rack, package: pathlib.Path) -> None:
    in_parallel(lambda server: upload(server, "/run/apelora.deb", package.read_bytes()), rack.servers)
    in_parallel(lambda server: server.shell("dpkg --install /run/apelora.deb"), rack.servers)


def set_up(rack: Rack) -> None:
    first, *others = rack.servers
    first.shell("""
        (umask 077; cat /proc/sys/kernel/random/uuid >/root/password)
        apelora setup --yes --admin ada --admin-password-file /root/password
    """)
    for server in others:
        token = json.loads(first.shell(f"apelora host add {server.name} --format json 2>/dev/null"))["token"]
        server.shell(f"apelora setup --yes --join {token}")


def protect(rack: Rack) -> None:
    rack.servers[0].shell("apelora network-lease enable --yes")
    rack.servers[0].shell("apelora enable")
    wait_until_protected(rack.servers[0])


def ask(server: Server, command: str) -> Any:
    """The JSON output of a command, whatever its exit code; empty if there is none."""
    return json.loads(server.shell(f"apelora {command} --format json 2>/dev/null || true") or "{}")


def wait_until_protected(asked: Server) -> None:
    try:
        wait_until(lambda: ask(asked, "status").get("level") == "protected", "the verdict is green", 900, every=15)
    except TimeoutError as error:
        error.add_note(asked.shell("apelora status || true"))
        raise
