"""The decisions of `apelora-galera watchdog`, with scripted answers of the database and without waiting."""
import re
import shutil

from harness import equal

# Replacements for the programs that the watchdog calls. `sleep` moves on to the next answer, and fails after the last one.
PROGRAMS = {
    'sleep': 'next=$(($(cat poll) + 1)); echo $next >poll; test -e answer$next',
    'mariadb': 'grep . answer$(cat poll)',
    'mariadbd': 'echo "datadir   $PWD/"',
    'systemctl': 'echo "poll $(cat poll): $*"',
}
RECEIVING = 'Joining: receiving State Transfer'


def answer(state, in_cluster=True, seqno=7, lsn=100, address='gcomm://10.0.0.11'):
    return (f'Innodb_lsn_current\t{lsn}\nwsrep_last_committed\t{seqno}\nwsrep_local_state_comment\t{state}\n'
            + ('wsrep_gcomm_uuid\te6f979c4\n' if in_cluster else '') + f'wsrep_cluster_address\t{address}\n')


def run_watchdog(lab, answers, grastate='seqno: -1\nsafe_to_bootstrap: 0', programs=None):
    """Runs a second watchdog on h1, for one poll per answer. Returns its output."""
    folder = lab.files(1) / 'tmp/watchdog'
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    for name, script in (PROGRAMS | (programs or {})).items():
        (folder / name).write_text(f'#!/bin/sh\n{script}\n')
        (folder / name).chmod(0o755)
    for number, text in enumerate(answers, 1):
        (folder / f'answer{number}').write_text(text)
    (folder / 'poll').write_text('0')
    (folder / 'grastate.dat').write_text(f'uuid: 0f6b3e9f\n{grastate}\n')
    output = lab.on(1, 'sh', '-c', 'cd /tmp/watchdog && PATH=$PWD:$PATH apelora-galera watchdog')
    equal(int((folder / 'poll').read_text()) - 1, len(answers), 'polls')
    return output


def kills(output):
    """The numbers of the polls that led to a kill."""
    return [int(number) for number in re.findall(r'poll (\d+): kill --signal=KILL mariadb', output)]


def check_decisions(lab):
    left = answer('Initialized', in_cluster=False)
    for name, answers, wanted in (
            ('healthy and idle', [answer('Synced')] * 15, []),
            ('cut off', [answer('Initialized')] * 15, []),
            ('left the cluster', [left] * 4, [3]),
            ('left the cluster while joining', [answer(RECEIVING, in_cluster=False)] * 4, [3]),
            ('left the cluster twice, briefly', [left, left, '', left, left], []),
            ('disconnected on purpose', [answer('Initialized', in_cluster=False, address='')] * 15, []),
            ('inconsistent', [answer('Inconsistent', in_cluster=False)] * 15, []),
            ('started without Galera', ['wsrep_ready\tOFF\nwsrep_cluster_address\tgcomm://10.0.0.11\n'] * 15, []),
            ('stalled transfer', [answer(RECEIVING)] * 15, [13]),
            ('slow transfer', [answer(RECEIVING, seqno=poll // 12) for poll in range(24)], []),
            ('one long transaction', [answer(RECEIVING, lsn=poll) for poll in range(15)], [])):
        equal(kills(run_watchdog(lab, answers)), wanted, name)
    equal(kills(run_watchdog(lab, [left] * 15, 'seqno: 7\nsafe_to_bootstrap: 1')), [], 'would start a cluster of its own')
    silent = run_watchdog(lab, [''] * 30)
    equal((kills(silent), silent.count('does not answer')), ([], 1), 'kills and warnings for a database that does not answer')
    undecided = run_watchdog(lab, [left] * 15, programs={'apelora': 'exit 127'})
    equal((kills(undecided), undecided.count('not being watched')), ([], 1), 'kills and warnings without the program that decides')
