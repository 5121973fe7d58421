"""The Bare Metal proxy of openstacksdk, with typed maintenance entries."""

import contextlib
import datetime
import functools
from collections.abc import Iterator, Mapping
from typing import Any

from openstack import connection, exceptions, service_description
from openstack.baremetal.v1 import _proxy
from openstack.baremetal.v1 import node as _node

from . import times
from .api import MANUAL, MaintenanceApi
from .entry import NodeMaintenanceEntry, quoted
from .filters import EntryFilter


class Proxy(_proxy.Proxy):
    """``connection.baremetal`` after :func:`extend`. A node is a :class:`Node`, a name or a uuid."""

    @functools.cached_property
    def maintenance_api(self) -> MaintenanceApi:
        """The typed maintenance API of this service."""
        return MaintenanceApi.find(self)

    def node_maintenance_entries(self, node: str | _node.Node, *, planned: bool = False) -> list[NodeMaintenanceEntry]:
        """Return the active maintenance entries of a node, oldest first.

        :param planned: Return the windows that have not started instead.
        """
        return NodeMaintenanceEntry.of_node(self.maintenance_api, _path_id(node), planned=planned)

    def maintenance_entries(self, **filters: Any) -> Iterator[NodeMaintenanceEntry]:
        """Return the maintenance entries of all nodes, oldest first.

        :param filters: The fields of :class:`~apelora_client.EntryFilter`, for example ``reference="CHG-2211"``.
        """
        return NodeMaintenanceEntry.of_all_nodes(self.maintenance_api, EntryFilter(**filters))

    def add_node_maintenance_entry(
        self,
        node: str | _node.Node,
        type: str,
        reason: str | None = None,
        extra: Mapping[str, Any] | None = None,
        *,
        reference: str | None = None,
        starts_at: datetime.datetime | str | None = None,
        until: datetime.datetime | str | None = None,
    ) -> NodeMaintenanceEntry:
        """Take a node out of service for one more reason.

        For the caller's own power lock, window or hold with a reference, a second call amends the entry.

        :param reference: The ticket or change that the hold belongs to. Only operators may give one.
        :param starts_at: When a ``scheduled_window`` starts. Times need a zone.
        :param until: When a window ends, or when another hold becomes overdue.
        :raises openstack.exceptions.ConflictException: if the project already has such an entry on the node, and the
            caller cannot amend it.
        """
        given = {"type": type, "reason": reason, "extra": extra, "reference": reference}
        given |= {"starts_at": times.iso(starts_at), "until": times.iso(until)}
        attributes = {name: value for name, value in given.items() if value is not None}
        return NodeMaintenanceEntry.new(node_id=_path_id(node), **attributes).create(self.maintenance_api)

    def move_node_maintenance_window(
        self,
        node: str | _node.Node,
        window: str | NodeMaintenanceEntry,
        *,
        starts_at: datetime.datetime | str | None = None,
        until: datetime.datetime | str | None = None,
    ) -> NodeMaintenanceEntry:
        """Give the caller's window other times. With only ``starts_at``, it keeps its length.

        :param window: The window or its uuid.
        """
        uuid = window if isinstance(window, str) else window.id
        return NodeMaintenanceEntry.move(self.maintenance_api, _path_id(node), uuid, starts_at, until)

    def remove_node_maintenance_entry(
        self, node: str | _node.Node, entry: str | NodeMaintenanceEntry, note: str | None = None
    ) -> None:
        """Release one entry of a node, or cancel a planned window.

        :param entry: The entry or its uuid.
        :param note: Why this is safe. Needed for a legal hold, and for a power lock that somebody else asserted.
        """
        uuid = entry if isinstance(entry, str) else entry.id
        found = NodeMaintenanceEntry.new(node_id=_path_id(node), id=quoted(uuid))
        found.delete(self.maintenance_api, params={"note": note} if note else None)

    def remove_maintenance_entries(self, reference: str, note: str | None = None) -> list[NodeMaintenanceEntry]:
        """Release the holds of a reference on all nodes, cancel its planned windows, and return them.

        The first refusal raises its exception. What was released before stays released.

        :raises openstack.exceptions.NotFoundException: if no entry has this reference.
        """
        if not reference:
            raise exceptions.InvalidRequest("The reference is empty: entries without one are released by their uuid")
        if reference == MANUAL:
            raise exceptions.InvalidRequest(f"Unrelated holds share the reference {MANUAL}: release them by their uuid")
        # The planned ones first, so that a window that starts in between is found.
        found = {
            entry.id: entry
            for planned in (True, False)
            for entry in self.maintenance_entries(reference=reference, planned=planned)
        }
        if not found:
            raise exceptions.NotFoundException(f"No maintenance entry has the reference {reference}")
        for entry in found.values():
            # A window may have ended meanwhile.
            with contextlib.suppress(exceptions.NotFoundException):
                self.remove_node_maintenance_entry(entry.node_id, entry, note)
        return list(found.values())

    def remove_all_node_maintenance_entries(self, node: str | _node.Node) -> None:
        """Release all entries of a node, or none if the caller may not release one of them."""
        NodeMaintenanceEntry.delete_all(self.maintenance_api, _path_id(node))


def extend(conn: connection.Connection) -> None:
    """Give ``connection.baremetal`` the methods of :class:`Proxy`.

    It can also be named in ``clouds.yaml``: ``vendor_hook: apelora_client:extend``.
    """
    conn.add_service(service_description.ServiceDescription("baremetal", {"1": Proxy}, ["baremetal"]))


def _path_id(node: str | _node.Node) -> str:
    return quoted(node if isinstance(node, str) else node.id)
