"""A real three-member Incus cluster, its containers, and the BMCs that end its members.

`tests/labs/incus-cluster.sh` is the cluster, the example program `bmcs` of apelora-lab are the BMCs.
"""
import contextlib
import http.client
import json
import os
import pathlib
import re
import select
import shutil
import signal
import socket
import string
import subprocess
import tempfile
import time
import urllib.parse

from harness import ROOT, TARGET, equal, eventually

SCRIPT = ROOT / 'tests/labs/incus-cluster.sh'
BMCS = TARGET / 'debug/examples/bmcs'
LXD = 'lxd-5.0'
VERSIONS = ('6.0', '7.0', 'newest', LXD)
MEMBERS = ('m1', 'm2', 'm3')
OFFLINE_THRESHOLD = 11  # s, the lowest that Incus accepts
FENCE_AFTER = 20  # s, the lowest that the worker accepts
LEASE = 12  # s, how long the stand-in for sanlock keeps the lease of a host that is off
PREFIX = 'apelora-incus.'
PROJECT = 'shop'


def unused_network():
    """The third number of a network that no other lab on this machine has, and a socket whose name reserves it while this
    process runs. The last number is of scripts/lab."""
    taken = subprocess.run(['ip', '-4', '-o', 'addr'], capture_output=True, text=True, check=True).stdout
    for number in range(255):
        reserved = socket.socket(socket.AF_UNIX)
        with contextlib.suppress(OSError):
            reserved.bind(f'\0apelora-incus-{number}')
            if f'198.19.{number}.' not in taken:
                return number, reserved
        reserved.close()
    raise AssertionError('255 labs run on this machine')


class Socket(http.client.HTTPConnection):
    """HTTP over a unix socket."""

    def __init__(self, path, timeout):
        super().__init__('incus', timeout=timeout)
        self.path = path

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self.path))


class Refused(Exception):
    """Incus says no."""


