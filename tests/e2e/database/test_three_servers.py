"""Collects three_servers.py. APELORA_THREE replaces the long stories by one of its scenarios, such as "galera 10"."""

import os

import pytest
import three_servers
from stories import steps, story

LONG = [os.environ["APELORA_THREE"]] if os.environ.get("APELORA_THREE") else ["long", "postgres 2"]


@pytest.fixture(scope="module")
def lab(request, root):
    scenario = request.param.split()[0]
    three_servers.WATCHES.clear()
    three_servers.LAB = three_servers.LABS[scenario](scenario)
    yield
    three_servers.LAB.end()


@steps(
    story("short", three_servers.steps("short")) if "short" not in LONG else [],
    *(story(name, three_servers.steps(*name.split()), [pytest.mark.long]) for name in LONG),
)
def test_three_servers(lab, step):
    step()
