"""Tests that a truth test whose result cannot depend on the value fails the command, in every place that tests a value."""

import json
import textwrap

import pytest

from cluster.documents.runtime import Code
from cluster.documents.stored_formats.rules import CHECKED_TRUTH
from cluster.ids import Principal
from tests.documents.conftest import Stage
from tests.documents.rule_cases import error_of

TOP = """
from __future__ import annotations
import heapq, html, io, operator, textwrap
from collections import deque
from contextlib import suppress
from datetime import timedelta
from enum import Enum
from functools import cache, partial
from itertools import chain, compress, dropwhile, starmap, takewhile
from typing import Optional
from moot import Command, Document, Maybe, Principal, Record, Table, anyone, field, on, read

class Row(Record):
    size: int = 0

    @read.policy
    def is_author(self, who: Principal) -> bool:
        return False

class Holder:
    def __init__(self, value):
        self.value = value

    def __contains__(self, item):
        return self.value

    def __eq__(self, other):
        return self.value

    def __enter__(self):
        pass

    def __exit__(self, *error):
        return self.value

class Rule:
    def __call__(self):
        return False

class Rules(Rule):
    def __len__(self):
        return 1

class Colour(Enum):
    RED = 1

def numbers():
    yield 0

def apply(function, value):
    return function(value)

def annotated(value: int or None) -> Row or None:
    pass

class Stage(Document):
    gate = anyone
    rows: Table[Row] = field.public()
    sizes: list[int] = field.public([1])

    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return False

    async def approve(self, ctx: Command) -> bool:
        return False
"""
PLACES = [
    "if value: pass",
    "while value: break",
    "assert value",
    "not value",
    "value and 1",
    "value or 1",
    "(0 or value) and 1",
    "if 1 and (0 or value): pass",
    "if (other := value): pass",
    "if (value if ctx else 0): pass",
    "1 if value else 2",
    "[1 for each in [value] if each]",
    "{1 for each in [value] if each}",
    "{1: 2 for each in [value] if each}",
    "list(1 for each in [value] if each)",
    "match 1:\n    case _ if value: pass",
    "(lambda given=not value: 1)()",
    "bool(value)",
    "bool(*[value])",
    "apply(bool, value)",
    "[bool][0](value)",
    "partial(bool, value)()",
    "list(map(bool, [value]))",
    "list(starmap(bool, [[value]]))",
    "sorted([value], key=bool)",
    "any([0, value])",
    "all(each for each in [1, value])",
    "list(filter(None, [value]))",
    "list(filter(bool, [value]))",
    "list(filter(lambda _: value, [1]))",
    "list(takewhile(lambda _: value, [1]))",
    "list(dropwhile(lambda _: value, [1]))",
    "list(compress([1], [value]))",
    "operator.truth(value)",
    "operator.not_(value)",
    "textwrap.indent('a', '>', lambda _: value)",
    "sorted([1], reverse=value)",
    "self.sizes.sort(reverse=value)",
    "self.rows.order_by('size', reverse=value)",
    "list(heapq.merge([1], reverse=value))",
    "zip([1], strict=value)",
    "'a'.splitlines(value)",
    "html.escape('a', value)",
    "(1).to_bytes(signed=value)",
    "not Maybe(Maybe(value, True), True)",
    "1 in Holder(value)",
    "Holder(value) == 1",
    "with Holder(value): 1 / 0",
]
CATCHERS = [
    "try:\n    not value\nexcept Exception:\n    pass",
    "try:\n    not value\nfinally:\n    1 / 0",
    "with suppress(Exception): not value",
    "with Holder(True): not value",
]
ALWAYS_TRUE = {
    "call it": [
        *["self.is_owner", "Row().is_author", "Row.is_author", "anyone", "self.approve", "numbers", "lambda: False", "Rule()"],
        *["partial(self.is_owner, ctx.sender)", "cache(numbers)", "operator.attrgetter('is_owner')(self)", "len"],
        *["'a'.isdigit", "str.isdigit", "(1.5).is_integer", "{}.keys", "dict.keys", "self.sizes.count", "ctx.now.date"],
    ],
    "any(...)": [
        *["(each for each in [])", "numbers()", "filter(None, [])", "map(abs, [])", "chain()", "zip()", "enumerate([])"],
        *["reversed([])", "iter('')", "iter({})", "iter(deque())", "iter(self.rows)", "iter(self.sizes)"],
    ],
    "`await` it": ["self.approve(ctx)"],
}
TESTABLE = ["Row", "int", "bool", "list[int]", "Optional[int]", "Colour.RED", "Row()", "Rules()", "io.StringIO()", "range(1)"]


