"""Three hosts that look after each other, with what can fail: docs/three-servers.md. The scenarios are:

  short | long      the two forms of the suite, on Galera
  changes           only the cases in which hosts leave and join
  galera ROUNDS     the leading host loses its power
  single ROUNDS     the same with one MariaDB, on a host that does not fail
  postgres ROUNDS   the host with the leader and the PostgreSQL primary is cut off or loses its power, in turn
  random MINUTES    random faults under load, on Galera
"""
import collections
import concurrent.futures
import contextlib
import gzip
import itertools
import json
import os
import random
import re
import statistics
import time

from database import three_changes
from harness import equal, eventually
from three_databases import PostgresLab, SingleDatabaseLab
from three_hosts import ANSWER_SECONDS, HOSTS, Lab, Leases, Load, NoDatabase, poll

LABS = {'short': Lab, 'long': Lab, 'changes': Lab, 'galera': Lab, 'random': Lab, 'single': SingleDatabaseLab, 'postgres': PostgresLab}
RANDOM_FAULTS = ('power', 'cut', 'in', 'out', 'pair', 'two', 'database', 'killed', 'frozen', 'worker', 'donor')
# One in this many random faults lasts until the member is switched off.
LONG_FAULT_EVERY = 15
LAB = None


def bare_hosts():
    LAB.start()
    began = time.monotonic()
    LAB.create_database()
    # Count before the workers start: the leader soon gives each member a node.
    for host in LAB.databases():
        equal(LAB.sql(host, 'SELECT count(*) FROM nodes'), [(0,)])
    LAB.form()
    print(f'# healthy {time.monotonic() - began:.0f} s after the first command')


def no_stranger():
    """Without the cluster's certificate nobody gets into its traffic."""
    told = LAB.run('outside', 'timeout', '5', 'openssl', 's_client', '-ign_eof', '-connect', f'{LAB.address(1)}:4567', code=None)
    assert 'certificate required' in told or 'handshake failure' in told, told[-500:]
    assert 'peer did not return a certificate' in LAB.service_log(1, 'mariadb')


def backup():
    """The command of the daily timer succeeds, and writes a complete and private dump."""
    LAB.on(2, 'apelora-galera', 'backup')
    [file] = (LAB.files(2) / 'backups/apelora').iterdir()
    assert [path.stat().st_mode & 0o777 for path in (file.parent, file)] == [0o700, 0o600]
    dump = gzip.decompress(file.read_bytes()).decode()
    assert 'CREATE TABLE `apelora_audit`' in dump and 'Dump completed' in dump, dump[-500:]
    # The newest names are from a wrong clock. The others are what a person has put there.
    in_turn = [file.with_name(f'apelora-209901{day}T000000Z.sql.gz') for day in range(10, 24)]
    foreign = [file.with_name('apelora-2019-keep.sql.gz'), file.parent / '2019' / file.name, file.parent / 's3' / file.name]
    for path in in_turn + foreign:
        path.parent.mkdir(exist_ok=True)
        path.touch()
    abandoned = file.rename(f'{file}.1.part')
    os.utime(abandoned, (0, 0))
    LAB.on(2, 'apelora-galera', 'backup')
    assert not abandoned.exists()
    [new] = set(file.parent.rglob('*.gz')) - {*in_turn, *foreign}
    assert new.stat().st_size and [path for path in in_turn + foreign if not path.exists()] == in_turn[:1]


