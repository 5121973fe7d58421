"""Runs the image of tests/labs/image.sh with buildah. The suite ironic-site builds it."""

import contextlib
import json
import os
import pathlib
import signal
import subprocess

from harness import ROOT, eventually

STORE = ROOT / ".work/images"
BUILDAH = ["buildah", "--root", STORE / "root", "--runroot", STORE / "run", "--storage-driver", "vfs"]


def buildah(*arguments):
    return subprocess.run([*BUILDAH, *arguments], check=True, capture_output=True, text=True, timeout=300).stdout


class Container:
    """A container on this host's network, as Kolla and metal3 have theirs. `files` are mounted read-only."""

    def __init__(self, stack, work, files=(), **variables):
        self.stack = stack
        self.config = json.loads(buildah("inspect", "--type", "image", "apelora"))["Docker"]["config"]
        self.name = buildah("from", "--pull-never", "apelora").strip()
        self.stack.callback(buildah, "rm", self.name)
        self.log = work / f"{variables.get('SERVICE', 'server')}.log"
        options = [f"--env={name}={value}" for name, value in variables.items()]
        options += [f"--volume={path}:{path}:ro" for path in files]
        self.prefix = [*BUILDAH, "run", "--isolation=chroot", *options, self.name, "--"]
        self.process = None

    def execute(self, *command):
        return subprocess.run(
            [*self.prefix, *command], check=False, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120
        )

    def run(self, *arguments):
        """Runs the image's entry point with these arguments to its end."""
        return self.execute(*self.config["Entrypoint"], *arguments)

    def is_healthy(self):
        return self.execute(*self.config["Healthcheck"]["Test"][1:]).returncode == 0

    def start(self):
        with self.log.open("ab") as log:
            command = [*self.prefix, *self.config["Entrypoint"]]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.stack.callback(self.stop)
        eventually(lambda: self.process.poll() is not None or self.is_healthy(), 120, f"health, see {self.log}")
        assert self.process.poll() is None, self.log.read_text()[-3000:]

    def stop(self):
        """Sends SIGTERM to the service, which is the last of buildah's descendants, and returns the exit code."""
        with contextlib.suppress(OSError):
            pid = self.process.pid
            while self.process.poll() is None and (below := children(pid)):
                pid = below[0]
            if self.process.poll() is None:
                os.kill(pid, signal.SIGTERM)
        return self.process.wait(60)


def children(pid):
    return [
        int(child)
        for task in pathlib.Path(f"/proc/{pid}/task").glob("*/children")
        for child in task.read_text().split()
    ]