def outcomes(bodies, format=CHECKED_TRUTH):
    handlers = [
        f"@on.message\ndef case_{number}(self, ctx: Command) -> None:\n{textwrap.indent(body, '    ')}\n"
        for number, body in enumerate(bodies)
    ]
    stage = Stage(TOP + textwrap.indent("".join(handlers), "    "), format=format)
    stage.create()
    return {body: stage.run(f"case_{number}") for number, body in enumerate(bodies)}


def without_advice(bodies, advice):
    errors = {body: error_of(outcome) for body, outcome in outcomes(bodies).items()}
    return {body: error for body, error in errors.items() if not (error.startswith("TruthError") and advice in error)}


def failed(results):
    return {body: outcome.error for body, outcome in results.items() if outcome.code is not Code.OK}


def test_every_place_that_tests_a_value_fails_for_a_policy():
    assert without_advice([f"value = [self.is_owner][0]\n{place}" for place in PLACES], "is not None") == {}


def test_code_cannot_catch_or_replace_the_error():
    assert without_advice([f"value = [self.is_owner][0]\n{place}" for place in CATCHERS], "call it") == {}


@pytest.mark.parametrize("advice", ALWAYS_TRUE)
def test_the_error_names_the_intended_spelling(advice):
    assert without_advice([f"not [{value}][0]" for value in ALWAYS_TRUE[advice]], advice) == {}


def test_classes_and_data_keep_their_truth():
    assert failed(outcomes([f"assert [{value}][0]" for value in TESTABLE])) == {}


def test_a_function_can_be_chosen_without_testing_it():
    bodies = ["assert (None or numbers) is not None", "(1 and numbers)()", "assert apply(lambda kind: kind is bool, bool)"]
    assert failed(outcomes(bodies)) == {}


@pytest.mark.slow
def test_the_checks_take_no_steps_and_the_previous_format_has_none():
    assert failed(outcomes([f"value = self.is_owner\n{place}" for place in PLACES], CHECKED_TRUTH - 1)) == {}
    bodies = [f"value = 1\n{place}" for place in PLACES]
    before = outcomes(bodies, CHECKED_TRUTH - 1)
    after = outcomes(bodies)
    assert failed(after) == {}
    assert [each.steps for each in before.values()] == [each.steps for each in after.values()]


def with_flow(body, format=CHECKED_TRUTH):
    members = f"""
@on.message
def begin(self, ctx: Command) -> None:
    ctx.start(self.work)

async def work(self, ctx: Command) -> None:
{textwrap.indent(body, "    ")}
"""
    stage = Stage(TOP + textwrap.indent(members, "    "), format=format)
    stage.create()
    return stage


def fire_next(stage):
    due_ms = stage.instance.pending.due_ms
    (due,) = stage.instance.pending.due(due_ms, 1)
    return stage.fire(due.channel, due.payload, Principal("time", "moot"), due_ms)


@pytest.mark.parametrize(
    ("body", "advice"),
    [
        ("if [self.is_owner][0]:\n    await ctx.sleep(timedelta(1))", "call it"),
        ("asked = [ctx.ask(ctx.sender, 1, bool, timedelta(1))]\nnot asked[0]\nawait asked[0]", "`await` it"),
        ("group = [ctx.all([self.approve(ctx)])]\nnot group[0]\nawait group[0]", "`await` it"),
    ],
)
def test_a_flow_checks_its_conditions(body, advice):
    assert advice in error_of(with_flow(body).run("begin"))


@pytest.mark.parametrize(
    ("kind", "format"), [("None", CHECKED_TRUTH), ("None", CHECKED_TRUTH - 1), ("int | None", CHECKED_TRUTH)]
)
def test_only_a_maybe_of_none_has_no_truth_even_after_another_await(kind, format):
    body = f"""got = await ctx.ask(ctx.sender, 1, {kind}, timedelta(1))
done = [got]
await ctx.sleep(timedelta(1))
assert done[0] == Maybe() and not done[0].present and repr(done[0]) == repr(Maybe())
not done[0]"""
    stage = with_flow(body, format)
    assert stage.run("begin").code is Code.OK
    assert fire_next(stage).code is Code.OK
    error = error_of(fire_next(stage))
    assert error.endswith("test its `.present`") if (kind, format) == ("None", CHECKED_TRUTH) else error == ""


def test_a_success_without_a_result_is_not_taken_for_a_failure():
    stage = with_flow(
        "got = await ctx.ask(ctx.sender, 1, None, timedelta(1))\ndone = [got]\nassert done[0].present\nnot done[0]"
    )
    assert stage.run("begin").code is Code.OK
    (ask,) = stage.instance.pending.due(stage.instance.pending.due_ms, 1)
    answer = json.loads(ask.payload) | {"value": None}
    outcome = stage.fire(ask.channel, json.dumps(answer).encode(), Principal("alice", "acme"))
    assert error_of(outcome).endswith("test its `.present`")
