"""The scenarios of incus.py: a member of a real Incus cluster fails, and something else goes wrong."""
import threading
import time

from harness import apelora, equal, eventually
from incus_cluster import FENCE_AFTER, LEASE, MEMBERS, OFFLINE_THRESHOLD, PROJECT, Refused, ran_once

# How long something may take before a run is called hung. Nothing is judged by it.
LONG = 180


def killed(site):
    """A member loses its power: nothing on it runs any more, and its BMC reads Off."""
    web, db, batch, idle, cache, other = mixed(site, 'kill', 'm3')
    site.worker()
    site.knows()
    site.broken()
    site.bmcs.tell('lose m3')
    site.wait_for('recovered', 'm3', LONG)
    site.times('m3')
    for instance in (web, db):
        site.runs_elsewhere(instance, 'm3')
    for instance in (batch, idle):
        equal(instance.where(), [], f'{instance} is left stopped, as configured')
        assert instance.listed()[0] != 'm3', f'{instance} was not moved'
    equal(cache.listed()[0], 'm3', 'what is on a local pool stays')
    equal(site.steps()[str(cache)][0], 'stays')
    equal(len(other.where()), 1, 'what ran elsewhere runs on')
    assert not site.cluster.refuses_connections('m3'), 'a member without power looks like one without its daemon'
    site.power_offs(m3=1)  # although it reads Off already: only what it reads afterwards is evidence
    audited(site, 'm3')


def cut(site):
    """A member that loses the cluster's network runs on, and writes, until its BMC ends it."""
    site.cluster.script('lock', 'sh')  # what Incus 6.0.4 asks for: the storage stops nobody, the worker has to
    web, db, batch, idle, cache, other = mixed(site, 'cut', 'm3')
    site.worker()
    site.knows()
    site.broken()
    site.cluster.script('cut', 'm3', 'cluster')
    site.wait_for('grace', 'm3', LONG)
    before = len(web.lines())
    eventually(lambda: len(web.lines()) > before, 20, 'the member that is cut off writes on')
    equal(web.where(), ['m3'])
    site.wait_for('recovered', 'm3', LONG)
    site.times('m3')
    for instance in (web, db):
        site.runs_elsewhere(instance, 'm3')
    for instance in (batch, idle):
        equal(instance.where(), [], f'{instance} is left stopped, as configured')
    equal(cache.where(), [], 'what is on a local pool ended with its member')
    equal(len(other.where()), 1, 'what ran elsewhere runs on')
    site.power_offs(m3=1)
    audited(site, 'm3')
    shown(site, 'm3')
    # It comes back, with the network: what was moved does not start there again.
    site.bmcs.switch_on('m3')
    site.cluster.script('heal', 'm3')
    eventually(site.cluster.all_online, 90, 'm3 is back')
    cache.counts(starts=2)
    eventually(lambda: not fault_entries(site, 'm3'), 60, 'its node is released again')
    for instance in (web, db):
        site.runs_elsewhere(instance, 'm3')


def frozen(site):
    """A member that stands still could go on at any moment; its BMC ends it."""
    web = site.make('freeze-web', 'm2')
    site.make('freeze-other', 'm1')
    site.worker()
    site.knows()
    site.broken()
    site.cluster.script('freeze', 'm2')
    site.wait_for('recovered', 'm2', LONG)
    site.times('m2')
    site.runs_elsewhere(web, 'm2')
    site.power_offs(m2=1)


