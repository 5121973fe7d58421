"""Reads the times and durations of the command line, and writes times as the API wants them."""

import datetime
import re
import zoneinfo
from typing import NamedTuple

UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86400, "w": 7 * 86400}
"""The seconds of each unit of a duration."""

WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")


JUST_PASSED = datetime.timedelta(hours=1)
"""For this long after a time of day, a start without a date may still mean it."""

DAY = datetime.timedelta(days=1)


class JustPassedError(ValueError):
    """A start without a date has only just passed. ``next_time`` has its next occurrence."""

    def __init__(self, message: str, next_time: "Period") -> None:
        """Keep ``next_time`` beside the message."""
        super().__init__(message)
        self.next_time = next_time


class Period(NamedTuple):
    """The start and the end of a hold."""

    start: datetime.datetime | None
    end: datetime.datetime | None

    def options(self, zone: datetime.tzinfo | None) -> str:
        """Return options that mean these times and nothing else."""
        given = zip(("--from", "--until"), self, strict=True)
        return " ".join(f"{option} {iso(time.astimezone(zone))}" for option, time in given if time)

    def in_local_time(self) -> str:
        """Say what this host's clock shows at these times. Empty if there are none."""
        given = zip(("from", "until"), self, strict=True)
        shown = " ".join(f"{word} {time.astimezone():%a %Y-%m-%d %H:%M %Z}" for word, time in given if time)
        return shown and f"In local time: {shown}."


def period(start: str | None, end: str | None, now: datetime.datetime, base: datetime.datetime | None = None) -> Period:
    """Return what ``--from`` and ``--until`` mean together. Without ``start``, ``end`` counts from ``base``.

    :raises ValueError: if a text is no time, or if the zone or the week is doubtful. The message has both readings.
    """

    def parse(
        option: str, text: str | None, since: datetime.datetime, zone: datetime.tzinfo | None
    ) -> datetime.datetime | None:
        try:
            return None if text is None else moment(text, now, since, zone=zone)
        except ValueError as why:
            raise ValueError(f"{option}: {why}") from None

    def reading(since: datetime.datetime, zone: datetime.tzinfo | None) -> Period:
        first = parse("--from", start, since, zone)
        return Period(first, parse("--until", end, first or base or now, zone))

    found = reading(now, None)
    zones = (_clock_time(text, now, now, None).tzinfo for text in (start, end) if text and duration(text) is None)
    zone = next(filter(None, zones), None)
    advice = "Nothing was changed. Give the times that you mean:"
    if (other := reading(now, zone)) != found:
        raise ValueError(
            f"Only one of --from and --until has a zone. {advice}\n"
            f"  without a zone, local time: {found.options(None)}\n  both in one zone: {other.options(zone)}"
        )
    if start and found.start and duration(start) is None:
        is_next_week = found.start - now > 2 * DAY
        earlier = reading(now - (DAY if end and is_next_week else JUST_PASSED), None)
        if earlier.start != found.start and not (earlier.end and earlier.end <= now):
            raise JustPassedError(
                f"--from has no date, and has just passed. {advice}\n"
                f"  at once: {earlier.options(zone)}\n  next time: {found.options(zone)}",
                found,
            )
    return found


def doubt_about_start(text: str, now: datetime.datetime, old: datetime.datetime) -> str | None:
    """Return both readings of a new start that could also count from a window's ``old`` one."""
    if duration(text) is not None:
        base = old
    elif re.match(r"[0-9]{1,2}:", text):
        base = old - DAY / 2
    elif text.lower().startswith(tuple(day[:3] for day in WEEKDAYS)):
        base = old - 3.5 * DAY
    else:
        return None
    first, second = moment(text, now), moment(text, now, base)
    if first == second or second <= now:
        return None
    options = [Period(time, None).options(None) for time in (first, second)]
    return f"--from has no date. Give {options[0]} (from now), or {options[1]} (from the old start)"


def doubt_about_end(text: str, start: datetime.datetime, old: datetime.datetime) -> str | None:
    """Return both readings of a new end such as ``+2h``: from the window's ``start``, and from its ``old`` end."""
    length = duration(text)
    if length is None or not text.startswith("+"):
        return None
    options = [Period(None, base + length).options(None) for base in (start, old)]
    return f"--until has no date. Give {options[0]} (from the start, or now), or {options[1]} (from the old end)"


