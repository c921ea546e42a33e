"""Tests of time zones, with CPython's `zoneinfo` as the oracle."""

import json
import struct
import subprocess
import zoneinfo
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from importlib import resources
from io import BytesIO

import msgspec
import pytest

from cluster.documents.deploy.bundle import Bundle, from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.local_time.packing import rules_of
from cluster.documents.local_time.rules import RULES_FILE
from cluster.documents.local_time.zones import Zones
from cluster.documents.portable.sorting import is_totally_ordered
from cluster.errors import InvalidBundle
from tests.documents.conftest import handler_source, loaded
from tests.documents.local_time.oracle import UNUSUAL, bundled, native
from tests.pythons import OTHERS, OWN, ROOT, interpreter
from tests.seeds import at_both_sizes, sample

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def described(moment):
    return moment.isoformat(), moment.fold, moment.tzname(), moment.dst()


def compare(ours, theirs, instants):
    """Compare both directions of the conversion, at the edges of the gap or overlap that precedes each instant."""
    for instant in instants:
        span = ours._moot_timeline.span(instant)
        start, shift = span.start if span.start > -(1 << 40) else instant, abs(span.type.offset - span.previous_offset)
        for seconds in (instant + 86_400, start - 1, start, start + shift - 1, start + shift):
            moment = EPOCH + timedelta(seconds=seconds)
            assert described(moment.astimezone(ours)) == described(moment.astimezone(theirs)), (ours, moment)
        for seconds in (start + offset - early for offset in (span.previous_offset, span.type.offset) for early in (0, 1)):
            for fold in (0, 1):
                wall = (EPOCH + timedelta(seconds=seconds)).replace(fold=fold)
                assert described(wall.replace(tzinfo=ours)) == described(wall.replace(tzinfo=theirs)), (ours, wall)
    assert ours.utcoffset(None) == theirs.utcoffset(None)


def seasons(*years):
    return [int(datetime(year, month, 15, tzinfo=UTC).timestamp()) for year in years for month in (1, 7)]


@at_both_sizes
def test_zones_agree_with_cpython(in_full):
    zones = bundled()
    assert set(zones.rules) == set((resources.files("tzdata") / "zones").read_text().split())
    for name in [*UNUSUAL, *sample(sorted({rules.names[0] for rules in zones.rules.values()}), 10, in_full)]:
        transitions = zones.rules[name].transitions
        last = (EPOCH + timedelta(seconds=max(transitions, default=0))).year
        years = (1, last + 1, 2038, 2100, *range(last + 404, last + 410), 5000, 9999)
        compare(zones[name], native(name), [*transitions, *seasons(*years)])


@pytest.mark.parametrize("footer", ["AAA0BBB,J61/0,J300/25", "AAA0BBB-0:20,M2.5.6/-30,M12.5.1/1:02:03"])
def test_rules_that_no_zone_uses_yet_agree_with_cpython(footer):
    block = b"TZif3" + bytes(15) + struct.pack(">6I", 0, 0, 0, 1, 1, 4) + b"%b" + bytes(7) + b"AAA\0"
    tzif = block % bytes(4) + block % bytes(8) + f"\n{footer}\n".encode()
    compare(Zones([rules_of(("New",), tzif)])["New"], zoneinfo.ZoneInfo.from_file(BytesIO(tzif)), seasons(2023, 2024, 2025))


TOP = """
import copy, enum, zoneinfo
from datetime import UTC, datetime, time, timedelta
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError, available_timezones

class City(enum.StrEnum):
    APIA = "Pacific/Apia"

BERLIN = ZoneInfo("Europe/Berlin")
TWICE = datetime(2030, 10, 27, 2, 30, tzinfo=BERLIN)

def attempt(name: str, otherwise: ZoneInfo | None = None) -> str:
    try:
        return ZoneInfo(name).key
    except ZoneInfoNotFoundError as error:
        return str(error)

def mixed() -> list[datetime]:
    start = datetime(2030, 10, 27, tzinfo=UTC)
    return [(start + timedelta(minutes=n * 37 % 120)).astimezone(BERLIN if n % 3 else UTC) for n in range(99)]
"""
EXPRESSIONS = [
    *["BERLIN", "str(BERLIN)", "f'{BERLIN}'", "TWICE", "TWICE.replace(fold=1).timestamp()", "f'{TWICE:%c %z %Z}'", "ZoneInfo"],
    *["BERLIN is zoneinfo.ZoneInfo('Europe/Berlin')", "isinstance(BERLIN, ZoneInfo)", "type(BERLIN) is ZoneInfo"],
    *["copy.deepcopy([BERLIN])", "{TWICE: 1, BERLIN: 2}", "TWICE == TWICE.astimezone(UTC)", "TWICE.timetuple()"],
    *["(TWICE + timedelta(1)).isoformat()", "TWICE.timetz().utcoffset()", "time(tzinfo=ZoneInfo('UTC')).isoformat()"],
    *["str(datetime.fromtimestamp(1325239200, ZoneInfo(City.APIA)))", "attempt('Mars/Tharsis')"],
    *["'Asia/Tokyo' in available_timezones()", "datetime.combine(TWICE.date(), time(9), BERLIN).utctimetuple()"],
]
RUNNER = """
import sys
sys.modules["zoneinfo"] = sys.modules["tzdata"] = None
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Invocation
from cluster.ids import DocumentId, Principal
instance = BundleLoader().load(sys.stdin.buffer.read()).new(DocumentId("stage", "one"))
for index, channel in enumerate(["", "go", "go"], 1):
    outcome = instance.run(Invocation(channel, b"{}", Principal("ann", "acme"), 0, bytes(32), index))
    assert not outcome.error, outcome.error
    print(outcome.steps, outcome.answer)
"""


