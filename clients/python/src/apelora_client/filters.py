"""Conditions on maintenance entries."""

import dataclasses
import datetime
from typing import TYPE_CHECKING

from . import times

if TYPE_CHECKING:
    from .entry import NodeMaintenanceEntry


@dataclasses.dataclass(frozen=True, kw_only=True)
class EntryFilter:
    """Selects the entries that meet all given conditions."""

    #: Exactly this type.
    type: str | None = None
    #: Exactly this reference.
    reference: str | None = None
    #: Asserted by the user with exactly this name or id.
    author: str | None = None
    #: This text in the reason, the reference or the node's name, in upper or lower case.
    text: str | None = None
    #: Asserted before this time, which needs a zone.
    before: datetime.datetime | None = None
    #: Asserted at or after this time, which needs a zone.
    since: datetime.datetime | None = None
    #: Past its ``until``.
    overdue: bool = False
    #: Asserted by a project that no longer owns or leases the node.
    stale: bool = False
    #: The windows that have not started, instead of the active entries.
    planned: bool = False

    def query(self) -> dict[str, str]:
        """Return the conditions as parameters of a request."""
        return {
            name: "true" if value is True else str(times.iso(value))
            for name, value in vars(self).items()
            if value is not None and value is not False
        }

    def matches(self, entry: "NodeMaintenanceEntry") -> bool:
        """Whether an entry meets the conditions. This is for lists that the service does not filter."""
        asserted_at = datetime.datetime.fromisoformat(entry.asserted_at)
        texts = (entry.reason, entry.reference, entry.node_name)
        return (
            self.type in {None, entry.type}
            and self.reference in {None, entry.reference}
            and self.author in {None, entry.asserted_by, entry.author}
            and (self.text is None or any(self.text.lower() in text.lower() for text in texts if text))
            and (self.before is None or asserted_at < self.before)
            and (self.since is None or asserted_at >= self.since)
            and (not self.overdue or bool(entry.is_overdue))
            and (not self.stale or bool(entry.is_stale))
            and self.planned == bool(entry.is_planned)
        )
