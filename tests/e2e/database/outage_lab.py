"""Three or five hosts with Galera, agents and Apelora servers, and the observers that judge an outage."""

import collections
import concurrent.futures
import contextlib
import gzip
import http.client
import http.server
import itertools
import json
import re
import shutil
import socket
import struct
import subprocess
import threading
import time

from harness import APELORA, ROOT
from three_hosts import Lab, NoDatabase, enter, poll

RECEIVER_PORT = 8099


class OutageLab(Lab):
    def __init__(self, name, size, has_disks=False):
        """With `has_disks`, a power cut drops what a host's disk has not synced."""
        super().__init__(name)
        if has_disks:
            self.environment["HOSTS_DISKS"] = "1"
        self.hosts = tuple(range(1, size + 1))
        self.notifications = []
        self.receivers = []
        self.observers = []

    def start(self):
        self.run("make", len(self.hosts), APELORA)
        self.on(1, "apelora-galera", "create-cluster", *map(self.address, self.hosts))
        for host in self.hosts[1:]:
            shutil.copy(self.files(1) / "etc/mysql/apelora.pem", self.files(host) / "etc/mysql")
            self.on(host, "apelora-galera", "join-cluster")
        for host in self.hosts:
            self.receivers.append(self.receive_on(host))
            self.on(host, "systemctl", "enable", "--now", "apelora-server")
        self.healthy()
        self.on(1, "apelora", "notify", "add", "ntfy", f"http://127.0.0.1:{RECEIVER_PORT}/outages")
        poll(lambda: self.notifications, 120, "the first notification arrives")
        for host in self.hosts:
            poll((self.files(host) / "apelora/notification-targets.json").exists, 60, f"h{host} copies the target")
        self.writer, self.primaries = Writer(self), Primaries(self)
        self.observers = [self.writer, self.primaries]
        for observer in self.observers:
            observer.start()

    def receive_on(self, host):
        """A webhook on the host's loopback, which no network fault affects."""
        notifications = self.notifications

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                notifications.append((host, self.rfile.read(int(self.headers["Content-Length"])).decode()))
                self.send_response(200)
                self.end_headers()

            def log_message(self, *_):
                pass

        with open("/proc/thread-self/ns/net", "rb") as here, open(self.namespace(host), "rb") as there:
            enter(there)
            try:
                server = http.server.HTTPServer(("127.0.0.1", RECEIVER_PORT), Handler)
            finally:
                enter(here)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return server

    def running(self):
        return [host for host in self.hosts if host not in self.without_power]

    def power_off(self, *hosts):
        self.run("off", *hosts)
        self.without_power.update(hosts)

    def power_on(self, *hosts):
        self.run("on", *hosts)
        self.without_power.difference_update(hosts)

    def stop_cleanly(self, host):
        self.on(host, "systemctl", "stop", "mariadb")

    def leave(self, host):
        """Stops MariaDB without its unit, so that Galera leaves cleanly and deletes the saved view."""
        self.on(host, "systemctl", "kill", "--signal=TERM", "mariadb")
        poll(lambda: self.on(host, "systemctl", "show", "ActiveState", "mariadb") == "inactive\n", 60, "it has ended")

    def server_pid(self, host):
        """MariaDB's process id on this machine."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(self.files(host) / "run/mysqld/mysqld.sock"))
            return struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]

    def isolate(self, host):
        self.run("cut", host)

    def heal(self):
        for host in self.hosts:
            self.run("heal", host)

    def status(self, host):
        """Galera's status variables without their prefix. Empty if MariaDB does not answer."""
        try:
            rows = self.sql(host, "SHOW GLOBAL STATUS LIKE 'wsrep%'")
        except NoDatabase:
            return {}
        return {name.removeprefix("wsrep_"): value for name, value in rows}

    def is_synced(self, host):
        status = self.status(host)
        return (status.get("cluster_status"), status.get("local_state_comment")) == ("Primary", "Synced")

    def works(self, hosts):
        """Whether exactly these hosts form the primary component."""
        return all(self.is_synced(host) and self.status(host).get("cluster_size") == str(len(hosts)) for host in hosts)

    def healthy(self, seconds=240):
        began = time.monotonic()

        def is_healthy():
            return self.works(self.hosts) and all(self.is_ready(host) and self.is_settled(host) for host in self.hosts)

        try:
            poll(lambda: is_healthy() or time.sleep(0.5), seconds, "all hosts are healthy")
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.describe_all()}") from None
        return time.monotonic() - began

    def describe_all(self):
        return "\n".join(f"h{host}: {self.on(host, 'apelora-galera', 'status', code=None)}" for host in self.running())

    def record(self, host):
        file = self.files(host) / "galera/recovery.json"
        return json.loads(file.read_text()) if file.exists() else {}

    def is_settled(self, host):
        """Whether the start is finished, and the server has closed the outage. The next one then counts from zero."""
        is_tracking = (self.files(host) / "apelora/notification-outage.json").exists()
        return self.record(host).get("is_settled") and not is_tracking

    def outage(self, host):
        """What the host's agent reports to its server."""
        with contextlib.suppress(FileNotFoundError):
            return json.loads((self.files(host) / "galera/outage.json").read_text())
        return {}

    def reported_backups(self, host):
        """The backups that this host's finding names."""
        note = self.files(host) / "backup-notes/unreplicated"
        paths = note.read_text().split() if note.exists() else []
        return [self.files(host) / path.removeprefix("/var/") for path in paths]

    def audited(self, action):
        host = next(host for host in self.running() if self.is_synced(host))
        return self.sql(host, f"SELECT count(*) FROM apelora_audit WHERE action = '{action}'")[0][0]

    def end(self):
        for observer in self.observers:
            observer.stopping.set()
        for receiver in self.receivers:
            receiver.shutdown()
            receiver.server_close()
        super().end()

    def keep_logs(self):
        kept = ROOT / ".work/three-servers" / self.name
        shutil.rmtree(kept, ignore_errors=True)
        kept.mkdir(parents=True)
        shutil.copy(self.folder / "lab.log", kept)
        (kept / "notifications.log").write_text("".join(f"h{host} {text}\n" for host, text in self.notifications))
        for host in self.hosts:
            subprocess.run(["cp", "-r", self.files(host) / "log", kept / f"h{host}"], check=False)


