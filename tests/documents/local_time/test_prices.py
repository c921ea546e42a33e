"""Tests that the steps of a command bound its offset lookups, which the interpreter makes without the meter's knowledge."""

import pytest

from cluster.documents.local_time.zones import ZoneInfo
from tests.documents.conftest import handler_source
from tests.seeds import tiered

TOP = """
import bisect, collections, dataclasses, heapq, statistics
from datetime import UTC, datetime, time, timedelta
from zoneinfo import ZoneInfo

@dataclasses.dataclass(order=True, frozen=True)
class Slot:
    start: datetime

ZONES = tuple(ZoneInfo(f"Europe/{city}") for city in ("Berlin", "Paris", "Rome", "Oslo", "Vienna"))
TWICE = datetime(2030, 10, 27, 2, 30, tzinfo=ZONES[0])
NOON = TWICE.replace(hour=12)
ELSEWHERE, UNIVERSAL = NOON.astimezone(ZONES[1]), NOON.astimezone(UTC)
SAME, REPEATED = (ELSEWHERE,) * 500, (TWICE.astimezone(ZONES[1]),) * 500
MIXED = tuple((NOON + timedelta(n * 137 % 499)).astimezone(ZONES[n % 5]) for n in range(500))
ROWS, SLOTS = tuple((NOON.astimezone(each.tzinfo),) * 3 + (each,) for each in MIXED[:100]), tuple(map(Slot, MIXED))
HOURS = tuple(time(n * 7 % 24, tzinfo=ZONES[n % 5]) for n in range(500))

def ranked(values):
    counter = collections.Counter()
    for key, value in enumerate(values):
        counter[key] = value
    return counter.most_common()
"""
OPERATIONS = [
    *[
        "[NOON == each == NOON for each in SAME]",
        "(NOON,) * 500 == SAME",
        "(UNIVERSAL,) * 500 == SAME",
        "{SAME, (NOON,) * 500}",
    ],
    *["TWICE in REPEATED", "TWICE.astimezone(UTC) in REPEATED", "SAME.count(NOON)", "SAME.count(UNIVERSAL)"],
    *["collections.deque(SAME).count(NOON)", "self.times.count(NOON)", "set((NOON, *SAME))", "dict.fromkeys((NOON, *SAME))"],
    *["sorted(MIXED)", "sorted(ROWS)", "sorted(SLOTS)", "sorted(HOURS)", "max(MIXED)", "heapq.heapify(list(MIXED))"],
    *["statistics.median_low(MIXED)", "collections.Counter((NOON, *SAME))", "[bisect.bisect(SAME, each) for each in MIXED]"],
    *["ranked(MIXED)", "[NOON is each for each in SAME]"],
    *["dict.fromkeys([NOON] + [UNIVERSAL] * 500)", "([SAME[:20]] * 20).count((UNIVERSAL,) * 20)"],
]


@pytest.mark.parametrize("operation", tiered(OPERATIONS))
def test_a_step_pays_for_few_lookups(stage, monkeypatch, operation):
    fields = "    times: list[datetime] = field.public()\n"
    document = stage(handler_source(f"if self.times:\n    {operation}\nelse:\n    self.times = SAME", TOP) + fields)
    document.answer("go")
    lookups, utcoffset = [], ZoneInfo.utcoffset
    monkeypatch.setattr(ZoneInfo, "utcoffset", lambda zone, moment: lookups.append(zone) or utcoffset(zone, moment))
    outcome = document.run("go")
    assert not outcome.error
    assert 0 < len(lookups) <= 2 * outcome.steps


def test_code_without_zones_pays_no_more_for_times_than_for_numbers(handler):
    body = "one = ctx.{}\nassert one in sorted([one] * 99) and {{one: 1}} and (one, 1) == (one, 1) and one <= one"
    zoned, plain = (handler(body.format("now"), top=top).steps for top in (TOP, ""))
    assert zoned > plain == handler(body.format("index")).steps
