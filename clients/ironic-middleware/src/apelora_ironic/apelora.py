"""Sends requests to Apelora over a limited number of kept connections."""

import re
from collections.abc import Mapping

import urllib3
import webob

# Headers that belong to one connection (RFC 9110, section 7.6.1), and those that urllib3 writes itself.
OF_CONNECTION = {
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
}
VERSIONS = re.compile(r"(x-openstack-ironic|openstack)-api-version", re.IGNORECASE)


class UnavailableError(Exception):
    """Apelora did not answer, or answered 503. `response` is that answer."""

    def __init__(self, why: str, response: webob.Response | None = None):
        super().__init__(why)
        self.response = response


class Apelora:
    """Client of the Apelora server for this Ironic."""

    # Each request that waits for Apelora keeps a thread of Ironic's API busy, which has ten. The others must go on.
    CONNECTIONS = 5
    FREE_CONNECTION_SECONDS = 1
    CONNECT_SECONDS = 2
    # Longer than Apelora waits for a node that a conductor has reserved, or for a slow Keystone.
    ANSWER_SECONDS = 20
    # For a question whose answer is needed only if the node is in maintenance.
    DECISION_SECONDS = 2

    def __init__(self, url: str, cafile: str | None):
        parsed = urllib3.util.parse_url(url)
        options = {"ca_certs": cafile} if parsed.scheme == "https" and cafile else {}
        self.prefix = (parsed.path or "").rstrip("/")
        self.pool = urllib3.connection_from_url(
            url,
            maxsize=self.CONNECTIONS,
            block=True,
            retries=False,
            timeout=urllib3.Timeout(connect=self.CONNECT_SECONDS, read=self.ANSWER_SECONDS),
            **options,
        )

    def ask(
        self, method: str, path: str, headers: Mapping[str, str], body: bytes = b"", *, seconds: float | None = None
    ) -> webob.Response:
        """Send one request, and return the answer. `seconds` limits the wait for it.

        Raises UnavailableError if there is none.
        """
        named = {name.strip().lower() for name in headers.get("Connection", "").split(",")}
        sent = {name: value for name, value in headers.items() if name.lower() not in OF_CONNECTION | named}
        try:
            answer = self.pool.urlopen(
                method,
                self.prefix + path,
                body=body or None,
                headers=sent,
                redirect=False,
                timeout=urllib3.Timeout(total=seconds) if seconds else self.pool.timeout,
                pool_timeout=self.FREE_CONNECTION_SECONDS,
                decode_content=False,
            )
        except urllib3.exceptions.HTTPError as error:
            raise UnavailableError(str(error)) from error
        if answer.status in (502, 504):
            raise UnavailableError(f"a proxy answered {answer.status}")
        kept = [(name, value) for name, value in answer.headers.items() if name.lower() not in OF_CONNECTION]
        if answer.status != 204:
            kept.append(("Content-Length", str(len(answer.data))))
        response = webob.Response(status=answer.status, headerlist=kept, app_iter=[answer.data])
        if answer.status >= 500:
            raise UnavailableError(f"it answered {answer.status}", response)
        return response


def without_versions(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the headers for a request that has no version of the Bare Metal API."""
    return {name: value for name, value in headers.items() if not VERSIONS.fullmatch(name)}
