"""Collects clients.py and versions.py: the official clients against `apelora server`."""

import os

import pytest
import versions
from stories import scenarios

import clients


# Each start of a command takes a second or two, so the short form has one command and one login.
@pytest.mark.parametrize("case", scenarios(clients.COMMANDS[:-1], pytest.mark.long) + scenarios(clients.COMMANDS[-1:]))
def test_command(case):
    case()


@pytest.mark.parametrize("case", scenarios(clients.CASES))
def test_usage(case, monkeypatch):
    monkeypatch.delenv("OS_CLOUD", raising=False)
    case()


@pytest.mark.parametrize("case", scenarios(versions.CASES))
def test_microversion(case, monkeypatch):
    versions.HOME.mkdir(parents=True, exist_ok=True)
    for name in [name for name in os.environ if name.startswith("OS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(versions.HOME))
    monkeypatch.setenv("XDG_CACHE_HOME", str(versions.HOME))
    case()
