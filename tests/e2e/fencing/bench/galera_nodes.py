"""A Galera node on each member of incus_cluster.py, with the package's timeouts and without TLS."""

import functools
import pathlib
import re
import shutil
import subprocess

from harness import ROOT, eventually
from incus_cluster import Cluster

SIZES = ["--innodb-buffer-pool-size=32M", "--innodb-log-file-size=8M"]
HISTORY = "a0000000-0000-1000-8000-000000000000"


def provider_options() -> str:
    settings = (ROOT / "packaging/galera/90-apelora.cnf").read_text()
    return ";".join([*re.findall(r"(?:evs|pc|repl)\.\w+=PT[\d.]+S", settings), "gcache.size=8M"])


class GaleraNodes:
    def __init__(self, cluster: Cluster, work: pathlib.Path) -> None:
        self.cluster, self.work = cluster, work
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def address(self, member: str) -> str:
        return f"{self.cluster.environment['INCUS_LAB_NET2']}.1{member[1]}"

    def cluster_address(self, member: str) -> str:
        """The nodes replicate over the cluster's network, as those of `apelora setup` do."""
        return f"{self.cluster.environment['INCUS_LAB_NET1']}.1{member[1]}"

    def url(self, member: str) -> str:
        return f"mysql://apelora@{self.address(member)}/apelora"

    def query(self, member: str, statement: str) -> str:
        """The answer's rows, or nothing if there is no answer."""
        command = ["mariadb", "--no-defaults", "-h", self.address(member), "-u", "apelora", "-NBe", statement]
        return subprocess.run(command, capture_output=True, text=True, timeout=60).stdout

    def is_synced(self, member: str) -> bool:
        return "Synced" in self.query(member, "SHOW STATUS LIKE 'wsrep_local_state_comment'")

    def empty_data(self) -> pathlib.Path:
        folder = self.cluster.folder / "galera"
        if not folder.exists():
            options = ["--no-defaults", "--user=root", f"--datadir={folder}", f"--tmpdir={self.work}", *SIZES]
            subprocess.run(["mariadb-install-db", *options, "--skip-test-db"], check=True, capture_output=True)
            statements = b"FLUSH PRIVILEGES;\nCREATE DATABASE apelora;\nCREATE USER apelora;\n"
            statements += b"GRANT ALL ON *.* TO apelora;\n"
            subprocess.run(["mariadbd", *options, "--bootstrap"], input=statements, check=True, capture_output=True)
        return folder

    def write_state(self, data: pathlib.Path, member: str) -> None:
        """The nodes start as after a power cut of all, with equal data, so that none needs a slow state transfer."""
        ids = {name: f"b{name[1]}{HISTORY[2:]}" for name in self.cluster.members}
        view = [f"view_id: 3 {min(ids.values())} 1", "bootstrap: 0", *(f"member: {one} 0" for one in ids.values())]
        (data / "gvwstate.dat").write_text("\n".join([f"my_uuid: {ids[member]}", "#vwbeg", *view, "#vwend", ""]))
        (data / "grastate.dat").write_text(f"version: 2.1\nuuid: {HISTORY}\nseqno: 0\n")

    def start(self) -> None:
        for member in self.cluster.members:
            data = shutil.copytree(self.empty_data(), self.work / f"galera-{member}")
            self.write_state(data, member)
            options = {
                "user": "root",
                "datadir": data,
                "tmpdir": data,
                "socket": "socket",
                "wsrep-node-name": member,
                "skip-name-resolve": "ON",
                "binlog-format": "ROW",
                "innodb-autoinc-lock-mode": 2,
                "wsrep-on": "ON",
                "wsrep-provider": "/usr/lib/galera/libgalera_smm.so",
                "wsrep-provider-options": provider_options(),
                "wsrep-cluster-address": f"gcomm://{','.join(map(self.cluster_address, self.cluster.members))}",
                "wsrep-node-address": self.cluster_address(member),
                "wsrep-start-position": f"{HISTORY}:0",
            }
            namespace = f"{self.cluster.environment['INCUS_LAB_TAG']}-{member}"
            command = ["ip", "netns", "exec", namespace, "mariadbd", "--no-defaults", *SIZES]
            command += [f"--{name}={value}" for name, value in options.items()]
            with (self.work / f"galera-{member}.log").open("wb") as log:
                self.processes[member] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        for member in self.cluster.members:
            eventually(functools.partial(self.is_synced, member), 60, f"the Galera node of {member} is synced")

    def kill(self, member: str) -> None:
        if process := self.processes.pop(member, None):
            process.kill()
            process.wait()

    def end(self) -> None:
        for member in self.cluster.members:
            self.kill(member)