class Cluster:
    """The cluster, in a folder of its own. Everything is ended and removed by `end`, whatever has happened."""

    reserved = []
    members = MEMBERS

    def __init__(self, series: str, offline_threshold: int = OFFLINE_THRESHOLD, spares: tuple[str, ...] = ()) -> None:
        self.series = series
        # Spares are off until they `join`.
        self.machines = (*MEMBERS, *spares)
        # A run that was killed leaves a lab that belongs to nobody: the name says whose it is.
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix=f'{PREFIX}{os.getpid()}.', dir='/tmp'))
        network, reserved = unused_network()
        self.reserved.append(reserved)
        letter = string.ascii_lowercase[len(self.reserved) - 1]
        self.environment = dict(
            os.environ, INCUS_LAB_VERSION=series, INCUS_LAB_TAG=f'ap{os.getpid()}{letter}', INCUS_LAB_NET1=f'198.18.{network}',
            INCUS_LAB_NET2=f'198.19.{network}', INCUS_LAB_OFFLINE_THRESHOLD=str(offline_threshold),
            INCUS_LAB_LEASE_SECS=str(LEASE), INCUS_LAB_SPARES=' '.join(spares))
        self.settings, self.hardware = {}, {}
        self.ended = False

    def script(self, *arguments, check=True):
        if self.ended and arguments != ('destroy',):
            raise AssertionError('the lab has been ended')
        with open(self.folder / 'lab.log', 'a', encoding='utf-8') as log:
            done = subprocess.run(['bash', SCRIPT, *arguments[:1], *arguments[1:2], self.folder, *arguments[2:]]
                                  if len(arguments) > 1 else ['bash', SCRIPT, *arguments, self.folder],
                                  env=self.environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log,
                                  text=True, timeout=600, check=False)
        if check and done.returncode:
            log = (self.folder / 'lab.log').read_text(errors='replace')
            raise AssertionError(f'incus-cluster.sh {" ".join(arguments)} ended with {done.returncode}:\n{log[-2000:]}')
        return done.stdout

    def start(self):
        # The BMCs know which hardware their members are; the members get the same.
        bmcs = Bmcs(self, self.folder, self.machines)
        bmcs.end()
        self.hardware = {member: entry['uuid'] for member, entry in bmcs.entries().items()}
        shutil.rmtree(bmcs.folder)
        for member, uuid in self.hardware.items():
            (self.folder / f'{member}.uuid').write_text(f'{uuid}\n')
        self.script('start')
        self.script('image')
        for name, value in re.findall(r"^INCUS_LAB_(\w+)=('[^']*'|\S+)$", self.script('env'), re.M):
            self.settings[name] = value.strip("'")
        config = {f'features.{what}': 'false' for what in ('images', 'profiles', 'storage.volumes', 'networks')}
        self.ask('POST', '/1.0/projects', {'name': PROJECT, 'config': config})
        self.version = self.ask('GET', '/1.0')['environment']['server_version']
        assert self.series == 'newest' or self.version.startswith(self.series.removeprefix('lxd-')), f'{self.series} was asked for, and {self.version} runs'
        self.has_its_hardware()

    def has_its_hardware(self):
        """Each member reports the hardware UUID that its BMC reports, also after it was switched off and on."""
        eventually(lambda: all(map(self.is_reached_by_all, self.members)), 90, 'the members pass requests on to each other')
        told = {member: self.ask('GET', f'/1.0/resources?target={member}')['system']['uuid'] for member in self.members}
        equal(told, {member: self.hardware[member] for member in self.members}, 'the hardware UUIDs that the members report')

    def join(self, spare: str) -> None:
        """Switches a spare server on and makes it a member."""
        self.script('join', spare, self.members[0])
        self.members = (*self.members, spare)
        eventually(self.all_online, 120, f'all members list {spare} as Online')
        self.has_its_hardware()

    def remove(self, member: str) -> None:
        """What `incus cluster remove --force` does."""
        self.members = tuple(other for other in self.members if other != member)
        self.ask('DELETE', f'/1.0/cluster/members/{member}?force=1', limit=120)

    def power_off_command(self) -> str:
        """A shell command that cuts the power of the member "$1"."""
        return f'bash "{SCRIPT}" poweroff "$1" "{self.folder}"'

    def end(self):
        self.ended = True
        self.script('destroy', check=False)
        shutil.rmtree(self.folder, ignore_errors=True)

    # The API, over the socket of a member that answers.

    def ask(self, method, path, body=None, member=None, limit=40):
        """The metadata of the answer; of an operation when it has ended."""
        envelope = self.raw(method, path, body, member, limit)
        if envelope['type'] == 'async':
            envelope = self.wait(envelope['operation'].partition('?')[0], member or self.answering)
            # Since 6.0.5, a failed operation is no error of the request that waits for it.
            if envelope['type'] == 'sync' and envelope['metadata']['err']:
                raise Refused(f'{method} {path}: {envelope["metadata"]["err"]}')
        if envelope['type'] == 'error':
            raise Refused(f'{method} {path}: {envelope["error_code"]} {envelope["error"]}')
        return envelope['metadata']

    def wait(self, operation, member):
        """The operation when it has ended. A member whose neighbour has just come back may refuse for some seconds to ask it;
        what the operation does goes on meanwhile, and the neighbour itself knows."""
        envelope = self.raw('GET', f'{operation}/wait?timeout=60', None, member, 70)
        for other in self.members:
            if envelope['type'] != 'error' or "isn't ready yet" not in envelope['error']:
                break
            envelope = self.raw('GET', f'{operation}/wait?timeout=60', None, other, 70)
        return envelope

    def raw(self, method, path, body, member, limit):
        problem = None
        for name in [member] if member else self.members:
            connection = Socket(self.folder / name / 'unix.socket', limit)
            try:
                connection.request(method, path, None if body is None else json.dumps(body))
                self.answering = name
                return json.loads(connection.getresponse().read())
            except OSError as why:
                problem = why
            finally:
                connection.close()
        raise Refused(f'{method} {path}: nobody answers: {problem}')

    def statuses(self, member=None, limit=3):
        """What the members are listed as; None when nobody says so."""
        try:
            listed = self.ask('GET', '/1.0/cluster/members?recursion=1', member=member, limit=limit)
        except (Refused, OSError, ValueError):
            return None
        return {one['server_name']: one['status'] for one in listed}

    def leader(self):
        listed = self.ask('GET', '/1.0/cluster/members?recursion=1')
        return next(one['server_name'] for one in listed if 'database-leader' in one['roles'])

    def all_online(self):
        """Every member says that every member is Online."""
        wanted = dict.fromkeys(self.members, 'Online')
        return all(self.statuses(member) == wanted for member in self.members)

    def is_ready(self, member):
        """A daemon answers before it has finished its start; instances are refused until then."""
        try:
            return self.raw('GET', '/internal/ready', None, member, 10)['type'] == 'sync'
        except (Refused, OSError, ValueError):
            return False

    def is_reached_by_all(self, member: str) -> bool:
        """For some seconds after a member has started, the others refuse to pass requests on to it."""
        path = f'/1.0/resources?target={member}' if self.series == LXD else f'/1.0/cluster/members/{member}/state'
        try:
            return all(self.raw('GET', path, None, asked, 10)['type'] == 'sync' for asked in self.members)
        except Refused:  # Incus holds a forwarded request until it has connected to the member.
            return False

    def lease(self, seconds):
        """How long the storage keeps the lease of a host that is off, from now on; None: until it boots."""
        (self.folder / 'san/lease').write_text(str(seconds or 86400))

    def add_api_extensions(self, member: str, count: int) -> None:
        """Makes a member look updated: the cluster lists members with fewer API extensions as Blocked."""
        query = f"UPDATE nodes SET api_extensions = api_extensions + {count} WHERE name = '{member}'"
        self.ask('POST', '/internal/sql', {'database': 'global', 'query': query})

    def refuses_connections(self, member: str) -> bool:
        """Whether the member's kernel rejects a connection to the address that clients use."""
        address = urllib.parse.urlsplit(self.settings[member.upper()])
        try:
            socket.create_connection((address.hostname, address.port), timeout=2).close()
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
        return False

    def restricted_certificate(self):
        """A client certificate that may use two projects and nothing else: (certificate, key)."""
        certificate, key = self.folder / 'restricted.crt', self.folder / 'restricted.key'
        if not certificate.exists():
            subprocess.run(['openssl', 'req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-384', '-nodes',
                            '-days', '30', '-subj', '/CN=worker', '-keyout', key, '-out', certificate],
                           check=True, capture_output=True)
            body = ''.join(certificate.read_text().splitlines()[1:-1])
            self.ask('POST', '/1.0/certificates', {'name': 'worker', 'type': 'client', 'restricted': True,
                                                   'projects': ['default', PROJECT], 'certificate': body})
        return certificate, key

    def update_certificate(self) -> None:
        """Gives the cluster a new certificate, as `incus cluster update-certificate` does. The old one's file stays."""
        folder = pathlib.Path(tempfile.mkdtemp(dir=self.folder))
        certificate, key = folder / 'cluster.crt', folder / 'cluster.key'
        subprocess.run(['openssl', 'req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-384', '-nodes',
                        '-days', '30', '-subj', '/CN=cluster', '-addext', 'subjectAltName=DNS:cluster.test',
                        '-keyout', key, '-out', certificate], check=True, capture_output=True)
        self.ask('PUT', '/1.0/cluster/certificate',
                 {'cluster_certificate': certificate.read_text(), 'cluster_certificate_key': key.read_text()})
        self.settings['SERVER_CERT'] = str(certificate)

    # Placement rules

    def set_scriptlet(self, source: str) -> None:
        """Sets the placement scriptlet; an empty one removes it."""
        self.ask('PATCH', '/1.0', {'config': {'instances.placement.scriptlet': source}})

    def set_scheduler(self, member: str, mode: str) -> None:
        """Sets `scheduler.instance` of a member; an empty mode is the default."""
        path = f'/1.0/cluster/members/{member}'
        self.ask('PUT', path, {**self.ask('GET', path), 'config': {'scheduler.instance': mode} if mode else {}})

    def remove_placement_rules(self) -> None:
        if self.series != LXD:
            self.set_scriptlet('')
        for member in self.ask('GET', '/1.0/cluster/members?recursion=1'):
            if member['config']:
                self.set_scheduler(member['server_name'], '')
        for path in self.ask('GET', '/1.0/cluster/groups'):
            if not path.endswith('/default'):
                self.ask('PUT', path, {'members': []})
                self.ask('DELETE', path)

    # Instances

    def make(self, name, member, project='default', pool='shared', run=True, group=None, ephemeral=False, **config):
        """A container that counts in its own volume and tells every number to the witness. With `group`, Incus chooses its
        member from that cluster group.

        Its member itself is asked: the others refuse for some seconds to pass anything on to one that has just come back."""
        config = {key.replace('_', '.'): value for key, value in config.items()}
        target = f'@{group}' if group else member
        self.ask('POST', f'/1.0/instances?project={project}&target={target}', {
            'name': name, 'type': 'container', 'ephemeral': ephemeral, 'source': {'type': 'image', 'alias': 'tiny'},
            'config': {'raw.lxc': self.settings['WITNESS'], **config},
            'devices': {'root': {'type': 'disk', 'path': '/', 'pool': pool}}}, member=member)
        instance = Instance(self, project, name)
        if run:
            instance.start(member)
            instance.counts()
        return instance

    def recover(self):
        """The next scenario begins with a cluster that is well and empty, and with servers that run nothing unseen. A member
        that has just come back refuses this or that for a while: then all of it again."""
        self.lease(LEASE)
        until = time.monotonic() + 240
        while True:
            try:
                return self.make_well()
            except (Refused, OSError, ValueError) as why:
                if time.monotonic() > until:
                    raise
                print(f'# once more to a cluster that is well: {why}', flush=True)
                if 'locked by other host' in str(why):
                    # A lease that was left behind ends with the next boot of its host.
                    for member in self.members:
                        self.script('poweroff', member)
                time.sleep(1)

    def make_well(self):
        self.heal_all()
        listed = {(one['location'], instance_title(one['project'], one['name']))
                  for one in self.ask('GET', '/1.0/instances?recursion=1&all-projects=true')}
        unseen = {member for member, title in self.running() - listed}
        if unseen:
            for member in unseen:
                self.script('poweroff', member)
            self.heal_all()
        self.clear()
        self.remove_placement_rules()

    def heal_all(self):
        for member in self.members:
            self.script('heal', member)
        eventually(lambda: all(self.statuses(member) and self.is_ready(member) for member in self.members), 120,
                   'every member answers again')
        for member, status in eventually(self.statuses, 30, 'the members are listed').items():
            if status == 'Evacuated':
                self.ask('POST', f'/1.0/cluster/members/{member}/state', {'action': 'restore'}, member=member, limit=90)
        try:
            eventually(self.all_online, 120, 'the cluster is well again')
        except AssertionError as timeout:
            raise AssertionError(f'{timeout}; the members list {[self.statuses(member) for member in self.members]}') from None
        self.has_its_hardware()

    def clear(self):
        """Deletes every instance."""
        for one in self.ask('GET', '/1.0/instances?recursion=1&all-projects=true'):
            path = f'/1.0/instances/{one["name"]}'
            member = one['location']
            if one['status'] != 'Stopped':
                self.ask('PUT', f'{path}/state?project={one["project"]}', {'action': 'stop', 'force': True}, member=member)
                if one['ephemeral']:
                    continue
            self.ask('DELETE', f'{path}?project={one["project"]}', member=member)

    def running(self):
        """The truth: (member, project_name) of every container whose monitor process is there, whatever the API says."""
        found = set()
        monitor = re.compile(rf'\[lxc monitor\] {re.escape(str(self.folder))}/(m\d)/containers (\S+)')
        for entry in os.listdir('/proc'):
            if entry.isdigit():
                with contextlib.suppress(OSError), open(f'/proc/{entry}/cmdline', 'rb', buffering=0) as cmdline:
                    seen = monitor.fullmatch(cmdline.read(512).rstrip(b'\0 ').decode(errors='replace'))
                    if seen:
                        found.add(seen.groups())
        return found


