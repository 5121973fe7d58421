"""Puts many mutants of Rust code into one build. The variable APELORA_MUTANT chooses one of them at run time.

The body of each changed function becomes a `match` with one arm for each of its mutants.
"""

import re
from collections import defaultdict
from typing import NamedTuple

SWITCH = """
#[doc(hidden)]
pub fn mutant() -> usize {
    static CHOSEN: std::sync::OnceLock<usize> = std::sync::OnceLock::new();
    *CHOSEN.get_or_init(|| std::env::var("APELORA_MUTANT").map_or(0, |number| number.parse().unwrap()))
}
"""
NOT_CODE = re.compile(r"""//[^\n]*|r#".*?"#|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])\'""", re.S)
FUNCTION = re.compile(r"(const )?fn \w+(?:[^;{\[]|\[[^\]]*\])*\{")


class Edit(NamedTuple):
    file: str
    old: str
    new: str


def body_around(source: str, old: str) -> tuple[int, int] | None:
    """Returns the span of the function body that contains `old`, if a `match` can stand in for that body."""
    code = NOT_CODE.sub(lambda found: " " * len(found[0]), source)
    at = source.index(old)
    for head in FUNCTION.finditer(code, 0, at + 1):
        end, depth = head.end(), 1
        while depth:
            depth += {"{": 1, "}": -1}.get(code[end], 0)
            end += 1
        if at + len(old) < end:
            # A constant function cannot read the switch, and the arms would have different opaque types.
            return None if head[1] or "-> impl" in head[0] else (head.end() - 1, end)
    return None


def fits(sources: dict[str, str], edits: list[Edit]) -> bool:
    """Whether the mutant can share a build with others."""
    return all(body_around(sources[edit.file], edit.old) for edit in edits)


def weave(sources: dict[str, str], mutants: dict[int, list[Edit]]) -> dict[str, str]:
    """Returns `sources` with all `mutants`, which must fit. Their numbers begin at 1."""
    arms: dict[tuple[str, int, int], dict[int, str]] = defaultdict(dict)
    for number, edits in mutants.items():
        for file, old, new in edits:
            span = body_around(sources[file], old)
            if span is None:
                raise ValueError(f"mutant {number} does not fit")
            bodies = arms[file, *span]
            bodies[number] = bodies.get(number, sources[file][span[0] : span[1]]).replace(old, new)
    woven = dict(sources)
    for (file, begin, end), bodies in sorted(arms.items(), reverse=True):
        text = woven[file]
        cases = "".join(f"{number} => {body}\n" for number, body in bodies.items())
        woven[file] = f"{text[:begin]}{{ match crate::mutant() {{ {cases} _ => {text[begin:end]} }} }}{text[end:]}"
    return {file: text + SWITCH if file.endswith("/lib.rs") else text for file, text in woven.items()}