def restore():
    """`db restore` refuses what it must, keeps what it replaces, and reaches every host."""
    def create(name):
        LAB.api(1).must(201, 'POST', '/v1/nodes', {'driver': 'fake-hardware', 'name': name})

    def db(*words, **options):
        # The host's own installation must count.
        return LAB.on(1, 'env', '-u', 'APELORA_CONFIG', 'apelora', 'db', *words, **options)

    def names():
        return [LAB.sql(host, "SELECT name FROM nodes WHERE name LIKE '%-backup' ORDER BY name") for host in HOSTS]

    def services(verb):
        for host in HOSTS:
            LAB.on(host, 'systemctl', verb, 'apelora-server')
            LAB.on(host, 'systemctl', verb, 'apelora-worker')

    create('before-backup')
    file = json.loads(db('backup', '--format', 'json'))['file']
    create('after-backup')
    assert 'leads; on every host' in db('restore', file, code=1)
    services('stop')
    for size in (0, 2000):
        LAB.on(1, 'sh', '-c', f'head -c {size} {file} >{file}.cut')
        poll(lambda: 'empty, damaged' in db('restore', f'{file}.cut', code=1), 60, 'a refusal')
    LAB.on(1, 'truncate', '--size=1T', f'{file}.image')
    assert 'empty, damaged' in db('restore', f'{file}.image', code=1)
    LAB.on(1, 'rm', f'{file}.image')
    kept = re.search(r'kept as (\S+)\.', db('restore', file))[1]
    poll(lambda: names() == [[('before-backup',)]] * len(HOSTS), 30, 'every host has the backup')
    db('restore', kept)
    poll(lambda: names() == [[('after-backup',), ('before-backup',)]] * len(HOSTS), 30, 'every host has the kept data')
    equal(LAB.sql(1, "SHOW DATABASES LIKE 'apelora%'"), [('apelora',)])
    services('start')
    LAB.healthy()
    LAB.api(3).must(202, 'PUT', '/v1/nodes/after-backup/maintenance', {'reason': 'on another host'})
    [(restored,)] = LAB.sql(3, "SELECT seq FROM apelora_audit WHERE action = 'database.restored'")
    [(held,)] = LAB.sql(3, "SELECT seq FROM apelora_audit WHERE node_name = 'after-backup'")
    assert held > restored > 10**12, (restored, held)
    equal(LAB.sql(3, 'SELECT enabled FROM apelora_leader_lease'), [(0,)])
    LAB.api(1).must(200, 'POST', '/apelora/v1/enable', {})


def members_online():
    """Waits until the leader sees all members Online, and has stored its first inventory."""
    counts = 'SELECT (SELECT count(*) FROM apelora_member WHERE online), (SELECT count(*) FROM apelora_inventory)'
    poll(lambda: LAB.sql(LAB.databases()[-1], counts) == [(3, 3)], 90, 'all members Online')


def all_protected():
    """Each host has a worker and a copy of the database, so the verdict finds none that the cluster depends on."""
    def protected():
        return LAB.api(1)('GET', '/apelora/v1/status').json['protected'] == len(HOSTS)

    poll(protected, 120, 'all servers are protected')


WATCHES = []


def leases():
    if not WATCHES:
        WATCHES.append(Leases(LAB))
        WATCHES[0].start()
        eventually(lambda: WATCHES[0].host, 60, 'a worker leads')
    return WATCHES[0]


class Rounds:
    """Times from the fault, of several rounds."""

    def __init__(self):
        self.times = collections.defaultdict(list)

    def add(self, what, began):
        self.times[what].append(time.monotonic() - began)

    def __str__(self):
        return '; '.join(f'{what} {min(t):.0f} to {max(t):.0f} s, median {statistics.median(t):.0f} s' for what, t in self.times.items())


def leader_with_an_instance():
    """Returns the leader's epoch and host. Hands the lead over if that host has no instance or is not meant to fail."""
    watch = leases()
    members_online()
    suitable = [host for host in HOSTS if LAB.may_fail(host) and [f'h{host}'] in LAB.truth()['runs'].values()]
    assert suitable, f'no host that may fail has an instance: {LAB.truth()}'
    if watch.host not in suitable:
        others = [host for host in LAB.workers if host not in suitable]
        for host in others:
            LAB.on(host, 'systemctl', 'stop', 'apelora-worker')
        poll(lambda: watch.host in suitable, 60, f'a leader on one of the hosts {suitable}')
        for host in others:
            LAB.on(host, 'systemctl', 'start', 'apelora-worker')
    return watch.epoch, watch.host


def leading_host_fails(kind, times, returns=True):
    """The host with the leading worker and an instance loses its power ('power'), or its network and keeps running ('cut')."""
    epoch, host = leader_with_an_instance()
    member, before, proofs = f'h{host}', LAB.truth(), count_proofs(host)
    instances = [name for name, where in before['runs'].items() if where == [member]]
    # At any moment between two renewals of the lease.
    time.sleep(random.uniform(1, 11) if returns else 1)
    began = time.monotonic()
    if kind == 'power':
        LAB.power_off(host)
    else:
        LAB.run('cut', host)
        LAB.tell(f'cut {member}')
    try:
        LAB.fail_over()
        leases().next(epoch)
        times.add('next leader', began)
        poll(lambda: count_proofs(host) > proofs, 90, 'it is proven off')
        times.add('proven off', began)
        poll(lambda: all(where and member not in where for where in map(LAB.truth()['runs'].get, instances)),
             90, 'its instances run elsewhere')
        times.add('instances run elsewhere', began)
    finally:
        if kind == 'cut':
            # The simulated BMC switches off only the simulated member, not the host's processes.
            LAB.power_off(host)
            LAB.run('heal', host)
    if returns:
        LAB.power_on(host)
        LAB.rejoin(host)
        LAB.healthy()
    assert_ran_once({**before['asked'], member: before['asked'][member] + 1})


