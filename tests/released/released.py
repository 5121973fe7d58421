#!/usr/bin/env python3
"""Checks that a binary keeps the promises of the releases whose fixtures are in this folder.

    released.py /path/to/apelora [FOLDER]...       check; exit 0 only if everything holds
    released.py /path/to/apelora --record FOLDER   write the answers, names.txt and openapi.json for its database.sql

For each release: `db upgrade` opens its database; the server and the commands give the recorded answers (added
fields are allowed); and each command, flag, setting, route, policy rule and metric is still offered. If the folder has
them, its accounts keep their roles, its BMC map is read, its waiting message is delivered, its backup is restored,
and the shared configuration and network lease of its hosts are read. Only the hosts need root.
An intended difference goes into FOLDER/accepted.txt: a regular expression a line, after a comment that says why.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import hosts
from compare import differences
from names import names
from questions import questions
from rig import Broken, Question, Rig, request

HERE = Path(__file__).resolve().parent


def title(question: Question) -> str:
    if "received" in question:
        return f"message {question['received']}"
    text = question.get("request") or "apelora " + " ".join(question["command"])
    text += f" on {question['database']}" if "database" in question else ""
    return text + (f" as {question['user']}" if "user" in question else "")


def read_answers(file: Path) -> list[Question]:
    return [json.loads(line) for line in file.read_text(encoding="utf-8").splitlines()]


def write_answers(file: Path, answers: list[Question]) -> None:
    file.write_text("".join(json.dumps(it, ensure_ascii=False) + "\n" for it in answers), encoding="utf-8")


def not_accepted(release: Path, problems: list[str], checked: str) -> list[str]:
    """Returns the problems that accepted.txt does not name, and prints the totals."""
    accepted = release / "accepted.txt"
    patterns = (
        [p for p in accepted.read_text().splitlines() if p and not p.startswith("#")] if accepted.exists() else []
    )
    left = [p for p in problems if not any(re.search(pattern, p) for pattern in patterns)]
    print(f"{release.name}: {checked}; {len(left)} broken, {len(problems) - len(left)} accepted")
    return left


def check(rig: Rig, release: Path) -> list[str]:
    rig.load(release)
    recorded = read_answers(release / "answers.jsonl")
    problems = [d for q in recorded for d in differences(q["answer"], rig.answer(q), title(q) + " ", rig.slack(q))]
    promised = (release / "names.txt").read_text().splitlines()
    if not recorded or not promised:
        raise Broken("the fixture is empty")
    problems += [f"no longer offered: {name}" for name in sorted(set(promised) - names(rig))]
    return not_accepted(release, problems, f"{len(recorded)} answers, {len(promised)} names")


def check_hosts(binary: str, release: Path, folder: Path) -> list[str]:
    recorded = read_answers(release / "answers-of-hosts.jsonl")
    try:
        pairs = zip(recorded, hosts.answers(binary, release, folder), strict=True)
    except Broken as error:
        return [str(error)]
    problems = [d for old, new in pairs for d in differences(old, new, old["title"] + " ")]
    return not_accepted(release, problems, f"{len(recorded)} answers of hosts")


def check_all(rig: Rig, release: Path) -> list[str]:
    problems = check(rig, release)
    if has_hosts(release):
        if hosts.can_isolate():
            problems += check_hosts(rig.binary, release, rig.folder)
        else:
            print(f"{release.name}: NOT TRIED: its hosts, which need the right to make namespaces")
    return problems


def record(rig: Rig, release: Path) -> list[str]:
    rig.load(release)
    write_answers(release / "answers.jsonl", [{**q, "answer": rig.answer(q)} for q in questions(rig)])
    if has_hosts(release):
        write_answers(release / "answers-of-hosts.jsonl", hosts.answers(rig.binary, release, rig.folder))
    (release / "names.txt").write_text("".join(name + "\n" for name in sorted(names(rig))))
    (release / "openapi.json").write_text(request(rig.port, "GET", "/openapi.json")[1], encoding="utf-8")
    return []


def has_hosts(release: Path) -> bool:
    return (release / "hosts.json").exists()


def all_releases() -> list[Path]:
    return sorted(dump.parent for dump in HERE.glob("*/database.sql"))


def main(args: list[str]) -> int:
    if not args:
        sys.exit(__doc__)
    binary, action = os.path.abspath(args[0]), record if args[1:2] == ["--record"] else check_all
    releases = [Path(a).resolve() for a in args[1:] if a != "--record"]
    if action is check_all and not releases:
        releases = all_releases()
    failed = not releases
    for release in releases:
        with tempfile.TemporaryDirectory(prefix="apelora-released-") as folder:
            rig = Rig(binary, folder)
            try:
                problems = action(rig, release)
            except (Broken, OSError, ValueError, subprocess.TimeoutExpired) as error:
                problems = [f"{type(error).__name__}: {error}"]
            finally:
                rig.close()
        for problem in problems:
            print(f"BROKEN {release.name}: {problem}")
        failed |= bool(problems)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
