"""Tests for what survives an await in formats 4 and 9, which changed the rules of flows, and in the formats before them."""

from textwrap import indent

import msgspec
import pytest

from cluster.documents.runtime import ANSWER_CHANNEL, UPGRADE_CHANNEL, Code, Invocation
from cluster.documents.stored_formats.rules import EARLY_RESULTS, FLOW_VARIABLES, FLOWS, HELD_ANSWERS
from cluster.errors import InvalidBundle
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import Stage, loaded

ANN = Principal("ann", "acme")
HEAD = """
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from moot import Cancelled, Command, Document, Record, anyone, field, on
SECOND, DAY = timedelta(seconds=1), timedelta(days=1)
class Home(Record):
    city: str
class Cart(Record):
    lines: list[str]
    home: Home
    prices: dict[str, list[float]] = field.public()
@dataclass(frozen=True)
class Slot:
    begins: datetime
class Shop(Document):
    gate = anyone
    log: list[str] = field.public()
    home: Home | None = field.private(None)
    homes: list[Home] = field.private()
    is_broken: bool = field.private(False)
    flow_id: str = field.private("")
    @on.message
    def begin(self, ctx: Command, is_broken: bool = False) -> None:
        self.is_broken = is_broken
        self.flow_id = ctx.start(self.flow)
    @on.message
    def mend(self, ctx: Command, cancels: bool = False) -> None:
        self.is_broken = False
        if cancels:
            ctx.cancel(self.flow_id)
"""
HELPERS = {
    "add": "(self, ctx: Command, xs: list[str], fails: bool = False) -> None:\n"
    "    await ctx.sleep(SECOND * (1 + fails))\n    xs.append('x')\n    if fails:\n        raise LookupError()",
    "same": "(self, ctx: Command, value: list[str]) -> list[str]:\n    return value",
    "later": "(self, ctx: Command, value: list[str]) -> list[str]:\n    await ctx.sleep(SECOND)\n    return value",
    "oldest": "(self, ctx: Command) -> Cart:\n    cart = Cart([], self.homes[0])\n    await ctx.sleep(SECOND)\n    return cart",
    "own": "(self, ctx: Command) -> Home | None:\n    return self.home",
    "pay": "(self, ctx: Command) -> None:\n    receipt = await ctx.ask(ctx.sender, 'pay', str, within=DAY)\n"
    "    assert not self.is_broken\n    self.log.append(receipt.value)",
}


def source(body):
    flows = {name: text for name, text in HELPERS.items() if f"self.{name}(" in body or f"self.{name}," in body}
    flows["flow"] = "(self, ctx: Command) -> None:\n" + indent(body.replace("WAIT", "await ctx.sleep(SECOND)"), "    ")
    return HEAD + "".join(indent(f"async def {name}{text}\n", "    ") for name, text in flows.items())


def begun(body, format, **arguments):
    shop = Stage(source(body), format=format)
    shop.create()
    return shop, shop.run("begin", now_ms=0, **arguments)


def fire_until(shop, now_ms):
    """Fire the earliest command that is due, if any, and return its outcome in a list."""
    return [shop.fire(due.channel, due.payload, ANN, now_ms) for due in shop.instance.pending.due(now_ms, 1)]


def result(body, format):
    """What a flow has logged after three seconds, or else its first error."""
    shop, first = begun(body, format)
    outcomes = [first, *(each for now_ms in (1_000, 2_000, 3_000) for each in fire_until(shop, now_ms))]
    return next((each.error for each in outcomes if each.error), " ".join(shop.view()["log"]))


