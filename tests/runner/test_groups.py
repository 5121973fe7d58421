"""scripts/lib/groups.toml and suites.txt agree with the repository."""

import re
import sys

from checkout import ROOT, output, tracked_files

sys.path.insert(0, str(ROOT / "scripts/lib"))
import changed
from changed import CHECKS, GROUPS, Workspace, crate_name, matches

FILES = tracked_files()
SUITES = {file.name: file.read_text() for file in (ROOT / "scripts/suites").iterdir()}


def listed(key):
    return {value for group in GROUPS.values() for value in group.get(key, [])}


def test_every_short_suite_is_in_a_group_and_no_long_one_is():
    # The suite `rust` is selected by cargo's dependency graph, and `real-bmc` can power off real hardware.
    assert {*listed("suites"), *CHECKS, "rust", "real-bmc"} == changed.SUITES.keys()


def test_every_suite_has_a_place_in_the_order():
    listed = re.findall(r"^[a-z][a-z0-9-]*", (ROOT / "scripts/lib/suites.txt").read_text(), re.MULTILINE)
    assert sorted(listed) == sorted(SUITES)


def test_every_path_and_crate_exists():
    assert [pattern for pattern in listed("paths") if not any(matches(path, [pattern]) for path in FILES)] == []
    crates = {crate_name(name).split()[0] for name in listed("crates") | listed("rust_tests")}
    assert crates <= Workspace().uses.keys()


def test_every_crate_has_a_group():
    workspace = Workspace()
    assert [crate for crate in workspace.uses if not workspace.groups(crate)] == []


def test_a_short_form_is_selected_by_the_files_that_it_names(capsys):
    missing, workspace = [], Workspace()
    for name, text in changed.SUITES.items():
        code = re.sub(r"(?m)^\s*#.*|^long\(\) \{\n[\s\S]*?^\}", "", text)
        for prefix in set(re.findall(r"(?:tests|clients|scripts)/[\w./-]+\w", code)):
            path = next((path for path in FILES if path.startswith(prefix) and not path.endswith(".md")), None)
            if path and name not in changed.select([path], workspace):
                missing.append((name, path))
    # Discards the printed reasons.
    capsys.readouterr()
    assert missing == []


def test_every_end_to_end_test_file_is_run_by_a_suite():
    arguments = re.findall(r"tests/e2e/[\w/.{},]+", re.sub(r"(?m)^\s*#.*", "", "\n".join(SUITES.values())))
    named = output("bash", "-c", f"echo {' '.join(arguments)}").split()
    files = [path for path in FILES if re.fullmatch(r"tests/e2e/.*/test_\w+\.py", path)]
    assert len(files) > 20
    assert [path for path in files if not path.startswith(tuple(named))] == []


def test_a_changed_document_runs_the_rust_tests_that_read_documents():
    chosen = [crate_name(test).partition(" ") for test in GROUPS["documents"]["rust_tests"]]
    reads = re.compile(r'join\("(\.\./)*docs|\["docs"|generated_docs::check\(')
    readers = [path for path in FILES if path.endswith(".rs") and reads.search((ROOT / path).read_text())]
    assert len(readers) > 5
    for path in readers:
        module = path.removesuffix(".rs").replace("/", "::") + "::"
        assert any(f"::{crate}::" in module and name in module for crate, _, name in chosen), path


def test_the_suites_that_use_keystone_take_turns():
    marked = re.findall(r"^([a-z-]+) .*\bkeystone\b", (ROOT / "scripts/lib/suites.txt").read_text(), re.MULTILINE)
    assert sorted(marked) == sorted(name for name, text in SUITES.items() if "need_keystone" in text)
