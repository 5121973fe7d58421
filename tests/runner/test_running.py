"""How scripts/test runs suites, tried with suites that only note when they begin and end."""

import os
import re
import subprocess
import sys

import pytest
from checkout import Checkout, tracked_files

RUNNER = [
    path for path in tracked_files() if re.match(r"scripts/(test|lib/)|tests/labs/online|\.gitignore|\.ci/", path)
]


class Site(Checkout):
    def __init__(self, folder):
        super().__init__(folder, RUNNER)
        self.append("bin/cargo", "#!/bin/sh\n")
        (folder / "bin/cargo").chmod(0o755)
        self.environment["PATH"] = f"{folder}/bin:{os.environ['PATH']}"
        (folder / "scripts/lib/suites.txt").write_text("")
        self.suite("programs step standalone")
        self.suite("test-programs step standalone background")

    def suite(self, line, work="true", more=""):
        """It fails while the file `broken-NAME` exists."""
        name = line.split()[0]
        self.append("scripts/lib/suites.txt", f"{line}\n")
        body = f"echo +{name} >>events; {work}; check it test ! -e broken-{name}; echo -{name} >>events"
        self.append(f"scripts/suites/{name}", f"run() {{ {body}; }}\n{more}\n")

    def events(self):
        """Those since the last call."""
        events = (self.folder / "events").read_text().split()
        (self.folder / "events").unlink()
        return events


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def until(event):
    return f"until grep -qx -e {event} events; do sleep 0.05; done"


def test_a_run_goes_on_after_a_failure_and_ends_with_the_time_of_each_suite(site):
    for name in "one", "two", "three":
        site.suite(name)
    site.suite("slow full")
    site.append("broken-one")
    said = site.test("--ci", code=1).stdout
    assert "which do not run: slow" in said and "failed: one: it" in said
    table = said.partition("the time of each suite")[2]
    assert set(re.findall(r"(?:\d+:\d\d +){2}(\S+)", table)) == {"test-programs", "one", "two", "three"}
    assert said.endswith("totals: 3 passed, 1 failed, 0 skipped\n")


def test_failed_repeats_only_what_failed_until_it_passes(site):
    site.suite("one basic standalone")
    site.suite("two basic standalone")
    site.append("broken-two")
    site.test(code=1)
    site.test("one")
    site.events()
    site.test("--failed", code=1)
    assert site.events() == ["+two", "-two"]
    (site.folder / "broken-two").unlink()
    site.test("--failed")
    assert site.events() == ["+two", "-two"]
    assert "No failure is on record" in site.test("--failed").stdout


def test_failed_gives_a_suite_the_names_of_its_failed_tests(site):
    work = 'result failed "a b"; result passed c; result failed d'
    site.suite("one standalone", work, 'repeat() { for test in "$@"; do result passed "$test"; done; }')
    site.test("one", code=1)
    assert site.test("--failed", "--list").stdout == "one repeat: a b, d\n"
    assert site.test("--failed").stdout.endswith("totals: 2 passed, 0 failed, 0 skipped\n")


def test_a_mistyped_filter_fails_and_leaves_the_record_as_it_is(site):
    site.suite("rust standalone", more='run_tests() { result failed "suite rust" "$NO_SUCH_TEST"; }')
    site.append("crates/apelora-text/Cargo.toml")
    site.append("broken-rust")
    site.test("rust", code=1)
    site.test("--quick", "text", "typo", code=1)
    assert site.test("--failed", "--list").stdout == "rust run\n"


def test_a_skip_without_an_allowed_reason_fails(site):
    site.suite("one standalone", 'result skipped a "no time"; result skipped b "real hardware not given"')
    said = site.test("one", code=1).stdout
    assert "failed: a: could not run: no time" in said and said.endswith("1 passed, 1 failed, 1 skipped\n")


