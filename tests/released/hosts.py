"""Tries what a release's hosts keep outside the database, in namespaces of its own.

`answers` runs this file once for each scenario, as the first process there, so all that it starts ends with it.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from hosts_configuration import shared_configuration, undo_rename_and_leave
from hosts_demo import BACKUP, planned_work_and_restore
from hosts_lease import network_lease
from rig import Broken, Question

UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
SYSTEMCTL = '#!/bin/sh\n[ "$1" != show ] || echo active\n'


def can_isolate() -> bool:
    return subprocess.run([*UNSHARE, "true"], capture_output=True).returncode == 0


def answers(binary: str, release: Path, folder: Path) -> list[Question]:
    """Returns the lines of answers-of-hosts.jsonl, as this binary gives them."""
    scenarios = ["configuration", *(["undo", "demo"] if (release / BACKUP).exists() else []), "lease"]
    # The scenarios share nothing and mostly wait, so they run concurrently.
    with ThreadPoolExecutor() as pool:
        results = pool.map(lambda scenario: run_isolated(scenario, binary, release, folder), scenarios)
        return [line for lines in results for line in lines]


def run_isolated(scenario: str, binary: str, release: Path, folder: Path) -> list[Question]:
    command = [*UNSHARE, sys.executable, __file__, scenario, binary, release, folder / scenario]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode:
        raise Broken(f"its hosts fail in the scenario `{scenario}`: {done.stderr[-4000:]}")
    return json.loads(done.stdout)


def play(scenario: str, binary: Path, release: Path, work: Path) -> Iterator[Question]:
    hosts, lease = (json.loads((release / name).read_text()) for name in ("hosts.json", "lease.json"))
    # These are generators, so only the selected one runs.
    return {
        "configuration": shared_configuration(work, hosts),
        "undo": undo_rename_and_leave(work, hosts),
        "demo": planned_work_and_restore(work, hosts["s1"], release / BACKUP),
        "lease": network_lease(work, lease, binary),
    }[scenario]


def main(scenario: str, binary: Path, release: Path, work: Path) -> None:
    if os.getpid() != 1:
        sys.exit("only released.py may start this, in namespaces of its own")
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    os.umask(0o022)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    (work / "bin").mkdir(parents=True)
    (work / "bin/systemctl").write_text(SYSTEMCTL)
    (work / "bin/systemctl").chmod(0o755)
    # A link would break if the binary lies in the folder that each host covers with its own.
    (work / "bin/apelora").touch()
    subprocess.run(["mount", "--bind", "-o", "ro", binary, work / "bin/apelora"], check=True)
    try:
        json.dump(list(play(scenario, binary, release, work)), sys.stdout)
    except Broken as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(sys.argv[1], *map(Path, sys.argv[2:]))
