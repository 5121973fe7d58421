"""Runs the QEMU of the guests' image on the host, and speaks its monitor protocol (QMP)."""

import json
import pathlib
import socket
from collections.abc import Sequence
from typing import Any

from .host import LabError, wait_until
from .image import program


def emulator(image: pathlib.Path, environment: Sequence[str] = ()) -> list[str]:
    firmware = [word for name in ("qemu", "seabios") for word in ("-L", f"{image}/tree/usr/share/{name}")]
    return [*program(image, "bin/qemu-system-x86_64", environment), *firmware]


class Monitor:
    """A connection to one QEMU."""

    def __init__(self, connection: socket.socket) -> None:
        connection.settimeout(120)
        self.stream = connection.makefile("rw")
        self.events: list[str] = []
        self.execute("qmp_capabilities")

    def execute(self, command: str, arguments: dict[str, Any] | None = None) -> Any:
        print(json.dumps({"execute": command, "arguments": arguments or {}}), file=self.stream, flush=True)
        for message in map(json.loads, self.stream):
            if "event" in message:
                self.events.append(message["event"])
            elif "error" in message:
                raise LabError(f"QEMU refuses {command}: {message['error']['desc']}")
            elif "return" in message:
                return message["return"]
        raise LabError(f"QEMU ended during {command}")

    def state(self) -> str:
        return str(self.execute("query-status")["status"])

    def has_seen(self, event: str) -> bool:
        self.state()
        return event in self.events

    def save(self, path: pathlib.Path) -> None:
        """Writes the memory of the paused guest to a file."""
        self.execute("migrate-set-parameters", {"max-bandwidth": 1 << 40})
        self.execute("migrate", {"uri": f"file:{path}"})
        wait_until(lambda: self.execute("query-migrate")["status"] == "completed", f"{path} is saved")
