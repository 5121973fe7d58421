"""Tries what a release's hosts keep outside the database, in namespaces of its own.

`answers` runs this file as the first process there, so all that it starts ends with it.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

from hosts_configuration import shared_configuration
from hosts_lease import network_lease
from rig import Broken, Question

UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
SYSTEMCTL = '#!/bin/sh\n[ "$1" != show ] || echo active\n'


def can_isolate() -> bool:
    return subprocess.run([*UNSHARE, "true"], capture_output=True).returncode == 0


def answers(binary: str, release: Path, folder: Path) -> list[Question]:
    """Returns the lines of answers-of-hosts.jsonl, as this binary gives them."""
    command = [*UNSHARE, sys.executable, __file__, binary, release, folder / "hosts"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode:
        raise Broken(f"its hosts fail: {done.stderr[-4000:]}")
    return json.loads(done.stdout)


def main(binary: Path, release: Path, work: Path) -> None:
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
    hosts, lease = (json.loads((release / name).read_text()) for name in ("hosts.json", "lease.json"))
    try:
        json.dump([*shared_configuration(work, hosts), *network_lease(work, lease, binary)], sys.stdout)
    except Broken as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
