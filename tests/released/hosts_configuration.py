"""Runs real agents on the files of a release's hosts. Only for the namespaces of hosts.py."""

import json
import os
import sqlite3
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from hosts_answers import Done, answer, repeat, run
from rig import Broken, Question

# Shared settings name files by their whole path, so each host's processes see its folder here.
ROOT = "/srv"
# The user and group `apelora` in the recorded /etc/passwd.
SERVICE = 64901


def was_heard(done: Done) -> bool:
    """On a busy machine, an agent can miss a command's time limit. Such a command is safe to repeat."""
    return "no worker's host can do it, and nothing was changed" not in done.stderr or (
        # An undo to an unknown version fails with the same prefix, but that refusal is permanent.
        "it has not kept version" in done.stderr
    )


def succeeds(done: Done) -> bool:
    return done.returncode == 0


def all_are_current(done: Done) -> bool:
    return succeeds(done) and all(host["state"] == "current" for host in json.loads(done.stdout)["hosts"])


class Host:
    """A folder with the recorded files of one host."""

    def __init__(self, work: Path, name: str, files: dict[str, Any]) -> None:
        self.name, self.folder = name, work / name
        self.env = {"PATH": f"{work}/bin:/usr/bin:/bin", "HOME": f"{ROOT}/root", "APELORA_INSTALL_ROOT": ROOT}
        # The running services, by their logs.
        self.services: dict[Path, subprocess.Popen[bytes]] = {}
        for folder in ("root", "var/lib/apelora"):
            (self.folder / folder).mkdir(parents=True)
        os.chown(self.folder / "var/lib/apelora", SERVICE, SERVICE)
        (self.folder / "var/lib/apelora").chmod(0o2770)
        for place, file in files.items():
            path = self.folder / place
            path.parent.mkdir(parents=True, exist_ok=True)
            if path.suffix == ".db":
                db = sqlite3.connect(path)
                db.executescript(file["text"])
                db.close()
            else:
                path.write_text(file["text"])
            os.chown(path, *file["owner"])
            path.chmod(int(file["mode"], 8))

    def command(self, text: str) -> list[str | Path]:
        script = f'mount --bind "$0" {ROOT} && umask 007 && cd {ROOT}/var/lib/apelora && exec apelora "$@"'
        return ["unshare", "--mount", "sh", "-c", script, self.folder, *text.split()]

    def start(self, text: str) -> None:
        log = self.folder.with_name(f"{self.name}-{text.split()[0]}.log")
        with log.open("w") as output:
            self.services[log] = subprocess.Popen(self.command(text), env=self.env, stdout=output, stderr=output)

    def run(self, text: str) -> Done:
        for log, service in self.services.items():
            if service.poll() is not None:
                raise Broken(f"{log.stem} has ended: {log.read_text()[-400:]}")
        return run(self.command(text), self.env)

    def ask(self, text: str, *loose: str, until: Callable[[Done], bool] = was_heard) -> Question:
        title = f"apelora {text} on {self.name}"
        done = repeat(lambda: self.run(text), until, title)
        return answer(title, done.returncode, done.stdout, loose)

    def settled(self) -> Question:
        """Waits until all hosts have the latest version, and returns their list."""
        return self.ask("host list --format json", "program", until=all_are_current)

    def read(self, name: str) -> Question:
        """Returns a JSON file of /etc/apelora as an answer. The status is 1 if the file is missing."""
        title, path = f"the file {name} on {self.name}", self.folder / "etc/apelora" / name
        return answer(title, 0, path.read_text()) if path.exists() else answer(title, 1, "")


def shared_configuration(work: Path, stored: dict[str, Any]) -> Iterator[Question]:
    """s1 has a worker's role and s2 a member's. Their agents must still know each other, and take a change."""
    s1, s2 = (Host(work, name, files) for name, files in stored.items())
    yield s1.ask("db upgrade")
    for host in (s1, s2):
        yield host.ask("config show --format json")
        yield host.ask("user list --format json")
    s1.start("agent")
    s2.start("agent")
    s1.start(f"server --config {ROOT}/etc/apelora/apelora.toml")
    yield s2.settled()
    # Root's account, the certificate of the pages, and the way from a member to another host's server.
    yield s1.ask("audit list --action configuration.changed --format json", until=succeeds)
    yield s2.ask("node list --format json", until=succeeds)
    yield s2.ask("config set bmc_fence_after_secs 45s")
    s1.settled()
    yield s1.ask("config unset bmc_boot_secs")
    s1.settled()
    yield s1.ask("config set bmc_boot_secs soon")
    yield s1.settled()
    yield s2.ask("config show --format json")
    yield s1.ask("config apply --yes")
    yield s1.ask("host add s4 --format json", "token")
    yield s1.ask("host add s2")
    yield s1.ask("host promote s2 --yes")
    yield s1.ask("host remove s2 --yes")
    yield s1.settled()


def undo_rename_and_leave(work: Path, stored: dict[str, Any]) -> Iterator[Question]:
    """Reverts to versions that the release kept, then renames s2 and removes s1."""
    s1, s2 = (Host(work, name, files) for name, files in stored.items())
    yield s1.ask("db upgrade")
    s1.start("agent")
    s2.start("agent")
    yield s1.settled()
    yield s1.read("installation.json")
    # The recording ends with an undo, so the first command must change nothing. Version 99 does not exist.
    for command in ["config undo --yes", *(f"config undo --yes --to {version}" for version in (6, 2, 99))]:
        yield s1.ask(command)
        yield s1.settled()
        yield s1.ask("config show --format json")
        yield s1.read("bmc-passwords.json")
        yield s2.ask("user list --format json")
    yield s1.ask("host rename s2 db2 --yes")
    yield s1.settled()
    yield s1.ask("host leave --format json")
    yield s1.ask("host leave --yes --format json", "receipt")
    yield s1.ask("config show --format json")