def clean_up():
    """Removes the labs of runs that were killed."""
    for folder in pathlib.Path('/tmp').glob(f'{PREFIX}*'):
        try:
            owner = int(folder.name.split('.')[1])
            pathlib.Path(f'/proc/{owner}').stat()
        except FileNotFoundError:
            subprocess.run(['bash', SCRIPT, 'destroy', folder], stdin=subprocess.DEVNULL, check=False, timeout=120)
            shutil.rmtree(folder, ignore_errors=True)
        except (OSError, ValueError):
            pass


def end_at(clusters, *signals):
    """However it is ended, the labs end with it, and what this process has started."""
    def end(number, _frame):
        # The scenarios go on meanwhile: they must not start anything again.
        for cluster in clusters:
            cluster.ended = True
        children = subprocess.run(['pgrep', '-P', str(os.getpid())], capture_output=True, text=True, check=False)
        for child in children.stdout.split():
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(child), signal.SIGKILL)
        for cluster in clusters:
            cluster.end()
        os._exit(128 + number)
    for one in signals:
        signal.signal(one, end)


def instance_title(project, name):
    """What the container is called outside of Incus."""
    return name if project == 'default' else f'{project}_{name}'


class Instance:
    """One container of the cluster."""

    def __init__(self, cluster, project, name):
        self.cluster, self.project, self.name = cluster, project, name
        self.witness = cluster.folder / 'witness' / name

    def __repr__(self):
        return f'{self.project}/{self.name}'

    def start(self, member=None):
        path = f'/1.0/instances/{self.name}/state?project={self.project}'
        self.cluster.ask('PUT', path, {'action': 'start'}, member=member)

    def stop(self):
        path = f'/1.0/instances/{self.name}/state?project={self.project}'
        self.cluster.ask('PUT', path, {'action': 'stop', 'force': True})

    def move(self, member):
        """Moves it to this member, where it starts. Nobody asks where it runs."""
        path = f'/1.0/instances/{self.name}?project={self.project}&target={member}'
        self.cluster.ask('POST', path, {'migration': True}, member=member)
        self.start(member)

    def listed(self):
        for one in self.cluster.ask('GET', '/1.0/instances?recursion=1&all-projects=true'):
            if (one['project'], one['name']) == (self.project, self.name):
                return one['location'], one['status']
        return None

    def lines(self):
        try:
            return self.witness.read_text().splitlines()
        except FileNotFoundError:
            return []

    def counts(self, starts=1, seconds=30):
        """Waits until it counts, in so many-th start of it."""
        def does():
            runs = lives(self.lines())
            return len(runs) >= starts and len(runs[-1].numbers) > 1
        eventually(does, seconds, f'{self} counts')

    def where(self):
        """The members that it really runs on."""
        title = instance_title(self.project, self.name)
        return sorted(member for member, running in self.cluster.running() if running == title)


