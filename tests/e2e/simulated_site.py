"""A simulated cluster of any size with its BMCs: the example `site` of apelora-lab."""

import pathlib
import subprocess

from harness import TARGET

PROGRAM = TARGET / "debug/examples/site"
# In MiB, as in the simulation.
MACHINE_MEMORY = 256


class SimulatedSite:
    """Each member has one container and `machines` virtual machines."""

    def __init__(self, work: pathlib.Path, members: int, machines: int) -> None:
        self.members = [f"s{number:03}" for number in range(1, members + 1)]
        self.used_memory = 2048 + 64 + machines * MACHINE_MEMORY
        command = [str(PROGRAM), "--machines", str(machines), "127.0.0.1", str(work), *self.members]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.read_reply()
        self.settings = dict(line.split("=", 1) for line in (work / "worker.env").read_text().splitlines())

    def read_reply(self) -> str:
        assert self.process.stdout
        reply: str = self.process.stdout.readline()
        if not reply or reply.startswith("error"):
            raise RuntimeError(f"the simulation failed: {reply}")
        return reply

    def ask(self, command: str) -> str:
        print(command, file=self.process.stdin, flush=True)
        return self.read_reply()

    def leave_room(self, machines: int) -> None:
        """Gives the cluster free memory for this many virtual machines, spread evenly."""
        each, rest = divmod(machines, len(self.members))
        for index, member in enumerate(self.members):
            self.ask(f"memory {member} {self.used_memory + (each + (index < rest)) * MACHINE_MEMORY}")

    def close(self) -> None:
        self.process.communicate()
