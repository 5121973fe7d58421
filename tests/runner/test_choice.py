"""What scripts/test chooses in a copy of the repository."""

import pytest
from checkout import Checkout, tracked_files


@pytest.fixture(scope="module")
def first(tmp_path_factory):
    checkout = Checkout(tmp_path_factory.mktemp("choice"), tracked_files())
    return checkout, checkout.git("rev-parse", "HEAD")


@pytest.fixture
def checkout(first):
    checkout, commit = first
    checkout.git("reset", "--quiet", "--hard", commit)
    checkout.git("clean", "--quiet", "--force", "-d")
    return checkout


def chosen(checkout, *arguments):
    """For each suite, its form and arguments."""
    lines = checkout.test("--list", *arguments).stdout.splitlines()
    return dict(line.split(" ", 1) for line in lines if line and not line.startswith("=="))


def test_a_page_of_the_manual_runs_only_the_tests_that_read_it(checkout):
    checkout.append("docs/holds.md")
    suites = chosen(checkout, "--changed")
    assert list(suites) == ["rust"] and "apelora documents::" in suites["rust"]
    assert "apelora-store" not in suites["rust"]


def test_a_page_that_a_lab_follows_runs_that_lab(checkout):
    checkout.append("docs/protect.md")
    assert chosen(checkout, "--changed")["protect"] == "ci"
    assert "docs/protect.md: documents, installer" in checkout.test("--list", "--changed").stderr


def test_a_guard_runs_its_own_crate_first_and_then_all_that_is_built_from_it(checkout):
    checkout.append("crates/apelora-fencing/src/guard.rs")
    suites = chosen(checkout, "--changed")
    assert suites["rust"].startswith("run_tests: apelora-fencing, then, apelora, ")
    assert "apelora-worker" in suites["rust"] and "apelora-policy" not in suites["rust"]
    assert {"simulation", "nights", "incus", "protect", "lint-rust"} <= suites.keys()
    assert "real-storage" not in suites


def test_the_login_page_runs_no_fencing_lab(checkout):
    checkout.append("crates/apelora-pages/src/login.rs")
    interface = {"alerts", "dashboard", "keystone", "notify", "pages"}
    assert chosen(checkout, "--changed").keys() == {"doc-tests", "lint-rust", "rust", *interface}


def test_a_crate_without_a_group_has_the_groups_of_its_users(checkout):
    checkout.append("crates/apelora-ipmi/src/lib.rs")
    suites = chosen(checkout, "--changed")
    assert "ipmi" in suites and not {"beside-ironic", "clients", "tempest"} & suites.keys()


def test_a_rust_test_runs_only_its_crate_and_the_suites_of_its_ignored_tests(checkout):
    checkout.append("crates/apelora-fencing/tests/it/guards.rs")
    assert chosen(checkout, "--changed") == {"lint-rust": "run", "rust": "run_tests: apelora-fencing"}
    checkout.append("crates/apelora-maas/tests/new.rs")
    assert chosen(checkout, "--changed").keys() == {"lint-rust", "maas", "replay", "rust"}


def test_an_end_to_end_test_runs_its_group(checkout):
    checkout.append("tests/e2e/lease/valve/sender.py")
    assert chosen(checkout, "--changed").keys() == {"lint-scripts", "protect", "simulation", "valve"}


def test_a_scenario_runs_both_players(checkout):
    checkout.append("tests/nights/gap.txt")
    assert chosen(checkout, "--changed").keys() == {"nights", "rust", "simulation"}


def test_an_unknown_path_runs_every_short_suite_and_no_long_one(checkout):
    checkout.append("new file.txt")
    suites = chosen(checkout, "--changed")
    assert suites.items() >= chosen(checkout, "--ci").items()
    assert "tempest" in suites and "long" not in suites.values()
    assert "new file.txt: in no group" in checkout.test("--list", "--changed").stderr


def test_commits_since_the_base_count_and_so_do_both_names_of_a_moved_file(checkout):
    checkout.git("mv", "clients/tempest-plugin/pyproject.toml", "tests/alerts/")
    checkout.commit()
    assert {"alerts", "tempest"} <= chosen(checkout, "--changed", "HEAD~1").keys()
    assert "name the commit before your work" in checkout.test("--list", "--changed", code=2).stderr
    assert chosen(checkout, "--changed", "HEAD") == {}
    assert "git knows no commit nope" in checkout.test("--list", "--changed", "nope", code=2).stderr


def test_newer_commits_of_the_base_do_not_count(checkout):
    checkout.append("docs/grafana.json")
    checkout.commit()
    newer = checkout.git("rev-parse", "HEAD")
    checkout.git("reset", "--quiet", "--hard", "HEAD~1")
    checkout.append("scripts/suites/new", "run() { true; }\n")
    assert chosen(checkout, "--changed", newer).keys() == {"lint-scripts", "new", "runner", "rust"}


def test_ci_has_the_real_systems_and_the_lints(checkout):
    suites = chosen(checkout, "--ci").keys()
    assert {"incus", "protect", "beside-ironic", "valve", "rust", "simulation"} <= suites
    assert {"lint-rust", "lint-scripts", "licences", "doc-tests", "without-demo", "runner"} <= suites


def test_quick_takes_a_crate_and_a_filter(checkout):
    assert chosen(checkout, "--quick", "fencing", "guards::") == {"rust": "run_tests: apelora-fencing guards::"}
    assert chosen(checkout, "--quick", "crates/apelora-worker/") == {"rust": "run_tests: apelora-worker"}
    assert chosen(checkout, "--quick", "worker") == {"rust": "run_tests: apelora-worker"}
    assert chosen(checkout, "--quick", "leader", "night::") == {"simulation": "run_tests: apelora-leader night::"}
    assert chosen(checkout, "--quick", "nights") == {"rust": "run_tests: apelora-nights"}
    assert list(chosen(checkout, "--quick", "nights", str(checkout.folder / "tests/nights"))) == ["nights"]
    assert chosen(checkout, "--quick", "rust") == {"rust": "run"}
    assert "crates are: apelora api" in checkout.test("--list", "--quick", "nope", code=2).stderr
