"""Outages of the whole replicated database: written cases, and seeded rounds of random faults."""

import concurrent.futures
import contextlib
import os
import random
import re
import signal
import threading
import time

from harness import equal
from three_hosts import poll

# The agents' wait for a missing host, and what a recovery may add on a busy machine.
RECOVERY_SECONDS = 60 + 150
FORCE = r"apelora-galera recover --force(?: --lost [\d.]+)*"


def at_once(action, things):
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(action, things))


def others(lab, *hosts):
    return [host for host in lab.hosts if host not in hosts]


def finish(lab, missing=(), is_forced=False):
    """Repairs every fault, and judges the outage. Returns the number of writes that are only in a backup."""
    lab.heal()
    for host in sorted(lab.without_power):
        lab.power_on(host)
        # The manual's rule after a forced recovery: one host at a time.
        if any(map(lab.is_synced, lab.running())):
            poll(lambda host=host: lab.is_synced(host), 240, f"h{host} rejoins")
    lab.healthy()
    lab.primaries.judge()
    return lab.writer.judge(missing, is_forced)


def wait_until_works(lab, hosts, seconds=RECOVERY_SECONDS):
    try:
        poll(lambda: lab.works(hosts) or time.sleep(0.5), seconds, f"the database works on {hosts}")
    except AssertionError as error:
        raise AssertionError(f"{error}\n{lab.describe_all()}") from None


def notified(lab, pattern, since, seconds=240):
    """Waits for a notification after the first `since`. Returns the sending host and the match."""

    def found():
        matches = ((host, re.search(pattern, text)) for host, text in lab.notifications[since:])
        return next(((host, match[0]) for host, match in matches if match), None)

    return poll(found, seconds, f"a notification with {pattern}")


def diagnosed(lab, host, text):
    poll(lambda: text in lab.outage(host).get("cause", ""), 90, f"h{host} reports: {text}")
    return lab.outage(host)


def restart(lab, delays):
    def one(host):
        time.sleep(delays[host - 1])
        lab.stop_cleanly(host)
        lab.on(host, "systemctl", "start", "--no-block", "mariadb")

    at_once(one, lab.hosts)


def shut_down_without_quorum(lab, stop):
    """The switch fails before a UPS stops the hosts."""
    at_once(lab.isolate, lab.hosts)
    poll(lambda: not any(map(lab.is_synced, lab.hosts)), 60, "no host has quorum")
    at_once(stop, lab.hosts)
    lab.power_off(*lab.hosts)
    lab.heal()


def acknowledged_write(lab, host):
    return poll(lambda: lab.writer.write(host), 60, f"h{host} acknowledges a write")


def shut_down_in_order(lab, order):
    """The last two hosts acknowledge a write that the others lack."""
    for stopped, host in enumerate(order[:-2], 1):
        lab.stop_cleanly(host)
        # The next stop would cost the others their quorum if they still counted this host.
        wait_until_works(lab, order[stopped:], 60)
    acknowledged_write(lab, order[-1])
    for host in order[-2:]:
        lab.stop_cleanly(host)
    lab.power_off(*lab.hosts)


def leave_in_order(lab):
    """The stops bypass the unit, so h3 ends up alone."""
    for host in lab.hosts:
        lab.leave(host)
    lab.power_off(*lab.hosts)


def force(lab, host, command):
    return lab.on(host, *command.split(), "--yes", limit=300)


# Written cases. Each begins and ends with a healthy cluster of three hosts.


def overlapping_restarts_end_within_two_minutes(lab):
    for delays in (0, 0, 6), (0, 3, 6):
        began = time.monotonic()
        restart(lab, delays)
        wait_until_works(lab, lab.hosts, 120 - (time.monotonic() - began))
        print(f"# restarts after {delays} s: healthy after {time.monotonic() - began:.0f} s")
        finish(lab)


def all_hosts_return_without_saved_views(lab):
    recoveries, restores, since = (
        lab.audited("database.recovered"),
        lab.audited("database.restored"),
        len(lab.notifications),
    )
    shut_down_without_quorum(lab, lab.leave)
    lab.power_on(*lab.hosts)
    wait_until_works(lab, lab.hosts)
    finish(lab)
    equal((lab.audited("database.recovered"), lab.audited("database.restored")), (recoveries + 1, restores))
    notified(lab, "recovered automatically", since)