def false_offline(site):
    """The database leader dies: healthy members are listed Offline for a moment, and only the dead one is switched off."""
    leader = site.cluster.leader()
    others = [member for member in MEMBERS if member != leader]
    web = site.make('leader-web', leader)
    rest = [site.make(f'leader-{member}', member) for member in others]
    site.worker()
    site.knows()
    with Pictures(site.cluster, others) as pictures:
        site.broken()
        # A kernel that refuses connections would show that the member is alive.
        site.cluster.script('cut', leader, 'all')
        site.cluster.script('kill', leader)
        # On SQLite, the election cannot be told from a network outage, so the member gets two minutes for its port.
        site.wait_for('recovered', leader, LONG + 120)
    site.times(leader)
    wrong = [picture for picture in pictures.seen if any(picture[member] == 'Offline' for member in others)]
    site.say(f'{len(pictures.seen)} member lists were read meanwhile, {len(wrong)} of them call a healthy member Offline')
    site.runs_elsewhere(web, leader)
    for member, instance in zip(others, rest):
        equal(instance.where(), [member], f'{instance} was left alone')
        equal(len({line.split()[0] for line in instance.lines()}), 1, f'starts of {instance}')
    site.power_offs(**{leader: 1})
    for member in others:
        done = {row['action'] for row in site.audit(member=member)} - {'cluster.bmc.checked', 'cluster.member.node_created'}
        equal(done, set(), f'what was done to {member}')


def quorum_lost(site):
    """Two of three stand still for long; afterwards all are called Offline for a moment: nothing is switched off."""
    instances = [site.make(f'quorum-{member}', member) for member in MEMBERS]
    site.worker()
    site.knows()
    site.broken()
    for member in ('m2', 'm3'):
        site.cluster.script('freeze', member)
    site.wait_for('cluster_unreadable', '', LONG)
    # Long enough that a worker that trusts the age in the cluster's messages would act at once.
    nothing_is_sent(site)
    with Pictures(site.cluster, MEMBERS) as pictures:
        for member in ('m2', 'm3'):
            site.cluster.script('thaw', member)
        eventually(site.cluster.all_online, 90, 'the cluster is well again')
        site.wait_for('cluster_readable', '', 60)
        time.sleep(FENCE_AFTER + 10)
    wrong = sum('Offline' in picture.values() for picture in pictures.seen)
    site.say(f'{len(pictures.seen)} member lists were read afterwards, {wrong} of them call a healthy member Offline')
    site.power_offs()
    for instance in instances:
        equal(len({line.split()[0] for line in instance.lines()}), 1, f'starts of {instance}')


def evacuated(site):
    """An evacuated member that dies keeps the status Evacuated, which says neither dead nor alive: its BMC's readings prove it
    off, and what the evacuation stopped is left where it is."""
    web = site.make('evacuate-web', 'm3')
    stay = site.make('evacuate-stay', 'm3', cluster_evacuate='stop')
    site.worker()
    site.knows()
    site.cluster.ask('POST', '/1.0/cluster/members/m3/state', {'action': 'evacuate'}, limit=90)
    web.counts(starts=2)
    equal(stay.where(), [], 'what is not to be moved is stopped')
    site.broken()
    site.bmcs.tell('lose m3')
    site.wait_for('fenced', 'm3', LONG)
    time.sleep(15)
    equal(site.cluster.statuses('m1')['m3'], 'Evacuated')
    equal(site.told('intent', 'moved', 'started'), [])
    site.power_offs()
    equal(stay.listed()[0], 'm3', 'it was left where it is')
    equal(len({line.split()[0] for line in web.lines()}), 2, f'starts of {web}')