class Life:
    """One start of one container."""

    def __init__(self, start, member):
        self.start, self.member, self.numbers, self.times = start, member, [], []


def lives(lines):
    """The starts in the order in which they are witnessed; a start that goes on after another one began is there twice."""
    found = []
    for line in lines:
        start, member, number, at = line.split()
        if not found or found[-1].start != start:
            found.append(Life(start, member))
        if number == 'failed':
            raise AssertionError(f'a write to its own storage failed on {member}')
        found[-1].numbers.append(int(number))
        found[-1].times.append(float(at))
    return found


def ran_once(lines):
    """What is wrong with a witness' account: nothing, if one start followed the other and each went on from what the one
    before had stored."""
    try:
        runs = lives(lines)
    except (AssertionError, ValueError) as why:
        return [str(why)]
    wrong = []
    starts = [run.start for run in runs]
    for start in sorted({start for start in starts if starts.count(start) > 1}):
        on = sorted({run.member for run in runs})
        wrong.append(f'start {start[:8]} wrote after another one had begun: it ran twice at once, on {", ".join(on)}')
    for before, run in zip([None, *runs], runs):
        first = before.numbers[-1] if before else 0
        # The last number before the end may have been stored and not told.
        if run.numbers[0] not in (first + 1, first + 2):
            wrong.append(f'start {run.start[:8]} on {run.member} began with {run.numbers[0]} after {first}')
        if run.numbers != list(range(run.numbers[0], run.numbers[0] + len(run.numbers))):
            wrong.append(f'start {run.start[:8]} on {run.member} lost count')
    times = [at for run in runs for at in run.times]
    if times != sorted(times):
        wrong.append('it was told in another order than it happened')
    return wrong


