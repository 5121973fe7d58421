"""The repository, and throw-away checkouts in which the tests run scripts/test."""

import os
import pathlib
import shutil
import subprocess

ROOT = pathlib.Path(__file__).resolve().parents[2]


def output(*command, cwd=ROOT):
    return subprocess.run(command, cwd=cwd, check=True, text=True, stdout=subprocess.PIPE).stdout


def tracked_files():
    """Also those that are not committed yet."""
    listed = output("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
    return [path for path in listed if (ROOT / path).is_file()]


class Checkout:
    """A Git repository with copies of these files."""

    def __init__(self, folder, paths):
        self.folder = folder
        self.environment = {name: value for name, value in os.environ.items() if name != "APELORA_TEST_SUITES"}
        for path in paths:
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / path, folder / path)
        self.git("init", "--quiet")
        self.commit()

    def git(self, *arguments):
        settings = ("-c", "user.name=test", "-c", "user.email=test@apelora.invalid", "-c", "commit.gpgsign=false")
        return output("git", *settings, *arguments, cwd=self.folder).strip()

    def commit(self):
        self.git("add", "--all")
        self.git("commit", "--quiet", "--message", "A step")

    def append(self, path, text="\n"):
        (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        with open(self.folder / path, "a") as file:
            file.write(text)

    def test(self, *arguments, code=0):
        done = subprocess.run(
            [self.folder / "scripts/test", *arguments],
            env=self.environment,
            text=True,
            capture_output=True,
            timeout=300,
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done
