"""Selects the short suites for `scripts/test --changed [BASE]`, by groups.toml and by cargo's dependency graph.

The standard error gets the selection with its reasons. The standard output gets one line SUITE<tab>FORM<tab>ARGUMENT
for each argument of a selected suite.
"""

import fnmatch
import json
import pathlib
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterable
from typing import NoReturn

ROOT = pathlib.Path(__file__).resolve().parents[2]
GROUPS = tomllib.loads((ROOT / "scripts/lib/groups.toml").read_text())
# The text of each suite that has a short form, without the two builds.
SUITES = {
    file.name: text
    for file in sorted((ROOT / "scripts/suites").iterdir())
    if re.search(r"(?m)^(ci|run)\(\)", text := file.read_text()) and not file.name.endswith("programs")
}
# These are selected by the type of a file, whatever its group.
CHECKS = {
    "doc-tests": ["crates/apelora-*/src/"],
    "licences": ["crates/*/Cargo.toml"],
    "lint-rust": ["crates/"],
    "lint-scripts": ["*.py", "*.sh", "benches/", "clients/", "packaging/", "scripts/", "tests/labs/"],
    "runner": ["crates/*/Cargo.toml"],
}


def refuse(message: str) -> NoReturn:
    print(f"scripts/test: {message}", file=sys.stderr)
    sys.exit(2)


def output(*command: str, failure: str) -> str:
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, errors="replace", check=False)
    return done.stdout if done.returncode == 0 else refuse(failure)


def changed_files(name: str | None) -> list[str]:
    """Compares with the last commit that HEAD shares with `name`. A renamed file counts with both names."""
    upstream = subprocess.run(["git", "rev-parse", "@{upstream}"], cwd=ROOT, capture_output=True, check=False)
    base = name or ("@{upstream}" if upstream.returncode == 0 else "HEAD")
    failure = f"git knows no commit {base} that shares a history with HEAD; name one, as in: --changed HEAD~3"
    listed = output("git", "diff", "--name-only", "--no-renames", "-z", "--merge-base", base, "--", failure=failure)
    listed += output("git", "ls-files", "--others", "--exclude-standard", "-z", failure="git cannot list new files")
    if not listed and name is None:
        refuse("no file has changed; name the commit before your work, as in: --changed HEAD~3")
    return sorted(set(listed.split("\0")) - {""})


def matches(path: str, patterns: Iterable[str]) -> bool:
    return any(fnmatch.fnmatchcase(path, f"{pattern}*" if pattern.endswith("/") else pattern) for pattern in patterns)


def crate_name(short: str) -> str:
    return short if short.partition(" ")[0] == "apelora" else f"apelora-{short}"


class Workspace:
    def __init__(self) -> None:
        command = ["cargo", "metadata", "--format-version", "1", "--no-deps", "--offline"]
        packages = json.loads(output(*command, failure="cargo cannot read the workspace; see above"))["packages"]
        self.uses = {package["name"]: package["dependencies"] for package in packages}

    def users(self, crate: str, kind: str | None) -> set[str]:
        """The crates that depend directly on this one. The kind is "dev" for tests, and None for libraries."""
        return {
            user for user, used in self.uses.items() if any((it["name"], it["kind"]) == (crate, kind) for it in used)
        }

    def tests_built_from(self, crate: str) -> set[str]:
        return {crate, *self.users(crate, "dev")}.union(*map(self.tests_built_from, self.users(crate, None)))

    def groups(self, crate: str) -> set[str]:
        named = {name for name, group in GROUPS.items() if crate in map(crate_name, group.get("crates", []))}
        return named or set().union(*map(self.groups, self.users(crate, None) | self.users(crate, "dev") - {crate}))


def select(paths: list[str], workspace: Workspace) -> dict[str, tuple[str, list[str]]]:
    """Returns the form and the arguments of each selected suite, and prints the reasons."""
    suites: set[str] = set()
    tests: set[str] = set()
    edited: set[str] = set()
    for path in paths:
        groups = {name for name, group in GROUPS.items() if matches(path, group["paths"])}
        crate = next((crate for crate in workspace.uses if path.startswith(f"crates/{crate}/")), None)
        if crate and re.search(r"/(tests|benches)/|[/_]tests\.rs$", path):
            # Its ignored tests are run by the suites that name the crate.
            suites |= {name for name, text in SUITES.items() if re.search(rf"cargo_tests (\S+,)?{crate}[, ]", text)}
        elif crate:
            groups |= workspace.groups(crate)
            tests |= workspace.tests_built_from(crate)
        elif not groups:
            suites |= SUITES.keys()
        if crate:
            edited.add(crate)
        suites |= {name for name in SUITES if matches(path, [f"scripts/suites/{name}", *CHECKS.get(name, [])])}
        for name in groups:
            suites.update(GROUPS[name].get("suites", []))
            tests.update(map(crate_name, GROUPS[name].get("rust_tests", [])))
        print(
            f"{path}: {', '.join(sorted(groups)) or crate or 'in no group, so all short suites run'}", file=sys.stderr
        )

    selected: dict[str, tuple[str, list[str]]] = {}
    if tests | edited:
        # The tests of the edited crates come first, because they build soonest and are the most likely to fail.
        others = sorted(test for test in tests - edited if " " not in test or test.split()[0] not in tests | edited)
        selected["rust"] = "run_tests", [*sorted(edited), *(["then"] if edited and others else []), *others]
    return selected | {name: ("ci" if "\nci()" in SUITES[name] else "run", []) for name in sorted(suites)}


def main(base: str | None = None) -> None:
    selected = select(changed_files(base), Workspace())
    print(f"Selected: {' '.join(selected) or 'no suite'}. Long suites and long tests do not run.", file=sys.stderr)
    for suite, (form, arguments) in selected.items():
        for argument in arguments or [""]:
            print(suite, form, argument, sep="\t")


if __name__ == "__main__":
    main(*sys.argv[1:])