def test_the_results_of_pytest_are_counted(site):
    site.append(
        "test_some.py",
        """import pytest
def test_passes(): print("<testcase name='printed'>")
def test_fails(): assert 1 + 1 == 3
def test_breaks(no_such_fixture): pass
def test_skips(): pytest.skip("real hardware not given")
def test_hides(): pytest.skip("no time")
""",
    )
    site.append("scripts/suites/one", f"run() {{ PYTHON={sys.executable} pytest test_some.py; }}\n")
    said = site.test("one", code=1).stdout
    assert "assert (1 + 1) == 3" in said and "failed: test_some test_hides: could not run: no time" in said
    # One of those that passed is the build.
    assert said.endswith("totals: 2 passed, 3 failed, 1 skipped\n")


def test_a_selection_without_tests_fails(site):
    site.append("test_some.py", "def test_passes(): pass\n")
    site.append("scripts/suites/one", f"run() {{ PYTHON={sys.executable} pytest test_some.py -k typo; }}\n")
    assert "failed: suite one: pytest ran no test" in site.test("one", code=1).stdout


def test_prepare_installs_and_builds_but_runs_no_test(site):
    site.suite("one", more="needs() { echo installed >>events; }")
    site.test("--prepare", "one")
    assert site.events() == ["+programs", "-programs", "installed"]


def test_nothing_runs_after_a_failed_build(site):
    site.suite("one")
    site.append("broken-programs")
    assert "not run, because of the failure: one" in site.test("one", code=1).stdout
    assert site.events() == ["+programs", "-programs"]


def test_changed_stops_at_the_first_failure(site):
    site.suite("one standalone")
    site.suite("rust standalone")
    (site.folder / "scripts/lib/changed.py").write_text(r'print("one\trun\t\nrust\trun\t")')
    site.append("broken-rust")
    assert "not run, because of the failure: one" in site.test("--changed", code=1).stdout
    assert site.events() == ["+rust", "-rust"]
    site.test("--failed", code=1)
    (site.folder / "broken-rust").unlink()
    assert "run it again for the other suites" in site.test("--failed").stdout


def test_only_the_background_runs_beside_a_suite_that_is_alone(site):
    site.suite("lint background", until("-lab"))
    site.suite("lab alone", until("+lint"))
    site.suite("one")
    site.test("--ci")
    events = site.events()
    assert events[:2] == ["+programs", "-programs"]
    assert events.index("-test-programs") < events.index("+lint") < events.index("-lab") < events.index("+one")


def test_a_suite_that_waits_for_its_turn_lets_the_next_one_pass(site):
    site.suite("one keystone", until("-three"))
    site.suite("two keystone")
    site.suite("three")
    site.test("--ci")
    events = site.events()
    assert events.index("-three") < events.index("-one") < events.index("+two")


def test_suites_have_only_a_loopback_device_except_while_they_install(site):
    site.environment.pop("APELORA_TEST_NETWORK", None)
    if os.geteuid() != 0 or subprocess.run(["unshare", "--net", "true"], check=False).returncode != 0:
        site.suite("one standalone")
        assert "the tests run in this machine's network" in site.test("one").stdout
        return
    namespace = "readlink /proc/self/ns/net"
    site.suite("one standalone", f"cat /proc/net/dev >devices; {namespace} >own; online {namespace} >online")
    site.suite("hardware standalone online", f"{namespace} >hardware")
    site.test("one", "hardware")
    caller = os.readlink("/proc/self/ns/net")
    own, online, hardware = ((site.folder / name).read_text().strip() for name in ("own", "online", "hardware"))
    assert own != caller == online == hardware
    # A kernel with tunnel modules gives each namespace their idle devices too.
    devices = re.findall(r"^ *(\w+):", (site.folder / "devices").read_text(), re.MULTILINE)
    assert [name for name in devices if not re.fullmatch(r"(tunl|sit|gre|erspan|ip6|ip_vti)\w*0", name)] == ["lo"]
