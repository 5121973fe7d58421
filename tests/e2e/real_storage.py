"""Failures of a member of an Incus cluster on real clustered LVM, in emulated servers. See docs/contributing.md.

real_storage.py [SCENARIO...]
"""

import functools
import sys

from harness import APELORA, report
from real_storage_runs import FOR_THE_BENCHMARK, SCENARIOS, SIDE_BY_SIDE, Times, end_at_ctrl_c, play, table


def main() -> None:
    names = sys.argv[1:] or [name for name in SCENARIOS if name not in FOR_THE_BENCHMARK]
    if unknown := set(names) - set(SCENARIOS):
        sys.exit(f"no scenario {', '.join(sorted(unknown))}; there are: {', '.join(SCENARIOS)}")
    measured: dict[str, Times] = {}

    def case(name: str) -> None:
        measured[name] = play(name, APELORA)

    end_at_ctrl_c()
    try:
        report([(name, functools.partial(case, name)) for name in names], SIDE_BY_SIDE)
    finally:
        for line in table([(name, measured[name]) for name in names if name in measured]):
            print(f"# {line}")


if __name__ == "__main__":
    main()
