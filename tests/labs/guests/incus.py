"""The API of a guest's Incus, through its Unix socket."""

import http.client
import json
from typing import Any

from . import network
from .host import LabError


def request(member: str, method: str, path: str, body: dict[str, Any] | bytes | None = None) -> Any:
    """Returns the metadata of the answer. For a background task, that is the operation once it has succeeded."""
    connection = http.client.HTTPConnection(network.address(member, "control"), network.INCUS_SOCKET_PORT, timeout=300)
    try:
        if isinstance(body, bytes):
            connection.request(method, path, body, {"Content-Type": "application/octet-stream"})
        else:
            connection.request(method, path, None if body is None else json.dumps(body))
        answer = json.load(connection.getresponse())
    except http.client.HTTPException as error:
        raise LabError(f"{method} {path} on {member}: {error!r}") from error
    finally:
        connection.close()
    if answer["type"] == "error":
        raise LabError(f"{method} {path} on {member}: {answer['error']}")
    if answer["type"] != "async" or answer["metadata"]["class"] != "task":
        return answer["metadata"]
    operation = request(member, "GET", f"/1.0/operations/{answer['metadata']['id']}/wait")
    if operation["err"]:
        raise LabError(f"{method} {path} on {member}: {operation['err']}")
    return operation


def https_address(member: str) -> str:
    return f"{network.address(member, 'cluster')}:8443"


def is_ready(member: str) -> bool:
    """Raises LabError while the daemon starts."""
    request(member, "GET", "/internal/ready")
    return True


def statuses(asked: str) -> dict[str, str]:
    return {one["server_name"]: one["status"] for one in request(asked, "GET", "/1.0/cluster/members?recursion=1")}


def all_online() -> bool:
    return all(statuses(asked) == dict.fromkeys(network.MEMBERS, "Online") for asked in network.MEMBERS)
