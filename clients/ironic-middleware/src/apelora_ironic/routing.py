"""Decides which service a request belongs to, and what a PATCH does to the maintenance flag.

In Apelora's source, the rules are in crates/apelora-server/src/gateway/routing.rs, and their cases in
tests/data/beside-ironic.
"""

import enum
import json
import urllib.parse
from typing import Any

MAINTENANCE = ("maintenance", "maintenance.json")
# The description of the typed API, and the entries of all nodes. Ironic's clients get nothing else of Apelora's API.
ABOUT = (["apelora", "v1"], ["apelora", "v1", "maintenance"])
TRUE = ("1", "t", "true", "on", "y", "yes")
FALSE = ("0", "f", "false", "off", "n", "no")


class Route(enum.Enum):
    """The service that answers a request."""

    IRONIC = enum.auto()
    APELORA = enum.auto()
    NODE = enum.auto()
    """Ironic, after a check: a DELETE or PATCH of a node can end its maintenance."""
    UNKNOWN = enum.auto()
    """None. Ironic could read the path as maintenance or as a node, but no client uses such paths."""


def route(method: str, path: str) -> tuple[Route, str]:
    """Return the route of a decoded path, and the encoded path at Apelora if it belongs there."""
    parts = path.split("/")[1:]
    if method != method.upper() or ".json" in parts:
        return Route.UNKNOWN, ""
    if len(parts) > 1 and not parts[-1]:
        parts.pop()
    if parts in ABOUT:
        return Route.APELORA, "/" + "/".join(parts)
    if parts[:1] == ["v1"]:
        parts.pop(0)
    match parts:
        case ["nodes", node, resource, *_] if resource in MAINTENANCE and node not in ("", *MAINTENANCE) and all(parts):
            return Route.APELORA, "/v1/" + "/".join(urllib.parse.quote(part, safe="") for part in parts)
    # Ironic skips empty parts in many places.
    named = [part for part in parts if part]
    if named[:1] == ["v1"]:
        named.pop(0)
    if named[:1] in (["nodes"], ["chassis"]) and "nodes" in named:
        behind = named[named.index("nodes") + 1 :]
        if any(part in MAINTENANCE for part in behind[:2]):
            return Route.UNKNOWN, ""
    if method in ("DELETE", "PATCH") and (named == ["nodes.json"] or (named[:1] == ["nodes"] and len(named) <= 2)):
        return (Route.NODE if len(parts) == 2 and all(parts) else Route.UNKNOWN), ""
    return Route.IRONIC, ""


class InvalidFlagError(ValueError):
    """An operation on the maintenance flag is neither `add` nor `replace` of a boolean."""


def split(body: bytes) -> tuple[bool | None, list[Any]]:
    """Return the value that a PATCH gives the maintenance flag, and its other operations.

    The value is None if the PATCH does not change the flag. Ironic then checks the whole body.
    """
    try:
        operations = json.loads(body.decode())
    except (ValueError, RecursionError):
        return None, []
    if not isinstance(operations, list):
        return None, []
    flag, others = None, []
    for operation in operations:
        if isinstance(operation, dict) and operation.get("path") == "/maintenance":
            flag = _flag(operation)
        else:
            others.append(operation)
    return flag, others


def _flag(operation: dict[str, Any]) -> bool:
    value = operation.get("value")
    if operation.get("op") in ("add", "replace"):
        if isinstance(value, bool):
            return value
        word = value.strip().lower() if isinstance(value, str) else ""
        if word in TRUE + FALSE:
            return word in TRUE
    raise InvalidFlagError
