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
# The path segments below which Ironic has requests that can start or reset a server.
SWITCHING = ("states", "management", "vendor_passthru")
SAFE_METHODS = ("GET", "HEAD", "OPTIONS")
# Ironic takes any other method as the name of a handler, such as `POWER`.
METHODS = (*SAFE_METHODS, "POST", "PUT", "PATCH", "DELETE")
ABORT = {"target": "abort"}
# The requests for parts of a node that Ironic may allow only in maintenance, by method and collection.
CHANGES = {
    ("PATCH", "ports"): "update_port",
    ("DELETE", "ports"): "delete_port",
    ("PATCH", "portgroups"): "update_portgroup",
    ("DELETE", "allocations"): "delete_allocation",
}
# The fields of a port that Ironic guards.
PORT_FIELDS = ("address", "local_link_connection", "physical_network", "portgroup_uuid", "pxe_enabled")
TRUE = ("1", "t", "true", "on", "y", "yes")
FALSE = ("0", "f", "false", "off", "n", "no")


class Route(enum.Enum):
    """The service that answers a request."""

    IRONIC = enum.auto()
    APELORA = enum.auto()
    NODE = enum.auto()
    """Ironic, after a check: a DELETE or PATCH of a node can end its maintenance."""
    GATE = enum.auto()
    """Ironic, if no power lock or legal hold forbids the request."""
    UNKNOWN = enum.auto()
    """None. Ironic could read the path as maintenance or as a node, but no client uses such paths."""
    CHANGE = enum.auto()
    """Ironic, unless only a typed hold would permit the request."""


class Destination(tuple[Route, str]):
    """Where a request goes, and what it is about. As a tuple, it is the pair of `route` and `path`."""

    route: Route
    node: str
    """The name or UUID of the node, or for `CHANGE` of its part. Empty if the request is just passed to Ironic."""
    path: str
    """The encoded path at Apelora."""
    action: str
    """What the gate is asked: `power` or `provision`, or for `CHANGE` a word such as `delete_port`."""
    may_abort: bool
    """Whether it is the request that aborts provisioning if its arguments say so."""

    def __new__(
        cls, route: Route, node: str = "", path: str = "", action: str = "", may_abort: bool = False
    ) -> "Destination":
        """Create a destination."""
        self = super().__new__(cls, (route, path))
        self.route, self.node, self.path, self.action, self.may_abort = route, node, path, action, may_abort
        return self


def is_malformed(path: str) -> bool:
    """Whether a decoded path has an empty segment, or a slash that the web server left encoded."""
    return "//" in path or "%2F" in path


def route(method: str, path: str) -> Destination:
    """Return the destination of a request with this decoded path."""
    # Apelora refuses this as Ironic does, with 405.
    if method == "GET" and path.removeprefix("/v1").removesuffix("/") == "/nodes/maintenance":
        return Destination(Route.APELORA, path="/v1/nodes/maintenance")
    destination = _route(method, path)
    # As in the gateway, both readings of an encoded slash must be harmless.
    if "%2F" in path and {destination.route, _route(method, path.replace("%2F", "/")).route} != {Route.IRONIC}:
        return Destination(Route.UNKNOWN)
    return destination


def _route(method: str, path: str) -> Destination:
    parts = path.split("/")[1:]
    if method != method.upper() or ".json" in parts:
        return Destination(Route.UNKNOWN)
    if len(parts) > 1 and not parts[-1]:
        parts.pop()
    if parts in ABOUT:
        return Destination(Route.APELORA, path="/" + "/".join(parts))
    if parts[:1] == ["v1"]:
        parts.pop(0)
    match parts:
        case ["nodes", node, resource, *_] if resource in MAINTENANCE and node not in ("", *MAINTENANCE) and all(parts):
            return Destination(Route.APELORA, node, "/v1/" + "/".join(map(encode, parts)))
    # Ironic skips empty parts in many places.
    named = [part for part in parts if part]
    if named[:1] == ["v1"]:
        named.pop(0)
    if named[:1] in (["nodes"], ["chassis"]) and "nodes" in named:
        behind = named[named.index("nodes") + 1 :]
        if any(part in MAINTENANCE for part in behind[:2]) or method not in METHODS:
            return Destination(Route.UNKNOWN)
        if destination := _route_below_node(method, behind, is_plain=all(parts) and parts[0] == "nodes"):
            return destination
    is_plain = len(parts) == len(named) == 2 and all(parts)
    if method in ("DELETE", "PATCH") and (named == ["nodes.json"] or (named[:1] == ["nodes"] and len(named) <= 2)):
        return Destination(Route.NODE, parts[1]) if is_plain else Destination(Route.UNKNOWN)
    if change := CHANGES.get((method, named[0].removesuffix(".json") if named else "")):
        # Otherwise Ironic could take the resource from the query or the body.
        return Destination(Route.CHANGE, parts[1], action=change) if is_plain else Destination(Route.UNKNOWN)
    return Destination(Route.IRONIC)