def assert_ran_once(power_offs):
    """Each instance runs on one member and never ran on two, and the BMCs received exactly these power-offs."""
    truth = LAB.truth()
    equal(truth['twice'], 0, 'instances that ran twice')
    equal(truth['asked'], power_offs, 'power-offs')
    assert all(len(where) == 1 for where in truth['runs'].values()), truth


def failure_rounds(kinds, returns=True):
    """One failure of the leading host for each of `kinds`, under load."""
    times = Rounds()
    for number, kind in enumerate(kinds, 1):
        with Load(LAB) as load:
            leading_host_fails(kind, times, returns)
        print(f'# round {number}, {kind}: {", ".join(f"{what} {t[-1]:.1f} s" for what, t in times.times.items())}; {load}', flush=True)
    print(f'# {len(kinds)} times, from the fault: {times}')


def count_proofs(failed):
    """How often this host was proven off, according to the database that knows most."""
    found = 0
    for host in LAB.databases():
        with contextlib.suppress(NoDatabase):
            found = max(found, LAB.sql(host, f"SELECT count(*) FROM apelora_proof WHERE member = 'h{failed}'")[0][0])
    return found


def says_that_it_is_alone(host, seconds):
    """Without a majority, this host refuses changes in time, and says that what it shows is old."""
    slowest, refused = 0, 0
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        began = time.monotonic()
        answer = LAB.api(host)('PUT', '/v1/nodes/alone/maintenance', {'reason': 'x'})
        slowest = max(slowest, time.monotonic() - began)
        equal(answer.status, 503, repr(answer))
        refused += 1
        time.sleep(0.1)
    assert slowest < ANSWER_SECONDS, f'{slowest:.1f} s'
    for arguments in ([], ['--format', 'json']):
        told = LAB.on(host, 'apelora', 'member', 'list', *arguments)
        assert 'no quorum' in told, told
    page = LAB.api(host)('GET', '/ui/')
    assert 'no quorum' in page.text, page
    equal(LAB.api(host)('GET', '/readyz').status, 503)
    assert LAB.on(host, 'apelora-galera', 'status', code=1).startswith('no majority')
    return f'{refused} changes refused on h{host}, the slowest after {slowest:.1f} s'


def alone():
    """A host without the others."""
    host, other = [h for h in HOSTS if h != leases().host]
    LAB.run('cut', host)
    try:
        told = says_that_it_is_alone(host, 15)
        LAB.api(other).must(202, 'PUT', '/v1/nodes/alone/maintenance', {'reason': 'by the majority'})
    finally:
        LAB.run('heal', host)
    back = LAB.healthy()
    equal(LAB.api(host).must(200, 'GET', '/v1/nodes/alone').json['maintenance_reason'], 'by the majority')
    print(f'# {told}; healthy {back:.1f} s after the cut')


def nobody_has_a_majority(seconds):
    """The hosts that run do not reach each other. One member is silent for long enough, and is not switched off."""
    running = [host for host in HOSTS if host not in LAB.without_power]
    LAB.api(running[0]).must(201, 'POST', '/v1/nodes', {'driver': 'fake-hardware', 'name': 'alone'})
    epoch, asked, restarts = leases().epoch, LAB.truth()['asked'], watchdog_restarts(*running)
    for host in running:
        LAB.run('cut', host)
    LAB.tell(f'cut h{running[0]}')
    try:
        with concurrent.futures.ThreadPoolExecutor() as pool:
            for told in pool.map(lambda host: says_that_it_is_alone(host, seconds), running):
                print(f'# {told}')
        equal(LAB.truth()['asked'], asked, 'power-offs asked')
        equal(watchdog_restarts(*running), restarts, 'restarts by the watchdog')
    finally:
        for host in running:
            LAB.run('heal', host)
        LAB.tell(f'heal h{running[0]}')
    began = time.monotonic()
    eventually(lambda: all(LAB.api(host)('GET', '/readyz').status == 200 for host in running), 60, 'a majority')
    print(f'# works {time.monotonic() - began:.1f} s after the cut')
    leases().next(epoch - 1)