CART = "cart = Cart(['tea'], Home('Oslo'))\n"
ELEMENT = "self.homes.append(Home('A'))\ncart = Cart([], self.homes[0])\n"
RAISING = "try:\n    await ctx.all(self.add(ctx, xs), self.add(ctx, [], True))\nexcept LookupError:\n    WAIT"
CASES = {
    "a part of a record": (f"{CART}xs = cart.lines\nWAIT\nxs.append('x')", "cart.lines", "['tea']", "['tea', 'x']"),
    "a typed list": (f"{CART}xs = cart.prices.setdefault('a', [])\nWAIT\nxs.append(1)", "xs", "[1]", "[1.0]"),
    "a local time": ("slot = Slot(datetime(2030, 1, 1, 21, tzinfo=timezone(DAY / 4)))\nWAIT", "slot.begins.hour", "15", "21"),
    "state in a record": (
        "self.home = Home('A')\ncart = Cart([], self.home)\nWAIT\ncart.home.city = 'B'",
        "self.home.city",
        "'A'",
        "'B'",
    ),
    "an argument": ("xs = []\nawait self.add(ctx, xs)", "xs", "[]", "['x']"),
    "an argument in a race": ("xs = []\nawait ctx.first(self.add(ctx, xs), ctx.sleep(DAY))", "xs", None, "['x']"),
    "an argument of a loser": ("xs = ['a']\nawait ctx.first(self.add(ctx, xs, True), ctx.sleep(SECOND))", "xs", None, "['a']"),
    "an argument in a group": ("xs = []\nawait ctx.all(self.add(ctx, xs), ctx.sleep(SECOND * 2))", "xs", "[]", "['x']"),
    "an argument of a group that raises": (f"xs = []\n{RAISING}", "xs", "[]", "['x']"),
    "an early result": (
        "xs = ['a']\nys, _ = await ctx.all(self.same(ctx, xs), ctx.sleep(SECOND))",
        "xs + ys",
        None,
        "['a', 'a']",
    ),
    "only early results": ("xs = await ctx.all([self.same(ctx, [each]) for each in 'ab'])", "xs", None, "[['a'], ['b']]"),
    "an element in a record": (f"{ELEMENT}WAIT", "cart.home.city", "'A'", "'A'"),
}


@pytest.mark.parametrize("case", CASES)
def test_an_await_preserves_the_meaning_of_variables_from_format_4_on(case):
    body, shown, before, after = CASES[case]
    body += f"\nself.log.append(repr({shown}))"
    assert result(body, FLOW_VARIABLES) == after
    if before is not None:
        assert result(body, FLOWS) == before


@pytest.mark.parametrize(
    ("body", "error"),
    [
        ("self.homes.append(Home('A'))\nhomes = [self.homes[0]][:]\nWAIT\nlen(homes)", "cannot be kept across an await"),
        (f"{ELEMENT}WAIT\ncart.home.city = 'B'", "would be lost"),
        ("xs = list()\nawait ctx.all(self.add(ctx, xs), self.add(ctx, xs))", "would be lost"),
    ],
)
def test_a_flow_fails_if_it_would_lose_a_change(body, error):
    assert error in result(body, FLOW_VARIABLES)


def test_a_visible_lost_change_is_an_error_only_in_strict_code():
    code = source("xs = []\nctx.start(self.add, xs)\nWAIT\nself.log = xs")
    assert [loaded(code, format=format).semantics for format in (FLOWS, None)] == [FLOWS, 5]
    with pytest.raises(InvalidBundle, match="add changes its own copy of xs"):
        loaded(code, format=FLOW_VARIABLES)


def test_a_branch_that_ends_at_once_cancels_only_the_other_branches():
    body = "await ctx.first(ctx.sleep(DAY), self.same(ctx, []), ctx.ask(ctx.sender, 1, int, within=DAY))"
    shop, outcome = begun(body, FLOW_VARIABLES)
    assert (outcome.code, shop.instance.pending.due_ms) == (Code.OK, None)


EARLY = "ys, _ = await ctx.all(self.same(ctx, xs), ctx.sleep(SECOND))"
SHARED_RESULTS = {
    "the argument": f"xs = []\n{EARLY}\nys.append('x')",
    "the result": f"xs = []\n{EARLY}\nxs.append('x')\nxs = ys",
    "a part of a record": f"{CART}xs = cart.lines\nxs.clear()\n{EARLY}\nys.append('x')\nxs = cart.lines",
    "two results": "xs = []\nys, _, xs = await ctx.all(self.same(ctx, xs), ctx.sleep(SECOND), self.same(ctx, xs))\nys += 'x'",
    "a branch that waits": "xs = list()\nxs, _ = await ctx.all(self.same(ctx, xs), self.add(ctx, xs))",
    "a later result": "xs = []\nys, xs = await ctx.all(self.later(ctx, xs), self.same(ctx, xs))\nys.append('x')",
}


