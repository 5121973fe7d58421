"""scripts/lib/inputs.toml agrees with the repository."""

import re
import sys

from checkout import ROOT, tracked_files

sys.path.insert(0, str(ROOT / "scripts/lib"))
from inputs import Inputs, crate_name, matches

INPUTS = Inputs()
FILES = tracked_files()
SUITES = {file.name: file.read_text() for file in (ROOT / "scripts/suites").iterdir()}


def test_every_file_is_an_input_or_is_declared_to_affect_nothing():
    assert [path for path in FILES if not INPUTS.effect(path).is_known] == []
    assert not INPUTS.effect("tests/e2e/new.py").is_known, "a lint alone must not count"


def test_every_suite_names_its_inputs_and_has_a_place_in_the_order():
    assert {name for name in SUITES if not INPUTS.is_build(name)} == {*INPUTS.suites, *INPUTS.table["lints"]}
    listed = re.findall(r"^[a-z-]+", (ROOT / "scripts/lib/suites.txt").read_text(), re.MULTILINE)
    assert sorted(listed) == sorted(SUITES)


def test_every_path_crate_and_command_exists():
    table, suites = INPUTS.table, INPUTS.suites.values()
    lists = [table["everything"], table["nothing"], table["help"], *table["sources"].values(), *table["lints"].values()]
    lists += [row["paths"] for row in table["rust"]] + [suite.paths + suite.plays for suite in suites]
    assert [one for paths in lists for one in paths if not any(matches(path, [one]) for path in FILES)] == []
    crates = {crate for suite in suites for crate in suite.crates} | set(table["sources"])
    crates |= {test.split()[0] for row in table["rust"] for test in row["tests"]} - {"*"}
    assert set(map(crate_name, crates)) <= INPUTS.crates.uses.keys()
    assert {command for suite in suites for command in suite.commands} <= INPUTS.commands.uses.keys()


def test_a_suite_depends_on_the_files_that_it_names():
    missing = []
    for name, text in SUITES.items():
        code = re.sub(r"(?m)^\s*#.*", "", text)
        for path in set(re.findall(r"(?:tests|clients|scripts)/[\w./-]+\w", code)) & set(FILES):
            effect = INPUTS.effect(path)
            if not effect.is_everything and name not in effect.suites:
                missing.append((name, path))
    assert missing == []


def test_a_changed_document_runs_the_rust_tests_that_read_documents():
    chosen = [test.partition(" ") for test in INPUTS.effect("docs/limits.md").rust_tests]
    reads = re.compile(r'join\("(\.\./)*docs|\["docs"|generated_docs::check\(')
    readers = [path for path in FILES if path.endswith(".rs") and reads.search((ROOT / path).read_text())]
    assert len(readers) > 5
    for path in readers:
        module = path.removesuffix(".rs").replace("/", "::") + "::"
        assert any(f"::{crate}::" in module and name in module for crate, _, name in chosen), path


def test_the_suites_that_use_keystone_take_turns():
    marked = re.findall(r"^([a-z-]+) .*\bkeystone\b", (ROOT / "scripts/lib/suites.txt").read_text(), re.MULTILINE)
    assert sorted(marked) == sorted(name for name, text in SUITES.items() if "need_keystone" in text)