def the_last_host_of_a_shutdown_stays_dead(lab):
    since = len(lab.notifications)
    shut_down_in_order(lab, [1, 2, 3])
    lab.power_on(1)
    equal(diagnosed(lab, 1, "Power the others on")["command"], None)
    lab.power_on(2)
    began = time.monotonic()
    assert diagnosed(lab, 1, "recovered automatically without it")["is_automatic"]
    assert f"No action required yet. h3 ({lab.address(3)}) is unreachable." in lab.on(1, "apelora", "status", code=3)
    assert "No database answers on" not in lab.on(2, "apelora-galera", "status", code=1)
    wait_until_works(lab, [1, 2])
    print(f"# the database works {time.monotonic() - began:.0f} s after the second host's boot")
    notified(lab, "No confirmed change was lost", since)
    finish(lab, missing=[3])


def a_change_needs_a_second_host(lab):
    lab.on(2, "systemctl", "stop", "apelora-agent")
    assert lab.writer.write(1)
    lab.on(3, "systemctl", "stop", "apelora-agent")
    answer = lab.api(1)("POST", "/v1/nodes", {"driver": "fake-hardware", "name": "unconfirmed"})
    assert answer.status == 503 and "The outcome is unknown" in answer.text, answer
    lab.api(2).must(200, "GET", "/v1/nodes/unconfirmed")
    # A release that finds nothing may repeat an unconfirmed one.
    assert "did not confirm" in lab.on(1, "apelora", "hold", "release", "unconfirmed", code=1)
    assert "warning: The change is in effect" in lab.on(1, "apelora", "disable", "--reason", "test")
    for host in 2, 3:
        lab.on(host, "systemctl", "start", "apelora-agent")
    assert "warning" not in lab.on(1, "apelora", "disable", "--reason", "test")
    lab.on(1, "apelora", "hold", "release", "unconfirmed")


def a_peer_confirms_only_what_it_has_flushed(lab):
    """strace holds up each flush of h2 and h3. Galera's own commit does not wait for them."""
    delay = "timeout 20 strace -fq -o /tmp/flushes -e fsync,fdatasync -e inject=fsync,fdatasync:delay_enter=12s"
    with lab.writer.pausing(25), concurrent.futures.ThreadPoolExecutor() as pool:
        for host in 2, 3:
            pool.submit(lab.on, host, "sh", "-c", f"{delay} -p $(pidof mariadbd)", code=None)
        time.sleep(4)
        answer = lab.api(1)("POST", "/v1/nodes", {"driver": "fake-hardware", "name": "unflushed"})
        assert answer.status == 503 and "the change was made" in answer.text, answer
    assert "(DELAYED)" in (lab.files(2) / "tmp/flushes").read_text()
    acknowledged_write(lab, 1)
    finish(lab)


def the_acknowledging_host_has_flushed_the_commit(lab):
    """No later write flushes it. The setting is that of a MariaDB that has run since version 0.4.0."""
    with lab.writer.pausing(600):
        for host in 2 * lab.hosts:
            lab.sql(host, "SET GLOBAL innodb_flush_log_at_trx_commit = 1")
            pid, before = lab.server_pid(host), int(lab.status(host)["last_committed"])
            acknowledged_write(lab, host)
            os.kill(pid, signal.SIGKILL)
            finish(lab)
            recovered = re.findall(r"WSREP: Recovered position \S+:(\d+)", lab.service_log(host, "mariadb"))
            assert int(recovered[-1]) > before, f"h{host} has rolled back an acknowledged write"