@pytest.mark.parametrize(("format", "log"), [(EARLY_RESULTS - 1, ""), (EARLY_RESULTS, "x")])
@pytest.mark.parametrize("case", SHARED_RESULTS)
def test_an_early_result_shares_its_objects_from_format_9_on(case, format, log):
    assert result(SHARED_RESULTS[case] + "\nself.log.extend(xs)", format) == log


def test_early_results_keep_their_places_among_later_ones():
    parts = "self.same(ctx, ['a']), self.later(ctx, ['b']), self.same(ctx, ['c']), self.later(ctx, ['d'])"
    assert result(f"self.log = sum(await ctx.all([{parts}]), [])", EARLY_RESULTS) == "a b c d"


def test_an_early_result_does_not_count_toward_the_size_of_variables():
    large = "['x' * 70_000]"
    assert result(EARLY.replace("xs", large) + "\nself.log.append(str(len(ys[0])))", EARLY_RESULTS) == "70000"
    assert begun(f"xs = {large}\n{EARLY}\nlen(xs)", EARLY_RESULTS)[1].code is not Code.OK


@pytest.mark.parametrize("formats", [(EARLY_RESULTS - 1, EARLY_RESULTS), (EARLY_RESULTS, EARLY_RESULTS - 1)])
def test_an_early_result_survives_a_change_of_format(formats):
    body = f"xs = ['a']\n{EARLY}\nself.log = ys"
    shop, _ = begun(body, formats[0])
    upgrade = Invocation(UPGRADE_CHANNEL, b"{}", ANN, 0, bytes(32), 3)
    program = loaded(source(body), format=formats[1])
    shop.instance, _ = program.upgrade(DocumentId("stage", "one"), shop.instance.dump(), shop.program, upgrade)
    fire_until(shop, 1_000)
    assert shop.view()["log"] == ["a"]


BOTH = "xs = list()\nys, zs = await ctx.all(self.later(ctx, xs), self.later(ctx, xs))"


@pytest.mark.xfail(reason="see docs/internals/known-faults.md", raises=AssertionError)
@pytest.mark.parametrize(
    "body",
    [
        f"{BOTH}\nys.append('x')\nself.log = zs",
        f"{BOTH}\nxs.append('x')\nself.log = ys",
        "self.homes.append(Home('A'))\nit = await self.oldest(ctx)\nit.home.city = 'x'\nself.log.append(self.homes[0].city)",
    ],
)
def test_a_change_of_a_returned_copy_is_never_lost_silently(body):
    found = result(body, EARLY_RESULTS)
    assert found == "x" or "would be lost" in found


@pytest.mark.parametrize("format", [FLOW_VARIABLES, EARLY_RESULTS])
def test_an_early_result_still_refers_to_its_field_after_a_rename(format):
    body = "self.home = Home('A')\nhome, _ = await ctx.all(self.own(ctx), ctx.sleep(SECOND))\nself.log.append(home.city)"
    shop, _ = begun(body, format)
    renamed = (
        source(body)
        .replace("self.home", "self.seat")
        .replace("home: Home | None = field.private(None", "seat: Home | None = field.private(None, was='home'")
    )
    upgrade = Invocation(UPGRADE_CHANNEL, b"{}", ANN, 0, bytes(32), 3)
    program = loaded(renamed, format=format)
    shop.instance, _ = program.upgrade(DocumentId("stage", "one"), shop.instance.dump(), shop.program, upgrade)
    fire_until(shop, 1_000)
    assert shop.view()["log"] == ["A"]


