"""Tests of cron expressions and of the alarms that follow them."""

from datetime import UTC, datetime, timedelta

import msgspec
import pytest

from cluster.documents.deploy import bundle
from cluster.documents.execution.foreign_state import adopt_state
from cluster.documents.handlers.alarms import PendingHandlers, waits_of
from cluster.documents.local_time.cron import Cron
from cluster.documents.local_time.rules import Database
from cluster.documents.runtime import ALARM_CHANNEL, Code, Invocation
from cluster.errors import HandlerFailed, InvalidBundle, InvalidRequest
from cluster.ids import DocumentId, Principal
from cluster.simulate.importing import load
from tests.documents.conftest import Stage
from tests.documents.local_time.oracle import bundled, native


def utc(text):
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("*/25 * * * *", ["2030-01-01 00:25", "2030-01-01 00:50", "2030-01-01 01:00"]),
        ("5/30 9-17/8 * * *", ["2030-01-01 09:05", "2030-01-01 09:35", "2030-01-01 17:05"]),
        ("0 0 * * SAT-sun", ["2030-01-05", "2030-01-06", "2030-01-12"]),
        ("0 0 8 * 7", ["2030-01-06", "2030-01-08", "2030-01-13"]),
        ("0 0 31 * *", ["2030-01-31", "2030-03-31", "2030-05-31"]),
        ("0 0 1 mar *", ["2030-03-01", "2031-03-01", "2032-03-01"]),
        ("0 0 29 2 *", ["2032-02-29", "2036-02-29"]),
    ],
)
def test_valid_expressions_fire_at_the_expected_times(expression, expected):
    instant = int(utc("2030-01-01").timestamp())
    for each in expected:
        instant = Cron(expression).next(instant + 1, None)
        assert datetime.fromtimestamp(instant, UTC) == utc(each)


@pytest.mark.parametrize(
    ("expression", "cause"),
    [
        *[(each, "five fields") for each in ("", "@daily", "0 0 0 * * *")],
        *[(f"{each} * * * *", "the minute") for each in ("60", "*/0", "*/90", "5-1", "1,", "-1", "mon", "1_0")],
        *[("0 0 L * *", "day of the month"), ("0 0 30 2 *", "30 days"), ("² * * * *", "ASCII"), ("1," * 200, "256")],
    ],
)
def test_invalid_expressions_are_rejected(expression, cause):
    with pytest.raises(ValueError, match=cause):
        Cron(expression)