def conflicts():
    """Everybody changes the same node through all hosts at once. Each change is made once, or refused."""
    node = LAB.api(1).must(201, 'POST', '/v1/nodes', {'driver': 'fake-hardware', 'name': 'contested'}).json['uuid']
    until = time.monotonic() + 8

    def change(number):
        api, statuses = LAB.api(HOSTS[number % len(HOSTS)]), collections.Counter()
        while time.monotonic() < until:
            reason = f'{number}-{statuses.total()}'
            statuses[api('PUT', f'/v1/nodes/{node}/maintenance', {'reason': reason}).status] += 1
        return statuses

    refused_by_galera = "SHOW GLOBAL STATUS WHERE Variable_name IN ('wsrep_local_cert_failures', 'wsrep_local_bf_aborts')"

    def conflicts_so_far():
        return sum(int(count) for host in HOSTS for _, count in LAB.sql(host, refused_by_galera))

    before = conflicts_so_far()
    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        statuses = sum(pool.map(change, range(6)), collections.Counter())
    met = conflicts_so_far() - before
    assert set(statuses) <= {202, 409, 503}, statuses
    assert met, 'no two changes met'
    [[made]] = LAB.sql(1, "SELECT count(*) FROM apelora_audit WHERE action IN ('maintenance.asserted', 'maintenance.amended') "
                       f"AND node_uuid = '{node}'")
    print(f'# {met} conflicts between hosts; answers {dict(statuses)}; {made} changes in the audit trail')
    assert statuses[202] <= made <= statuses[202] + statuses[503], f'{statuses}, {made} in the audit trail'
    repairs = f"SELECT count(*) FROM apelora_audit WHERE action = 'maintenance.reconciled' AND node_uuid = '{node}'"
    assert LAB.sql(1, repairs) == [(0,)], 'a change was stored in part'


def each_host_and_pair():
    """Every host and every pair: power cut, stopped database, and network cut."""
    watch = leases()
    for hosts in [*((host,) for host in HOSTS), *itertools.combinations(HOSTS, 2)]:
        took = {}
        for kind, begin, end in (
                ('power', lambda h: LAB.run('off', *h), lambda h: LAB.run('on', *h)),
                ('stopped', lambda h: [LAB.on(host, 'systemctl', 'stop', 'mariadb') for host in h],
                 lambda h: [LAB.on(host, 'systemctl', 'start', '--no-block', 'mariadb') for host in h]),
                ('cut', lambda h: [LAB.run('cut', host) for host in h], lambda h: [LAB.run('heal', host) for host in h])):
            with Load(LAB, 2):
                begin(hosts)
                time.sleep(4)
                end(hosts)
                took[kind] = LAB.healthy()
        told = ', '.join(f'{kind} {seconds:.0f} s' for kind, seconds in took.items())
        print(f'# {" and ".join(f"h{host}" for host in hosts)}: healthy again after {told}; epoch {watch.epoch}', flush=True)


def donor():
    """A host gets a full copy of the data from another one, while clients use all hosts."""
    # A full copy empties the data directory first.
    marker = LAB.files(3) / 'mysql/marker'
    marker.touch()
    with Load(LAB) as load:
        fault('donor', 3, None)
        LAB.healthy()
    assert not marker.exists(), 'no full copy was made'
    print(f'# {load}')


def restart_of_one():
    watch = leases()
    epoch, host = watch.epoch, next(host for host in HOSTS if host != watch.host)
    data = LAB.files(host) / 'mysql'
    view = (data / 'gvwstate.dat').read_text()
    with Load(LAB, 1) as load:
        LAB.on(host, 'systemctl', 'stop', 'mariadb')
        equal((data / 'gvwstate.dat').read_text(), view)
        assert re.search(r'seqno: +\d+\nsafe_to_bootstrap: 0', (data / 'grastate.dat').read_text()), 'no clean shutdown'
        LAB.on(host, 'systemctl', 'start', 'mariadb')
        LAB.healthy()
    equal(watch.epoch, epoch)
    print(f'# {load}')


