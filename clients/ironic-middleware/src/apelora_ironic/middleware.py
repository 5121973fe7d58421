"""The WSGI middleware. Ironic's API loads it with `[api]middleware = apelora`."""

import inspect
import json
import logging
import re
import urllib.parse
from collections.abc import Callable, Iterable
from typing import Any

import webob
from oslo_config import cfg

from apelora_ironic import notifications
from apelora_ironic.apelora import Apelora, UnavailableError
from apelora_ironic.gate import Gate, RefusedError
from apelora_ironic.messages import explain, failure, headers, read_body
from apelora_ironic.routing import (
    ABORT,
    MAINTENANCE,
    Destination,
    InvalidFlagError,
    Route,
    is_abort,
    is_malformed,
    route,
    split,
    target_of,
)

LOG = logging.getLogger(__name__)

OPTIONS = [
    cfg.URIOpt(
        "url",
        schemes=["http", "https"],
        default="http://127.0.0.1:6386",
        help="Address of `apelora server`, which manages the maintenance of this Ironic's nodes.",
    ),
    cfg.StrOpt("cafile", help="PEM file with the certificates to trust for `url`, instead of the system's."),
]

# A body of up to this many bytes is read before Apelora is asked, so that a refusal can name the target.
SMALL_BODY = 4096

AWAY = "Apelora, which manages node maintenance, did not answer. Read the node before you try again."

# Headers in which Ironic's authentication describes the caller. If a client sends them, they are forged.
IDENTITY = re.compile(
    r"HTTP_(X_(SERVICE_)?((USER|PROJECT|DOMAIN|TENANT)(_DOMAIN)?(_ID|_NAME)?|ROLES?|IDENTITY_STATUS)"
    r"|X_IS_ADMIN_PROJECT|X_SERVICE_CATALOG|OPENSTACK_SYSTEM_SCOPE)"
)

Environment = dict[str, Any]
Application = Callable[[Environment, Any], Iterable[bytes]]


