"""Chooses the suites for `scripts/test --changed [BASE]`.

The standard error gets the choice with its reasons. The standard output gets one line SUITE<tab>FORM<tab>ARGUMENT for
each argument of a chosen suite.
"""

import re
import subprocess
import sys
import tomllib
from collections.abc import Iterable, Mapping
from typing import NamedTuple, NoReturn

from inputs import Effect, Inputs
from sources import PROGRAM, ROOT


class Choice(NamedTuple):
    suite: str
    form: str
    arguments: list[str]
    # The changed files that ask for it.
    causes: list[str]


def git(*arguments: str) -> str | None:
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, errors="replace", check=False)
    return done.stdout if done.returncode == 0 else None


def refuse(message: str) -> NoReturn:
    print(f"scripts/test: {message}", file=sys.stderr)
    sys.exit(2)


def find_base(name: str | None) -> str:
    """The last commit that HEAD shares with it, so that newer work on another branch does not count."""
    if name is None:
        name = "@{upstream}" if git("rev-parse", "@{upstream}") else "HEAD"
    commit = git("merge-base", "HEAD", name)
    if not commit:
        refuse(f"git knows no commit {name} that shares a history with HEAD; name one, as in: --changed HEAD~3")
    return commit.strip()


def changed_files(base: str) -> list[str]:
    """A renamed file counts with both names."""
    differing = git("diff", "--name-only", "--no-renames", "-z", base, "--")
    new = git("ls-files", "--others", "--exclude-standard", "-z")
    if differing is None or new is None:
        refuse("git cannot list the changed files; see what `git status` says")
    return sorted({*differing.split("\0"), *new.split("\0")} - {""})


def is_help_text(path: str, base: str) -> bool:
    """Whether only doc comments of the command line's definition have changed."""
    if not re.match(rf"crates/{PROGRAM}/src/cli(/|\.rs)", path):
        return False
    diff = git("diff", "--no-ext-diff", "--no-color", "--unified=0", base, "--", path) or ""
    lines = re.findall(r"^[-+](.*)", diff.partition("\n@@")[2], re.MULTILINE)
    return bool(lines) and all(line.lstrip().startswith("///") for line in lines)


def has_form(suite: str, form: str) -> bool:
    return f"\n{form}()" in "\n" + (ROOT / "scripts/suites" / suite).read_text()


def rust_arguments(effects: list[Effect]) -> list[str]:
    """The tests of the edited crates come first, because they build soonest and are the most likely to fail."""
    tests = {test for effect in effects for test in effect.rust_tests}
    tests -= {test for test in tests if " " in test and test.partition(" ")[0] in tests}
    edited = tests & {effect.crate for effect in effects}
    return [*sorted(edited), *(["then"] if edited and tests - edited else []), *sorted(tests - edited)]


def choose(suite: str, effects: Mapping[str, Effect]) -> Choice | None:
    """The form is `long` for a suite that has no other. That one is only named."""
    whole = [path for path, effect in effects.items() if effect.is_everything or suite in effect.suites]
    played = [path for path, effect in effects.items() if suite in effect.players and (ROOT / path).exists()]
    if whole:
        form = next((form for form in ("ci", "run", "long") if has_form(suite, form)), None)
        return Choice(suite, form or refuse(f"no line of scripts/suites/{suite} begins with run()"), [], whole)
    if short := [path for path, effect in effects.items() if suite in effect.short_suites]:
        return Choice(suite, "run", [], short)
    if played:
        return Choice(suite, "run_files", [str(ROOT / path) for path in played], played)
    if suite == "rust" and (causes := [path for path, effect in effects.items() if effect.rust_tests]):
        return Choice(suite, "run_tests", rust_arguments(list(effects.values())), causes)
    return None


def short_list(paths: list[str]) -> str:
    return ", ".join(paths[:2]) + (f" and {len(paths) - 2} more" if len(paths) > 2 else "")


def explain(base: str, effects: Mapping[str, Effect], choices: list[Choice], inputs: Inputs) -> Iterable[str]:
    count = "1 file differs" if len(effects) == 1 else f"{len(effects)} files differ"
    yield f"{count} from {(git('log', '-1', '--format=%h (%s)', base) or base).strip()}."
    if unknown := [path for path, effect in effects.items() if not effect.is_known]:
        yield f"Everything runs, because scripts/lib/inputs.toml does not name {short_list(unknown)}."
        yield "Name such a file there, or let git ignore it."
    running = [choice for choice in choices if choice.form != "long"]
    yield "These suites run, because of these files:" if running else "No suite needs to run."
    for choice in running:
        yield f"  {choice.suite:<16} {short_list(choice.causes)}"
        if choice.form == "run_tests":
            yield f"  {'':<16} tests: {', '.join(choice.arguments).replace(', then,', '; then')}"
    long = [choice.suite for choice in choices if choice.form != "run_files" and has_form(choice.suite, "long")]
    commands = [f"scripts/test --full {' '.join(long)}"] if long else []
    commands += [suite.also for choice in choices if (suite := inputs.suites.get(choice.suite)) and suite.also]
    if commands:
        yield "The change also touches these long forms, which do not run now:"
        yield from (f"  {command}" for command in commands)


def main(name: str | None = None) -> None:
    base = find_base(name)
    paths = changed_files(base)
    if not paths and name is None:
        refuse("no file has changed; name the commit before your work, as in: --changed HEAD~3")
    try:
        inputs = Inputs()
    except subprocess.CalledProcessError:
        refuse("cargo cannot read the workspace; see above")
    except (tomllib.TOMLDecodeError, TypeError) as error:
        refuse(f"scripts/lib/inputs.toml is not valid: {error}")
    effects = {path: inputs.effect(path, is_help_text(path, base)) for path in paths}
    # From the folder, so that a new suite runs before inputs.toml names it.
    suites = sorted(file.name for file in (ROOT / "scripts/suites").iterdir() if not inputs.is_build(file.name))
    choices = [choice for suite in suites if (choice := choose(suite, effects))]
    print("\n".join(explain(base, effects, choices, inputs)), file=sys.stderr)
    for choice in choices:
        if choice.form != "long":
            for argument in choice.arguments or [""]:
                print(choice.suite, choice.form, argument, sep="\t")


if __name__ == "__main__":
    main(*sys.argv[1:])
