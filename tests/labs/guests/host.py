"""What all parts of the lab need on the host."""

import contextlib
import fcntl
import hashlib
import pathlib
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

SOURCES = pathlib.Path(__file__).resolve().parent
ROOT = SOURCES.parents[2]
# Runs a command that installs packages.
ONLINE = ROOT / "tests/labs/online"
CACHE = (ROOT / ".work/guests").resolve()

# In seconds. A request to Incus costs the guests up to a second of processor time, so polls of it are rare.
RARELY = 5

Item = TypeVar("Item")
Result = TypeVar("Result")


class LabError(Exception):
    """A program, a guest or Incus did not do what the lab asked for."""


def say(text: str) -> None:
    print(f"# {text}", file=sys.stderr, flush=True)


def run(*command: object, stdin: str = "") -> str:
    """Runs a program to its end and returns its output."""
    words = [str(word) for word in command]
    done = subprocess.run(words, input=stdin, text=True, capture_output=True, check=False)
    if done.returncode:
        raise LabError(f"{' '.join(words)} ended with {done.returncode}:\n{done.stderr[-3000:]}")
    return done.stdout


def wait_until(check: Callable[[], Result | None], what: str, seconds: float = 400, *, every: float = 1) -> Result:
    """Polls for a true result, also past a guest or daemon that does not answer yet."""
    deadline = time.monotonic() + seconds
    while True:
        problem = None
        try:
            if result := check():
                return result
        except (LabError, OSError) as error:
            problem = error
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds} s: {what}") from problem
        time.sleep(every)


def in_parallel(function: Callable[[Item], Result], items: Iterable[Item]) -> list[Result]:
    with ThreadPoolExecutor() as pool:
        return list(pool.map(function, items))


def cached(name: str, recipe: Iterable[bytes], build: Callable[[pathlib.Path], object]) -> pathlib.Path:
    """Returns the folder that `build` has filled for this recipe. Folders of other recipes are removed."""
    folder = CACHE / f"{name}-{hashlib.sha256(b''.join(recipe)).hexdigest()[:12]}"
    with locked(CACHE / f"{name}.lock"):
        if not (folder / "complete").exists():
            for stale in CACHE.glob(f"{name}-*"):
                run("rm", "-rf", "--one-file-system", stale)
            folder.mkdir()
            build(folder)
            (folder / "complete").touch()
    return folder


@contextlib.contextmanager
def locked(path: pathlib.Path) -> Iterator[None]:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
