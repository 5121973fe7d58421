"""Failures of a member of an Incus cluster on real clustered LVM, in emulated servers. See docs/contributing.md."""

import os

import pytest
from harness import APELORA

from fencing.real_storage.runs import play, table
from fencing.real_storage.scenarios import FOR_THE_BENCHMARK, SCENARIOS

LEFT_OUT = FOR_THE_BENCHMARK - set(os.environ.get("APELORA_TEST_SCENARIOS", "").split())


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name in SCENARIOS if name not in LEFT_OUT])
def test_scenario(root, name):
    print(*table([(name, play(name, APELORA))]), sep="\n")
