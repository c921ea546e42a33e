"""Tests that an imported time is exactly the instant that it states, or is refused."""

from __future__ import annotations

import random
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from cluster.tools.transfer.conventions import Convention, Conventions
from cluster.tools.transfer.nulls import Nulls
from cluster.tools.transfer.time_formats import day, instant

ZONES = [
    ZoneInfo(name)
    for name in (
        "UTC",
        "Europe/Berlin",
        "Europe/London",
        "America/New_York",
        "America/St_Johns",
        "America/Sao_Paulo",
        "Asia/Kolkata",
        "Asia/Kathmandu",
        "Asia/Jerusalem",
        "Pacific/Guam",
        "Pacific/Kiritimati",
    )
]
WITH_OFFSET = {
    "JavaScript toString": "{t:%a %b %d %Y %H:%M:%S GMT%z} (Mitteleuropäische Zeit)",
    "JavaScript toString, unnamed zone": "{t:%a %b %d %Y %H:%M:%S GMT%z} (GMT{offset})",
    "JavaScript toUTCString": "{utc:%a, %d %b %Y %H:%M:%S} GMT",
    "Go": "{t:%Y-%m-%d %H:%M:%S.%f}789 {t:%z %Z}",
    "Go, monotonic": "{t:%Y-%m-%d %H:%M:%S.%f %z %Z} m=+0.000012345",
    "Java ZonedDateTime": "{t:%Y-%m-%dT%H:%M:%S.%f}{offset}[{t.tzinfo}]",
    "Java ZonedDateTime, UTC": "{utc:%Y-%m-%dT%H:%M:%S}Z[UTC]",
    "RFC 3339": "{t:%Y-%m-%d %H:%M:%S.%f}{offset}",
    "Java Instant": "{utc:%Y-%m-%dT%H:%M:%S.%f}789Z",
    "Java Date, UTC": "{utc:%a %b %d %H:%M:%S UTC %Y}",
    "Java Date, unnamed zone": "{t:%a %b %d %H:%M:%S} GMT{offset} {t:%Y}",
    "email": "{t:%a, %d %b %Y %H:%M:%S %z (%Z)}",
    "git": "{t:%a %b} {t.day} {t:%H:%M:%S %Y %z}",
    "GMT and a space": "{t:%Y-%m-%d %H:%M:%S GMT %z}",
    "UTC and a space": "{t:%Y-%m-%d %H:%M:%S} UTC {offset}",
    "abbreviation first": "{t:%Y-%m-%d %H:%M:%S} EST{t:%z}",
    "twelve hours": "{t:%Y-%m-%d %I:%M:%S.%f %p} {offset}",
    "time first": "{t:%I:%M:%S} {half} on {t:%d-%b-%Y %z}",
}
WITH_ZONE = {
    "Java Date": "{t:%a %b %d %H:%M:%S %Z %Y}",
    "PostgreSQL": "{t:%Y-%m-%d %H:%M:%S.%f %Z}",
    "prose": "{t:%B} {t.day}, {t:%Y at %I:%M:%S}\u202f{half} {t:%Z}",
}


def conventions(zone=None):
    return Conventions(Convention("", "", ""), Convention("", "", ""), Nulls(None), zone, "", None)


def random_times(template, count):
    """Yield texts, the instants that they state, and the zones in which they were written."""
    rng = random.Random(template)
    for _ in range(count):
        utc = datetime(1990, 1, 1, tzinfo=UTC) + timedelta(seconds=rng.randrange(2 * 10**9))
        if "%f" in template:
            utc = utc.replace(microsecond=rng.randrange(10**6))
        local = utc.astimezone(rng.choice(ZONES))
        half = "a.m." if local.hour < 12 else "p.m."
        yield template.format(t=local, utc=utc, offset=local.isoformat()[-6:], half=half), utc, local.tzinfo


@pytest.mark.parametrize("template", WITH_OFFSET.values(), ids=WITH_OFFSET)
def test_a_written_offset_determines_the_instant(template):
    for text, meant, _ in random_times(template, 100):
        assert instant(text, conventions(), "") == meant, text
        assert instant(text, conventions(ZONES[1]), "") == meant, text


@pytest.mark.parametrize("template", WITH_ZONE.values(), ids=WITH_ZONE)
def test_an_abbreviation_determines_the_instant_in_its_zone(template):
    for text, meant, zone in random_times(template, 200):
        assert instant(text, conventions(zone), "") == meant, text


@pytest.mark.parametrize("template", [*WITH_OFFSET.values(), *WITH_ZONE.values()], ids=[*WITH_OFFSET, *WITH_ZONE])
def test_no_additional_part_is_dropped(template):
    rng = random.Random(template)
    for text, _, zone in random_times(template, 50):
        words = text.split(" ")
        words.insert(rng.randrange(len(words) + 1), rng.choice(["7", "1999", "09:15", "BC", "5h", "tomorrow"]))
        damaged = " ".join(words)
        if "(" not in damaged or damaged.endswith(text[text.index("(") :]):  # a comment may say anything
            with pytest.raises(ValueError, match=r"expected a valid|contradict|not one instant"):
                instant(damaged, conventions(zone), "")


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("Sun Oct 27 02:30:00 CEST 2030", "2030-10-27T00:30Z"),
        ("Sun Oct 27 02:30:00 CET 2030", "2030-10-27T01:30Z"),
        ("1/31/2030 1:00 p.m.", "2030-01-31T12:00Z"),
        ("January 31st, 2030, 1 PM", "2030-01-31T12:00Z"),
        ("31 Jan 2030 13h30", "2030-01-31T12:30Z"),
        ("1890-01-31 12:53:28+00:53:28", "1890-01-31T12:00Z"),
        ("0001-01-01 00:00:00 +0000 UTC", "0001-01-01T00:00Z"),
    ],
)
def test_a_rare_time_is_read(text, meant):
    assert instant(text, conventions(ZONES[1]), "") == datetime.fromisoformat(meant)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("Thu Jan 31 12:00:00 IST 2030", "IST is ambiguous; name it, as in --zone"),
        ("2030-01-31 12:00 EST+5", "POSIX"),
        ("2030-01-31 12:00 +0100 UTC", "contradict"),
        ("2030-01-31 12:00 +2400", "not a valid UTC offset"),
        ("Fri, 31 Jan 2030 12:00 GMT", "2030-01-31 is a Thursday"),
        *[
            (text, "expected a valid date")
            for text in (
                "2030-01-31T12:00+05:75",
                "2030-01-31T12:30.5Z",
                "2030-01-31T12:00[Europe/Berlin]",
                "2030-01-31 13:00 AM UTC",
                "2030-01-31 12:00 +0100 +0100 +0200",
                "2030-01-31 01:00 +0100 PM",
                "Jan 31 2030 -05:00",
                "Thu Jan 2030 12:00 UTC",
                "Jan 31 12:00 UTC",
                "Jan 2030 1h",
                "12:00 UTC",
            )
        ],
    ],
)
def test_a_time_that_states_no_single_instant_is_refused(text, cause):
    with pytest.raises(ValueError, match=cause):
        instant(text, conventions(), "")


def test_a_date_at_midnight_needs_no_zone():
    assert day("Thu Jan 31 00:00:00 IST 2030", conventions(), "").isoformat() == "2030-01-31"