def returning(*expressions):
    return f"return [repr(each) for each in ({', '.join(expressions)},)]"


def test_handlers_get_the_results_of_plain_python(handler):
    names = {}
    exec(TOP, names)
    outcome = handler(returning(*EXPRESSIONS), top=TOP, result="list[str]")
    assert json.loads(outcome.answer) == [repr(eval(each, names)) for each in EXPRESSIONS], outcome.error


@pytest.mark.slow
def test_results_and_steps_depend_on_neither_the_interpreter_nor_its_zones_nor_caches():
    cron = "ctx.cron('0 2 29 2 *', self.ring, zone=BERLIN, id='a'), ctx.due('a'), ctx.cancel('a')"
    source = handler_source(returning(*EXPRESSIONS, "sorted(mixed())", cron), TOP, "list[str]").replace("before", "after")
    code = from_source(f"{source}    @on.alarm\n    def ring(self, ctx: Command) -> None:\n        pass\n").encode()
    outcomes = set()
    for version in (OWN, *OTHERS):
        done = subprocess.run([interpreter(version), "-c", RUNNER], input=code, cwd=ROOT, capture_output=True)
        assert done.returncode == 0, done.stderr.decode()
        outcomes |= set(done.stdout.splitlines()[1:])
    assert len(outcomes) == 1


@pytest.mark.parametrize(
    ("kind", "key"),
    [
        ("datetime", "TWICE"),
        ("datetime", "TWICE.replace(month=3, day=31)"),
        ("tuple[int, datetime]", "1, TWICE.replace(fold=1)"),
    ],
)
def test_skipped_and_repeated_times_find_what_was_stored_under_them(stage, kind, key):
    body = f"""
        key = {key}
        self.counts[key] = 1
        self.seen.add(key)
        row = self.rows.put(Row(key, key, key))
        assert self.counts[key] == self.counts.get(key) == self.counts.setdefault(key, 2) == self.counts.pop(key) == 1
        assert key in self.seen and key in self.rows and key in OrderedSet([key])
        assert self.rows[key] == self.rows.find(indexed=key) == self.rows.find(scanned=key) == row
        self.queue.append(key)
        assert key in self.queue and self.queue.count(key) == 1
        self.queue.remove(key)
        self.seen.remove(key)
        del self.rows[key]
        assert not (self.counts or self.seen or self.rows)
    """
    row = f"class Row(Record):\n    key: {kind}\n    indexed: {kind}\n    scanned: {kind}\n"
    fields = f"""
    counts: dict[{kind}, int] = field.public()
    queue: list[{kind}] = field.public()
    seen: OrderedSet[{kind}] = field.public()
    rows: Table[Row] = field.public(key="key", index=("indexed",))
    """
    stage(handler_source(body, TOP + row) + fields).answer("go")


def test_every_invalid_name_is_not_found(handler):
    names = ["''", "'../zones'", "'Europe'", "'europe/berlin'", "'localtime'", "'a' * 9999"]
    outcome = handler(returning(*(f"attempt({name})" for name in names)), top=TOP, result="list[str]")
    assert outcome.answer.count(b"No time zone found") == len(names)


@pytest.mark.parametrize("statement", ["BERLIN.key = 'a'", "BERLIN.note = 1", "BERLIN.dst = len", "ZoneInfo.note = 1"])
def test_a_document_cannot_change_the_zones_that_it_shares(handler, statement):
    owner, _, rest = statement.partition(".")
    assert "AttributeError" in handler(f"target = {owner}\ntarget.{rest}", top=TOP).error


def test_only_code_that_imports_zoneinfo_has_rules():
    assert RULES_FILE not in dict(from_source(handler_source("zoneinfo = 1")).files)
    assert len(dict(from_source(handler_source("import zoneinfo")).files)[RULES_FILE]) < 160_000


def test_missing_and_invalid_rules_are_rejected():
    source = handler_source("pass", "import zoneinfo")
    bare = Bundle("document", (("document.py", source.encode()),))
    with pytest.raises(InvalidBundle, match="has no time zone rules"):
        BundleLoader().load(bare.encode())
    with pytest.raises(InvalidBundle, match="import: "):
        loaded(source, format=3)
    for offset, transitions, indexes in [(86_400, [], b"\0"), (0, [], b"\1"), (0, [1], b"\0"), (0, [2, 1], bytes(3))]:
        rules = msgspec.msgpack.encode(["2030a", [[["A"], [[offset, 0, "A"]], transitions, indexes, None]]])
        with pytest.raises(InvalidBundle, match="valid time zone rules"):
            BundleLoader().load(replace(bare, files=(*bare.files, (RULES_FILE, rules))).encode())


def test_local_times_are_not_left_to_the_interpreters_sort():
    first = datetime(2030, 10, 27, 2, 45, tzinfo=bundled()["Europe/Berlin"])
    second, third = datetime(2030, 10, 27, 1, tzinfo=UTC), first.replace(minute=15, fold=1)
    assert first < second < third < first
    assert not is_totally_ordered([first, second, third])
