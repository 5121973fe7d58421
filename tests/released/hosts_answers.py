"""Runs the commands of a release's hosts, and gives their answers the form of answers-of-hosts.jsonl."""

import subprocess
import time
from collections.abc import Callable, Container
from pathlib import Path

from compare import parse
from rig import PATIENCE, Broken, Question

Done = subprocess.CompletedProcess[str]


def run(command: list[str | Path], env: dict[str, str]) -> Done:
    return subprocess.run(command, env=env, capture_output=True, text=True, timeout=PATIENCE)


def repeat(attempt: Callable[[], Done], is_final: Callable[[Done], bool], title: str) -> Done:
    end = time.monotonic() + PATIENCE
    while not is_final(done := attempt()):
        if time.monotonic() > end:
            raise Broken(f"{title}: after {PATIENCE} s, it exits with {done.returncode}: {done.stdout}{done.stderr}")
        time.sleep(0.3)
    return done


def answer(title: str, status: int, text: str, loose: Container[str] = ()) -> Question:
    try:
        value = parse(text, loose)
    except ValueError:
        value = None
    return {"title": title, "answer": {"status": status, "json": value}}
