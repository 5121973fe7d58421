"""Three hosts with a shared database (tests/labs/three-hosts.sh), a simulated cluster whose members they are, and what
watches them: clients on every host, and the leader lease."""
import contextlib
import ctypes
import http.client
import itertools
import json
import os
import pathlib
import random
import re
import shutil
import socket
import subprocess
import tempfile
import threading
import time

import pymysql

from harness import APELORA, ROOT, TARGET, Api, clean_environment, eventually
from load import OwnNode, Unavailable, Worker

SCRIPT = ROOT / 'tests/labs/three-hosts.sh'
HOSTS = (1, 2, 3)
PORT = 6385
LIBC = ctypes.CDLL(None, use_errno=True)
# What a request may take at most, with what a busy machine adds.
ANSWER_SECONDS = 6
# Between two changes of a client.
PAUSE = 0.05


def poll(check, seconds, what):
    """Like `eventually`, with longer pauses: frequent checks would take processor time from the hosts."""
    return eventually(lambda: check() or time.sleep(0.2), seconds, what)


class NoDatabase(Exception):
    """The database of a host is not running, or refused the query."""


class Lab:
    """Three hosts that share a Galera cluster. `end` stops and removes everything, and keeps the logs under `name`."""
    # The hosts that run a worker.
    workers = HOSTS
    # Whether a refused change must be answered within ANSWER_SECONDS.
    limits_refusals = True

    def __init__(self, name):
        self.name = name
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix='apelora-hosts-', dir='/tmp'))
        self.folder.chmod(0o711)  # the database's user has to get there
        self.tag = f'a{os.getpid()}h'
        self.net = f'198.18.{100 + os.getpid() % 100}'
        self.environment = clean_environment(HOSTS_DIR=str(self.folder / 'hosts'), HOSTS_TAG=self.tag, HOSTS_NET=self.net)
        self.log = open(self.folder / 'lab.log', 'a', encoding='utf-8')  # pylint: disable=consider-using-with
        self.site, self.is_formed, self.without_power = None, False, set()
        self.is_ending = False

    def run(self, *words, code=0, limit=150):
        """A command of the lab; what it printed. `code` None accepts any exit code."""
        # An interrupted case must not start a host again.
        assert not self.is_ending or threading.current_thread() is threading.main_thread(), 'the lab is being removed'
        done = subprocess.run(['bash', SCRIPT, *map(str, words)], env=self.environment, stdin=subprocess.DEVNULL,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=limit, check=False)
        self.log.write(f'{time.time():.1f} {words} {done.returncode}\n{done.stdout}')
        self.log.flush()
        if code is not None and done.returncode != code:
            raise AssertionError(f'{words} ended with {done.returncode}:\n{done.stdout[-2000:]}')
        return done.stdout

    def on(self, host, *words, **options):
        return self.run('in', host, *words, **options)

    def sql(self, host, statement):
        """Runs a statement on the host's own copy of the data, even without a majority. Returns the rows."""
        # TLS is off because loading the system's certificates takes 30 ms of processor time for each connection.
        try:
            with pymysql.connect(unix_socket=str(self.files(host) / 'run/mysqld/mysqld.sock'), user='root', database='apelora',
                                 init_command='SET SESSION wsrep_sync_wait = 0', autocommit=True, read_timeout=20,
                                 ssl_disabled=True) as database:
                cursor = database.cursor()
                cursor.execute(statement)
                return list(cursor.fetchall())
        except pymysql.Error as error:
            raise NoDatabase(f'h{host}: {error}') from error

    def databases(self):
        """The hosts whose database must have every acknowledged change."""
        return [host for host in HOSTS if host not in self.without_power]

    def readers(self):
        """The hosts whose server never answers with outdated nodes, even if the host is cut off."""
        return HOSTS

    def may_fail(self, host):
        """Whether this is a suitable host for the next failure of the leader."""
        return host in self.workers

    def fail_over(self):
        """Makes the database usable after a host has failed. Galera needs no help."""

    def rejoin(self, host):
        """Reconnects the database of a host that has returned. Galera needs no help."""

    def address(self, host):
        return f'{self.net}.1{host}'

    def start(self):
        """Three bare hosts, and a cluster that has them as members."""
        self.run('make', len(HOSTS), APELORA)
        # pylint: disable=consider-using-with
        self.site = subprocess.Popen(
            ['ip', 'netns', 'exec', f'{self.tag}0', TARGET / 'debug/examples/site', f'{self.net}.1', self.folder / 'site',
             *(f'h{host}' for host in HOSTS)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.log, text=True)
        assert self.site.stdout.readline() == 'ready\n', 'the simulated cluster did not start'

    def form(self):
        """Starts the servers and workers on the database that `create_database` has set up."""
        for host in HOSTS:
            self.on(host, 'systemctl', 'enable', '--now', 'apelora-server')
        for host in self.workers:
            self.configure_worker(host)
            self.on(host, 'systemctl', 'enable', '--now', 'apelora-worker')
        self.healthy()
        self.is_formed = True

    def create_database(self):
        """The steps that `apelora setup` takes for the database."""
        addresses = [self.address(host) for host in HOSTS]
        certificate = 'etc/mysql/apelora.pem'
        for host in HOSTS:
            if host == 1:
                self.on(host, 'apelora-galera', 'create-cluster', *addresses)
            else:
                subprocess.run(['cp', '-p', self.files(1) / certificate, self.files(host) / certificate], check=True)
                self.on(host, 'apelora-galera', 'join-cluster')

    def files(self, host):
        return self.folder / 'hosts' / f'h{host}'

    def configure_worker(self, host):
        """The worker's files, where its user can read them."""
        own = self.files(host) / 'etc/apelora/site'
        subprocess.run(['cp', '-r', self.folder / 'site', own], check=True)
        subprocess.run(['chmod', '-R', 'a+rX', own], check=True)
        moved = str(self.folder / 'site'), '/etc/apelora/site'
        for name in ('worker.env', 'bmc-map.json'):
            (own / name).write_text((own / name).read_text().replace(*moved))
        with open(self.files(host) / 'etc/apelora/worker.env', 'a', encoding='utf-8') as settings:
            settings.write((own / 'worker.env').read_text())
            settings.write(f'APELORA_HOST=h{host}\nAPELORA_BMC_FENCE_AFTER_SECS=20\nAPELORA_LOG_FORMAT=json\n')

    def is_healthy(self, host):
        return self.on(host, 'apelora-galera', 'status', code=None, limit=30).startswith('healthy')

    def is_ready(self, host):
        """Whether its server answers, too."""
        with contextlib.closing(self.api(host)) as api, contextlib.suppress(OSError, http.client.HTTPException):
            return api('GET', '/readyz').status == 200
        return False

    def healthy(self, seconds=120):
        """Waits until all three databases are connected and their servers are ready; how long that took."""
        began = time.monotonic()
        try:
            poll(lambda: all(map(self.is_ready, HOSTS)) and all(map(self.is_healthy, HOSTS)), seconds, 'all three hosts healthy')
        except AssertionError as error:
            raise AssertionError('\n'.join([str(error), *map(self.describe, HOSTS)])) from None
        return time.monotonic() - began

    def describe(self, host):
        """The host's state and its last database errors, for the message of a failed test."""
        errors = re.findall(r'.*\[ERROR\].*', self.service_log(host, 'mariadb'))
        return '\n  '.join([f'h{host}: ready {self.is_ready(host)}, healthy {self.is_healthy(host)}', *errors[-3:]])

    def service_log(self, host, service):
        file = self.files(host) / 'log' / service
        return file.read_text(errors='replace') if file.exists() else ''

    def tell(self, line):
        self.site.stdin.write(f'{line}\n')
        self.site.stdin.flush()
        answer = self.site.stdout.readline().strip()
        assert not answer.startswith('error') and answer, f'{line}: {answer}'
        return answer

    def truth(self):
        return json.loads(self.tell('truth'))

    def power_off(self, *hosts):
        for host in hosts:
            self.tell(f'lose h{host}')
        self.run('off', *hosts)
        self.without_power.update(hosts)

    def power_on(self, *hosts):
        self.run('on', *hosts)
        self.without_power.difference_update(hosts)
        for host in hosts:
            self.tell(f'heal h{host}')

    def namespace(self, host):
        return f'/run/netns/{self.tag}{host}'

    def api(self, host):
        return HostApi(self.namespace(host), 30)

    def end(self):
        self.is_ending = True
        if self.site:
            self.site.kill()
            self.site.wait()
        self.keep_logs()
        self.run('remove', code=None)
        self.log.close()
        shutil.rmtree(self.folder)

    def keep_logs(self):
        """For somebody who looks for the cause of a failure: .work/three-servers/."""
        kept = ROOT / '.work/three-servers' / self.name
        shutil.rmtree(kept, ignore_errors=True)
        kept.mkdir(parents=True)
        shutil.copy(self.folder / 'lab.log', kept)
        for host in HOSTS:
            if self.files(host).exists():
                shutil.copytree(self.files(host) / 'log', kept / f'h{host}')


class HostApi(Api):
    """A client on a host: it reaches the server there by loopback."""

    def __init__(self, namespace, timeout):
        super().__init__(PORT, timeout=timeout)
        self.namespace = namespace

    def __call__(self, *arguments, **options):
        if self.connection is None:
            self.connection = http.client.HTTPConnection('127.0.0.1', self.port, timeout=self.timeout)
            self.connection._create_connection = self.connect  # pylint: disable=protected-access
        return super().__call__(*arguments, **options)

    def connect(self, address, timeout, _source):
        """A socket belongs to the network in which it was made, whatever the thread does afterwards."""
        with open('/proc/thread-self/ns/net', 'rb') as here, open(self.namespace, 'rb') as there:
            enter(there)
            try:
                return socket.create_connection(address, timeout)
            finally:
                enter(here)


def enter(namespace):
    if LIBC.setns(namespace.fileno(), 0):
        raise OSError(ctypes.get_errno(), 'setns')


class Client(Worker):
    """Changes its own nodes through the servers of all hosts, whatever fails."""

    def __init__(self, lab, apis, name):
        super().__init__(name, [], [OwnNode(f'{name}-{n}') for n in range(3)], 'three', rides_out_503=True)
        self.lab, self.apis, self.broken = lab, apis, 0

    def change(self, node, api):
        # A host that comes back has to catch up, and all hosts share the processors of this machine.
        self.stopping.wait(PAUSE)
        try:
            super().change(node, api)
        except (OSError, http.client.HTTPException):
            # This host is gone: the others know what became of the change.
            self.broken += 1
            api.close()
            self.wait_and_verify(node, api)

    def wait_and_verify(self, node, api):
        """Reads the node as soon as one of the servers can."""
        while not self.stopping.is_set():
            apis = [self.apis[HOSTS.index(host)] for host in self.lab.readers()]
            for other in random.sample(apis, len(apis)):
                try:
                    node.verify(other)
                    return
                except Unavailable:
                    pass
                except (OSError, http.client.HTTPException):
                    other.close()
            time.sleep(0.1)


class RecordingApi(HostApi):
    """Records the duration and status of each change, and the reason of each acknowledged one."""

    def __init__(self, namespace, times, reasons):
        super().__init__(namespace, 30)
        self.times, self.reasons = times, reasons

    def __call__(self, method, path, body=None, version=None):
        began = time.monotonic()
        answer = super().__call__(method, path, body, version)
        if method != 'GET':
            self.times.append((time.monotonic() - began, answer.status))
        if answer.status < 300 and body and 'reason' in body:
            self.reasons.append(body['reason'])
        return answer


class Load:
    """Clients on all hosts, for as long as the block lasts."""
    loads = itertools.count()

    def __init__(self, lab, clients=3):
        self.lab, self.times, self.reasons = lab, [], []
        self.name = f'load{next(self.loads)}'
        self.clients = [Client(lab, [RecordingApi(lab.namespace(host), self.times, self.reasons) for host in HOSTS],
                               f'{self.name}-{number}') for number in range(clients)]

    def __enter__(self):
        for client in self.clients:
            client.start()
        return self

    def __exit__(self, failure, *_):
        for client in self.clients:
            client.stopping.set()
        for client in self.clients:
            client.join(60)
        if failure is None:
            self.judge()

    def judge(self):
        """Every acknowledged change is there, read through each server."""
        for client in self.clients:
            if client.failure:
                raise client.failure
            for host in set(HOSTS) - self.lab.without_power:
                for node in client.nodes:
                    node.verify(self.lab.api(host))
        for host in self.lab.databases():
            self.judge_audit_trail(host)
        refused = max((seconds for seconds, status in self.times if status == 503), default=0)
        assert refused < ANSWER_SECONDS or not self.lab.limits_refusals, f'a refused change was answered after {refused:.1f} s'

    def judge_audit_trail(self, host):
        """Finds lost changes that a later change of the same node would hide. Each reason is a random text."""
        rows = self.lab.sql(host, f"SELECT evidence FROM apelora_audit WHERE node_name LIKE '{self.name}-%' "
                                  "AND action IN ('maintenance.asserted', 'maintenance.amended')")
        stored = {reason for [evidence] in rows for reason in re.findall(r'load[\d-]+ \d+', evidence)}
        lost = set(self.reasons) - stored
        assert not lost, f'h{host} lacks {len(lost)} acknowledged changes, such as {min(lost)}'

    def __str__(self):
        acknowledged, refused, broken = (sum(getattr(c, what) for c in self.clients) for what in ('acknowledged', 'refused', 'broken'))
        slowest = max((seconds for seconds, _ in self.times), default=0)
        return (f'{acknowledged} changes acknowledged, {refused} refused, {broken} connections broken, slowest answer '
                f'{slowest:.1f} s')


class Leases(threading.Thread):
    """Watches the leader lease on every host: an epoch belongs to one worker, and never comes back."""

    def __init__(self, lab):
        super().__init__(daemon=True)
        self.lab, self.stopping = lab, threading.Event()
        self.holders, self.since, self.problems = {}, {}, []
        self.epoch, self.host = 0, None

    def run(self):
        while not self.stopping.is_set():
            for host in self.lab.databases():
                with contextlib.suppress(NoDatabase):
                    for row in self.lab.sql(host, 'SELECT epoch, holder, host FROM apelora_leader_lease'):
                        self.see(*row)
            time.sleep(0.2)

    def see(self, epoch, holder, name):
        if holder is None:
            return
        if self.holders.setdefault(epoch, holder) != holder:
            self.problems.append(f'epoch {epoch} belongs to {self.holders[epoch]} and {holder}')
        self.since.setdefault(epoch, time.monotonic())
        if epoch > self.epoch:
            self.epoch, self.host = epoch, int(name.removeprefix('h'))

    def next(self, epoch, seconds=60):
        """Waits for a leader after that epoch; when it was first seen."""
        eventually(lambda: self.epoch > epoch, seconds, f'a leader after epoch {epoch}')
        return self.since[self.epoch]

    def end(self):
        assert self.is_alive(), 'the watch of the lease ended early'
        self.stopping.set()
        self.join(60)
        assert not self.problems, self.problems
