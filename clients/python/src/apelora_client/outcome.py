"""Decides what to tell about the change of a node, also in a dry run. Nothing here sends a request."""

import dataclasses
import datetime
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from . import times
from .api import LEGAL_HOLD, SCHEDULED_WINDOW, Caller, ticket
from .entry import NodeMaintenanceEntry

HELD = "held"
PLANNED = "planned"
AMENDED = "amended"
MOVED = "moved"
RELEASED = "released"
CANCELLED = "cancelled"
PARTLY_RELEASED = "partly released"
UNCHANGED = "unchanged"
REFUSED = "refused"
UNKNOWN = "unknown"
NOT_TRIED = "not tried"

REFERENCE_MAX = 128

POWER_LOCK = "power_lock"
TYPES = ("hardware_failure", "operator_hold", POWER_LOCK, LEGAL_HOLD, SCHEDULED_WINDOW)
"""The types that people assert. A newer service may have more."""


class Outcome(NamedTuple):
    """What became of one node."""

    result: str
    uuids: Sequence[str] = ()
    details: str = ""
    error: Sequence[str] = ()
    """The lines of the refusal, for a command with one node. Without them, ``details`` is the error."""


@dataclasses.dataclass(frozen=True)
class Wanted:
    """The entry that ``add`` asks for."""

    type: str
    reason: str | None = None
    extra: Mapping[str, Any] = dataclasses.field(default_factory=dict)
    reference: str | None = None
    starts_at: datetime.datetime | None = None
    until: datetime.datetime | None = None

    @property
    def is_window(self) -> bool:
        """Whether it is a scheduled window."""
        return self.type == SCHEDULED_WINDOW

    @property
    def is_amendable(self) -> bool:
        """Whether its author changes such an entry by asking for it again."""
        return self.is_window or self.type == POWER_LOCK or ticket(self.reference) is not None

    def fields(self) -> dict[str, Any]:
        """Return the body of the request."""
        given = {"type": self.type, "reason": self.reason, "extra": self.extra, "reference": self.reference}
        return {name: value for name, value in given.items() if value} | self.times()

    def times(self) -> dict[str, Any]:
        """Return the given times, as an entry has them in ``extra``."""
        return {name: times.iso(time) for name, time in (("from", self.starts_at), ("until", self.until)) if time}

    def problem(self, now: datetime.datetime) -> str | None:
        """Say why no node can get this entry."""
        problems = {
            f"--ref has a control character, or more than {REFERENCE_MAX} characters: give the number of a ticket": (
                self.reference and (len(self.reference) > REFERENCE_MAX or _has_control_character(self.reference))
            ),
            "--from is only for --type scheduled_window: other entries begin at once": (
                self.starts_at and not self.is_window
            ),
            "A legal_hold needs --ref: give the number of the case": self.type == LEGAL_HOLD and not self.reference,
            "A legal_hold lasts until a person releases it: leave --until out": self.type == LEGAL_HOLD and self.until,
            "--until is not after --from: check the dates and time zones": (
                self.starts_at and self.until and self.until <= self.starts_at
            ),
            "--until has passed: give a later time": self.until and self.until <= now,
        }
        return next((text for text, is_so in problems.items() if is_so), None)


def added(entry: NodeMaintenanceEntry, before: Iterable[NodeMaintenanceEntry]) -> Outcome:
    """Tell what an accepted request did, from its answer and the node's entries before it."""
    old = next((one for one in before if one.id == entry.id), None)
    if old is None:
        return Outcome(PLANNED if entry.is_planned else HELD, [entry.id], _period(entry.extra))
    return _changed(old, entry.reason, entry.extra)


def moved(window: NodeMaintenanceEntry, extra: Mapping[str, Any]) -> Outcome:
    """Tell what became of a window that now has the times in ``extra``."""
    new, old = _period(extra), _period(window.extra)
    return Outcome(UNCHANGED, [window.id], new) if new == old else Outcome(MOVED, [window.id], f"{new}; was {old}")


