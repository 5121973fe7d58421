"""Collects outages.py. APELORA_OUTAGES replaces the long stories, as in "cases 3:1-10" (HOSTS:FIRST-LAST seed)."""

import functools
import os

import pytest
from stories import steps, story

from database import outages
from database.outage_lab import OutageLab

LONG = os.environ.get("APELORA_OUTAGES", "cases 3:1-15 5:1-15").split()


def cases(name):
    if name in ("short", "cases"):
        return [(case.__name__, case) for case in (outages.SHORT if name == "short" else outages.LONG)]
    first, last = map(int, name.partition(":")[2].split("-"))
    return [(f"round {seed}", functools.partial(outages.seeded_round, seed=seed)) for seed in range(first, last + 1)]


@pytest.fixture(scope="module")
def lab(request, root):
    size, is_seeded, _ = request.param.partition(":")
    lab = OutageLab(f"outages-{request.param.replace(':', '-')}", int(size) if is_seeded else 3, bool(is_seeded))
    lab.failed_step = None
    try:
        lab.start()
        yield lab
    finally:
        lab.end()


@steps(story("short", cases("short")), *(story(name, cases(name), [pytest.mark.long]) for name in LONG))
def test_outages(lab, step, request):
    assert not lab.failed_step, f"not tried, because {lab.failed_step} failed"
    lab.failed_step = request.node.name
    step(lab)
    lab.failed_step = None
