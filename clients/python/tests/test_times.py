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
