"""Tests that aggregate measures can be retracted and merged, so the result depends only on the documents finally counted."""

from __future__ import annotations

import json
import random
from decimal import Decimal

import pytest

from cluster.documents.state.types import OptionalType
from cluster.documents.state.values.scalars import DecimalType, IntType, StrType
from cluster.documents.views import measures
from cluster.documents.views.measures import AggregateTotal, Amount, DecimalAmount, Extreme, Group, Sum, Top

WHOLE = IntType("int")
KINDS = {"points": WHOLE, "colour": OptionalType(StrType("str")), "money": DecimalType("Decimal")}


def _total() -> AggregateTotal:
    return AggregateTotal(
        "shown",
        KINDS,
        {
            "all": Sum(Amount()),
            "points": Sum(Amount("points")),
            "money": Sum(DecimalAmount("money")),
            "colours": Group("colour", Amount("points")),
            "best": Top("points", WHOLE, 3, lowest=False),
            "worst": Top("points", WHOLE, 2, lowest=True),
            "most": Extreme("points", WHOLE, lowest=False),
        },
    )


def _document(source: random.Random) -> bytes | None:
    """A document as it may be: gone, on other code, not taking part, or with values."""
    chance = source.random()
    if chance < 0.1:
        return None
    if chance < 0.2:
        return source.choice((b"", b"{}", b'{"shown":null}', b'{"shown":{"points":1}}'))
    money = f"{source.randrange(-500, 500)}.{source.choice(('', '5', '50', '00', '125')) or '0'}"
    row = {"points": source.randrange(50), "colour": source.choice(("red", "blue", None)), "money": money}
    return json.dumps({"shown": row}).encode()


def _recounted(documents: dict[str, bytes | None]) -> AggregateTotal:
    total = _total()
    for key, shown in documents.items():
        total.replace(key, None, shown)
    return total


@pytest.mark.parametrize("seed", range(20))
def test_incremental_and_merged_results_equal_a_recount(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(measures, "KEPT", 8)  # so that many documents are dropped from the best
    source = random.Random(seed)
    shards: list[dict[str, bytes | None]] = [{}, {}, {}]
    totals = [_total() for _ in shards]
    for _ in range(600):
        place = source.randrange(3)
        key = f"{place}.{source.randrange(60)}"
        documents, after = shards[place], _document(source)
        totals[place].replace(key, documents.get(key), after)
        documents[key] = after
        if totals[place].spent:
            totals[place] = _recounted(documents)
    merged = _total()
    for place, total in enumerate(totals):
        assert json.loads(total.partial()) == json.loads(_recounted(shards[place]).partial())
        merged.absorb(total.partial())
    counted = _recounted(shards[0] | shards[1] | shards[2])
    assert merged.result() == counted.result()


def test_sums_of_decimals_have_the_zeros_that_python_gives_them() -> None:
    total, merged = Sum(DecimalAmount("")), Sum(DecimalAmount(""))
    told = [total.partial()]
    for value, sign in (
        ("1.50", 1),
        ("1.50", 1),
        ("0.125", 1),
        ("0.125", -1),
        ("1.50", -1),
        ("1.5", 1),
        ("1.50", -1),
        ("1E+2", 1),
    ):
        total.change("", value, {"": Decimal(value)}, sign)
        told.append(total.partial())
    assert told == ["0", "1.50", "3.00", "3.125", "3.00", "1.50", "3.00", "1.5", "101.5"]
    for part in ("1.5", "2.00", "0"):
        merged.absorb(part)
    assert merged.partial() == "3.50"


def test_decimal_sums_are_exact_and_retractions_leave_no_trace() -> None:
    total = Sum(DecimalAmount(""))
    for value in ("1E+6144", "0.10", "0.20", "1E-6176"):
        total.change("", value, {"": Decimal(value)}, 1)
    total.change("", "", {"": Decimal("1E+6144")}, -1)
    total.change("", "", {"": Decimal("1E-6176")}, -1)
    assert total.partial() == "0.30"


def test_sums_beyond_the_javascript_range_are_strings() -> None:
    total, other = Sum(Amount("")), Sum(Amount(""))
    total.change("", 2**53, {"": 2**53}, 1)
    other.absorb(total.partial())
    assert other.partial() == "9007199254740992"


def test_too_many_groups_have_no_result(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(measures, "GROUPS_MAX", 3)
    total, other = Group("", Amount()), Group("", Amount())
    for name in ("a", "b", "c"):
        total.change(name, name, {}, 1)
    total.change("c", "c", {}, -1)
    total.change("d", "d", {}, 1)
    assert total.result() == {"a": 1, "b": 1, "d": 1}
    total.change("e", "e", {}, 1)
    other.absorb(total.partial())
    assert (total.result(), other.result()) == (None, None)
