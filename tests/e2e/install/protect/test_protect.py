"""The labs of scenarios.py. Each is one story, and mostly waits, so `-n 2` runs two at a time.

APELORA_TEST_SCENARIOS replaces the long labs by some of them or by scenarios, such as "restore lease:kill".
"""

import collections
import os
import shutil
import types

import pytest
from harness import ROOT
from incus_cluster import LXD, MEMBERS
from stories import steps, story

from install.protect import console, page
from install.protect.lab import SPARES, Lab
from install.protect.scenarios import cases_of

HALF = "release,reboot,agents,package,restore-armed,restore-barred,bmcs"
# The release of Debian and the scenarios of each lab. Any other name is one scenario on Debian 13.
LABS = {
    "lease-first-half": ("13", [f"lease:{HALF}"]),
    "lease-second-half": ("13", [f"lease:not:{HALF}"]),
    **{name: ("13", [name]) for name in ("year-servers", "year-changes", "restore", "upgrade", "site-outage", "ups")},
    **{name: ("13", [name]) for name in ("upgrade-crash-before", "upgrade-crash-after")},
    "year-replacement": ("13", ["year-replacement"]),
    "patch-day": ("13", ["patch-day"]),
    "strict": ("13", ["strict"]),
    "debian-13": ("13", ["whole-page", "outside", "database"]),
    "debian-12": ("12", ["whole-page", "flags"]),
    "debian-lxd": ("13", ["page", "lxd", "outside"]),
}
LONG = os.environ.get("APELORA_TEST_SCENARIOS", "").split() or list(LABS)
SHORT = [name for name in ("page", "lease:cables,kill") if name not in LONG]
NUMBERS = ["no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten"]


def plan(name):
    return LABS.get(name, ("13", [name]))


def titles(name):
    """The title and position of each step. Steps use their lab only when they run, so a placeholder can list them."""
    placeholder = types.SimpleNamespace(members=MEMBERS, hosts=collections.defaultdict(str))
    cases = [case for scenario in plan(name)[1] for case in cases_of(placeholder, scenario)]
    return [(title, position) for position, (title, _) in enumerate(cases)]


@pytest.fixture(scope="module")
def lab(request, root, package):
    """Starts the lab, and yields its steps."""
    debian, scenarios = plan(request.param)
    logs = ROOT / f".work/protect-{debian}" / request.param.replace(":", "-")
    shutil.rmtree(logs, ignore_errors=True)
    keep = os.environ.get("APELORA_TEST_KEEP_LAB")
    needs_spares = keep or any(scenario.startswith("year-") for scenario in scenarios)
    lab = Lab(debian, package, logs, SPARES if needs_spares else (), LXD if "lxd" in scenarios else "7.0")
    try:
        lab.start()
        yield [case for scenario in scenarios for _, case in cases_of(lab, scenario)]
        if keep and request.session.exitstatus != pytest.ExitCode.INTERRUPTED:
            console.serve(lab)
    finally:
        lab.end()


def test_the_page_has_at_most_nine_commands_and_600_words():
    commands, words = page.commands(), page.words()
    assert commands <= 9 and words <= 600
    assert f"these {NUMBERS[commands]} commands" in page.TEXT, "the page gives another number of commands"


@steps(
    *(story(name, titles(name)) for name in SHORT),
    *(story(name, titles(name), [pytest.mark.long]) for name in LONG),
)
def test_protect(lab, step):
    lab[step]()
