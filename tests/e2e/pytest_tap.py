"""Runs the tests of a Python package and reports them in the Test Anything Protocol, as the other suites do.

  pytest_tap.py FOLDER     the tests in FOLDER/tests, or in FOLDER if it has no such subfolder
"""

import pathlib
import sys

import pytest


def skip_reason(report: pytest.CollectReport | pytest.TestReport) -> str:
    """The reason as the test gave it, because scripts/test accepts only certain ones."""
    return report.longrepr[2].removeprefix("Skipped: ")


class Report:
    """A plugin for pytest that takes the place of its own report."""

    def __init__(self) -> None:
        self.number = 0

    def line(self, state: str, name: str, seconds: float, cause: str = "") -> None:
        self.number += 1
        print(f"{cause}{state} {self.number} - {name}\n# {seconds:.1f} s", flush=True)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            self.line("not ok", report.nodeid, 0, f"{report.longreprtext}\n")
        elif report.skipped:
            self.line("ok", f"{report.nodeid} # SKIP {skip_reason(report)}", 0)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self.line("not ok", report.nodeid, report.duration, f"{report.longreprtext}\n{report.capstderr}\n")
        elif report.skipped:
            self.line("ok", f"{report.nodeid} # SKIP {skip_reason(report)}", report.duration)
        elif report.when == "call":
            self.line("ok", report.nodeid, report.duration)

    def pytest_sessionfinish(self) -> None:
        print(f"1..{self.number}", flush=True)


if __name__ == "__main__":
    root = pathlib.Path(sys.argv[1]).resolve()
    tests = root / "tests" if (root / "tests").is_dir() else root
    sys.exit(pytest.main(["-p", "no:terminal", "--rootdir", str(root), str(tests)], [Report()]))
