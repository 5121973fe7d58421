"""Collects crash.py. APELORA_TEST_SEED repeats the kills of an earlier run."""

import os
import random

import crash
from databases import Sqlite


def test_half_changes_are_seen():
    crash.checked()


def test_kill_9_under_load(engine, is_long):
    seed = os.environ.get("APELORA_TEST_SEED", random.randrange(32768))
    print(f"seed {seed}")
    short, long = (10, 50) if engine is Sqlite else (3, 10)
    crash.play(engine, long if is_long else short, f"{seed}-{engine.__name__.lower()}")
