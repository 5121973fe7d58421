"""The OpenStack client works with the demo, as its manual says."""

import os
import re
import signal
import subprocess

from conftest import BIN, Cli

from harness import APELORA, ROOT


def test_demo(tmp_path):
    home = {**Cli(tmp_path / "home").environment, "TMPDIR": str(tmp_path), "PATH": f"{BIN}:{os.environ['PATH']}"}
    process = subprocess.Popen(
        [APELORA, "demo", "--listen", "127.0.0.1:0"],
        env=home,
        text=True,
        cwd=tmp_path,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
    )
    try:
        url = next(line for line in process.stdout if line.startswith("Open ")).split()[1].removesuffix("/ui/")
        documented = re.search(r"`(baremetal .*) node list --maintenance`", (ROOT / "docs/demo.md").read_text())
        client = documented[1].replace("http://127.0.0.1:6385", url)
        commands = [
            f"{client} node list --maintenance --fields name owner maintenance_reason",
            f"{client} node maintenance list rack2-n2",
            f'{client} node maintenance add rack1-n1 --type hardware_failure --reason "disk 3"',
        ]
        nodes, entries, added = (
            subprocess.run(["bash", "-c", line], env=home, check=True, text=True, capture_output=True).stdout
            for line in commands
        )
        for wanted in ("rack1-n1", "rebalancing rack", "hardware_failure: Disk 3 has bad sectors"):
            assert wanted in nodes
        for wanted in ("platform-team", "licence-team", "dc-operator"):
            assert f"| {wanted} " in entries
        assert "| held " in added
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 0
    finally:
        process.kill()
        process.wait()
    assert list(tmp_path.glob("apelora-demo-*")) == []
