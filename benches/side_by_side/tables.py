"""Prints the results as Markdown."""

import importlib.metadata
import os
import pathlib
import platform
import re
import sqlite3
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from statistics import median

import harness
from fleet import NODES
from limits import FromMemory
from servers import ENGINES, Pair
from traffic import Work
from turns import Comparison, Turn


def figure(value: float) -> str:
    """With at least three digits, or three decimals."""
    return f"{value:,.{sum(value < bound for bound in (99.95, 9.995, 0.9995))}f}"


def spread(values: Sequence[float]) -> str:
    return figure(median(values)) + (f" ({figure(min(values))} to {figure(max(values))})" if len(values) > 1 else "")


def rates(turns: Sequence[Turn]) -> list[float]:
    return [turn.traffic.rate for turn in turns]


def table(head: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    lines = ["| " + " | ".join(map(str, row)) + " |" for row in (head, *rows)]
    print("", lines[0], "|---" * len(head) + "|", *lines[1:], sep="\n", flush=True)


def print_setting(file_system: str, rounds: int, seconds: float) -> None:
    def version(pattern: str, *command: str) -> str:
        found = re.search(pattern, subprocess.run(command, capture_output=True, text=True, check=False).stdout)
        return found[1] if found else "of an unknown version"

    model = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    wrk = version(r"wrk (\S+)", "wrk", "--version")
    print(
        f"* Machine: {model[1] if model else platform.machine()}, {len(os.sched_getaffinity(0))} cores, "
        f"{memory:.0f} GiB, {file_system}, Linux {platform.release()}. wrk runs on the same cores.",
        f"* Programs: {harness.apelora('--version').splitlines()[0]}; Ironic {importlib.metadata.version('ironic')} "
        f"with Python {platform.python_version()} and SQLite {sqlite3.sqlite_version}; wrk {wrk}.",
        f"* {NODES:,} nodes. Rounds: {rounds}, of {2 * seconds:g} s for Ironic and {seconds:g} s for Apelora. "
        "Figures are medians, and brackets have the lowest and highest value.",
        sep="\n",
        flush=True,
    )


def print_engine(engine: str, pair: Pair, comparisons: Sequence[Comparison]) -> None:
    def row(each: Comparison) -> list[object]:
        sides = (each.ironic, each.apelora)
        ratio = median(rates(each.apelora)) / median(rates(each.ironic))
        times = [[[turn.traffic.p99 for turn in turns] for turns in sides]]
        times.append([[turn.server_time for turn in turns] for turns in sides])
        if pair.mariadb:
            times.append([[turn.database_time for turn in turns] for turns in sides])
        return [
            each.work.title,
            each.connections,
            *(spread(rates(turns)) for turns in sides),
            f"**{figure(ratio)}**",
            *([] if pair.mariadb else [f"{each.work.goal}, {'met' if ratio >= each.work.goal else 'missed'}"]),
            *(" / ".join(figure(1000 * median(seconds)) for seconds in both) for both in times),
        ]

    version = f" {pair.ironic.database.rows('SELECT version()')[0][0].partition('-')[0]}" if pair.mariadb else ""
    print(f"\n## {ENGINES[engine]}{version}\n\nTimes are in ms, as Ironic / Apelora. Processor time is per request.")
    head = ["work", "connections", "Ironic, requests/s", "Apelora, requests/s", "ratio"]
    head += ["p99", "processor", "MariaDB's processor"] if pair.mariadb else ["goal", "p99", "processor"]
    table(head, map(row, comparisons))
    ironic = max(turn.memory for each in comparisons for turn in each.ironic)
    print(
        f"\nMemory: Apelora {pair.apelora.program.peak_resident():.1f} MB (peak resident), Ironic {ironic:.0f} MB "
        f"(PSS of its {len(pair.ironic.program.processes())} processes together, the highest after a turn).",
        flush=True,
    )


def print_limits(
    engine: str,
    comparisons: Sequence[Comparison],
    answers: Mapping[Work, FromMemory],
    syncs: Mapping[int, Sequence[float]],
) -> None:
    def multiples(limit: Sequence[float], each: Comparison) -> list[str]:
        return [figure(median(limit) / median(rates(turns))) for turns in (each.ironic, each.apelora)]

    print(f"\n## Limits\n\nThe multiples are those of the rates on {ENGINES[engine]}.")
    rows = []
    for each in comparisons:
        answer = answers[each.work]
        limit = answer.rates[each.connections]
        rows.append(
            [each.work.title, each.connections, f"{answer.body_size:,}", spread(limit), *multiples(limit, each)]
        )
    table(["work", "connections", "bytes of body", "from memory, requests/s", "times Ironic", "times Apelora"], rows)
    table(["written for each fdatasync", "syncs/s"], ([f"{size >> 10} KiB", spread(syncs[size])] for size in syncs))