def clocks_differ():
    """The standby workers see what they would if their clocks were an hour ahead. The frozen leader has not renewed."""
    watch = leases()
    epoch, leader, other = watch.epoch, watch.host, next(host for host in HOSTS if host != watch.host)
    renewal = 'SELECT renewed_at FROM apelora_leader_lease'
    before = LAB.sql(other, renewal)
    poll(lambda: LAB.sql(other, renewal) != before, 30, 'a renewal')
    LAB.on(leader, 'systemctl', 'kill', '--signal=STOP', 'apelora-worker')
    try:
        LAB.sql(other, 'UPDATE apelora_leader_lease SET expires_at = expires_at - 3600000000')
        time.sleep(12)
        equal(watch.epoch, epoch)
        LAB.sql(other, 'UPDATE apelora_leader_lease SET expires_at = expires_at + 3600000000')
    finally:
        LAB.on(leader, 'systemctl', 'kill', '--signal=CONT', 'apelora-worker')


def watchdog_restarts(*hosts):
    """The reason of each restart by the watchdogs of these hosts."""
    for host in hosts:
        LAB.on(host, 'systemctl', 'is-active', 'apelora-galera-watchdog')
    return [reason for host in hosts for reason in re.findall(r'Killing .*?: (.*)', LAB.service_log(host, 'apelora-galera-watchdog'))]


def wait_for_status(host, word):
    poll(lambda: LAB.on(host, 'apelora-galera', 'status', code=None).startswith(word), 90, f'h{host} reports "{word}"')


@contextlib.contextmanager
def interrupted_catch_up(*rules):
    """h3 returns after it has missed 1 MB of changes. The firewall rules can use the quota `after_50kb`."""
    LAB.on(3, 'systemctl', 'stop', 'mariadb')
    LAB.sql(1, 'CREATE OR REPLACE TABLE missed (id INT PRIMARY KEY, filler TEXT)')
    for number in range(50):
        LAB.sql(1, f"INSERT INTO missed VALUES ({number}, REPEAT('x', 20000))")
    LAB.on(3, 'nft', '; '.join([
        'add table inet transfer', 'add quota inet transfer after_50kb { over 50 kbytes }',
        *(f'add chain inet transfer {hook} {{ type filter hook {hook} priority 0; }}' for hook in ('input', 'output')),
        *(f'add rule inet transfer {rule}' for rule in rules)]))
    try:
        LAB.on(3, 'systemctl', 'start', '--no-block', 'mariadb')
        yield
    finally:
        LAB.on(3, 'nft', 'delete table inet transfer')


def assert_caught_up():
    equal(LAB.sql(3, 'SELECT count(*) FROM missed'), [(50,)])


def catch_up_fails():
    """Galera leaves the cluster, and MariaDB keeps running. The same can happen when two hosts join at once."""
    before = watchdog_restarts(3)
    with Load(LAB) as load:
        with interrupted_catch_up('input tcp dport 4568 quota name after_50kb',  # only counts the bytes
                                  'output tcp sport 4568 quota name after_50kb reject with tcp reset'):
            wait_for_status(3, 'disconnected')
        took = LAB.healthy()
    assert_caught_up()
    equal(watchdog_restarts(3), [*before, 'it has left the cluster'])
    print(f'# healthy after {took:.1f} s; {load}')


def catch_up_stalls():
    """Only the sender notices that the connection has broken. The receiver would wait forever."""
    before = watchdog_restarts(3)
    with Load(LAB) as load:
        with interrupted_catch_up('input tcp dport 4568 quota name after_50kb reject with tcp reset'):
            wait_for_status(3, 'catching up')
            # The rule must stay until then, so that no reset from the sender reaches h3.
            poll(lambda: watchdog_restarts(3) != before, 180, 'the watchdog acts')
        took = LAB.healthy()
    assert_caught_up()
    equal(watchdog_restarts(3), [*before, 'it has made no progress in catching up for 60 s'])
    print(f'# healthy {took:.1f} s after the restart; {load}')


def assert_needs_manual_restart(status):
    """The watchdog leaves h3 alone, and a restart by hand repairs it."""
    before = watchdog_restarts(3)
    wait_for_status(3, status)
    time.sleep(25)
    equal(watchdog_restarts(3), before, 'restarts by the watchdog')
    LAB.on(3, 'systemctl', 'restart', 'mariadb')
    LAB.healthy()


def disconnected_on_purpose():
    LAB.on(3, 'mariadb', '-e', "SET GLOBAL wsrep_cluster_address = ''", code=None)
    assert_needs_manual_restart('disconnected')


