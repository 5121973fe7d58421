"""Reads docs/protect.md as a person does: which commands are typed, on which servers, and what they show."""

import dataclasses
import re

from harness import ROOT

from install.protect.screens import BLOCK

# A reader does not see the anchor that a renamed heading keeps.
TEXT = re.sub(r'<a id="[^"]*"></a>', "", (ROOT / "docs/protect.md").read_text())
# The page's words for the servers, and their positions. "Any" is one that has only joined: it has the most to prove.
PLACES = {
    "each of the three servers": (0, 1, 2),
    "the first server": (0,),
    "both servers": (1, 2),
    "any server": (2,),
}


@dataclasses.dataclass
class Step:
    title: str
    command: str
    servers: tuple[int, ...]
    # The screen of the last of these servers, as the page shows it.
    sample: str = ""


def steps() -> list[Step]:
    """Returns a step for each line of a code block. A block that names no server is for those of the block before.

    A `text` block is the screen of the step before it.
    """
    found: list[Step] = []
    for title, section in re.findall(r"^## (.*?)$(.*?)(?=^## |\Z)", TEXT, re.M | re.S):
        for before, kind, block in re.findall(r"(.*?)^```(\w*)\n(.*?)^```$", section, re.M | re.S):
            if kind == "text":
                found[-1].sample += block
                continue
            words = " ".join(f"{title} {before}".split())
            named = re.findall("|".join(PLACES), words)
            servers = PLACES[named[-1]] if named else found[-1].servers
            assert not re.search(r"(?i)\bcopy `/", words), f"a file is copied by hand: {words}"
            for line in block.splitlines():
                assert not re.search(r"[;&|]|\$\(", line), f"more than one command in a line: {line}"
                found.append(Step(title, line, servers))
    assert len(re.findall(r"^```", TEXT.partition("\n## ")[0], re.M)) == 0, "a command stands before the first step"
    return found


def commands() -> int:
    """Returns how many commands are typed on all servers together."""
    return sum(len(step.servers) for step in steps())


def words() -> int:
    """Counts everything that a reader sees and that has a letter or digit, the commands too, but not their screens."""
    shown = re.sub(r"\]\([^)]*\)", "]", BLOCK.sub("", TEXT))
    return sum(any(map(str.isalnum, word)) for word in shown.split())


def quoted(start: str) -> str:
    """Returns the first text in backticks that starts like this, outside the code blocks."""
    prose = re.sub(r"^```.*?^```$", "", TEXT, flags=re.M | re.S)
    found = [" ".join(text.split()) for text in re.findall(r"`([^`]+)`", prose) if text.startswith(start)]
    assert found, f"the page does not mention `{start}`"
    return found[0]
