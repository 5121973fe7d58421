"""The lab's two networks, and the namespaces that hold one lab."""

import os
import sys

from .host import run

MEMBERS = ("m1", "m2", "m3")
# Incus and Apelora use `cluster`. The lab uses `control`, which no scenario cuts. boot.sh has the same addresses.
NETWORKS = {"cluster": "198.18.1", "control": "198.18.2"}
SHELL_PORT, INCUS_SOCKET_PORT, SANLOCK_SOCKET_PORT = 7001, 7002, 7003


def number(member: str) -> int:
    return MEMBERS.index(member) + 1


def address(member: str, network: str) -> str:
    return f"{NETWORKS[network]}.{number(member)}"


def tap(member: str, network: str) -> str:
    return f"{network}-{member}"


def isolated(module: str, *arguments: object) -> list[str]:
    """The command that runs a Python module as process 1 of new network, mount and process namespaces.

    The network has no way out. The kernel ends all processes, links and mounts of the lab when the module ends, or the
    thread that started it.
    """
    unshare = ("unshare", "--net", "--pid", "--mount-proc", "--kill-child")
    python = ("env", f"PYTHONPATH={os.pathsep.join(sys.path)}", sys.executable, "-m", module)
    return ["setpriv", "--pdeathsig=KILL", *unshare, *python, *map(str, arguments)]


def create() -> None:
    """Fails unless the process has a network namespace of its own."""
    if run("ip", "-oneline", "address"):
        raise RuntimeError("the lab must run in a new network namespace")
    commands = ["link set lo up"]
    for network, prefix in NETWORKS.items():
        # A bridge without an address of its own takes that of a port, and changes it when the port leaves.
        commands.append(f"link add {network} address 02:00:00:00:0{prefix[-1]}:fe up type bridge")
        commands.append(f"address add {prefix}.254/24 dev {network}")
        for member in MEMBERS:
            commands.append(f"tuntap add {tap(member, network)} mode tap")
            commands.append(f"link set {tap(member, network)} up master {network}")
    run("ip", "-batch", "-", stdin="\n".join(commands))


def cut_from_cluster(member: str) -> None:
    run("ip", "link", "set", tap(member, "cluster"), "nomaster")
