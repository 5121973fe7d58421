"""Acts as the leader towards the agents, through the example `lease_leader`."""

import base64
import dataclasses
import json
import os
import pathlib
from collections.abc import Callable, Sequence

from ..host import run, wait_until
from .member import Member, ipv4, ipv6, write_file

AGENT_PORT = 7386
# The protocol's times, in seconds.
LEASE, WAIT, BARRED_REBOOT = 40, 50, 180


@dataclasses.dataclass(frozen=True)
class State:
    """What one round says about a member."""

    # None if its agent does not answer.
    valve: str | None
    hindrance: str | None
    is_protected: bool
    is_cut_off: bool


class Leader:
    def __init__(self, programs: pathlib.Path, roster: pathlib.Path) -> None:
        self.program, self.roster = programs / "examples/lease_leader", roster

    def ask(self, *orders: str) -> dict[str, State]:
        states = json.loads(run(self.program, self.roster, *orders))
        return {name: State(**state) for name, state in states.items()}

    def wait_for(self, members: Sequence[str], check: Callable[[State], bool], what: str, *orders: str) -> None:
        """Repeats the orders until the check holds for all these members."""
        states: dict[str, State] = {}

        def holds() -> bool:
            states.update(self.ask(*orders))
            return all(check(states[name]) for name in members)

        try:
            wait_until(holds, what, 150)
        except TimeoutError as error:
            raise TimeoutError(f"{error}: {states}") from error

    def switch_on(self, members: Sequence[Member], generation: int = 1) -> None:
        """Hands out a roster, and puts it in force once all members have passed their probes."""
        names = [member.name for member in members]
        roster = {
            "generation": generation,
            "port": AGENT_PORT,
            "key": base64.b64encode(os.urandom(32)).decode(),
            "members": [{"name": name, "addresses": [ipv4(name), ipv6(name)]} for name in names],
        }
        for phase in ("trial", "on"):
            self.roster.write_text(json.dumps({**roster, "phase": phase}))
            for member in members:
                write_file(member, "/etc/apelora/network-lease.json", self.roster.read_text())
            self.wait_for(names, lambda it: it.valve == "released" and not it.hindrance, "all members have probed")

    def arm(self, *members: str) -> None:
        orders = [word for name in members for word in ("--arm", name)]
        self.wait_for(members, is_armed, f"{', '.join(members)} armed", *orders)

    def prove_cut_off(self, member: str) -> None:
        """Bars the member's boot, and waits until its promises have run out."""
        self.wait_for([member], lambda it: it.is_cut_off, f"{member} is proven cut off", "--bar", member)


def is_armed(state: State) -> bool:
    return state.valve == "open" and state.is_protected