def predicted_move(window: NodeMaintenanceEntry, period: times.Period, now: datetime.datetime) -> Outcome:
    """Tell what the service would do with a move. Overlaps with other windows are not checked."""
    if window.is_own is False:
        return Outcome(REFUSED, [window.id], f"Only its author can move {describe([window])}")
    start, end = times.read(window.starts_at), times.read(window.until)
    if not window.is_planned and period.start not in {None, start} and (not period.end or (period.start or now) > now):
        return Outcome(REFUSED, [window.id], "The window has started: leave --from out, or remove it first")
    typed_end = period.end or (period.start + (end - start) if period.start and start and end else end)
    if typed_end and typed_end <= now:
        return Outcome(REFUSED, [window.id], "These times are over: check the date")
    new_start = max(period.start, now) if period.start and window.is_planned else start
    until = period.end or (new_start + (end - start) if new_start and start and end else end)
    return moved(window, {"from": times.iso(new_start), "until": times.iso(until)})


def duplicate(there: NodeMaintenanceEntry, wanted: Wanted, caller: Caller) -> Outcome:
    """Tell what it means that an entry is in the way. Only the caller's own, equal entry counts as success."""
    is_equal = (there.reason or None, there.extra or {}) == (wanted.reason, {**wanted.extra, **wanted.times()})
    if not (there.is_own or caller.is_author(there.asserted_by)):
        is_known = caller.user or there.is_own is not None
        whose = "it is not yours" if is_known else "your login does not tell whether it is yours"
        remedy = f"{whose}, and only an operator can add their own, with a --ref that the node does not have yet"
    elif is_equal and not wanted.is_amendable:
        return Outcome(UNCHANGED, [there.id], _since(there))
    else:
        remedy = "it is yours, but cannot be amended in this way, so remove it first"
    return Outcome(REFUSED, [there.id], f"The node has {describe([there])}; {remedy} (entry {there.id})")


def predicted(
    wanted: Wanted, entries: Iterable[NodeMaintenanceEntry], caller: Caller, now: datetime.datetime
) -> Outcome:
    """Tell what the service would do, if it allows the caller the request.

    :param entries: The node's active entries, then its planned windows.
    """
    start = max(wanted.starts_at or now, now)
    same_key = [
        entry
        for entry in entries
        if (entry.type, entry.reference or None) == (wanted.type, wanted.reference)
        and caller.is_in_project(entry.asserted_by_project)
        and (entry.type != POWER_LOCK or not caller.user or caller.is_author(entry.asserted_by))
    ]
    rivals = [entry for entry in same_key if not wanted.is_window or _overlaps(entry, start, wanted.until)]
    if wanted.until and not wanted.starts_at and same_key and all(entry.is_planned for entry in same_key):
        return Outcome(REFUSED, details=f"A window is already planned from {same_key[0].starts_at}: give --from too")
    if not rivals:
        if wanted.is_window and not wanted.until:
            return Outcome(REFUSED, details="A new scheduled_window needs --until")
        return Outcome(PLANNED if start > now else HELD, details=_period(wanted.times()))
    return _predicted_amendment(wanted, rivals, caller, starts_later=start > now)


def _predicted_amendment(
    wanted: Wanted, rivals: Sequence[NodeMaintenanceEntry], caller: Caller, *, starts_later: bool
) -> Outcome:
    """Tell what the service would do with a request that meets the entries ``rivals``."""
    there = rivals[0]
    if not wanted.is_amendable or not caller.is_author(there.asserted_by):
        return duplicate(there, wanted, caller)
    if len(rivals) > 1 and wanted.until:
        return duplicate(rivals[1], wanted, caller)
    if starts_later and not there.is_planned:
        return Outcome(REFUSED, [there.id], "The window has started: leave --from out, or remove it first")
    new_times = {name: time for name, time in wanted.times().items() if name != "from" or there.is_planned}
    extra = {name: value for name, value in {**there.extra, **wanted.extra, **new_times}.items() if value is not None}
    reason = wanted.reason or there.reason
    is_moved = any(extra.get(name) != there.extra.get(name) for name in new_times)
    if wanted.is_window and not ticket(wanted.reference) and is_moved and reason != there.reason:
        return Outcome(
            REFUSED,
            [there.id],
            "These times overlap your window, which has another reason. For other work, give --ref. "
            "To change that window, change its reason and its times one after the other",
        )
    return _changed(there, reason, extra)


