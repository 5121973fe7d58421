"""Collects the checks of docs/alerts.yml, which are the functions of tests/alerts/check.sh."""

import re
import subprocess

import pytest
from harness import ROOT

SCRIPT = ROOT / "tests/alerts/check.sh"


@pytest.mark.parametrize("check", re.findall(r"^(\w+)\(\)", SCRIPT.read_text(), re.MULTILINE))
def test_alerts(check):
    subprocess.run([SCRIPT, check], check=True)
