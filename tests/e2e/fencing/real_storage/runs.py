"""Plays the scenarios of scenarios.py, each in namespaces of its own. For the suite and the benchmark.

This file is also the program that runs inside the namespaces.
"""

import dataclasses
import json
import pathlib
import subprocess
import sys
import time

from guests import cluster, network
from guests.host import CACHE, locked
from guests.image import system_image, versions
from harness import Work

from fencing.real_storage.scenarios import SCENARIOS
from fencing.real_storage.site import Site, hardware_uuids


@dataclasses.dataclass(frozen=True)
class Times:
    """What a scenario measured, in seconds after the failure. None for what did not happen."""

    offline: float | None
    proven: float | None
    proof: str | None
    moved: float | None
    running: float | None


def prepare(name: str) -> None:
    """Builds the image and forms the cluster of a scenario, unless both are cached."""
    # Outside the namespaces, which cannot reach a mirror.
    system_image(SCENARIOS[name].setup)
    if subprocess.run(network.isolated(__name__, name), stdin=subprocess.DEVNULL).returncode:
        raise AssertionError(f"the guests of {name} could not be prepared")


def software(name: str) -> str:
    """The versions that the guests of a scenario run."""
    return versions(system_image(SCENARIOS[name].setup))


def play(name: str, program: pathlib.Path, delay: float = 0) -> Times:
    """Plays one scenario, whose failure comes `delay` seconds after Apelora is ready. Raises if a check fails."""
    prepare(name)
    with Work() as work:
        command = network.isolated(__name__, name, program, work, delay)
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if done.returncode:
            raise AssertionError(f"{name} failed; see {work}\n{done.stderr}")
        return Times(**json.loads(done.stdout))


def table(rows: list[tuple[str, Times]]) -> list[str]:
    def line(title: str, *cells: float | str | None) -> str:
        texts = (f"{cell:.0f}" if isinstance(cell, float) else cell or "-" for cell in cells)
        return f"{title:26}" + "".join(f"{text:>15}" for text in texts)

    heading = line("seconds after the failure", "Offline", "proven off", "proof", "moved", "running again")
    return [heading, *(line(title, *dataclasses.astuple(times)) for title, times in rows)]


def play_here(name: str, program: pathlib.Path, work: pathlib.Path, delay: float) -> Times:
    scenario = SCENARIOS[name]
    # A restored cluster is busy at first. One starts at a time, which also spreads the recoveries.
    with locked(CACHE / "starting.lock"):
        site = Site(scenario.setup, program, work, takeover=scenario.takeover)
    try:
        time.sleep(delay)
        site.fail_now()
        scenario.play(site)
    finally:
        site.save_evidence()
        site.expect_nothing_ran_twice()
    return Times(proof=", ".join(site.proofs()) or None, **site.times())


def main() -> None:
    if len(sys.argv) == 2:
        cluster.saved_cluster(SCENARIOS[sys.argv[1]].setup, hardware_uuids())
        return
    name, program, work, delay = sys.argv[1:]
    times = play_here(name, pathlib.Path(program), pathlib.Path(work), float(delay))
    print(json.dumps(dataclasses.asdict(times)))


if __name__ == "__main__":
    main()