def returned(site):
    """A member comes back while its instances are being restarted: each runs once, or a person is asked."""
    instances = [site.make(f'return-{number}', 'm3', project=project)
                 for number, project in enumerate(['default', PROJECT] * 3)]
    site.cluster.lease(None)
    site.worker()
    site.knows()
    site.broken()
    site.cluster.script('cut', 'm3', 'all')
    # The storage keeps the dead host's leases until it boots: the starts fail, and are tried again.
    eventually(lambda: 'starting' in [step for step, _ in site.steps().values()], LONG, 'a restart is under way')
    equal(site.cluster.running(), set(), 'what runs when m3 comes back')
    site.bmcs.switch_on('m3')
    site.cluster.script('heal', 'm3')
    eventually(site.cluster.all_online, 90, 'm3 is back')
    site.wait_for('recovered', 'm3', LONG)
    site.times('m3')
    settled(site)
    ends, unseen = site.steps(), 0
    site.say(f'restarts ended as {sorted(step for step, _ in ends.values())}')
    for instance in instances:
        step, target = ends.get(str(instance), (None, None))
        where, listed = instance.where(), instance.listed()
        assert len(where) <= 1, f'{instance} runs on {where}'
        if step == 'done':
            equal(where, [target], f'{instance}, restarted elsewhere')
        elif step is None or listed[0] == 'm3':
            # Its server starts one after the other.
            eventually(lambda one=instance: one.where() == ['m3'], 60, f'{instance}, which was not moved, starts at home')
        else:
            # Moved so close to the boot of its server that the uptime cannot tell which came first. Incus shows it as
            # stopped even if m3 has started it, and the worker has to say that it may run there.
            assert step == 'proof_lost' and where in ([], ['m3']), f'{instance}: {step}, runs on {where}'
            equal(listed[1], 'Stopped', str(instance))
            site.wait_for('gave_up', f'{instance.name} (project {instance.project}) was given up: m3 is not fenced', 5)
            eventually(lambda: site.member('m3')['member']['condition']['needs_person'], 30, 'm3 asks for a person')
            unseen += where == ['m3']
    site.say(f'{unseen} of those given up run on m3 without being shown there')
    site.power_offs(m3=1)
    # Somebody makes sure that the server runs none of them, and starts what was left.
    site.cluster.lease(LEASE)
    site.cluster.script('poweroff', 'm3')
    left = [instance for instance in instances if ends.get(str(instance), ('',))[0] == 'proof_lost' and not instance.where()]
    for instance in left:
        if instance.listed()[0] != 'm3':
            runs = len({line.split()[0] for line in instance.lines()})
            eventually(lambda one=instance: starts(one), 60, f'{instance} starts by hand')
            instance.counts(starts=runs + 1)


def killed_worker(engine, steps):
    def scenario(site):
        instances = [site.make(f'steps-{number}', 'm3', project=project)
                     for number, project in enumerate(['default', PROJECT] * 3)]
        worker = site.worker()
        site.knows()
        site.broken()
        site.cluster.script('cut', 'm3', 'cluster')
        for step in steps:
            eventually(lambda: reached(site, step), LONG, f'the worker reaches {step}')
            at = time.time() - site.began
            worker.kill()
            found = sorted(step for step, _ in site.steps().values())
            site.say(f'kill -9 of the worker {at:.1f} s after the fault, for {step}: restarts are '
                     f'{", ".join(found) or "none"}')
            worker = site.worker(f'w{len(site.workers) + 1}')
        eventually(lambda: [step for step, _ in site.steps().values()] == ['done'] * len(instances),
                   LONG, 'everything is restarted')
        site.times('m3')
        for instance in instances:
            site.runs_elsewhere(instance, 'm3')
            equal(len({line.split()[0] for line in instance.lines()}), 2, f'starts of {instance}')
        site.power_offs(m3=1)
    scenario.__doc__ = f'kill -9 of the worker at {", ".join(steps)} on {engine.name}: nothing is repeated or forgotten.'
    scenario.engine = engine
    return scenario


ORDER = ('fenced', 'planned', 'moving', 'moved', 'starting', 'done')


def reached(site, step):
    """Whether a restart is in this step, or, when it was too short to be seen, all of them are beyond it."""
    if step == 'fenced':
        return site.database.rows('SELECT id FROM apelora_proof')
    found = [ORDER.index(one) for one, _ in site.steps().values() if one in ORDER]
    return found and (ORDER.index(step) in found or min(found) > ORDER.index(step))