def the_last_host_to_leave_is_missing_and_one_command_recovers(lab):
    leave_in_order(lab)
    lab.power_on(1, 2)
    outage = diagnosed(lab, 1, "may have the newest data")
    equal((outage["missing"], outage["is_automatic"]), ([f"h3 ({lab.address(3)})"], False))
    equal(outage["command"], f"apelora-galera recover --force --lost {lab.address(3)}")
    assert outage["command"] in lab.on(2, "apelora-galera", "status", code=1)
    assert "was not given with --lost" in lab.on(1, "apelora-galera", "recover", "--force", "--yes", code=1)
    assert "one at a time" in force(lab, 1, outage["command"])
    wait_until_works(lab, [1, 2])

    # h3 was the last to shut down, but must neither start alone, nor lose its data because its backup fails.
    backups = lab.files(3) / "backups/apelora"
    backups.mkdir(exist_ok=True)
    backups.rename(backups.with_name("moved"))
    backups.touch()
    lab.power_on(3)
    diagnosed(lab, 3, "must be backed up")
    assert not lab.status(3) and lab.works([1, 2])
    backups.unlink()
    poll(lambda: lab.reported_backups(3), 120, "h3 reports its backup")
    finish(lab, missing=[3], is_forced=True)


def a_power_cut_is_recovered_without_one_host(lab):
    since = len(lab.notifications)
    lab.power_off(*lab.hosts)
    lab.power_on(1, 2)
    began = time.monotonic()
    assert diagnosed(lab, 1, "recovered automatically without it")["is_automatic"]
    assert not lab.status(1) and not lab.status(2), "the survivors have not waited for a slow boot"
    # The first bootstrap is killed after the cluster has got its new id.
    chosen = poll(lambda: next((h for h in (1, 2) if lab.record(h)["needs_precautions"]), None), 240, "a bootstrap")
    poll(lambda: (lab.files(chosen) / "run/mysqld/apelora-galera.sock").exists(), 60, "the private server runs")
    for unit in "apelora-agent", "mariadb":
        lab.on(chosen, "systemctl", "kill", "--signal=KILL", unit)
    wait_until_works(lab, [1, 2])
    print(f"# the database works {time.monotonic() - began:.0f} s after the boot")
    notified(lab, "recovered automatically", since)
    finish(lab, missing=[3])


def a_minority_waits_for_the_others(lab):
    since = len(lab.notifications)
    lab.power_off(*lab.hosts)
    lab.power_on(1)
    notified(lab, "Power the others on", since)
    assert not lab.record(1)["hold"] and not any("--force" in text for _, text in lab.notifications[since:])
    lab.power_on(2, 3)
    finish(lab)


def a_stopped_database_or_agent_prevents_a_recovery(lab):
    shut_down_without_quorum(lab, lab.leave)
    lab.power_on(*lab.hosts)
    lab.on(3, "systemctl", "stop", "apelora-agent")
    diagnosed(lab, 1, f"agent on h3 ({lab.address(3)}) is not running")
    lab.stop_cleanly(2)
    lab.on(3, "systemctl", "start", "apelora-agent")
    diagnosed(lab, 1, f"MariaDB is stopped on h2 ({lab.address(2)})")
    time.sleep(30)
    equal(lab.on(2, "systemctl", "show", "ActiveState", "mariadb"), "inactive\n")
    assert not any(map(lab.status, lab.hosts))
    lab.on(2, "systemctl", "start", "--no-block", "mariadb")
    finish(lab)


def a_consent_survives_a_reboot_until_an_order(lab):
    shut_down_without_quorum(lab, lab.leave)
    lab.power_on(*lab.hosts)
    chosen = poll(lambda: next((h for h in lab.hosts if lab.record(h)["consent"]), None), 120, "a proposal")
    # The frozen start gate cannot bootstrap.
    lab.on(chosen, "pkill", "-STOP", "-f", "^apelora-galera before-start")
    rest = others(lab, chosen)
    poll(lambda: any(lab.record(host)["consent"] for host in rest), 60, "a consent")
    lab.power_off(*lab.hosts)
    bound = next(host for host in rest if lab.record(host)["consent"])
    lab.power_on(*rest)
    command = diagnosed(lab, bound, "whose outcome is unknown")["command"]
    force(lab, bound, command)
    wait_until_works(lab, rest)
    finish(lab, missing=[chosen], is_forced=True)


