"""Compares an answer with the recorded one."""

import json
import re
from collections.abc import Container, Iterator
from typing import Any

# Compared by type only: ages, wording for people, and the program's own version and commit.
LOOSE = re.compile(
    r"(.*age_secs|last_online_secs|began_secs|ended_secs|lease_expires_in_secs|age_ms"
    r"|sentence|remedy|headline|clause|values|warning|waiting|error_message"
    r"|commit|version|max_version|api_max_version|microversion)$"
)


def parse(text: str, loose: Container[str] = ()) -> Any:
    """Reads JSON into the form that is recorded. The keys in `loose` are left out."""
    return keyed(json.loads(text, object_hook=lambda value: {k: v for k, v in value.items() if k not in loose}))


def keyed(value: Any) -> Any:
    """Turns the lists of guards, settings, shared parts and findings into objects: new ones count as added fields."""
    if isinstance(value, dict):
        return {k: keyed(v) for k, v in value.items()}
    if not isinstance(value, list):
        return value
    if value and all(isinstance(v, dict) and "guard" in v for v in value):
        return {v["guard"]: keyed(v) for v in value}
    if value and all(isinstance(v, dict) and "name" in v and "source" in v for v in value):
        return {v["name"]: v for v in value}
    if value and all(isinstance(v, dict) and "key" in v and "since" in v for v in value):
        return {v["key"]: v for v in value}
    if value and all(isinstance(v, dict) and "code" in v and "members" in v for v in value):
        return {" ".join([v["code"], *v["members"]]): v for v in value}
    return [keyed(v) for v in value]


def kind(value: Any) -> str:
    return "number" if type(value) in (int, float) else type(value).__name__


def short(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)[:100]


def is_loose(where: str, key: str, value: Any) -> bool:
    is_brief = isinstance(value, str) and (key == "brief" or where.endswith(".brief"))
    return (is_brief or bool(LOOSE.match(key))) and ".extra" not in where


def differences(old: Any, new: Any, where: str, slack: float = 0) -> Iterator[str]:
    """A number of seconds may differ by `slack`."""
    if kind(old) != kind(new):
        yield f"{where}: was {short(old)}, is {short(new)}"
    elif isinstance(old, dict):
        for key, value in old.items():
            if key not in new:
                yield f"{where}.{key}: is gone"
            elif not (is_loose(where, key, value) and kind(value) == kind(new[key])):
                yield from differences(value, new[key], f"{where}.{key}", slack)
    elif isinstance(old, list):
        if len(old) != len(new):
            yield f"{where}: had {len(old)} elements, has {len(new)}"
        else:
            for i, (old_item, new_item) in enumerate(zip(old, new, strict=True)):
                yield from differences(old_item, new_item, f"{where}[{i}]", slack)
    elif old != new and not (slack and where.endswith("_secs") and abs(old - new) <= slack):
        yield f"{where}: was {short(old)}, is {short(new)}"