def killed_sender(site):
    """kill -9 of the worker between permit and answer: the next one sends nothing, and a person has to confirm that it is off."""
    web = site.make('sender-web', 'm3')
    worker = site.worker()
    site.knows()
    site.bmcs.tell('trouble m3 ignores')
    site.broken()
    site.cluster.script('cut', 'm3', 'cluster')
    eventually(lambda: site.database.rows('SELECT id FROM apelora_fence_record WHERE permit_at IS NOT NULL'), LONG,
               'a power-off is permitted')
    worker.kill()
    site.worker('w2')
    site.wait_for('adopted', 'm3', LONG)
    site.wait_for('ended', 'm3', LONG)
    asked = site.bmcs.asked()
    assert asked['m3'] <= 1, f'sent more than once: {asked}'
    equal(web.where(), ['m3'], 'it still runs, and nowhere else')
    equal(site.steps(), {})
    # Somebody pulls the plug and says so. The broken BMC still reads On, so the word needs a flag.
    site.cluster.script('poweroff', 'm3')
    word = ('member', 'confirm-off', 'm3', '--reason', 'pulled the plug', '--yes', 'm3')
    apelora(*word, code=1, APELORA_ENDPOINT=site.server.url)
    apelora(*word, '--although-it-reads-on', APELORA_ENDPOINT=site.server.url)
    site.wait_for('recovered', 'm3', LONG)
    site.times('m3')
    site.runs_elsewhere(web, 'm3')
    equal(site.bmcs.asked(), asked, 'nothing more was sent')


def gap(site):
    """A member is proven off; while no worker runs, it comes back, gets an instance and is cut off: it is proven off anew."""
    site.cluster.script('lock', 'sh')
    web, db = site.make('gap-web', 'm3'), site.make('gap-db', 'm1')
    worker = site.worker()
    site.knows()
    site.broken()
    site.cluster.script('cut', 'm3', 'all')
    site.wait_for('recovered', 'm3', LONG)
    site.runs_elsewhere(web, 'm3')
    site.power_offs(m3=1)
    worker.kill()
    site.bmcs.switch_on('m3')
    site.cluster.script('heal', 'm3')
    eventually(site.cluster.all_online, 90, 'm3 is back')
    eventually(lambda: site.cluster.is_ready('m3'), 90, 'm3 takes instances')
    db.stop()
    db.move('m3')
    db.counts(starts=2)
    site.broken()
    site.cluster.script('cut', 'm3', 'all')
    eventually(lambda: (site.cluster.statuses('m1') or {}).get('m3') == 'Offline', 90, 'm3 is Offline')
    site.worker('w2')
    site.wait_for('recovered', 'm3', LONG)
    site.times('m3')
    site.power_offs(m3=2)
    # The new proof covers it, and its settings were stored while it ran on m1.
    db.counts(starts=3)
    assert db.where() in (['m1'], ['m2']), f'{db} runs on {db.where()}'
    equal(site.steps()[str(db)][0], 'done')


def exchanged(site):
    """The BMC map has two members exchanged, UUIDs too, and one is cut off: nobody is switched off until the map is right."""
    site.cluster.script('lock', 'sh')
    web, other = site.make('exchange-web', 'm3'), site.make('exchange-other', 'm1')
    site.bmcs.exchange('m1', 'm3')
    site.worker()
    site.knows()
    site.wait_for('state', 'm3: online: if it fails, it cannot be powered off, because its BMC belongs to another server', 60)
    site.broken()
    site.cluster.script('cut', 'm3', 'all')
    site.wait_for('refused', 'm3', LONG)
    nothing_is_sent(site)
    equal(web.where(), ['m3'], 'it runs on')
    site.bmcs.exchange('m1', 'm3')
    site.wait_for('recovered', 'm3', LONG)
    site.times('m3')
    site.runs_elsewhere(web, 'm3')
    equal(other.where(), ['m1'], 'the healthy member was left alone')
    site.power_offs(m3=1)


def false_off(site):
    """A BMC reads Off although its member is only cut off and runs on: the member is switched off all the same."""
    site.cluster.script('lock', 'sh')
    web = site.make('false-off-web', 'm3')
    site.worker()
    site.knows()
    site.broken()
    site.cluster.script('cut', 'm3', 'all')
    site.wait_for('grace', 'm3', LONG)
    site.bmcs.reads_off('m3')
    equal(web.where(), ['m3'], 'it runs on')
    site.wait_for('recovered', 'm3', LONG)
    site.times('m3')
    site.runs_elsewhere(web, 'm3')
    site.power_offs(m3=1)


