"""The network lease with real Ceph, a real kernel and the package's units. See docs/contributing.md."""

import subprocess

import pytest
from guests.lease import system
from harness import ROOT, Work

from lease.ceph.runs import SCENARIOS, WHOLE, play


@pytest.fixture(scope="module")
def image(root):
    """Builds the image outside the lab's namespaces, which cannot reach a mirror."""
    print(system.versions())


@pytest.fixture(scope="module")
def shipped_package():
    """A debug build is too slow for emulated members."""
    output = subprocess.check_output(["tests/labs/online", "scripts/package"], cwd=ROOT, text=True)
    return ROOT / output.splitlines()[-1]


@pytest.mark.long
@pytest.mark.parametrize("name", SCENARIOS)
def test_scenario(image, name, request, monkeypatch):
    if name in WHOLE:
        monkeypatch.setenv("PACKAGE", str(request.getfixturevalue("shipped_package")))
    with Work() as work:
        play(name, work)
