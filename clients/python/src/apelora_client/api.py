"""Finds the typed maintenance API of a Bare Metal service, and sends requests to it."""

import logging
import re
import time
import urllib.parse
from typing import Any, NamedTuple

import requests
from keystoneauth1 import adapter, http_basic, noauth
from openstack import exceptions

ABOUT = "/apelora/v1"
"""The document that says where the API is."""

SERVICE_TYPE = "baremetal-maintenance"
"""The API's own service type. It is valid beside any Ironic, unlike the number in Ironic's series."""

VERSION = "1.1"
"""The version of the API that this client speaks."""

MANUAL = "manual"
"""The reference that ``apelora hold add`` and the web pages give by default. Unrelated holds share it."""

LEGAL_HOLD = "legal_hold"
SCHEDULED_WINDOW = "scheduled_window"

MAX_TRIES = 5
RETRY_PAUSE = 2.0
RETRY_LIMIT = 15.0
"""Retries of a request: their number, the seconds between them, and the seconds after which they end."""


class NotAvailable(exceptions.SDKException):
    """The service has no typed maintenance entries. The message names its version."""


class Caller(NamedTuple):
    """The user and project that the service knows a caller by. Both are ``None`` if the login does not tell."""

    user: str | None
    project: str | None

    def is_author(self, asserted_by: str | None) -> bool:
        """Whether an entry's author is known to be the caller. Without authentication, everybody is ``noauth``."""
        return asserted_by is not None and asserted_by in {self.user, "noauth"}

    def is_in_project(self, asserted_by_project: str | None) -> bool:
        """Whether an entry's project may be the caller's. A project that is hidden from the caller is not."""
        return asserted_by_project is not None and self.project in {None, asserted_by_project}


class MaintenanceApi(adapter.Adapter):
    """Sends requests to the typed maintenance API of one Bare Metal service.

    Paths start at the root of the service, for example ``/v1/nodes/n1/maintenance``. A node that is locked for the
    moment is tried again. A duplicate is not: both are a 409.
    """

    @classmethod
    def find(cls, baremetal: adapter.Adapter) -> "MaintenanceApi":
        """Return the API of the service that this adapter talks to.

        :param baremetal: ``connection.baremetal`` of openstacksdk, or the HTTP client of python-ironicclient.
        :raises NotAvailable: if the service has no typed maintenance entries.
        """
        endpoint = baremetal.get_endpoint()
        if not endpoint:
            raise NotAvailable("No endpoint of the Bare Metal service is known: give --os-endpoint")
        root = re.sub(r"(/v1)?/*$", "", endpoint)

        def connect(service_type: str, version: str | None) -> "MaintenanceApi":
            return cls(
                baremetal.session,
                auth=baremetal.auth,
                endpoint_override=root,
                service_type=service_type,
                default_microversion=version,
                user_agent="apelora-client",
            )

        plain = connect("baremetal", None)
        response = plain.get(ABOUT, headers={"Accept": "application/json"})
        if response.status_code != 404:
            exceptions.raise_from_response(response)
        match _json(response):
            case {"maintenance": {"service_type": str(name), "min_version": low, "max_version": high}} if (
                _number(low) <= _number(VERSION) <= _number(high)
            ):
                return connect(name, VERSION)
            case {"name": name, "version": version, "maintenance": None}:
                raise NotAvailable(
                    f"{name} {version} at {root} does not serve typed maintenance entries: its highest API version is "
                    f"limited to {_highest(plain)}"
                )
            case {"name": name, "version": version}:
                raise NotAvailable(
                    f"{name} {version} at {root} does not speak version {VERSION} of the typed maintenance API: use "
                    "the apelora-client of that release"
                )
        raise NotAvailable(
            f"The Bare Metal service at {root} has no typed maintenance entries: it is not an Apelora, and its highest "
            f"API version is {_highest(plain)}"
        )

    def caller(self) -> Caller:
        """Return who sends the requests."""
        auth = self.auth or self.session.auth
        if isinstance(auth, http_basic.HTTPBasicAuth):
            return Caller(auth.username, "")
        if auth is None or isinstance(auth, noauth.NoAuth):
            return Caller("noauth", "")
        user = self.get_user_id()
        return Caller(user, self.get_project_id() or "") if user else Caller(None, None)

    def request(self, url: str, method: str, **kwargs: Any) -> requests.Response:
        """Send a request. A response with an error status is returned, not raised."""
        _check_path(url)
        kwargs["raise_exc"] = False
        # An option of openstacksdk's own adapters.
        kwargs.pop("skip_cache", None)
        began, tries = time.monotonic(), 1
        while True:
            response = super().request(url, method, **kwargs)
            if warning := response.headers.get("Apelora-Warning"):
                logging.getLogger(__name__).warning("Warning: %s", warning)
            late = time.monotonic() - began + RETRY_PAUSE > RETRY_LIMIT
            if not _is_temporary(response) or late or tries == MAX_TRIES:
                return response
            tries += 1
            time.sleep(RETRY_PAUSE)

    def _get_connection(self) -> Any:
        """Return the connection that resources of openstacksdk remember."""
        return getattr(self.session, "_sdk_connection", None)


def _check_path(url: str) -> None:
    """Refuse a path that means another resource, for example all entries instead of one without a uuid."""
    for segment in re.split("[?#]", url)[0].removeprefix("/").split("/"):
        if urllib.parse.unquote(segment) in {"", ".", ".."}:
            raise exceptions.InvalidRequest(f"{url}: a name or uuid in this path is empty or not valid")


def _is_temporary(response: requests.Response) -> bool:
    """Whether the service did nothing and a later request may succeed."""
    if response.status_code == 409:
        return " is locked by host " in response.text
    return response.status_code == 503 and "Retry-After" in response.headers


def _json(response: requests.Response) -> Any:
    try:
        return response.json()
    except ValueError:
        return None


def _number(version: object) -> tuple[int, ...]:
    return tuple(int(part) for part in re.findall(r"\d+", str(version)))


def _highest(api: MaintenanceApi) -> str:
    """Return the highest version of the Bare Metal API that the service names."""
    headers = api.get("/v1").headers
    return headers.get("X-OpenStack-Ironic-API-Maximum-Version", "not known")


def ticket(reference: str | None) -> str | None:
    """Return the reference if it names one ticket, change or case."""
    return None if reference in {"", MANUAL} else reference