def hands_inside(site):
    """Somebody locks a member to work on it, and it falls silent: it stays on. When the work is over, it is guarded again."""
    site.cluster.script('lock', 'sh')
    web = site.make('hands-web', 'm3')
    site.worker()
    site.knows()
    # The lock stands on its node, which the worker finds by the hardware UUID that the member reports.
    eventually(lambda: site.member('m3')['hardware_uuid'] == site.cluster.hardware['m3'], 60, 'm3 has reported its UUID')
    apelora('member', 'work', 'start', 'm3', '--reason', 'hands inside', APELORA_ENDPOINT=site.server.url)
    site.broken()
    site.cluster.script('cut', 'm3', 'all')
    site.wait_for('refused', 'm3', LONG)
    nothing_is_sent(site)
    equal(web.where(), ['m3'], 'it runs on')
    # Without the lock it would be switched off at once, so nobody takes it away by mistake.
    stop = ('member', 'work', 'stop', 'm3')
    apelora(*stop, code=1, APELORA_ENDPOINT=site.server.url)
    site.cluster.script('heal', 'm3')
    eventually(site.cluster.all_online, 90, 'm3 is back')
    eventually(lambda: site.member('m3')['member']['condition']['sentence'].startswith('online'), 30, 'listed as running')
    apelora(*stop, APELORA_ENDPOINT=site.server.url)
    equal(web.where(), ['m3'])
    site.power_offs()
    # A member that falls silent before its next heartbeat counts as booting.
    time.sleep(20)
    site.broken()
    site.cluster.script('cut', 'm3', 'all')
    site.wait_for('recovered', 'm3', LONG)
    site.runs_elsewhere(web, 'm3')
    site.power_offs(m3=1)


def booting(site):
    """All members lose power and boot, one of them slowly: it is not switched off, and everything starts at home."""
    instances = [site.make(f'outage-{member}', member) for member in MEMBERS]
    site.worker()
    site.knows()
    site.broken()
    for member in MEMBERS:
        site.bmcs.tell(f'lose {member}')
    site.wait_for('cluster_unreadable', '', LONG)
    eventually(lambda: site.bmcs.tell('status').count('=off,asked') == len(MEMBERS), 60, 'all are off')
    for member in MEMBERS:
        site.bmcs.switch_on(member)
    for member in ('m1', 'm2'):
        site.cluster.script('heal', member)
    site.wait_for('state', 'm3: possibly booting', LONG)
    nothing_is_sent(site)
    site.cluster.script('heal', 'm3')
    eventually(site.cluster.all_online, 90, 'm3 is back')
    for member, instance in zip(MEMBERS, instances):
        instance.counts(starts=2, seconds=90)
        equal(instance.where(), [member], f'{instance} starts at home')
    equal(site.steps(), {}, 'restarts elsewhere')
    site.power_offs()


def switched_on(site):
    """A member was proven off; somebody switches it on, and it boots slowly: it is not switched off again, and what was
    moved starts only when the member's uptime shows the boot."""
    web = site.make('switched-on-web', 'm3')
    site.cluster.lease(None)
    site.worker()
    site.knows()
    site.broken()
    site.bmcs.tell('lose m3')
    eventually(lambda: 'starting' in [step for step, _ in site.steps().values()], LONG, 'a restart is under way')
    site.bmcs.switch_on('m3')
    site.wait_for('withdrawn', 'm3', LONG)
    site.wait_for('state', 'm3: possibly booting', 60)
    # A start that was in flight ends. After that, the storage would allow a start: only the worker prevents it.
    time.sleep(5)
    site.cluster.lease(LEASE)
    nothing_is_sent(site, m3=1)
    equal(web.where(), [], 'it is not started while m3 may be running it')
    boot_began = time.monotonic()
    site.cluster.script('heal', 'm3')
    eventually(site.cluster.all_online, 90, 'm3 is back')
    uptime = site.cluster.ask('GET', '/1.0/cluster/members/m3/state', member='m3')['sysinfo']['uptime']
    assert uptime <= time.monotonic() - boot_began + 2, f'the lab gives m3 an uptime of {uptime} s'
    site.wait_for('started', web.name, LONG)
    site.runs_elsewhere(web, 'm3')
    site.power_offs(m3=1)