def answer(shop, value):
    alice = Principal("alice", "acme")
    ask = shop.instance.pending.open_asks(alice)[0]
    return shop.fire(ANSWER_CHANNEL, msgspec.json.encode({"ask": ask.id, "value": value}), alice, 0)


def paid(body, format):
    """A shop whose flow has failed with the answer r17."""
    shop, _ = begun(body, format, is_broken=True)
    assert answer(shop, "r17").code is Code.FAILED
    return shop


@pytest.mark.parametrize(("format", "log"), [(FLOWS, []), (HELD_ANSWERS, ["r17"])])
@pytest.mark.parametrize("body", ["await self.pay(ctx)", HELPERS["pay"].partition("\n")[2].replace("    ", "")])
def test_a_cancelled_flow_first_consumes_its_answer(body, format, log):
    shop = paid(body, format)
    assert ("-answers" in shop.program.declaration.fields) is bool(log)
    shop.answer("mend", cancels=True)
    assert shop.view()["log"] == log


@pytest.mark.parametrize(("format", "log"), [(FLOWS, ["1"]), (HELD_ANSWERS, ["r17", "0"])])
def test_a_time_limit_waits_for_an_answer_that_arrived_in_time(format, log):
    shop = paid("place, _ = await ctx.first(self.pay(ctx), ctx.sleep(SECOND / 1000))\nself.log.append(str(place))", format)
    shop.answer("mend")
    fire_until(shop, 1)
    assert shop.view()["log"] == log


@pytest.mark.parametrize(("format", "log"), [(FLOWS, ["r18"]), (HELD_ANSWERS, [])])
def test_an_answer_that_would_lose_a_race_is_refused(format, log):
    shop = paid("await ctx.first(self.pay(ctx), self.pay(ctx))", format)
    shop.answer("mend")
    assert answer(shop, "r18").code is (Code.OK if log else Code.REFUSED)
    assert shop.view()["log"] == log


def test_a_branch_that_raises_lets_the_others_consume_their_answers():
    body = "try:\n    await ctx.all(self.pay(ctx), self.add(ctx, [], True))\nexcept LookupError:\n    self.log.append('raised')"
    shop = paid(body, HELD_ANSWERS)
    shop.answer("mend")
    fire_until(shop, 2_000)
    assert shop.view()["log"] == ["r17", "raised"]


def test_an_exception_is_raised_at_only_one_await():
    body = "try:\n    await self.add(ctx, [], True)\nexcept LookupError:\n    pass\nself.log = await self.same(ctx, ['caught'])"
    assert result(body, FLOW_VARIABLES) == "caught"


def test_a_flow_that_loses_to_an_early_result_never_resumes():
    body = "await ctx.first(self.add(ctx, self.log), ctx.sleep(DAY), self.same(ctx, []))\nself.log.append('won')"
    assert result(body, FLOW_VARIABLES) == "won"


def test_an_early_result_leaves_no_wait_behind():
    shop, _ = begun("await ctx.all(self.same(ctx, []), self.add(ctx, []))", FLOW_VARIABLES)
    assert len(shop.instance.raw("-waits")) == 1


def test_an_answer_that_a_group_has_collected_is_reported_if_the_document_is_deleted():
    shop, _ = begun("await ctx.all(ctx.ask(ctx.sender, 'pay', str, within=DAY), ctx.sleep(DAY))", HELD_ANSWERS)
    assert not shop.instance.has_debts
    answer(shop, "r17")
    assert shop.instance.has_debts


def test_a_time_limit_that_failed_behind_a_kept_answer_still_loses_at_its_retry():
    shop = paid(
        "place, _ = await ctx.first(self.pay(ctx), ctx.sleep(SECOND / 1000))\nself.log.append(str(place))", HELD_ANSWERS
    )
    assert [each.code for each in fire_until(shop, 1)] == [Code.REFUSED]
    shop.answer("mend")
    _, limit = shop.instance.pending.due(10**7, 2)
    shop.fire(limit.channel, limit.payload, ANN, 10**7)
    assert shop.view()["log"] == ["r17", "0"]
