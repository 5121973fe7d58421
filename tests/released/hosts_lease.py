"""Has the programs read the states and reports of a release's lease agents. Only for the namespaces of hosts.py."""

import base64
import hmac
import json
import socket
import struct
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from hosts_answers import Done, answer, repeat, run
from rig import Question

# A datagram begins with the version, the seats of its sender and receiver, and its kind. It ends with its seal.
VERSION, LEADER, CHECK, REPORT = 1, 255, 2, 3
SEAL_BYTES = 32
# A state file has two slots.
SLOT_BYTES = 64 << 10


def sealed(roster: dict[str, Any], message: bytes) -> bytes:
    names = b"".join(struct.pack(">Q", len(it["name"])) + it["name"].encode() for it in roster["members"])
    prefix = struct.pack(">QQ", roster["generation"], len(roster["members"])) + names
    return message + hmac.digest(base64.b64decode(roster["key"]), prefix + message, "sha256")


def play_agent(roster: dict[str, Any], seat: int, report: bytes) -> None:
    """Answers each check that has no order with the recorded report, at the member's address."""
    address = roster["members"][seat]["addresses"][0]
    subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
    udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    udp.bind((address, roster["port"]))

    def serve() -> None:
        while True:
            got, sender = udp.recvfrom(2000)
            nonce = got[4 : -SEAL_BYTES - 1]
            if got == sealed(roster, bytes([VERSION, LEADER, seat, CHECK]) + nonce + b"\0"):
                udp.sendto(sealed(roster, bytes([VERSION, seat, LEADER, REPORT]) + nonce + report), sender)

    threading.Thread(target=serve, daemon=True).start()


def misses_no_agent(done: Done) -> bool:
    """On a busy machine, a report can come too late for the command."""
    return done.returncode != 0 or all(member["valve"] for member in json.loads(done.stdout)["members"])


def network_lease(work: Path, stored: dict[str, Any], binary: Path) -> Iterator[Question]:
    """`apelora-lease` reads each stored state, and `network-lease show` understands the recorded reports."""
    roster = stored["roster"]
    for seat, name in enumerate(member["name"] for member in roster["members"]):
        root, recorded = work / f"lease-{seat}", stored["members"][name]
        files = {
            "etc/apelora/network-lease.json": json.dumps(roster).encode(),
            "var/lib/apelora-lease/state": base64.b64decode(recorded["slot"]).ljust(SLOT_BYTES, b"\n") * 2,
        }
        files |= {f"var/lib/apelora-lease/{file}": text.encode() for file, text in recorded.get("files", {}).items()}
        for path, content in files.items():
            (root / path).parent.mkdir(parents=True, exist_ok=True)
            (root / path).write_bytes(content)
        # Both only read. `released` exits with 1 for an armed member, but also for a state that cannot be read.
        for verb in ("released", "show"):
            done = run([binary.with_name("apelora-lease"), "--root", root, verb], {})
            found = json.dumps({"lost": "lost its state" in done.stdout})
            yield answer(f"apelora-lease {verb} on {name}", done.returncode, found)
        play_agent(roster, seat, bytes.fromhex(recorded["report"]))
    text, env = "network-lease show --format json", {"APELORA_INSTALL_ROOT": str(root)}
    done = repeat(lambda: run([binary, *text.split()], env), misses_no_agent, f"apelora {text}")
    yield answer(f"apelora {text}", done.returncode, done.stdout)
