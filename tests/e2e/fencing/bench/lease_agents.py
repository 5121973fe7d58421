"""The network lease's agents on the members of incus_cluster.py, which have no systemd."""

import base64
import json
import os
import pathlib
import subprocess
import time
from typing import Any

from harness import clean_environment, eventually
from incus_cluster import Cluster

ROSTER = "etc/apelora/network-lease.json"
# What the units do. Arguments: the program, and the folder that stands for `/`.
UNITS = """lease() { "$program" --root "$root" "$@"; }
program=$0 root=$1
(lease valve; lease valve-ended) &
lease agent --no-systemd &
lease wait
wait"""


class Agents:
    """Each agent runs in its member's network, and in a PID namespace, which is all that a reboot ends."""

    def __init__(self, cluster: Cluster, work: pathlib.Path, apelora: pathlib.Path) -> None:
        self.cluster, self.work, self.apelora = cluster, work, apelora
        self.roster = work / ROSTER
        self.key = base64.b64encode(os.urandom(32)).decode()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def inside(self, member: str) -> list[str]:
        namespace = f"{self.cluster.environment['INCUS_LAB_TAG']}-{member}"
        return ["ip", "netns", "exec", namespace, "unshare", "--pid", "--kill-child", "--mount-proc"]

    def switch_on(self) -> None:
        """Does what `apelora network-lease enable` does on hosts that share a configuration."""
        self.share("trial")
        for member in self.cluster.members:
            root = self.work / member
            for folder in "var/lib/apelora-lease", "run/apelora-lease", "dev":
                (root / folder).mkdir(parents=True)
            command = [*self.inside(member), "sh", "-c", UNITS, f"{self.apelora}-lease", str(root)]
            with (root / "log").open("wb") as log:
                self.processes[member] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.wait_for_all({"valve": "released", "hindrance": None}, "all agents have probed their valves")
        self.share("on")

    def share(self, phase: str) -> None:
        # A seat counts only with the member's cluster address. The workers reach only the second network.
        networks = [self.cluster.environment[name] for name in ("INCUS_LAB_NET1", "INCUS_LAB_NET2")]
        members = [
            {"name": name, "addresses": [f"{network}.1{name[1]}" for network in networks]}
            for name in self.cluster.members
        ]
        roster = {"generation": 1, "phase": phase, "port": 7386, "key": self.key, "members": members}
        for file in self.roster, *(self.work / member / ROSTER for member in self.cluster.members):
            file.parent.mkdir(parents=True, exist_ok=True)
            file.with_suffix(".new").write_text(json.dumps(roster))
            file.with_suffix(".new").replace(file)

    def shown(self) -> dict[str, dict[str, Any]]:
        command = [str(self.apelora), "network-lease", "show", "--format", "json"]
        answer = subprocess.check_output(command, env=clean_environment(APELORA_INSTALL_ROOT=str(self.work)))
        return {member["name"]: member for member in json.loads(answer)["members"]}

    def wait_for_all(self, wanted: dict[str, Any], what: str) -> None:
        def holds() -> bool:
            time.sleep(1)
            return all(wanted.items() <= member.items() for member in self.shown().values())

        eventually(holds, 120, what)

    def kill(self, member: str) -> None:
        """Ends the member's agent and its valve, as the end of its kernel would."""
        if process := self.processes.pop(member, None):
            process.kill()
            process.wait()

    def end(self) -> None:
        for member in self.cluster.members:
            self.kill(member)

        def has_no_valve(member: str) -> bool:
            tables = subprocess.check_output([*self.inside(member), "sh", "-c", "nft flush ruleset; nft list tables"])
            return not tables

        eventually(lambda: all(map(has_no_valve, self.cluster.members)), 30, "the valves are gone")
