"""Which suites and Rust tests a changed file can affect, by inputs.toml."""

import dataclasses
import fnmatch
import tomllib
from collections.abc import Iterable

from sources import HOST, PROGRAM, ROOT, Commands, Crates, is_test_code, python_imports, reachable


def matches(path: str, patterns: Iterable[str]) -> bool:
    return any(fnmatch.fnmatchcase(path, f"{pattern}*" if pattern.endswith("/") else pattern) for pattern in patterns)


def crate_name(short: str) -> str:
    return short if short == PROGRAM else f"{PROGRAM}-{short}"


@dataclasses.dataclass
class Suite:
    """A table `[suites.NAME]` of inputs.toml."""

    paths: list[str] = dataclasses.field(default_factory=list)
    crates: list[str] = dataclasses.field(default_factory=list)
    commands: list[str] = dataclasses.field(default_factory=list)
    short: list[str] = dataclasses.field(default_factory=list)
    plays: list[str] = dataclasses.field(default_factory=list)
    also: str | None = None


@dataclasses.dataclass
class Effect:
    """What one changed file asks for."""

    is_known: bool
    is_everything: bool = False
    suites: set[str] = dataclasses.field(default_factory=set)
    short_suites: set[str] = dataclasses.field(default_factory=set)
    # The suites that need to play only this file.
    players: set[str] = dataclasses.field(default_factory=set)
    # Each is "CRATE [FILTER]".
    rust_tests: set[str] = dataclasses.field(default_factory=set)
    crate: str | None = None


class Inputs:
    def __init__(self) -> None:
        self.table = tomllib.loads((ROOT / "scripts/lib/inputs.toml").read_text())
        self.crates, self.commands = Crates(), Commands()
        self.suites = {name: Suite(**fields) for name, fields in self.table["suites"].items()}
        imports = python_imports()
        self.modules = {
            name: reachable((file for file in imports if matches(file, suite.paths)), imports)
            for name, suite in self.suites.items()
        }

    def effect(self, path: str, is_help_text: bool = False) -> Effect:
        """`is_help_text` says that only the text of the program's help has changed in the file."""
        if matches(path, self.table["everything"]):
            return Effect(is_known=True, is_everything=True)
        effect = Effect(is_known=False, crate=self.crates.owner(path))
        is_help_text = is_help_text or matches(path, self.table["help"])
        source_of = self.source_of(path)
        for name, suite in self.suites.items():
            if (
                matches(path, suite.paths)
                or path in self.modules[name]
                or source_of in reachable(map(crate_name, suite.crates), self.crates.uses)
                or (
                    source_of in {PROGRAM, HOST}
                    and suite.commands
                    and not is_help_text
                    and self.commands.need(suite.commands, path)
                )
            ):
                effect.suites.add(name)
            elif matches(path, suite.plays):
                effect.players.add(name)
        if path.startswith("scripts/suites/"):
            effect.suites.add(path.removeprefix("scripts/suites/"))
        effect.rust_tests = self.rust_tests(path, source_of)
        effect.is_known = bool(
            effect.suites or effect.players or effect.rust_tests or matches(path, self.table["nothing"])
        )
        effect.is_everything = not effect.is_known
        effect.suites |= {name for name, paths in self.table["lints"].items() if matches(path, paths)}
        effect.short_suites = {name for name, suite in self.suites.items() if matches(path, suite.short)}
        return effect

    def is_build(self, suite: str) -> bool:
        return f"scripts/suites/{suite}" in self.table["everything"]

    def source_of(self, path: str) -> str | None:
        """The crate whose library or program is built from this file."""
        for crate, paths in self.table["sources"].items():
            if matches(path, paths):
                return crate_name(crate)
        return None if is_test_code(path) else self.crates.owner(path)

    def rust_tests(self, path: str, source_of: str | None) -> set[str]:
        tests = self.crates.with_tests_built_from(source_of) if source_of else set()
        if owner := self.crates.owner(path):
            tests.add(owner)
        for test in (test for row in self.table["rust"] if matches(path, row["paths"]) for test in row["tests"]):
            crate, space, name = test.partition(" ")
            tests |= self.crates.uses.keys() if crate == "*" else {crate_name(crate) + space + name}
        return tests
