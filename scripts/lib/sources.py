"""Which source files use which others: crates, the program's commands, and the modules of the end-to-end tests."""

import json
import pathlib
import re
import subprocess
from collections.abc import Iterable, Mapping

ROOT = pathlib.Path(__file__).resolve().parents[2]
PROGRAM = "apelora"
HOST = "apelora-host"
COMMANDS = f"crates/{PROGRAM}/src/commands/"
ARGUMENTS = f"crates/{PROGRAM}/src/cli/"


def reachable(start: Iterable[str], uses: Mapping[str, set[str]]) -> set[str]:
    found, pending = set(), list(start)
    while pending:
        name = pending.pop()
        if name not in found:
            found.add(name)
            pending += uses.get(name, ())
    return found


class Crates:
    """The workspace as cargo sees it."""

    def __init__(self) -> None:
        command = ["cargo", "metadata", "--format-version", "1", "--no-deps", "--offline"]
        packages = json.loads(subprocess.check_output(command, cwd=ROOT))["packages"]
        self.uses: dict[str, set[str]] = {package["name"]: set() for package in packages}
        self.tests_use: dict[str, set[str]] = {name: {name} for name in self.uses}
        for package in packages:
            for used in package["dependencies"]:
                if used["name"] in self.uses:
                    (self.tests_use if used["kind"] == "dev" else self.uses)[package["name"]].add(used["name"])

    def owner(self, path: str) -> str | None:
        """The crate in whose folder a file is."""
        match = re.match(r"crates/([^/]+)/", path)
        return match[1] if match and match[1] in self.uses else None

    def with_tests_built_from(self, crate: str) -> set[str]:
        return {name for name, used in self.tests_use.items() if crate in reachable(used, self.uses)}


def is_test_code(path: str) -> bool:
    """Whether a crate's file is no part of its library, programs or examples."""
    return bool(re.search(r"/(tests|benches)/|[/_]tests\.rs$", path))


class Commands:
    """The modules of the program's commands, with the files that declare their arguments."""

    def __init__(self) -> None:
        texts: dict[str, str] = {}
        for file in (ROOT / COMMANDS).rglob("*.rs"):
            if module := self.module(str(file.relative_to(ROOT))):
                texts[module] = texts.get(module, "") + file.read_text()
        declared = {
            str(file.relative_to(ROOT)): set(re.findall(r"pub\(crate\) (?:struct|enum) (\w+)", file.read_text()))
            for file in (ROOT / ARGUMENTS).glob("*.rs")
        }
        self.uses: dict[str, set[str]] = {}
        for module, text in texts.items():
            imports = " ".join(re.findall(r"\b(?:super|commands)::(?:super::)*(\{[^;]*|\w+)", text))
            words = set(re.findall(r"\w+", text))
            self.uses[module] = set(re.findall(r"\w+", imports)) & texts.keys()
            self.uses[module] |= {file for file, types in declared.items() if types & words}

    @staticmethod
    def module(path: str) -> str | None:
        match = re.match(rf"{COMMANDS}(\w+)", path)
        return match[1] if match and match[1] != "mod" else None

    def need(self, commands: Iterable[str], path: str) -> bool:
        """Whether a file of the program can change what these commands do."""
        part = self.module(path) or path
        is_shared = part == path and not any(path in used for used in self.uses.values())
        return is_shared or part in reachable(commands, self.uses)


def python_imports() -> dict[str, set[str]]:
    """For each file of the end-to-end tests, the files there that it imports."""
    files = {file.stem: file for file in (ROOT / "tests/e2e").glob("*.py")}
    return {
        f"tests/e2e/{name}.py": {
            f"tests/e2e/{used}.py"
            for used in re.findall(r"^\s*(?:from|import) (\w+)", file.read_text(), re.MULTILINE)
            if used in files
        }
        for name, file in files.items()
    }