def a_host_that_was_only_cut_off_saves_its_data(lab):
    """h3 keeps running without quorum while the others are recovered without it."""
    lab.power_off(1, 2)
    lab.isolate(3)
    lab.power_on(1, 2)
    wait_until_works(lab, [1, 2])
    assert not lab.is_synced(3)
    finish(lab, missing=[3])
    assert "Writing /var/backups/apelora/before-rejoin" in lab.service_log(3, "mariadb")


def a_host_of_a_different_recovery_is_not_overwritten(lab):
    """The documented limit: the lost hosts return together while the recovered one is off."""
    lab.power_off(*lab.hosts)
    lab.power_on(1)
    force(lab, 1, f"apelora-galera recover --force --lost {lab.address(2)} --lost {lab.address(3)}")
    number = acknowledged_write(lab, 1)
    lab.power_off(1)
    lab.power_on(2, 3)
    wait_until_works(lab, [2, 3])
    lab.power_on(1)
    diagnosed(lab, 1, "different recoveries")
    assert not lab.status(1)
    lab.on(1, "apelora-galera", "rejoin")
    assert finish(lab, missing=lab.hosts, is_forced=True) > 0 and number not in lab.writer.acknowledged


def the_last_host_looks_for_a_cluster_if_there_are_no_agents(lab):
    for host in lab.hosts:
        lab.on(host, "sh", "-c", "systemctl disable apelora-agent; systemctl stop apelora-agent")
    # It finds only waiting nodes, and starts alone.
    leave_in_order(lab)
    lab.power_on(1, 2)
    poll(lambda: ":4567" in lab.on(1, "ss", "-Hltn"), 60, "h1 is waiting")
    lab.power_on(3)
    finish(lab)
    for host in lab.hosts:
        lab.on(host, "systemctl", "enable", "--now", "apelora-agent")


SHORT = [a_change_needs_a_second_host, all_hosts_return_without_saved_views, the_last_host_of_a_shutdown_stays_dead]
LONG = [
    a_peer_confirms_only_what_it_has_flushed,
    overlapping_restarts_end_within_two_minutes,
    the_last_host_to_leave_is_missing_and_one_command_recovers,
    a_power_cut_is_recovered_without_one_host,
    a_minority_waits_for_the_others,
    a_stopped_database_or_agent_prevents_a_recovery,
    a_consent_survives_a_reboot_until_an_order,
    a_host_that_was_only_cut_off_saves_its_data,
    a_host_of_a_different_recovery_is_not_overwritten,
    the_last_host_looks_for_a_cluster_if_there_are_no_agents,
    # The writer stays paused afterwards.
    the_acknowledging_host_has_flushed_the_commit,
]


# Seeded rounds.


def power_cut(lab, rng, order):
    lab.power_off(*lab.hosts)


def staggered_power_cut(lab, rng, order):
    for host in order:
        lab.power_off(host)
        time.sleep(rng.uniform(0, 6))


def clean_shutdown(lab, rng, order):
    shut_down_in_order(lab, order)


def shutdown_without_quorum(lab, rng, order):
    shut_down_without_quorum(lab, lab.stop_cleanly)


def overlapping_shutdowns(lab, rng, order):
    delays = dict(zip(order, sorted(rng.uniform(0, 8) for _ in order), strict=True))
    at_once(lambda host: time.sleep(delays[host]) or lab.stop_cleanly(host), order)
    lab.power_off(*lab.hosts)


def power_cut_during_partition(lab, rng, order):
    lab.isolate(rng.choice(order))
    time.sleep(rng.uniform(0, 8))
    lab.power_off(*lab.hosts)
    lab.heal()


def power_cut_with_killed_agents(lab, rng, order):
    at_once(lambda host: lab.on(host, "systemctl", "kill", "--signal=KILL", "apelora-agent"), order[:-1])
    time.sleep(rng.uniform(0, 3))
    lab.power_off(*lab.hosts)


def power_cut_during_shutdown(lab, rng, order):
    for host in order[: rng.randrange(1, len(order))]:
        lab.stop_cleanly(host)
    lab.power_off(*lab.hosts)


def overlapping_restarts(lab, rng, order):
    restart(lab, [rng.uniform(0, 6) for _ in lab.hosts])


