"""The arm64 package has arm64 binaries, and the demo's failover works with them under qemu-user.

The suite arm64 builds the package, and names it in PACKAGE.
"""

import json
import os
import shlex
import subprocess
from pathlib import Path

import pytest
from demo import Demo
from harness import eventually

pytestmark = [pytest.mark.long, pytest.mark.story]

EMULATOR = ["qemu-aarch64", "-L", "/usr/aarch64-linux-gnu"]
# The field e_machine of an ELF header.
AARCH64 = 183


def output(*command: str | Path) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True, timeout=120).stdout


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    directory = tmp_path_factory.mktemp("arm64")
    output("dpkg-deb", "--extract", os.environ["PACKAGE"], directory)
    return directory


@pytest.fixture(scope="module")
def demo(root):
    wrapper = root / "apelora"
    wrapper.write_text(f'#!/bin/sh\nexec {shlex.join([*EMULATOR, str(root / "usr/bin/apelora")])} "$@"\n')
    wrapper.chmod(0o755)
    with Demo(wrapper) as demo:
        yield demo


def ask(demo: Demo, *command: str):
    line = [demo.program, *command, "--endpoint", demo.url, "--format", "json"]
    return json.loads(subprocess.run(line, env=demo.environment, check=False, capture_output=True, timeout=120).stdout)


def test_the_package_is_for_arm64(root):
    fields = output("dpkg-deb", "--field", os.environ["PACKAGE"], "Architecture", "Depends")
    assert "Architecture: arm64" in fields
    assert "libc6" in fields
    assert "cross" not in fields
    for binary in ["usr/bin/apelora", "usr/lib/apelora/apelora-lease"]:
        assert int.from_bytes((root / binary).read_bytes()[18:20], "little") == AARCH64
        assert output(*EMULATOR, root / binary, "--version").startswith("apelora")


def test_all_servers_are_protected(demo):
    eventually(lambda: ask(demo, "status")["level"] == "protected", 300, "all servers are protected")


def test_a_failed_server_is_fenced_and_its_instance_restarts(demo):
    def placement():
        return {it["name"]: (it["member"], it["activity"]) for it in ask(demo, "instance", "list")["instances"]}

    moved = [name for name, (member, _) in placement().items() if member == "s1"]
    assert moved
    demo.play("break", "s1")

    def have_restarted():
        now = placement()
        return all(now[name][0] != "s1" and now[name][1] == "running" for name in moved)

    eventually(have_restarted, 300, f"{moved} run on other servers")
    states = {server["name"]: server["shown_state"] for server in ask(demo, "status")["servers"]}
    assert states == {"s1": "fenced", "s2": "online", "s3": "online", "s4": "online"}