class Bmcs:
    """The BMCs of the members. What they switch off is ended by the lab; they read Off after that."""

    def __init__(self, cluster, folder, members=MEMBERS):
        self.folder = pathlib.Path(folder) / 'bmcs'
        self.folder.mkdir()
        self.ended = self.folder / 'ended'
        hook = self.folder / 'hook'
        hook.write_text(f'#!/bin/sh\nrm "{self.folder}/spare-$1" 2>/dev/null && exit\n'
                        f'{cluster.power_off_command()} &&\n'
                        f'  echo "$1 $(date +%s.%N)" >>"{self.ended}"\n')
        hook.chmod(0o700)
        with open(self.folder / 'log', 'ab') as log:
            self.process = subprocess.Popen([BMCS, self.folder, hook, *members], text=True, stdin=subprocess.PIPE,
                                            stdout=subprocess.PIPE, stderr=log)
        self.map = self.answer().removeprefix('ready ')

    def answer(self):
        ready, _, _ = select.select([self.process.stdout], [], [], 30)
        line = self.process.stdout.readline().rstrip('\n') if ready else ''
        if not line or line.startswith('error'):
            raise AssertionError(f'bmcs: {line or "no answer"}; see {self.folder / "log"}')
        return line

    def tell(self, line):
        self.process.stdin.write(line + '\n')
        self.process.stdin.flush()
        return self.answer()

    def asked(self):
        """How often each BMC was asked for a power-off."""
        found = re.findall(r'(\S+)=\S*?,asked:(\d+)', self.tell('status'))
        return {member: int(count) for member, count in found}

    def reads_off(self, member):
        """From now on this BMC reads Off although the member runs, until it is asked for a power-off: that one is real."""
        self.lie_once(member)
        self.tell(f'lose {member}')
        eventually(lambda: f'{member}=off,asked' in self.tell('status'), 30, f'the BMC of {member} reads Off')

    def switch_on(self, member: str) -> None:
        """Switches the BMC on, once every power-off that it has taken is carried out."""
        eventually(lambda: not re.search(rf'\b{member}=\w+,ending', self.tell('status')), 60, f'{member} is ended')
        self.tell(f'on {member}')

    def lie_once(self, member: str) -> None:
        """This BMC answers its next power-off and reads Off from then on, but the member keeps running."""
        (self.folder / f'spare-{member}').touch()

    def entries(self):
        """The members of the BMC map."""
        return json.loads(pathlib.Path(self.map).read_text())['members']

    def exchange(self, one, other):
        """Exchanges the entries of two members in the BMC map as a whole; a second time, it is right again."""
        entries = self.entries()
        entries[one], entries[other] = entries[other], entries[one]
        new = self.folder / 'new-map'
        new.write_text(json.dumps({'members': entries}))
        new.replace(self.map)

    def secrets(self):
        return dict(line.split('=', 1) for line in (self.folder / 'secrets.env').read_text().split())

    def end(self):
        self.process.stdin.close()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        self.process.stdout.close()