def release_problem(
    entries: Iterable[NodeMaintenanceEntry], caller: Caller, *, together: bool, note: str | None
) -> str | None:
    """Say why the service would refuse to release these entries, as far as the entries show it.

    :param together: Whether one request is to release them all, without naming them.
    """
    for entry in entries:
        is_lock = entry.type == POWER_LOCK
        if together and (is_lock or entry.reference or entry.type == LEGAL_HOLD):
            return f"{describe([entry])} is not released by --all: remove it by its UUID, {entry.id}"
        if not note and (entry.type == LEGAL_HOLD or (is_lock and not caller.is_author(entry.asserted_by))):
            return f"{describe([entry])} needs --note"
    return None


def removed(
    gone: Sequence[NodeMaintenanceEntry], left: Iterable[NodeMaintenanceEntry] | None, refusals: Sequence[str] = ()
) -> Outcome:
    """Tell whose entries went, and what the node still has. ``left`` is ``None`` if that is not known."""
    if refusals and not gone:
        return Outcome(REFUSED, details="; ".join(refusals))
    details = "; ".join([f"{describe(gone) or 'no such entry'}{_remaining(left)}", *refusals])
    if not gone:
        return Outcome(UNCHANGED, details=details)
    result = CANCELLED if all(entry.is_planned for entry in gone) else RELEASED
    return Outcome(PARTLY_RELEASED if refusals else result, [entry.id for entry in gone], details)


def _remaining(entries: Iterable[NodeMaintenanceEntry] | None) -> str:
    """Return the end of a sentence that names what holds a node, now and later."""
    if entries is None:
        return "; the node's other entries could not be read"
    entries = list(entries)
    active = describe(entry for entry in entries if not entry.is_planned)
    planned = describe(entry for entry in entries if entry.is_planned)
    return (f"; still held by {active}" if active else "") + (f"; still planned: {planned}" if planned else "")


def describe(entries: Iterable[NodeMaintenanceEntry]) -> str:
    """Name entries for people, for example ``operator_hold CHG-2211 of anna (row C power)``."""

    def words(entry: NodeMaintenanceEntry) -> Iterable[str]:
        author = entry.author and f"of {entry.author}"
        period = _period(entry.extra or {}) if entry.type == SCHEDULED_WINDOW else ""
        reason = entry.reason and f"({entry.reason})"
        return filter(None, (entry.type or entry.id, ticket(entry.reference), author, period, reason))

    return ", ".join(" ".join(words(entry)) for entry in entries)


def _changed(old: NodeMaintenanceEntry, reason: str | None, extra: Mapping[str, Any]) -> Outcome:
    if (old.reason, old.extra) == (reason, extra):
        return Outcome(UNCHANGED, [old.id], _since(old))
    return Outcome(AMENDED, [old.id], _period(extra))


def _has_control_character(text: str) -> bool:
    return any(unicodedata.category(character) == "Cc" for character in text)


def _since(entry: NodeMaintenanceEntry) -> str:
    return f"asserted at {entry.asserted_at} by {entry.author or '(hidden)'}"


def _period(extra: Mapping[str, Any]) -> str:
    return " ".join(f"{name} {extra[name]}" for name in ("from", "until") if name in extra)


def _overlaps(window: NodeMaintenanceEntry, start: datetime.datetime, end: datetime.datetime | None) -> bool:
    its_start, its_end = times.read(window.starts_at), times.read(window.until)
    return (not its_end or start < its_end) and (not its_start or not end or its_start < end)
