"""However a step is selected, tests/e2e/stories.py runs its whole story, in order and in one process."""

import os
import shutil
import subprocess
import sys

import pytest
from checkout import ROOT

TESTS = """
import os, pytest
from stories import steps, story

def note(event):
    with open("events", "a") as events:
        print(event, os.getpid(), file=events)
    assert not os.path.exists(f"broken-{event}")

@pytest.fixture(scope="module")
def lab(request):
    note(f"+{request.param}")
    yield
    note(f"-{request.param}")

@steps(*(story(lab, [(f"{lab} {step}", f"{lab}{step}") for step in "123"]) for lab in ("red", "blue")))
def test_table(lab, step): note(step)

@pytest.mark.story
class TestClass:
    def test_first(self): note("first")
    def test_second(self): note("second")

def test_alone(): note("alone")
"""
RED, BLUE = ([f"+{lab}", f"{lab}1", f"{lab}2", f"{lab}3", f"-{lab}"] for lab in ("red", "blue"))


@pytest.fixture
def run(tmp_path):
    """A function that runs pytest with the project's settings. It returns the events of each process."""
    shutil.copy(ROOT / "pytest.ini", tmp_path)
    (tmp_path / "test_it.py").write_text(TESTS)

    def run(*arguments, code=0):
        command = [sys.executable, "-m", "pytest", *arguments]
        environment = os.environ | {"PYTHONPATH": str(ROOT / "tests/e2e")}
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
        assert done.returncode == code, done.stdout + done.stderr
        events = {}
        for event, process in map(str.split, (tmp_path / "events").read_text().splitlines()):
            events.setdefault(process, []).append(event)
        (tmp_path / "events").unlink()
        return list(events.values())

    return run


@pytest.mark.parametrize(
    ("arguments", "events"),
    [
        (["test_it.py", "-k", "blue_2"], BLUE),
        (["test_it.py", "-k", "second"], ["first", "second"]),
        (["test_it.py", "-k", "alone"], ["alone"]),
        (["test_it.py", "-k", "not red_3 and not first"], [*BLUE[:-1], "alone", "-blue"]),
        (["test_it.py::test_table[red-red_2]"], RED),
        (["test_it.py::TestClass::test_second", "test_it.py::TestClass::test_first"], ["first", "second"]),
        (["test_it.py::test_table[red-red_2]", "-n", "2"], RED),
    ],
)
def test_a_step_selects_its_story(run, arguments, events):
    assert run(*arguments) == [events]


def test_each_story_has_one_worker(run):
    assert sorted(run("test_it.py::test_table", "-n", "3")) == [BLUE, RED]


def test_last_failed_repeats_the_whole_story(run, tmp_path):
    (tmp_path / "broken-red2").touch()
    run("test_it.py", code=1)
    (tmp_path / "broken-red2").unlink()
    assert run("test_it.py", "--last-failed") == [RED]
