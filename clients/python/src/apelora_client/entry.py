"""The maintenance entry of a node as a resource of openstacksdk."""

import builtins
import datetime
import urllib.parse
from collections.abc import Iterator
from typing import Any, Self

from keystoneauth1 import adapter
from openstack import exceptions, resource

from . import times
from .api import SCHEDULED_WINDOW, MaintenanceApi
from .filters import EntryFilter

ALL_NODES = "/apelora/v1/maintenance"
"""The list of the entries of all nodes."""

PAGE_SIZE = 1000


def quoted(node: str) -> str:
    """Return a node's name or uuid as one segment of a path."""
    return urllib.parse.quote(node, safe="")


class NodeMaintenanceEntry(resource.Resource):
    """One reason for which a node is out of service.

    All methods take ``connection.baremetal`` as session, or a :class:`~apelora_client.MaintenanceApi`, which asks only
    once where the API is.
    """

    resources_key = "maintenance"
    base_path = "/v1/nodes/%(node_id)s/maintenance"

    allow_create = True
    allow_fetch = True
    allow_delete = True
    allow_list = True

    _query_mapping = resource.QueryParameters(is_planned="planned")

    #: The name or uuid of the node.
    node_id = resource.URI("node_id")
    #: The uuid of the entry.
    id = resource.Body("uuid", alternate_id=True)
    #: The type, for example ``operator_hold``.
    type = resource.Body("type")
    #: The reason, as free text.
    reason = resource.Body("reason")
    #: The authority of whoever asserted it: ``system``, ``owner`` or ``lessee``.
    scope = resource.Body("scope")
    #: The user who asserted it. ``None`` if the caller may not know.
    asserted_by = resource.Body("asserted_by")
    #: The name of that user, if ``asserted_by`` is an id. ``None`` if it is not known, or the caller may not know.
    asserted_by_name = resource.Body("asserted_by_name")
    #: The project of that user. ``None`` if the caller may not know.
    asserted_by_project = resource.Body("asserted_by_project")
    #: When it was asserted: ISO 8601, UTC.
    asserted_at = resource.Body("asserted_at")
    #: Further data of whoever asserted it.
    extra = resource.Body("extra")
    #: Links to the entry.
    links = resource.Body("links")
    #: The ticket or change that the hold belongs to. Empty if there is none.
    reference = resource.Body("reference")
    #: When a window starts: ISO 8601 with a zone.
    starts_at = resource.Body("from", alias="_from_in_extra")
    #: When a window ends, or when another hold becomes overdue: ISO 8601 with a zone.
    until = resource.Body("until", alias="_until_in_extra")
    #: In a request: the uuid of the caller's window that gets these times.
    moves = resource.Body("moves")
    #: Whether it is a window that has not started. ``list(is_planned=True)`` lists these instead of active entries.
    is_planned = resource.Body("planned")
    #: Whether the caller asserted it.
    is_own = resource.Body("own")
    #: Whether ``until`` has passed.
    is_overdue = resource.Body("overdue")
    #: The name of the node. Only :meth:`of_all_nodes` sets it.
    node_name = resource.Body("node_name")
    #: Whether its project no longer owns or leases the node. Only :meth:`of_all_nodes` sets it.
    is_stale = resource.Body("stale")

    @property
    def author(self) -> str | None:
        """The name of the user who asserted it, or else the id."""
        name: str | None = self.asserted_by_name or self.asserted_by
        return name

    # A request has the times as fields of their own, and an answer has them in `extra`.
    @property
    def _from_in_extra(self) -> Any:
        return (self.extra or {}).get("from")

    @property
    def _until_in_extra(self) -> Any:
        return (self.extra or {}).get("until")

    @classmethod
    def of_node(cls, session: adapter.Adapter, node_id: str, *, planned: bool = False) -> builtins.list[Self]:
        """Return the active entries of a node, or its planned windows."""
        query: dict[str, Any] = {"is_planned": "true"} if planned else {}
        return list(cls.list(session, paginated=False, node_id=node_id, **query))

    @classmethod
    def of_all_nodes(cls, session: adapter.Adapter, wanted: EntryFilter | None = None) -> Iterator[Self]:
        """Return the entries of all nodes that the caller may see, oldest first."""
        api, wanted = cls._get_session(session), wanted or EntryFilter()
        query = wanted.query() | {"limit": str(PAGE_SIZE)}
        while True:
            response = api.get(ALL_NODES, params=query, headers={"Accept": "application/json"})
            exceptions.raise_from_response(response)
            page = response.json()
            for row in page["maintenance"]:
                node = row["node"]
                yield cls.existing(node_id=node["uuid"], node_name=node["name"], stale=row["stale"], **row["entry"])
            if "next" not in page:
                return
            # Only the marker: behind a proxy, the link may name another address.
            query["marker"] = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(page["next"]).query))["marker"]

    @classmethod
    def confirm_all(cls, session: adapter.Adapter, node_id: str | None = None) -> None:
        """Fail if a replicated database cannot confirm the entries. A release that finds none may be a repeat.

        Policy may forbid the list that confirms them. Then this releases an entry that the node cannot have, because
        the service confirms that 404 too.
        """
        api, query = cls._get_session(session), {"limit": "1", "confirmed": "true"}
        response = api.get(ALL_NODES, params=query, headers={"Accept": "application/json"})
        if response.status_code == 403 and node_id:
            response = api.delete(f"{cls.base_path % {'node_id': node_id}}/00000000-0000-0000-0000-000000000000")
            if response.status_code in {403, 404}:
                return
        exceptions.raise_from_response(response)

    @classmethod
    def move(
        cls,
        session: adapter.Adapter,
        node_id: str,
        uuid: str,
        starts_at: datetime.datetime | str | None,
        until: datetime.datetime | str | None,
    ) -> Self:
        """Give the caller's window other times, and return it."""
        given = {name: times.iso(time) for name, time in (("starts_at", starts_at), ("until", until)) if time}
        return cls.new(node_id=node_id, type=SCHEDULED_WINDOW, moves=uuid, **given).create(session)

    @classmethod
    def delete_all(cls, session: adapter.Adapter, node_id: str) -> None:
        """Release all entries of a node, or none if the caller may not release one of them."""
        response = cls._get_session(session).delete(cls.base_path % {"node_id": node_id})
        exceptions.raise_from_response(response)

    @classmethod
    def _get_session(cls, session: adapter.Adapter) -> MaintenanceApi:  # type: ignore[override]
        """Return the typed maintenance API of the service that the session talks to."""
        return session if isinstance(session, MaintenanceApi) else MaintenanceApi.find(session)
