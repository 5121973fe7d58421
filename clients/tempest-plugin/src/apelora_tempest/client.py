"""The service client: maintenance entries, and as much of nodes as the tests need."""

import json
import time
import urllib.parse
from typing import Any

from tempest.lib.common import rest_client

NODE_VERSION = "1.65"
"""The first version of the Bare Metal API in which nodes have a lessee."""

MAX_TRIES = 10
RETRY_PAUSE = 2.0
"""Retries of a request: their number, and the seconds between them."""


class MaintenanceClient(rest_client.RestClient):
    """Sends the requests of one user. An error status raises Tempest's exception for it."""

    maintenance_version: str | None = "1.0"
    """The version of the typed maintenance API to ask for. With ``None``, the client knows only the flag."""

    def create_node(self, **fields: Any) -> Any:
        """Enroll a node."""
        return self._call("POST", "nodes", 201, fields)

    def show_node(self, node: str) -> Any:
        """Return a node."""
        return self._call("GET", f"nodes/{node}", 200)

    def delete_node(self, node: str) -> Any:
        """Delete a node."""
        return self._call("DELETE", f"nodes/{node}", 204)

    def set_maintenance(self, node: str, reason: str) -> Any:
        """Set the maintenance flag, as older clients do."""
        return self._call("PUT", f"nodes/{node}/maintenance", 202, {"reason": reason})

    def add_entry(self, node: str, **fields: Any) -> Any:
        """Create an entry."""
        return self._call("POST", f"nodes/{node}/maintenance", 201, fields, typed=True)

    def amend_entry(self, node: str, **fields: Any) -> Any:
        """Change the caller's own entry."""
        return self._call("POST", f"nodes/{node}/maintenance", 200, fields, typed=True)

    def list_entries(self, node: str, **query: str) -> Any:
        """Return the entries of a node, under the key ``maintenance``."""
        return self._call("GET", _with_query(f"nodes/{node}/maintenance", query), 200, typed=True)

    def remove_entry(self, node: str, entry: str, **query: str) -> Any:
        """Release one entry."""
        return self._call("DELETE", _with_query(f"nodes/{node}/maintenance/{entry}", query), 204, typed=True)

    def remove_all_entries(self, node: str) -> Any:
        """Release all entries of a node."""
        return self._call("DELETE", f"nodes/{node}/maintenance", 204, typed=True)

    def raw_request(self, *args: Any, **kwargs: Any) -> Any:
        """Send a request, and again while the service says that it did nothing and is busy."""
        for _ in range(MAX_TRIES - 1):
            response, body = super().raw_request(*args, **kwargs)
            is_locked = response.status == 409 and b" is locked by host " in body
            if not is_locked and not (response.status == 503 and "retry-after" in response):
                return response, body
            time.sleep(RETRY_PAUSE)
        return super().raw_request(*args, **kwargs)

    def _call(self, method: str, path: str, status: int, body: object = None, *, typed: bool = False) -> Any:
        headers = {**self.get_headers(), "X-OpenStack-Ironic-API-Version": NODE_VERSION}
        if typed and self.maintenance_version:
            headers["OpenStack-API-Version"] = f"baremetal-maintenance {self.maintenance_version}"
        url = path if self.base_url.rstrip("/").endswith("/v1") else f"v1/{path}"
        response, answer = self.request(method, url, headers=headers, body=None if body is None else json.dumps(body))
        self.expected_success(status, response.status)
        return rest_client.ResponseBody(response, json.loads(answer) if answer else None)


def _with_query(path: str, query: dict[str, str]) -> str:
    return f"{path}?{urllib.parse.urlencode(query)}" if query else path
