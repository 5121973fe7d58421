"""Typed node maintenance for openstacksdk. The commands are in :mod:`apelora_client.commands`."""

from .api import MaintenanceApi, NotAvailable
from .entry import NodeMaintenanceEntry
from .filters import EntryFilter
from .proxy import Proxy, extend

__all__ = ["EntryFilter", "MaintenanceApi", "NodeMaintenanceEntry", "NotAvailable", "Proxy", "extend"]
