"""A fake `systemctl` for a host of hosts_demo.py. It tracks the state of each unit, but runs only the agent."""

import os
import subprocess
import sys
from pathlib import Path

STATE = Path(os.environ["APELORA_INSTALL_ROOT"], "run/systemctl")
CHANGES = {
    "start": ("ActiveState", "active"),
    "restart": ("ActiveState", "active"),
    "stop": ("ActiveState", "inactive"),
    "enable": ("UnitFileState", "enabled"),
    "disable": ("UnitFileState", "disabled"),
}


def initial_value(unit: str, name: str) -> str:
    """The package starts only the shutdown unit."""
    active = "active" if unit == "apelora-shutdown" else "inactive"
    return {"ActiveState": active, "UnitFileState": "disabled"}.get(name, "")


def start_agent() -> None:
    log = STATE / "agent.log"
    if not log.exists():
        with log.open("w") as output:
            subprocess.Popen(["apelora", "agent"], cwd="/", stdin=subprocess.DEVNULL, stdout=output, stderr=output)


def main(verb: str, *arguments: str) -> None:
    STATE.mkdir(parents=True, exist_ok=True)
    if verb == "is-system-running":
        print("running")
    elif verb == "show":
        name, unit = arguments[-2:]
        file = STATE / f"{unit}.{name}"
        print(file.read_text() if file.exists() else initial_value(unit, name))
    elif verb in CHANGES:
        name, value = CHANGES[verb]
        for unit in (it for it in arguments if not it.startswith("-")):
            (STATE / f"{unit}.{name}").write_text(value)
            if (unit, value) == ("apelora-agent", "active"):
                start_agent()


if __name__ == "__main__":
    main(*sys.argv[1:])