def inconsistent_data():
    LAB.sql(3, 'CREATE TABLE differs (id INT PRIMARY KEY, host INT)')
    LAB.on(3, 'mariadb', 'apelora', '-e', 'SET wsrep_on = OFF; INSERT INTO differs VALUES (1, 3)')
    LAB.on(1, 'mariadb', 'apelora', '-e', 'INSERT INTO differs VALUES (1, 1)')
    assert_needs_manual_restart('inconsistent')
    equal(LAB.sql(3, 'SELECT host FROM differs'), [(1,)])
    LAB.sql(3, 'DROP TABLE differs')


def all_lose_power():
    """Everything starts again by itself, with every acknowledged change."""
    with Load(LAB) as load:
        time.sleep(5)
        LAB.power_off(*HOSTS)
        time.sleep(1)
        LAB.power_on(*HOSTS)
        took = LAB.healthy()
        time.sleep(3)
    print(f'# healthy {took:.1f} s after the power was back; {load}')


def orderly_stop_of_all():
    """As before planned work on the power supply: the database returns by itself."""
    for host in HOSTS:
        LAB.on(host, 'systemctl', 'stop', 'mariadb')
    LAB.run('off', *HOSTS)
    LAB.run('on', *HOSTS)
    print(f'# healthy after {LAB.healthy():.1f} s')


def one_is_lost():
    """After a power cut of all hosts, one does not return. An operator decides before the agents do."""
    with Load(LAB) as load:
        time.sleep(3)
        LAB.power_off(*HOSTS)
        LAB.power_on(2, 3)
        time.sleep(10)
        assert not any(LAB.is_healthy(host) for host in (2, 3))
        for arguments, cause in (
                (['--lost', LAB.address(2)], 'is this host'),
                (['--lost', LAB.address(9)], 'is no host of this database'),
                (['--lost', LAB.address(3)], 'its database is running')):
            refused = LAB.on(2, 'apelora-galera', 'recover', '--force', *arguments, code=1)
            assert cause in refused, refused
        force = ['apelora-galera', 'recover', '--force', '--lost', LAB.address(1)]
        assert '--force' in LAB.on(2, 'apelora-galera', 'recover', code=2)
        assert 'confirm with --yes' in LAB.on(2, *force, code=2)
        told = LAB.on(2, *force, '--yes', limit=300)
        assert 'works' in told, told
        # The lost host returns after all. Its old data do not.
        LAB.power_on(1)
        took = LAB.healthy()
    equal(len({tuple(LAB.sql(host, "SHOW GLOBAL STATUS LIKE 'wsrep_cluster_state_uuid'")) for host in HOSTS}), 1)
    print(f'# all three healthy {took:.1f} s after the lost one returned; {load}')


def random_faults(minutes):
    """Faults of one host or a pair, one after the other, under load."""
    watch, faults, times = leases(), collections.Counter(), Rounds()
    until = time.monotonic() + 60 * minutes
    with Load(LAB) as load:
        while time.monotonic() < until:
            if (faults.total() + 1) % LONG_FAULT_EVERY == 0:
                kind = random.choice(['power', 'cut'])
                leading_host_fails(kind, times)
                faults[f'{kind} until switched off'] += 1
                print(f'# {kind} of the leading host until it was switched off; {load}', flush=True)
                members_online()
                continue
            host = random.choice([watch.host, *HOSTS])
            other = random.choice([h for h in HOSTS if h != host])
            kind, power_offs = random.choice(RANDOM_FAULTS), LAB.truth()['asked']
            fault(kind, host, other)
            faults[kind] += 1
            began = time.monotonic()
            print(f'# {kind} h{host}: healthy {LAB.healthy():.1f} s later, epoch {watch.epoch}', flush=True)
            times.add('healthy after a short fault', began)
            time.sleep(random.uniform(0, 5))
            equal(LAB.truth()['asked'], power_offs, 'power-offs')
        print(f'# {faults.total()} faults: {dict(faults)}\n# {times}\n# {len(watch.holders)} leaders; {load}', flush=True)
        LAB.healthy()
    equal(LAB.truth()['twice'], 0, 'instances that ran twice')


