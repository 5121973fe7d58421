"""Which long suites are due after a change: scripts/lib/due.py, in a repository made for it."""
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile

from harness import ROOT, equal, report

BY_HAND = re.compile('on demand|tells the story of the night')
DUE = ROOT / 'scripts/lib/due.py'
LIST = '''# A comment.
power: worker tests/power.py
tokens: tokens
fast
(none): docs .ci/green.json scripts/suites
'''
FILES = {
    'Cargo.toml': '[workspace]\nresolver = "3"\nmembers = ["crates/*"]\n',
    'crates/worker/Cargo.toml': '[package]\nname = "worker"\n[dependencies]\ncore = { path = "../core" }\n'
                                '[dev-dependencies]\ntokens = { path = "../tokens" }\n',
    'crates/core/Cargo.toml': '[package]\nname = "core"\n',
    'crates/tokens/Cargo.toml': '[package]\nname = "tokens"\n',
    **{f'crates/{crate}/src/lib.rs': '' for crate in ('worker', 'core', 'tokens')},
    'tests/power.py': '', 'docs/a.md': '', 'lock': '', '.ci/run': '',
    'scripts/lib/suites.txt': LIST,
    'scripts/suites/power': 'run() { :; }\nlong() { :; }\n',
    'scripts/suites/tokens': '# Tokens.\nlong() { :; }\n',
    'scripts/suites/fast': 'run() { :; }\n',
}


class Repository:
    """A repository with three crates and three suites, two of which have a long form."""

    def __enter__(self):
        self.folder = tempfile.TemporaryDirectory()
        self.root = pathlib.Path(self.folder.name)
        self.run('git', 'init', '-q')
        self.run('git', 'config', 'user.name', 'a')
        self.run('git', 'config', 'user.email', 'a@b')
        for path, text in FILES.items():
            self.write(path, text)
        self.commit()
        return self

    def __exit__(self, *_):
        self.folder.cleanup()

    def run(self, *command, code=0):
        done = subprocess.run(command, cwd=self.root, text=True, capture_output=True, check=False,
                              env={**os.environ, 'GIT_CONFIG_GLOBAL': '/dev/null'})
        equal(done.returncode, code, f'{command}: {done.stdout}{done.stderr}')
        return done.stdout

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def commit(self):
        self.run('git', 'add', '-A')
        self.run('git', 'commit', '-q', '--allow-empty', '-m', 'x')

    def due(self):
        """The suites that are due, with what has changed."""
        lines = [line.split('\t') for line in self.run(sys.executable, DUE).splitlines()]
        return {name: why.partition(': ')[2] for name, why in lines}

    def all_passed(self):
        self.run(sys.executable, DUE, 'passed', 'power', 'tokens')
        self.commit()
        equal(self.due(), {}, 'after all have passed')


def unknown():
    with Repository() as repository:
        equal(set(repository.due()), {'power', 'tokens'}, 'nothing is noted')
        repository.all_passed()
        repository.write('.ci/green.json', '{"power": ')
        equal(set(repository.due()), {'power', 'tokens'}, 'the notes cannot be read')


def changed(path, due):
    def case():
        with Repository() as repository:
            repository.all_passed()
            repository.write(path, '# changed\n' + FILES.get(path, ''))
            equal(repository.due(), due, 'before the commit')
            repository.commit()
            equal(repository.due(), due, 'after the commit')
            repository.run('git', 'revert', '--no-edit', 'HEAD')
            equal(repository.due(), {}, 'as it was when they passed')
    return case


def not_committed():
    with Repository() as repository:
        repository.write('crates/core/src/lib.rs', '// changed')
        told = repository.run(sys.executable, DUE, 'passed', 'power', 'tokens')
        equal('power passed; not noted' in told and 'tokens passed; noted' in told, True, told)
        equal(list(json.loads((repository.root / '.ci/green.json').read_text())), ['tokens'])


def complete():
    with Repository() as repository:
        check = lambda code: repository.run(sys.executable, DUE, 'check', code=code).splitlines()
        equal(check(0), [])
        repository.write('scripts/suites/new', 'run() { :; }\n')
        repository.write('crates/another/Cargo.toml', '[package]\nname = "another"\n')
        repository.write('crates/another/src/lib.rs', '')
        repository.write('scripts/suites/fast', 'run() { :; }\nlong() { :; }\n')
        (repository.root / 'tests/power.py').unlink()
        equal(check(1), ['suite new is not named', 'suite fast has a long form, but nothing that it depends on',
                         'crate another is not named, nor any crate that is built from it', 'tests/power.py is not there'])


def every_ignored_test_has_a_suite():
    """Rust tests that are marked #[ignore] name the suite that runs them, or are run by hand."""
    unknown = []
    for file in (ROOT / 'crates').rglob('*.rs'):
        for reason in re.findall(r'(?m)^(?!\s*//).*#\[ignore(.*)\]', file.read_text()):
            suite = re.search(r'scripts/(?:test |suites/)([a-z-]+)', reason)
            if not (suite and (ROOT / 'scripts/suites' / suite[1]).exists() or BY_HAND.search(reason)):
                unknown.append(f'{file.relative_to(ROOT)}: {reason}')
    equal(unknown, [])


def this_repository():
    done = subprocess.run([sys.executable, DUE, 'check'], cwd=ROOT, text=True, capture_output=True, check=False)
    equal((done.returncode, done.stdout + done.stderr), (0, ''), 'scripts/lib/suites.txt')


if __name__ == '__main__':
    both = ('power', 'tokens')
    report([
        ('nothing is known: all are due', unknown),
        ('a crate that the suite is built from', changed('crates/core/src/lib.rs', {'power': 'crates/core'})),
        ('a crate that only its tests use', changed('crates/tokens/src/lib.rs', {'tokens': 'crates/tokens'})),
        ('a path that the suite names', changed('tests/power.py', {'power': 'tests/power.py'})),
        ('the suite itself', changed('scripts/suites/power', {'power': 'scripts/suites/power'})),
        ('what no suite depends on', changed('docs/a.md', {})),
        ('a file that nobody has named', changed('lock', dict.fromkeys(both, 'everything else'))),
        ('a new file that nobody has named', changed('new', dict.fromkeys(both, 'everything else'))),
        ('what is not committed is not noted', not_committed),
        ('a suite, a crate or a path that the list lacks is told', complete),
        ('every ignored test has a suite that runs it', every_ignored_test_has_a_suite),
        ('the list of this repository is complete', this_repository),
    ])