# The outage of each round in turn, and how many hosts do not return from it. The seed chooses everything else.
ROUNDS = [
    (power_cut, 1),
    (clean_shutdown, 1),
    (overlapping_shutdowns, 1),
    (power_cut_during_partition, 1),
    (power_cut_with_killed_agents, 1),
    (overlapping_restarts, 0),
    (power_cut, 0),
    (staggered_power_cut, 1),
    (clean_shutdown, 0),
    (power_cut_during_shutdown, 1),
    (shutdown_without_quorum, 1),
    (power_cut, 2),
    (staggered_power_cut, 0),
    (shutdown_without_quorum, 0),
    (power_cut_during_shutdown, 0),
]
DISTURBANCES = ["none", "killed agents", "partition", "reboot", "return"]


@contextlib.contextmanager
def disturbed(lab, rng, kind):
    """Adds a fault at the moment at which a recovery has reached a random step."""
    step, victim, pause = rng.choice(["hold", "consent"]), rng.choice(lab.running()), rng.uniform(5, 25)
    ended = threading.Event()

    def disturb():
        while not any(lab.record(host).get(step) for host in lab.running()):
            if ended.wait(0.1):
                return False
        if kind == "killed agents":
            for _ in range(3):
                lab.on(rng.choice(lab.running()), "systemctl", "kill", "--signal=KILL", "apelora-agent", code=None)
                time.sleep(rng.uniform(0, 4))
        elif kind == "partition":
            lab.isolate(victim)
            time.sleep(pause)
            lab.heal()
        elif kind == "reboot":
            lab.run("off", victim)
            lab.run("on", victim)
        elif kind == "return" and lab.without_power:
            lab.power_on(min(lab.without_power))
        return True

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        future = pool.submit(disturb)
        try:
            yield
        finally:
            ended.set()
        print(f"# {kind} at the first {step}" if future.result() else "# the agents did not need to act")


def seeded_round(lab, seed):
    rng = random.Random(f"{len(lab.hosts)} hosts, round {seed}")
    (outage, count), kind = ROUNDS[(seed - 1) % len(ROUNDS)], rng.choice(DISTURBANCES)
    since = len(lab.notifications)
    order = rng.sample(lab.hosts, len(lab.hosts))
    with lab.writer.pausing(0):
        outage(lab, rng, order)
    # The hosts that failed last are the hardest to do without.
    missing = order[len(order) - count :] if rng.random() < 0.7 else rng.sample(order, count)
    for host in rng.sample(sorted(lab.without_power), len(lab.without_power)):
        if host not in missing:
            lab.power_on(host)
            time.sleep(rng.uniform(0, 3))
    began = time.monotonic()
    advice = "Power the others on" if 2 * count >= len(lab.hosts) else FORCE

    def result():
        if lab.works(lab.running()):
            return "works"
        commands = (re.search(advice, text) for _, text in lab.notifications[since:])
        return next((command[0] for command in commands if command and lab.without_power), None) or time.sleep(1)

    with disturbed(lab, rng, kind):
        try:
            ending = poll(result, 2 * RECOVERY_SECONDS, "a working database or a notification")
        except AssertionError as error:
            raise AssertionError(f"{error}\n{lab.describe_all()}") from None
    took = time.monotonic() - began
    assert ending == "works" or count > 1 or kind != "none", f"an operator is needed: {ending}"
    if ending != "works" and lab.without_power and rng.random() < 0.7:
        # A disturbance may have changed which hosts are missing, or have let the database recover.
        lost = [word for host in sorted(lab.without_power) for word in ("--lost", lab.address(host))]
        command = ["apelora-galera", "recover", "--force", "--yes", *lost]
        printed = lab.on(rng.choice(lab.running()), *command, code=None, limit=300)
        assert "works" in printed, printed
        wait_until_works(lab, lab.running())
        ending = "notified and forced"
    elif ending != "works":
        ending = "notified"
    # A disturbance can make the agents recover without any host.
    saved = finish(lab, missing if kind == "none" or "forced" in ending else lab.hosts, "forced" in ending)
    print(
        f"# round {seed}: {outage.__name__}, missing {missing}: {ending} after {took:.0f} s; "
        f"{len(lab.writer.acknowledged)} acknowledged writes so far, {saved} only in a backup"
    )