class Middleware:
    """Sends the maintenance routes to Apelora, and everything else that no hold forbids to Ironic."""

    def __init__(self, app: Application):
        cfg.CONF.register_opts(OPTIONS, "apelora")
        self.ironic = app
        self.apelora = Apelora(cfg.CONF.apelora.url, cfg.CONF.apelora.cafile)

    def __call__(self, environ: Environment, start_response: Any) -> Iterable[bytes]:
        """Answer one request."""
        for name in [name for name in environ if IDENTITY.fullmatch(name)]:
            del environ[name]
        request = webob.Request(environ)
        try:
            response = self.answer(request)
        except RefusedError as refusal:
            response = refusal.response
        except UnavailableError as error:
            LOG.warning("%s %s needs Apelora, which does not answer: %s", request.method, request.path, error)
            response = error.response or failure(503, AWAY)
        answer: Iterable[bytes] = (response or self.ironic)(environ, start_response)
        return answer

    def answer(self, request: webob.Request) -> webob.Response | None:
        """Return the answer, or None if Ironic gets the request as it is."""
        path = path_of(request)
        target = route(request.method, path)
        if target.route is Route.UNKNOWN:
            if is_malformed(path):
                return failure(400, "The path has an empty segment or an encoded slash.")
            return failure(404, "This path is not part of the API. Maintenance is at /v1/nodes/{node}/maintenance.")
        if target.route is Route.IRONIC:
            return None
        if target.route is Route.GATE:
            return self.gated(request, target)
        if target.route is Route.NODE and request.method == "DELETE":
            # A subclass may have the first release's `delete(request)`.
            takes_node = len(inspect.signature(self.delete).parameters) > 1
            return self.delete(request, target.node) if takes_node else self.delete(request)
        body = read_body(request)
        if body is None:
            return failure(413, "Request body is too large. Please contact the service administrator.")
        if target.route is Route.NODE:
            return self.patch(request, body)
        if target.route is Route.CHANGE:
            if request.method == "PATCH":
                # Ironic must read the same text as Apelora, whatever charset the client named.
                request.environ["CONTENT_TYPE"] = "application/json"
            self.gate(request).check_change(target.action, target.node, body if request.method == "PATCH" else b"")
            return None
        # A subclass may have the first release's `maintenance(request, path, body)`.
        takes_path = list(inspect.signature(self.maintenance).parameters)[1:2] == ["path"]
        return self.maintenance(request, target.path if takes_path else target, body)

    def gate(self, request: webob.Request) -> Gate:
        """Return the checks for a request."""
        return Gate(request, self.apelora, self.ironic)

    def gated(self, request: webob.Request, target: Destination) -> webob.Response | None:
        """Let Ironic have a request that can start or reset a server, unless an entry forbids it."""
        is_small = "HTTP_TRANSFER_ENCODING" not in request.environ and (request.content_length or 0) <= SMALL_BODY
        body = (read_body(request) if is_small else None) or b""
        if is_small and self.passes_as_abort(request, target, body):
            return None
        try:
            if "boot_into_iso" in urllib.parse.unquote(request.path_qs) or b"boot_into_iso" in body:
                self.gate(request).check_change("boot_into_iso", target.node)
            check = self.gate(request).check
            # A subclass may have the earlier `check(node, action)`.
            kinds = [parameter.kind for parameter in inspect.signature(check).parameters.values()]
            if len(kinds) == 2 and inspect.Parameter.VAR_POSITIONAL not in kinds:
                check(target.node, target.action)
            else:
                check(target.node, target.action, target_of(request.query_string, body))
        except RefusedError as refusal:
            # The body is read in any case, because some clients see no answer until they have sent all of it.
            if is_small or not self.passes_as_abort(request, target, read_body(request)):
                return refusal.response
        return None

    def passes_as_abort(self, request: webob.Request, target: Destination, body: bytes | None) -> bool:
        """Whether the request only aborts provisioning. If so, it is made ready for Ironic."""
        if not (target.may_abort and body is not None and is_abort(request.query_string, body)):
            return False
        # Ironic gets the plugin's own body, so it cannot read another target in it.
        request.query_string = ""
        request.environ["CONTENT_TYPE"] = "application/json"
        request.body = json.dumps(ABORT).encode()
        return True

    def maintenance(
        self, request: webob.Request, target: Destination | str = "", body: bytes = b"", *, path: str = ""
    ) -> webob.Response | None:
        """Pass a request to Apelora. If it cannot handle it, Ironic sets the flag, or clears one that is not set.

        A string as `target` is the encoded path at Apelora, and may also be given as `path`.
        """
        target = path or target
        if isinstance(target, str):
            target = Destination(Route.APELORA, route(request.method, urllib.parse.unquote(target)).node, target)
        path = f"{target.path}?{request.query_string}" if request.query_string else target.path
        is_unset = request.method == "DELETE" and target.path.split("/")[4:] in [[name] for name in MAINTENANCE]
        if request.method == "PUT":
            return self.set_flag(request, target.node, path, body)
        try:
            answer = self.ask(request, request.method, target.node, path, body)
        except UnavailableError:
            if is_unset and self.is_in_service(request, target.node):
                return None
            raise
        return None if answer.status_code == 401 and is_unset and self.is_in_service(request, target.node) else answer

    def ask(self, request: webob.Request, method: str, node: str, path: str, body: bytes = b"") -> webob.Response:
        """Send a request about maintenance to Apelora, and emit Ironic's notifications for a change."""
        answer = self.apelora.ask(method, path, headers(request), body)
        if node and method in ("PUT", "POST", "DELETE"):
            notifications.maintenance_set(node, answer)
        return answer

    def set_flag(self, request: webob.Request, node: str, path: str, body: bytes) -> webob.Response | None:
        """Ask Apelora to set the flag. None if Ironic has to: that can only take the node out of service."""
        try:
            answer = self.ask(request, "PUT", node, path, body)
        except UnavailableError as error:
            LOG.warning("Ironic sets maintenance itself, because Apelora does not answer: %s", error)
            return None
        if answer.status_code == 401:
            LOG.warning("Ironic gets a request to set maintenance, because Apelora refuses the credentials")
            return None
        return answer

    def is_in_service(self, request: webob.Request, node: str) -> bool:
        """Whether Ironic shows that the node is not in maintenance."""
        try:
            return not self.gate(request).node(node)["maintenance"]
        except RefusedError:
            return False

    def delete(self, request: webob.Request, node: str = "") -> webob.Response | None:
        """Let Ironic delete a node, unless an entry forbids it. Without `node`, Ironic is asked which one it is."""
        # Whether this suffix is part of the name depends on the client's version and on the other nodes.
        if not node or node.endswith(".json"):
            found = self.node(request)
            if found.status_code != 200:
                return found
            node = found.json["uuid"]
        return self.gate(request).delete(node)

    def patch(self, request: webob.Request, body: bytes, ident: str = "") -> webob.Response | None:
        """Change the maintenance flag through Apelora, and the other fields through Ironic.

        Without `ident`, the node is the one in the path.
        """
        # Ironic must read the same text as `split`, whatever charset the client named.
        request.environ["CONTENT_TYPE"] = "application/json"
        try:
            flag, others = split(body)
        except InvalidFlagError:
            return failure(400, "The operations on /maintenance must be add or replace, with the value true or false.")
        self.gate(request).check_change("update_node", ident or route("PATCH", path_of(request)).node, body)
        if flag is None:
            return None
        found = self.node(request)
        if found.status_code != 200:
            return found
        node = found.json
        if node["maintenance"] == flag:
            return self.change(request, others) if others else found
        if flag:
            return self.set(request, node["uuid"], others)
        return self.release(request, node["uuid"], others)

    def set(self, request: webob.Request, uuid: str, others: list[Any]) -> webob.Response | None:
        """Take the node out of service, then change the other fields."""
        held = self.set_flag(request, uuid, maintenance_of(uuid), b"{}")
        if held is None or held.status_code >= 400:
            return held
        changed = self.change(request, others) if others else self.node(request)
        return explain(changed, "The node is in maintenance now, but nothing else was changed")

    def release(self, request: webob.Request, uuid: str, others: list[Any]) -> webob.Response:
        """Change the other fields, then release the node. Ironic changes some fields only in maintenance."""
        if others:
            refusal = self.refusal(request, uuid)
            if refusal is not None:
                return refusal
            changed = self.change(request, others)
            if changed.status_code >= 400:
                return changed
        try:
            released = self.ask(request, "DELETE", uuid, maintenance_of(uuid))
        except UnavailableError as error:
            if not others:
                raise
            released = error.response or failure(503, AWAY)
        if released.status_code >= 400:
            done = "The other fields were changed, but the release failed"
            return explain(released, done) if others else released
        return self.node(request)

    def refusal(self, request: webob.Request, uuid: str) -> webob.Response | None:
        """Ask Apelora whether the caller may release all entries of a node. None means yes."""
        try:
            self.gate(request).check_release(uuid)
        except RefusedError as refusal:
            return refusal.response
        return None

    def node(self, request: webob.Request) -> webob.Response:
        """Read the node as Ironic shows it to the caller."""
        asked = request.copy_get()
        asked.query_string = ""
        return asked.get_response(self.ironic)

    def change(self, request: webob.Request, operations: list[Any]) -> webob.Response:
        """Send a PATCH to Ironic."""
        asked = webob.Request(dict(request.environ))
        asked.body = json.dumps(operations).encode()
        return asked.get_response(self.ironic)


def path_of(request: webob.Request) -> str:
    """Return the decoded path. WSGI keeps its bytes as Latin-1."""
    path: str = request.environ.get("PATH_INFO", "")
    return path.encode("latin-1").decode("utf-8", "replace")


def maintenance_of(uuid: str) -> str:
    """Return the path of a node's maintenance entries at Apelora."""
    return f"/v1/nodes/{uuid}/maintenance"