def unguarded(site):
    """Without any of it, moving what a cut member still runs makes it run twice; the witness and the watch see that."""
    site.cluster.script('lock', 'sh')
    web = site.make('twice-web', 'm3')
    site.broken()
    site.cluster.script('cut', 'm3', 'cluster')
    eventually(lambda: (site.cluster.statuses('m1') or {}).get('m3') == 'Offline', 90, 'm3 is Offline')
    web.move('m1')
    eventually(lambda: web.where() == ['m1', 'm3'], 30, 'it runs twice')
    eventually(lambda: ran_once(web.lines()), 30, 'the witness tells')
    eventually(lambda: site.watch.twice, 30, 'the watch tells')
    site.say(f'{"; ".join(ran_once(web.lines())[:1])}')
    site.cluster.script('poweroff', 'm3')
    site.watch.twice.clear()
    site.instances.clear()


# Parts of scenarios

def nothing_is_sent(site, **before):
    """No BMC is asked for a power-off beyond those of before, for longer than a silent member takes to be judged."""
    until = time.monotonic() + OFFLINE_THRESHOLD + FENCE_AFTER + 10
    while time.monotonic() < until:
        site.power_offs(**before)
        time.sleep(1)


def mixed(site, name, member):
    """One instance of each kind on a member, and one on another."""
    return [
        site.make(f'{name}-web', member),
        site.make(f'{name}-db', member, project=PROJECT, boot_autostart='true'),
        site.make(f'{name}-batch', member, boot_autostart='false'),
        site.make(f'{name}-idle', member, run=False),
        site.make(f'{name}-cache', member, pool='local'),
        site.make(f'{name}-other', next(m for m in MEMBERS if m != member)),
    ]


class Pictures(threading.Thread):
    """Every member list that members give meanwhile."""

    def __init__(self, cluster, asked):
        super().__init__(daemon=True)
        self.cluster, self.asked, self.seen, self.enough = cluster, asked, [], threading.Event()

    def run(self):
        while not self.enough.wait(0.1):
            for member in self.asked:
                picture = self.cluster.statuses(member, limit=2)
                if picture:
                    self.seen.append(picture)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.enough.set()
        self.join()


def starts(instance):
    try:
        instance.start()
        return True
    except Refused:
        return False


def settled(site):
    """Every restart has ended."""
    ended = ('done', 'stays', 'gave_up', 'proof_lost')
    eventually(lambda: all(step in ended for step, _ in site.steps().values()), LONG, 'every restart has ended')


def fault_entries(site, name):
    listed = site.get(f'/v1/nodes/{name}/maintenance')
    return [entry for entry in listed['maintenance'] if entry['type'] == 'fault']


def audited(site, member):
    """The trail tells the power-off, its proof and every restart, and the node of the member says so."""
    rows = site.audit(member=member)
    actions = [row['action'] for row in rows]
    for action in ('cluster.member.power_off', 'cluster.member.fenced', 'cluster.member.recovered'):
        assert action in actions, f'{action} is not in the trail of {member}: {actions}'
    off = next(row for row in rows if row['action'] == 'cluster.member.power_off')
    equal((off['outcome'], off['evidence']['sent']), ('success', True), 'the power-off in the trail')
    equal(len(fault_entries(site, member)), 1, f'fault entries of the node {member}')


def shown(site, member):
    """What a person sees."""
    table = apelora('member', 'list', APELORA_ENDPOINT=site.server.url)
    assert f'{member}: fenced' in table, table
    text = apelora('audit', 'list', '--member', member, APELORA_ENDPOINT=site.server.url)
    assert 'cluster.member.recovered' in text, text
