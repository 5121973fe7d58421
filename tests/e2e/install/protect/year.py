"""Makes a scenario of scenarios.py from jobs, and ends it with the search for leaked passwords."""

import dataclasses
import functools
from collections.abc import Callable

from install.protect.failure import the_leader_is_cut_off_and_recovered
from install.protect.lab import Lab
from install.protect.leaks import passwords_stay_private
from install.protect.operator import a_protected_cluster
from install.protect.setup import Cases

Step = Callable[[Lab], None]
CUT = the_leader_is_cut_off_and_recovered


def titled(lab: Lab, steps: list[Step], prefix: str = "") -> Cases:
    return [(prefix + step.__name__.replace("_", " "), functools.partial(step, lab)) for step in steps]


@dataclasses.dataclass
class Year:
    jobs: dict[str, list[Step]]
    # The jobs after which there is no installation to search.
    final: dict[str, list[Step]] = dataclasses.field(default_factory=dict)
    # What comes before the jobs, and the search.
    first: tuple[Step, ...] = (a_protected_cluster,)
    search: Step = passwords_stay_private

    def names(self) -> list[str]:
        return [*self.jobs, *self.final]

    def cases(self, lab: Lab, chosen: list[str]) -> Cases:
        def of(jobs: dict[str, list[Step]]) -> Cases:
            names = [name for name in jobs if name in (chosen or jobs)]
            return [case for name in names for case in titled(lab, jobs[name], f"{name}: ")]

        return [
            *titled(lab, list(self.first)),
            *of(self.jobs),
            *titled(lab, [self.search]),
            *of(self.final),
        ]
