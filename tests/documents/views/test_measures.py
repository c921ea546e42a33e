"""Tests that aggregate measures can be retracted and merged, so the result depends only on the documents finally counted."""

from __future__ import annotations

import json
import random

import pytest

from cluster import Blob
from cluster.documents.state.values.annotations import state_type
from cluster.documents.views import measures
from cluster.documents.views.contributions import Contribution, shapes_of
from cluster.documents.views.scoped_measures import changed_measures
from tests.seeds import tiered
from tests.shard.indexes.stored import StoredIndex, declare, merge_totals

FIELDS = "points: int; colour: str | None; money: Decimal"
MEASURES = (
    'all = measure.count(); points = measure.sum("points"); money = measure.sum("money"); '
    'colours = measure.group("colour", measure.sum("points")); most = measure.max("points"); '
    'best = measure.top(3, by="points"); worst = measure.top(2, by="points", lowest=True)'
)


def _shard(kind, measure, *values):
    """A shard whose documents export one value each, and have their positions in `values` as keys."""
    shard = StoredIndex(declare(f"value: {kind}", f"result = measure.{measure}"))
    for key, value in enumerate(values):
        shard.put(str(key), {"value": value})
    return shard


def _result(*shards):
    return merge_totals(*shards).result()["value"]["result"]


def _document(source: random.Random) -> bytes | None:
    """A document as it may be: gone, on other code, not taking part, or with values."""
    chance = source.random()
    if chance < 0.1:
        return None
    if chance < 0.2:
        return source.choice((b"", b"{}", b'{"entry":null}', b'{"entry":{"points":1}}'))
    money = f"{source.randrange(-500, 500)}.{source.choice(('', '5', '50', '00', '125')) or '0'}"
    row = {"points": source.randrange(50), "colour": source.choice(("red", "blue", None)), "money": money}
    return json.dumps({"entry": row}).encode()


def _recounted(documents):
    shard = StoredIndex(declare(FIELDS, MEASURES))
    for key, shown in documents.items():
        shard.show(key, shown)
    return shard


@pytest.mark.parametrize("seed", tiered(range(8)))
def test_incremental_and_merged_results_equal_a_recount(seed):
    source, contents = random.Random(seed), [{}, {}, {}]
    shards = list(map(_recounted, contents))
    for _ in range(600):
        place = source.randrange(3)
        key = f"{place}.{source.randrange(60)}"
        contents[place][key] = _document(source)
        shards[place].show(key, contents[place][key])
    assert [each.partial() for each in shards] == [_recounted(each).partial() for each in contents]
    assert merge_totals(*shards).result() == merge_totals(_recounted(contents[0] | contents[1] | contents[2])).result()

    for key in contents[0]:
        shards[0].show(key, None)
    assert shards[0].kinds_of_keys() == set()


def test_sums_of_decimals_have_the_zeros_that_python_gives_them():
    shard = _shard("Decimal", 'sum("value")')
    told = [_result(shard)]
    for key, value in zip("abccbdae", ("1.50", "1.50", "0.125", None, None, "1.5", None, "1E+2"), strict=True):
        shard.put(key, value and {"value": value})
        told.append(_result(shard))
    assert told == ["0", "1.50", "3.00", "3.125", "3.00", "1.50", "3.00", "1.5", "101.5"]
    assert _result(*[_shard("Decimal", 'sum("value")', part) for part in ("1.5", "2.00", "0")]) == "3.50"


def test_decimal_sums_are_exact_and_retractions_leave_no_trace():
    shard = _shard("Decimal", 'sum("value")', "1E+6144", "0.10", "0.20", "1E-6176")
    assert _result(shard) == "1" + "0" * 6144 + ".3" + "0" * 6174 + "1"
    for key in "03":
        shard.put(key, None)
    assert _result(shard) == "0.30"


def test_sums_beyond_the_javascript_range_are_strings():
    assert _result(_shard("int", 'sum("value")', 2**52, 2**52)) == "9007199254740992"


@pytest.mark.parametrize(
    ("kind", "value", "alone", "twice"),
    [("int", 2**51, 2**52, str(2**53)), ("int", 2**52, str(2**53), str(2**54)), ("Decimal | None", None, "0", "0")],
)
def test_a_group_has_the_form_of_a_sum_whether_one_shard_has_it_or_two(kind, value, alone, twice):
    aggregate = declare(f"name: str; value: {kind}", 'result = measure.group("name", measure.sum("value"))')
    shards = [StoredIndex(aggregate), StoredIndex(aggregate)]
    for shard, names in zip(shards, ("aabb", "bbcc"), strict=True):
        for key, name in enumerate(names):
            shard.put(str(key), {"name": name, "value": value})
    assert _result(*shards) == {"a": alone, "b": twice, "c": alone}


def test_too_many_groups_have_no_result(monkeypatch):
    monkeypatch.setattr(measures, "GROUPS_MAX", 3)
    shard = _shard("str", 'group("value")', *"abce")
    assert _result(shard) is None
    shard.put("2", None)
    assert _result(shard) == {"a": 1, "b": 1, "e": 1}
    assert _result(shard, _shard("str", 'group("value")', "d")) is None


@pytest.mark.parametrize("lowest", [False, True])
def test_a_top_list_equals_the_start_of_a_sorted_list(lowest):
    source, shard, values = random.Random(0), _shard("str | None", f'top(2, by="value", lowest={lowest})'), {}
    for key in source.choices("abcdefg", k=200):
        values[key] = source.choice((None, None, None, "", "x", "xy"))
        shard.put(key, {"value": values[key]})
        ranked = sorted([(value, key) for key, value in values.items() if value is not None], reverse=not lowest)
        assert _result(shard) == [{"document": key, "value": {"value": value}} for value, key in ranked[:2]]


@pytest.mark.parametrize(
    ("parts", "expected"), [((2**53 - 2, 1), 2**53 - 1), ((2**53 - 1, 1), str(2**53)), ((str(2**53), -1), 2**53 - 1)]
)
def test_a_sum_is_a_string_only_beyond_the_safe_integers(parts, expected):
    assert _result(*(_shard("int", 'sum("value")', part) for part in parts)) == expected


@pytest.mark.parametrize(("shards", "expected"), [([()], None), ([(), (3, 5), ()], 5), ([(7,), (3, 5)], 7)])
def test_a_maximum_ignores_empty_shards(shards, expected):
    assert _result(*(_shard("int", 'max("value")', *values) for values in shards)) == expected


@pytest.mark.parametrize(("count", "told"), [(0, 0), (3, 1)])
def test_a_result_that_hides_the_count_tells_only_whether_documents_are_left_out(count, told):
    total = measures.AggregateTotal({}, hides_count=True)
    total.absorb(total.partial([], count, {}))
    assert total.result() == {"documents": 0, "left_out": told, "value": {}}


def test_only_measures_in_which_contributions_differ_have_changed():
    old = Contribution(b"", groups={"same": ("a", b"1"), "moved": ("a", b"1")}, ranks={"gone": (b"", b"1")})
    new = Contribution(b"", groups={"same": ("a", b"1"), "moved": ("b", b"1")})
    assert changed_measures(old, new) == ["gone", "moved"]
    assert changed_measures(None, new) == ["moved", "same"]


def test_the_outline_of_an_export_tells_blobs_from_scalars():
    assert [next(shapes_of(state_type(kind, owner=Blob))).form for kind in (Blob, int)] == ["blob", ""]
