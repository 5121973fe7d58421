"""`benches/recovery --real-storage`: the suite's scenarios with all their checks, without and with the takeover."""

import os
import pathlib
import re
import signal
import statistics
import sys
from concurrent.futures import ThreadPoolExecutor

from fencing.real_storage.runs import Times, play, prepare, software, table

FAILURES = ("cut-off", "crash")
# In seconds. Each run starts from the same saved cluster, so the failures are spread over this interval on purpose.
RENEWAL_INTERVAL = 20
# With less than two cores for a cluster, its heartbeats are late and healthy members are listed as Offline.
SIDE_BY_SIDE = int(os.environ.get("APELORA_TEST_CLUSTERS", max(1, len(os.sched_getaffinity(0)) // 2)))


def compare(program: pathlib.Path, failures: list[str], rounds: int, clusters: int | None) -> None:
    def measure(scenario: str, number: int) -> Times:
        times = play(scenario, program.resolve(), delay=RENEWAL_INTERVAL * number / rounds)
        print(f"{scenario} {number + 1}: running again after {times.running:.1f} s", file=sys.stderr)
        return times

    clusters = clusters or SIDE_BY_SIDE
    # An exception would wait for the scenarios that run. Ending at once ends their namespaces too.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    prepare(failures[0])
    print(f"{machine()}, clusters side by side: {clusters}, {program}\n{software(failures[0])}", flush=True)
    scenarios = [*failures, *(f"{failure}-takeover" for failure in failures)]
    with ThreadPoolExecutor(clusters) as pool:
        runs = {name: [pool.submit(measure, name, number) for number in range(rounds)] for name in scenarios}
        try:
            measured = {name: [run.result() for run in own] for name, own in runs.items()}
        finally:
            pool.shutdown(cancel_futures=True)
    print(*table([(name, times) for name, own in measured.items() for times in own]), sep="\n")
    for failure in failures:
        waiting, taking_over = (median(measured[name]) for name in (failure, f"{failure}-takeover"))
        print(
            f"{failure}, median until the container runs: {waiting:.0f} s without the takeover, "
            f"{taking_over:.0f} s with it, {waiting - taking_over:.0f} s saved"
        )


def median(runs: list[Times]) -> float:
    return statistics.median(times.running for times in runs if times.running is not None)


def machine() -> str:
    model = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{os.cpu_count()} cores of {model[1] if model else os.uname().machine}, {memory:.0f} GiB"