class Writer(threading.Thread):
    """Creates numbered nodes through the servers of all hosts at once, and remembers which host acknowledged each."""

    def __init__(self, lab):
        super().__init__(daemon=True)
        self.lab, self.stopping = lab, threading.Event()
        self.numbers = itertools.count(1)
        self.acknowledged = {}
        self.pause = 1

    @contextlib.contextmanager
    def pausing(self, seconds):
        """Changes the pause between two writes through a host, from 2 s before the block to its end."""
        self.pause, usual = seconds, self.pause
        time.sleep(2)
        try:
            yield
        finally:
            self.pause = usual

    def run(self):
        def keep_writing(host):
            while not self.stopping.wait(self.pause):
                if self.write(host) is None:
                    time.sleep(0.2)

        with concurrent.futures.ThreadPoolExecutor(len(self.lab.hosts)) as pool:
            list(pool.map(keep_writing, self.lab.hosts))

    def write(self, host):
        """Returns the number of the write if it was acknowledged."""
        number = next(self.numbers)
        with contextlib.closing(self.lab.api(host)) as api, contextlib.suppress(OSError, http.client.HTTPException):
            if api("POST", "/v1/nodes", {"driver": "fake-hardware", "name": f"write-{number}"}).status == 201:
                self.acknowledged[number] = host
                return number
        return None

    def judge(self, missing, is_forced):
        """Every acknowledged write is on all hosts. Only a forced recovery may leave one in a reported backup instead.

        Returns the number of writes that are only in a backup. Like an operator, it then deletes the backups.
        """
        assert self.is_alive(), "the writes have ended early"
        acknowledged, lab = set(self.acknowledged), self.lab
        stored = collections.Counter()
        for host in lab.hosts:
            rows = lab.sql(host, "SET STATEMENT wsrep_sync_wait = 7 FOR SELECT name FROM nodes")
            stored.update(numbers_in(str(rows)) & acknowledged)
        assert set(stored.values()) <= {len(lab.hosts)}, "the hosts have different data"
        lost, saved = acknowledged - set(stored), set()
        for host in lab.hosts:
            for file in lab.reported_backups(host):
                assert is_forced and host in missing, f"h{host} reports {file.name}, but no operator has left it out"
                saved |= numbers_in(gzip.decompress(file.read_bytes()).decode())
                file.unlink()
        assert lost <= saved, f"acknowledged writes were lost: { ({n: self.acknowledged[n] for n in lost - saved}) }"
        for number in lost:
            del self.acknowledged[number]
        for host in lab.hosts:
            poll(lambda host=host: not lab.reported_backups(host), 30, f"h{host} stops reporting a deleted backup")
            for file in lab.files(host).glob("backups/apelora/before-rejoin-*.gz"):
                assert host in missing and not is_forced, f"h{host} keeps {file.name}, and does not report it"
                file.unlink()
        return len(lost)


def numbers_in(text):
    return {int(number) for number in re.findall(r"'write-(\d+)'", text)}


class Primaries(threading.Thread):
    """Watches that there is one primary component, and that a new cluster id never serves without the precautions."""

    def __init__(self, lab):
        super().__init__(daemon=True)
        self.lab, self.stopping = lab, threading.Event()
        self.problems = []
        self.clusters = {lab.status(1)["cluster_state_uuid"]}

    def run(self):
        while not self.stopping.wait(0.5):
            # A node that is cut off still names the others for a few seconds, so only disjoint components count.
            first, second = self.components(), self.components()
            lasting = [component for host, component in first.items() if second.get(host) == component]
            for one, other in itertools.combinations(lasting, 2):
                if one.isdisjoint(other):
                    self.problems.append(f"two primary components: {sorted(one)} and {sorted(other)}")

    def components(self):
        found = {}
        for host in self.lab.hosts:
            with contextlib.suppress(NoDatabase):
                status = self.lab.status(host)
                if status.get("cluster_status") == "Primary" and status["ready"] == "ON":
                    rows = self.lab.sql(host, "SELECT node_name FROM mysql.wsrep_cluster_members")
                    self.check_precautions(host, status["cluster_state_uuid"])
                    # The table is written a moment after the component has changed.
                    if len(rows) == int(status["cluster_size"]):
                        found[host] = {name for (name,) in rows}
        return found

    def check_precautions(self, host, cluster):
        if cluster not in self.clusters:
            rows = self.lab.sql(
                host, "SELECT action, evidence FROM apelora_audit WHERE action LIKE 'database.re%' ORDER BY seq"
            )
            newest = [(action, cluster in evidence) for action, evidence in rows[-2:]]
            if newest != [("database.restored", False), ("database.recovered", True)]:
                self.problems.append(f"h{host} serves the cluster {cluster} without the precautions")
            self.clusters.add(cluster)

    def judge(self):
        assert self.is_alive(), "the watch has ended early"
        assert not self.problems, self.problems
