"""Times and durations of the command line."""

import datetime
import time
from collections.abc import Iterator

import pytest

from apelora_client import times

NOW = datetime.datetime(2027, 1, 9, 12, tzinfo=datetime.UTC)


@pytest.fixture(autouse=True)
def in_central_europe() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "utc"),
    [
        ("2027-01-09T22:00:00Z", "2027-01-09T22:00:00"),
        ("2027-01-09T22:00:00.9-05:00", "2027-01-10T03:00:00"),
        ("2027-01-09 22:00", "2027-01-09T21:00:00"),
        ("2027-07-09T22:00", "2027-07-09T20:00:00"),
        ("2027-10-31T02:30+01:00", "2027-10-31T01:30:00"),
        ("2027-01-09 22:00 UTC", "2027-01-09T22:00:00"),
        ("22:00", "2027-01-09T21:00:00"),
        ("6:00", "2027-01-10T05:00:00"),
        ("Sat 22:00 Asia/Tokyo", "2027-01-09T13:00:00"),
        ("saturday 13:00", "2027-01-16T12:00:00"),
        ("tomorrow", "2027-01-09T23:00:00"),
        ("1h30m", "2027-01-09T13:30:00"),
        ("2w", "2027-01-23T12:00:00"),
    ],
)
def test_what_a_text_means(text: str, utc: str) -> None:
    assert times.iso(times.moment(text, NOW)) == f"{utc}+00:00"


def test_an_end_counts_from_the_start() -> None:
    start = times.moment("Mon 22:00", NOW)
    for text in ("4h", "02:00", "Tue 02:00"):
        assert times.iso(times.moment(text, NOW, start)) == "2027-01-12T01:00:00+00:00"


def test_an_age_counts_backwards() -> None:
    assert times.moment("90d", NOW, before=True) == NOW - datetime.timedelta(days=90)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("2027-10-31 02:30", r"change of the clocks.*2027-10-31T02:30:00\+02:00"),
        ("2027-03-28 02:30", "change of the clocks"),
        ("2027-10-31 02:30 Europe/Berlin", "change of the clocks"),
        *(
            (text, "is not a time")
            for text in ("", "2", "-2h", "soon", "25:00", "22:00 Mars/Base", "2027-02-30", "99999999999999w")
        ),
    ],
)
def test_what_is_not_one_time_is_refused(text: str, words: str) -> None:
    with pytest.raises(ValueError, match=words):
        times.moment(text, NOW)


def readings(start: str, end: str) -> list[list[str]]:
    """Follow each advice of a refusal, and return the times that result."""
    with pytest.raises(ValueError, match="Give the times that you mean") as refusal:
        times.period(start, end, NOW)
    advice = (line.split()[-3::2] for line in str(refusal.value).splitlines()[1:])
    return [[f"{one:%m-%d %H:%M}" for one in times.period(*pair, NOW)] for pair in advice]


def test_a_zone_on_only_one_time_is_refused_with_both_readings() -> None:
    for start in ("2027-07-05 22:00 UTC", "2027-07-05T22:00Z"):
        assert readings(start, "02:00") == [["07-05 22:00", "07-06 00:00"], ["07-05 22:00", "07-06 02:00"]]
    assert readings("2027-07-05 22:00", "02:00 UTC") == [["07-05 20:00", "07-06 02:00"], ["07-05 22:00", "07-06 02:00"]]


def test_a_start_that_has_just_passed_is_refused_with_both_readings() -> None:
    assert readings("Sat 12:58", "4h") == [["01-09 11:58", "01-09 15:58"], ["01-16 11:58", "01-16 15:58"]]
    assert readings("12:58", "4h") == [["01-09 11:58", "01-09 15:58"], ["01-10 11:58", "01-10 15:58"]]
    assert readings("Fri 22:00", "Sun 22:00")[0] == ["01-08 21:00", "01-10 21:00"]


def test_a_moved_weekday_or_an_end_with_a_plus_has_two_readings() -> None:
    later = NOW + datetime.timedelta(weeks=3)
    doubt = times.doubt_about_start("Sun 22:00", NOW, later) or ""
    assert "2027-01-10T22:00" in doubt and "2027-01-31T22:00" in doubt
    assert times.doubt_about_start("Sun 22:00", NOW, NOW + datetime.timedelta(hours=9)) is None
    doubt = times.doubt_about_end("+1d", NOW, later) or ""
    assert "2027-01-10T" in doubt and "2027-01-31T" in doubt
    assert times.doubt_about_end("1d", NOW, later) is None


@pytest.mark.parametrize(
    ("start", "end", "local"),
    [
        ("22:00 UTC", "4h", "from Sat 2027-01-09 23:00 CET until Sun 2027-01-10 03:00 CET"),
        ("2027-01-09T22:00+01:00", "02:00", "from Sat 2027-01-09 22:00 CET until Sun 2027-01-10 02:00 CET"),
        ("09:00", "18:00", "from Sun 2027-01-10 09:00 CET until Sun 2027-01-10 18:00 CET"),
        ("Sat 06:00", "4h", "from Sat 2027-01-16 06:00 CET until Sat 2027-01-16 10:00 CET"),
        ("today 12:58", "1h", "from Sat 2027-01-09 12:58 CET until Sat 2027-01-09 13:58 CET"),
        ("2h", "1h", "from Sat 2027-01-09 15:00 CET until Sat 2027-01-09 16:00 CET"),
    ],
)
def test_times_with_one_reading_pass(start: str, end: str, local: str) -> None:
    assert times.period(start, end, NOW).in_local_time() == f"In local time: {local}."