def fault(kind, host, other):
    """One fault, which has ended when this returns. The simulated member stays Online, so it must not be switched off."""
    lasts = random.uniform(2, 15)
    match kind:
        case 'power':
            LAB.run('off', host)
            time.sleep(lasts)
            LAB.run('on', host)
        case 'cut' | 'in' | 'out' | 'pair':
            LAB.run('cut', host, *{'cut': [], 'pair': [other]}.get(kind, [kind]))
            time.sleep(lasts)
            LAB.run('heal', host)
        case 'two':
            LAB.run('cut', host)
            LAB.run('cut', other)
            time.sleep(lasts)
            LAB.run('heal', host)
            LAB.run('heal', other)
        case 'database':
            LAB.on(host, 'systemctl', 'restart', 'mariadb')
        case 'killed':
            LAB.on(host, 'systemctl', 'kill', '--signal=KILL', 'mariadb')
        case 'frozen':
            for name, pause in (('STOP', lasts), ('CONT', 0)):
                for service in ('mariadb', 'apelora-worker'):
                    LAB.on(host, 'systemctl', 'kill', f'--signal={name}', service)
                time.sleep(pause)
        case 'worker':
            LAB.on(host, 'systemctl', 'restart', 'apelora-worker')
        case 'donor':
            # The host gets all data anew from another one, which goes on working.
            LAB.on(host, 'systemctl', 'stop', 'mariadb')
            LAB.on(host, 'rm', '-f', '/var/lib/mysql/grastate.dat')
            LAB.on(host, 'systemctl', 'start', 'mariadb')


def leases_end():
    leases().end()
    print(f'# {len(leases().holders)} epochs, each of one worker')


def suite_cases(is_long):
    yield 'nobody joins without the certificate', no_stranger
    yield 'a host writes a backup', backup
    yield 'a backup is restored on all hosts, and then what it has replaced', restore
    yield 'the verdict calls all three protected', all_protected
    yield 'a restart of one database keeps its view, and the leader its lease', restart_of_one
    yield 'a lease that looks expired on one clock is not taken', clocks_differ
    yield 'the leading host loses its power: its instances run elsewhere', \
        lambda: failure_rounds(['power'] * (3 if is_long else 1), returns=is_long)
    if is_long:
        yield 'the leading host is cut off and keeps running: it is switched off once', lambda: failure_rounds(['cut'])
    yield 'without a majority nothing is sent, and every host says so', lambda: nobody_has_a_majority(60 if is_long else 5)
    if is_long:
        yield 'a host alone refuses changes in time and shows what it knew', alone
        yield 'hosts that change one node at once agree', conflicts
        yield 'each host and each pair fails and returns', each_host_and_pair
        yield 'a host gets a full copy from a donor', donor
        yield 'a database that failed to catch up is restarted', catch_up_fails
        yield 'a database that stalls while catching up is restarted', catch_up_stalls
        yield 'a database that was disconnected on purpose is not restarted', disconnected_on_purpose
        yield 'a database with inconsistent data is not restarted', inconsistent_data
        yield 'all hosts lose their power and return', all_lose_power
        yield 'one of them does not return', one_is_lost
        yield 'all hosts are stopped in order', orderly_stop_of_all
        yield 'random faults for 4 minutes', lambda: random_faults(4)


def cases(scenario, count):
    yield 'three bare hosts become healthy', bare_hosts
    match scenario:
        case 'short' | 'long':
            yield from suite_cases(scenario == 'long')
        case 'changes':
            yield 'one of them does not return', one_is_lost
            yield 'all hosts are stopped in order', orderly_stop_of_all
        case 'galera' | 'single':
            yield f'the leading host loses its power {count} times', lambda: failure_rounds(['power'] * count)
        case 'postgres':
            yield 'the host with the leader and the primary fails: the synchronous standby takes over', \
                lambda: failure_rounds((['cut', 'power'] * count)[:count])
        case 'random':
            yield f'random faults for {count} minutes', lambda: random_faults(count)
    yield 'no epoch had two leaders', leases_end
    if scenario in ('long', 'changes'):
        yield from ((name, lambda case=case: case(LAB)) for name, case in three_changes.CASES)


def needs_hosts(case):
    """Without its hosts a case fails at once, not after its timeouts."""
    def checked():
        assert LAB.is_formed, 'there are no hosts'
        try:
            case()
        except Exception:
            # The next case needs them.
            LAB.power_on(*LAB.without_power)
            raise
    return checked


def steps(scenario, count=1):
    first, *others = cases(scenario, int(count))
    return [first, *((name, needs_hosts(case)) for name, case in others)]