def _route_below_node(method: str, behind: list[str], *, is_plain: bool) -> Destination | None:
    """Route a request by the segments behind `nodes`. None if they mean nothing special."""
    behind = [*behind[:-1], *(last.removesuffix(".json") for last in behind[-1:])]
    if any(part in SWITCHING for part in behind):
        return _route_switching(method, behind, is_plain=is_plain)
    # Below `allocation`, Ironic ignores the node and takes any allocation from the path.
    if method == "DELETE" and behind[1:2] in (["allocation"], ["allocation.json"]):
        if is_plain and len(behind) == 2:
            return Destination(Route.CHANGE, behind[0], action="delete_node_allocation")
        return Destination(Route.UNKNOWN)
    # Ironic takes a boolean behind the node as the argument `reset_interfaces`.
    if method == "PATCH" and len(behind) == 2 and behind[1].strip().lower() in TRUE + FALSE:
        return Destination(Route.UNKNOWN)
    return None


def _route_switching(method: str, behind: list[str], *, is_plain: bool) -> Destination:
    """Route a request below one of SWITCHING. Only those that are known to be harmless pass unchecked."""
    position = next(index for index, part in enumerate(behind) if part in SWITCHING)
    action, may_abort = "provision", False
    match behind[position:]:
        case ["vendor_passthru", "methods"] if method == "GET":
            return Destination(Route.IRONIC)
        case ["vendor_passthru", *_]:
            # A vendor's method can do anything, also on a GET.
            action = "power"
        case _ if method in SAFE_METHODS:
            return Destination(Route.IRONIC)
        case ["states", "console" | "raid"] | ["management", "boot_device"] | ["management", "indicators", _]:
            return Destination(Route.IRONIC)
        case ["states", "power" | "boot_mode" | "secure_boot"] | ["management", *_]:
            action = "power"
        case ["states", "provision"]:
            may_abort = method == "PUT"
    # In another position, the node may come from another segment, from the query or from the body.
    if position != 1 or not is_plain:
        return Destination(Route.UNKNOWN)
    return Destination(Route.GATE, behind[0], action=action, may_abort=may_abort)


def is_abort(query: str, body: bytes) -> bool:
    """Whether the only argument of a request is the target `abort`."""
    try:
        arguments = json.loads(body.decode() or "{}")
    except (ValueError, RecursionError):
        return False
    return (query, arguments) in (("", ABORT), ("target=abort", {}))


def target_of(query: str, body: bytes) -> str:
    """Return the state that a request asks for in its query or its body. Empty if it names none in plain words."""
    try:
        target = dict(urllib.parse.parse_qsl(query)).get("target") or json.loads(body.decode())["target"]
    except (ValueError, RecursionError, LookupError, TypeError):
        return ""
    return target if isinstance(target, str) and target.isascii() and target.isprintable() else ""


def operations_of(body: bytes) -> list[dict[str, Any]]:
    """Return the operations of a JSON Patch. Ironic itself rejects any other body."""
    try:
        patch = json.loads(body.decode())
    except (ValueError, RecursionError):
        return []
    return [operation for operation in patch if isinstance(operation, dict)] if isinstance(patch, list) else []


def may_need_flag(change: str, patch: list[dict[str, Any]]) -> bool:
    """Whether Ironic may allow a request only in maintenance. If not, Apelora is not asked."""

    def is_guarded(operation: dict[str, Any]) -> bool:
        field = f"{operation.get('path')}/".split("/")[1]
        if change == "update_node":
            is_removal = operation.get("op") == "remove" or operation.get("value") is None
            return field.endswith("_interface") or (field == "instance_uuid" and is_removal)
        return field in (PORT_FIELDS if change == "update_port" else ("node_uuid",))

    return not change.startswith("update_") or any(map(is_guarded, patch))


def encode(segment: str) -> str:
    """Encode one segment of a path."""
    return urllib.parse.quote(segment, safe="")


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