def duration(text: str) -> datetime.timedelta | None:
    """Return a duration such as ``2h`` or ``1h30m``, or ``None`` if the text is none."""
    if not re.fullmatch(r"\+?([0-9]+[smhdw])+", text):
        return None
    return datetime.timedelta(seconds=sum(int(n) * UNITS[unit] for n, unit in re.findall("([0-9]+)(.)", text)))


def moment(
    text: str,
    now: datetime.datetime,
    base: datetime.datetime | None = None,
    *,
    before: bool = False,
    zone: datetime.tzinfo | None = None,
) -> datetime.datetime:
    """Return the time that a text means, in UTC.

    :param text: A duration; a time in ISO 8601; or a time of day, perhaps after a weekday, ``today`` or ``tomorrow``.
        The name of a zone may follow. Without a zone, a time is local.
    :param base: The time from which a duration counts, and after which a time of day is next. The default is ``now``.
    :param before: Whether a duration counts backwards.
    :param zone: The zone of a text that names none, instead of the local one.
    :raises ValueError: if the text does not mean exactly one time. The message says what to give instead.
    """
    base = base or now
    try:
        length = duration(text)
        if length is not None:
            return base - length if before else base + length
        given = _clock_time(text, now, base, zone).replace(microsecond=0)
        # `fold` chooses between the offsets before and after a change of the clocks.
        first, second = (given.replace(fold=fold).astimezone(datetime.UTC) for fold in (0, 1))
    except (ValueError, OverflowError, OSError, zoneinfo.ZoneInfoNotFoundError):
        raise ValueError(
            f"{text!r} is not a time. Give one such as 2026-11-30T16:00:00Z, '2026-11-30 16:00' or 'Sat 22:00 UTC', or "
            "a duration such as 90m, 2h or 3d"
        ) from None
    if first != second:
        raise ValueError(
            f"{text} is repeated or skipped by a change of the clocks. Give it with an offset, such as "
            f"{min(first, second).astimezone(given.tzinfo).isoformat()}"
        )
    return first


def _clock_time(
    text: str, now: datetime.datetime, base: datetime.datetime, default: datetime.tzinfo | None
) -> datetime.datetime:
    """Return what the clock shows at the time that a text means, with the zone if the text has one."""
    words = text.split()
    zone: datetime.tzinfo | None = None
    if len(words) > 1 and words[-1][0].isalpha():
        name = words.pop()
        zone = datetime.UTC if name.upper() in {"UTC", "Z"} else zoneinfo.ZoneInfo(name)
    day = words.pop(0).lower() if words and words[0].isalpha() else None
    rest = " ".join(words) or ("00:00" if day else "")
    if not re.fullmatch(r"[0-9]{1,2}(:[0-9]{2}){1,2}", rest):
        given = datetime.datetime.fromisoformat(rest)
        if day or (zone and given.tzinfo):
            raise ValueError(text)
        return given.replace(tzinfo=zone or given.tzinfo or default)
    zone = zone or default
    hour, _, minutes = rest.partition(":")
    time = datetime.time.fromisoformat(f"{hour:0>2}:{minutes}")
    first_day = (now if day in {"today", "tomorrow"} else base).astimezone(zone).date()
    coming = [datetime.datetime.combine(first_day + datetime.timedelta(days=n), time, zone) for n in range(8)]
    if day in {"today", "tomorrow"}:
        return coming[day == "tomorrow"]
    for one in coming:
        weekday = WEEKDAYS[one.weekday()]
        if day in {None, weekday, weekday[:3]} and one.astimezone(datetime.UTC) > base:
            return one
    raise ValueError(text)


def iso(time: datetime.datetime | str | None) -> str | None:
    """Return a time as text. A time without a zone stays so, and the service refuses it."""
    return time.isoformat(timespec="seconds") if isinstance(time, datetime.datetime) else time


def read(text: object) -> datetime.datetime | None:
    """Return a time that the service wrote, or ``None`` if the text is none."""
    try:
        time = datetime.datetime.fromisoformat(str(text))
    except ValueError:
        return None
    return time if time.tzinfo else time.replace(tzinfo=datetime.UTC)