@pytest.mark.parametrize(
    ("name", "day"),
    [
        *[("Europe/Berlin", day) for day in ("2030-03-31", "2030-10-27", "9230-03-31", "9230-10-27")],
        *[("Australia/Lord_Howe", day) for day in ("2030-04-07", "2030-10-06")],
        *[("America/Santiago", day) for day in ("2024-04-07", "2024-09-08")],
        *[("Pacific/Apia", "2011-12-30"), ("Pacific/Kwajalein", "1969-09-30")],
    ],
)
@pytest.mark.slow
def test_firings_agree_with_watching_the_clock(name, day):
    """An hourly alarm fires whenever the clock shows its time. Any other fires when the clock first reaches or passes it."""
    zone, middle, tick = native(name), int(utc(day).timestamp()), timedelta(minutes=15)
    instants = range(middle - 86_400, middle + 2 * 86_400, 900)
    walls = [datetime.fromtimestamp(instant, zone).replace(tzinfo=None) for instant in instants]
    assert walls[-1] - walls[0] != tick * (len(walls) - 1), "the clocks change"
    for minutes in ([0], [15], [30], [0, 15, 30, 45]):
        for hours in ([0], [1], [2], [2, 3], [9], [23], range(24)):
            expected, reached = [], walls[0] - tick
            for instant, wall in zip(instants, walls, strict=True):
                passed = [wall] if len(hours) == 24 else [wall - tick * n for n in range((wall - reached) // tick)]
                reached = max(reached, wall)
                if any(each.minute in minutes and each.hour in hours for each in passed):
                    expected.append(instant)
            cron = Cron(f"{','.join(map(str, minutes))} {','.join(map(str, hours))} * * *")
            for instant in range(instants[0], expected[-1], 900):
                assert cron.next(instant, bundled()[name]._moot_timeline) == next(e for e in expected if e >= instant)


SOURCE = """
from datetime import timedelta
from zoneinfo import ZoneInfo
from moot import Command, Document, anyone, field, on

class Shop(Document):
    gate = anyone
    seen: list[str] = field.public()

    @on.message
    def plan(self, ctx: Command, expression: str, zone: str, note: str = "at") -> None:
        ctx.cron(expression, self.ring, note, zone=ZoneInfo(zone) if zone else None, id="ring")

    @on.message
    def stop(self, ctx: Command) -> int:
        return ctx.cancel(self.ring)

    @on.alarm
    def ring(self, ctx: Command, note: str) -> None:
        assert note != "fail" or ctx.now.day != 30
        self.seen.append(f"{note} {ctx.now:%d %H:%M}")

    @on.message
    def begin(self, ctx: Command) -> None:
        ctx.start(self.wait)

    async def wait(self, ctx: Command) -> None:
        zone = ZoneInfo("Europe/Berlin")
        local = ctx.now.astimezone(zone)
        await ctx.sleep(timedelta(hours=1))
        self.seen += [str(local), str(local - timedelta(1)), str(local.tzinfo is zone)]
"""
WITHOUT_ZONES = SOURCE.replace("from zoneinfo import ZoneInfo", "def ZoneInfo(name: str) -> None: pass")


@pytest.fixture
def shop_class(tmp_path_factory):
    def make(source=SOURCE):
        file = tmp_path_factory.mktemp("code") / "shop.py"
        file.write_text(source)
        return load(file)

    return make


@pytest.mark.parametrize(
    ("start", "note", "expected"),
    [
        ("2030-03-30", "gap", ["30 01:30", "31 01:00", "01 00:30"]),
        ("2030-10-26", "overlap", ["26 00:30", "27 00:30", "28 01:30"]),
        ("2030-03-30", "fail", ["31 01:00", "01 00:30"]),
    ],
)
def test_an_alarm_fires_once_a_day_across_restarts(shop_class, start, note, expected):
    shop = shop_class().simulate(now=utc(start))
    shop.visitor("ann@acme").plan(expression="30 2 * * *", zone="Europe/Berlin", note=note)
    with pytest.raises(HandlerFailed):
        shop.visitor("ann@acme").plan(expression="30 24 * * *", zone="Europe/Berlin")
    for _ in range(3):
        shop.advance(timedelta(1))
        shop.restart()
    assert shop.state["seen"] == [f"{note} {each}" for each in expected]
    assert shop.replay().equal


@pytest.mark.slow
def test_flow_variables_keep_their_zone_and_fold(shop_class):
    shop = shop_class().simulate(now=utc("2030-10-27 01:30"))
    shop.visitor("ann@acme").begin()
    with pytest.raises(InvalidBundle, match="no rules for the time zone Europe/Berlin"):
        shop.deploy(shop_class(WITHOUT_ZONES))
    shop.restart()
    shop.advance(timedelta(hours=2))
    assert shop.state["seen"] == ["2030-10-27 02:30:00+01:00", "2030-10-26 02:30:00+02:00", "True"]


@pytest.mark.slow
def test_rules_can_be_dropped_only_when_no_alarm_needs_them(shop_class):
    shop = shop_class().simulate()
    ann = shop.visitor("ann@acme")
    ann.plan(expression="0 9 * * *", zone="Asia/Tokyo")
    with pytest.raises(InvalidBundle, match="no rules for the time zone Asia/Tokyo"):
        shop.deploy(shop_class(WITHOUT_ZONES))
    ann.plan(expression="0 9 * * *", zone="")
    shop.deploy(shop_class(WITHOUT_ZONES))
    shop.advance(timedelta(1))
    assert (shop.state["seen"], ann.stop()) == (["at 02 09:00"], 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("like", "expected"), [("Europe/London", ["at 03 09:00", "at 04 09:00"]), ("Europe/Athens", ["at 03 08:00", "at 04 07:00"])]
)
def test_new_rules_neither_repeat_nor_skip_a_firing(shop_class, monkeypatch, like, expected):
    shop = shop_class().simulate()
    shop.visitor("ann@acme").plan(expression="0 9 * * *", zone="Europe/Berlin")
    shop.advance(timedelta(1))
    changed = msgspec.structs.replace(bundled().rules[like], names=("Europe/Berlin",))
    monkeypatch.setattr(bundle, "installed_rules", lambda: msgspec.msgpack.encode(Database("2030a", (changed,))))
    shop.deploy(shop_class())
    shop.advance(timedelta(2))
    assert shop.state["seen"] == ["at 02 08:00", *expected]
    assert shop.replay().equal


@pytest.mark.parametrize(("now", "due"), [("2030-01-05 12:00", "2030-01-06"), ("9999-12-31 12:00", None)])
def test_a_late_alarm_fires_once(stage, now, due):
    shop = stage(SOURCE)
    shop.answer("plan", expression="0 9 * * *", zone="Asia/Tokyo")
    shop.fire(ALARM_CHANNEL, b'{"alarm":"ring"}', Principal("ann", "acme"), int(utc(now).timestamp()) * 1000)
    assert (len(shop.view()["seen"]), waits_of(shop.instance.dump()).due_ms) == (1, due and utc(due).timestamp() * 1000)


def test_an_import_validates_schedules(stage):
    shop = stage(SOURCE)
    shop.answer("plan", expression="0 9 * * *", zone="Asia/Tokyo")
    state, document = shop.instance.dump(), DocumentId("stage", "two")
    assert b'{"expression":"0 9 * * *","zone":"Asia/Tokyo","arguments":{"note":"at"}}' in adopt_state(
        shop.program, document, state
    )
    for old, new in [(b"Tokyo", b"Kyoto"), (b"0 9 *", b"0 9 0"), (b'"zone"', b'"zony"')]:
        with pytest.raises(InvalidRequest):
            adopt_state(shop.program, document, state.replace(old, new))


def in_format_4(source):
    shop = Stage(source, format=4)
    shop.create()
    return shop


@pytest.mark.parametrize(
    ("given", "standard"),
    [
        *[("@hourly", "0 * * * *"), (" @Daily", "0 0 * * *"), ("@midnight", "0 0 * * *"), ("@weekly", "0 0 * * 0")],
        *[("@monthly", "0 0 1 * *"), ("@yearly", "0 0 1 1 *"), ("@annually", "0 0 1 1 *")],
        *[("*/60 * * * *", "0 * * * *"), ("5/60 0-23/24 * * *", "5 0 * * *"), ("*/24 */24 * * *", "*/24 0 * * *")],
        *[(each, None) for each in ("@reboot", "*/90 * * * *", "0 */60 * * *", "60/60 * * * *")],
    ],
)
def test_usual_forms_are_stored_in_their_standard_form_from_format_5_on(stage, given, standard):
    old, new = in_format_4(SOURCE), stage(SOURCE)
    assert old.run("plan", expression=given, zone="").code is Code.FAILED
    assert new.run("plan", expression=given, zone="").code is (Code.OK if standard else Code.FAILED)
    assert not standard or f'"expression":"{standard}"'.encode() in new.instance.dump()


AGAIN = (
    SOURCE.replace("import timedelta", "import UTC, datetime, timedelta")
    + """
    @on.message
    def schedule(self, ctx: Command, how: str) -> None:
        if how == "every":
            ctx.every(timedelta(1), self.ring, "", start=datetime(2020, 1, 1, 9, tzinfo=UTC), id="ring")
        elif how == "once":
            ctx.at(datetime(2020, 1, 1, tzinfo=UTC), self.ring, "", id="ring")
        else:
            ctx.cron(how, self.ring, "", id="ring")
"""
)
NINE, HOUR_MS, DAY_MS = "0 9 * * *", 3_600_000, 86_400_000
REPLACEMENTS = [
    # The first and the second schedule, then the times of the replacement and of the next firing, in ms after 09:00.
    *[(first, second, late, 0) for first in (NINE, "every") for second in (NINE, "every") for late in (-1, 0, 5, 3 * DAY_MS)],
    (NINE, "0 9,21 * * *", 5, 0),
    (NINE, "0 10 * * *", 5, HOUR_MS),
    ("0 10 * * *", NINE, 5, DAY_MS),
    ("once", NINE, 5, DAY_MS),
]


def wrong_replacements(shop):
    nine_ms = int(utc("2030-01-01 09:00").timestamp()) * 1000
    wrong = []
    for first, second, late_ms, due_ms in REPLACEMENTS:
        shop.answer("stop")
        for how, now_ms in ((first, nine_ms - HOUR_MS), (second, nine_ms + late_ms)):
            payload = msgspec.json.encode({"how": how})
            assert shop.instance.run(Invocation("schedule", payload, Principal("a", "b"), now_ms, bytes(32), 1)).code is Code.OK
        if shop.instance.pending.due_ms != nine_ms + due_ms:
            wrong.append((first, second, late_ms))
    return wrong


def test_setting_a_schedule_again_keeps_a_due_firing_from_format_5_on(stage, monkeypatch):
    assert wrong_replacements(stage(AGAIN)) == []
    lost = wrong_replacements(in_format_4(AGAIN))
    assert (NINE, NINE, 5) in lost
    monkeypatch.setattr(PendingHandlers, "overdue_ms", lambda *_: None)
    assert wrong_replacements(stage(AGAIN)) == lost, "the table finds a planted bug"


def test_an_alarm_that_sets_its_own_schedule_fires_once(shop_class):
    again = 'ctx.cron("0 9 * * *", self.ring, note, id="ring")\n        self.seen.append('
    shop = shop_class(SOURCE.replace("self.seen.append(", again)).simulate(now=utc("2030-01-01"))
    shop.visitor("ann@acme").plan(expression="0 9 * * *", zone="")
    shop.advance(timedelta(2))
    assert shop.state["seen"] == ["at 01 09:00", "at 02 09:00"]
