"""Compares a screen that the manual shows in a `text` block with the screen of a lab.

A line that is only `…` stands for any lines, and `…` within a line for one word. The lab's addresses and the spacing
may differ. Everything else must be the same, the numbers too.
"""

import re

BLOCK = re.compile(r"^```text\n(.*?)^```$", re.M | re.S)


def lines(screen: str) -> list[str]:
    masked = re.sub(r"\b198\.1[89]\.\d+\.\d+", "ADDRESS", screen)
    return [" ".join(line.split()) for line in masked.splitlines() if line.strip()]


def assert_shows(screen: str, sample: str) -> None:
    """Fails at the first line of the sample that is not in its place on the screen."""
    present = "".join(f"{line}\n" for line in lines(screen))
    pattern = ""
    for line in lines(sample):
        pattern += r"(?:.*\n)*" if line == "…" else re.escape(line).replace("…", r"\S+") + r"\n"
        assert re.match(pattern, present), f"the manual shows\n{line}\nbut the screen is\n{screen}"
    assert re.fullmatch(pattern, present), f"the manual leaves out the end of this screen:\n{screen}"
