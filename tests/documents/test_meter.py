"""Tests the limits of the meter at their edges, and the points at which it honors a request to pause."""

from contextlib import contextmanager

import pytest

from cluster.documents import canonical_json, paced_msgpack, paced_values
from cluster.documents.meter import (
    ALLOWANCE_PER_STEP,
    ITEMS_PER_POINT,
    METER,
    PAUSE_NOW,
    SEMANTICS,
    VISITED_PER_STEP,
    Exhausted,
    charge,
    charge_visited,
    check_affordable,
    check_loading,
    paced,
    pause_point,
)
from cluster.documents.sandbox.author_builtins import enter_lambda
from cluster.documents.sandbox.builtin_methods import guarded_method
from cluster.documents.state import Journal, StateRoot, field_spec
from cluster.documents.state.iterables import affordable_list
from cluster.documents.state.large_values import LEVELS_MAX, charge_key
from cluster.documents.stored_formats.rules import FULL_METERING, IMMUTABLE_CLASSES, STEP_ALLOWANCE


@contextmanager
def metered(steps, depth=10, semantics=SEMANTICS):
    METER.begin(steps, depth, semantics)
    try:
        yield
    finally:
        METER.end()


@pytest.fixture
def points(monkeypatch):
    """A list with an entry for each pause point that is passed."""
    passed = []

    def on_point():
        passed.append(None)
        METER.pause_below = PAUSE_NOW

    monkeypatch.setattr(METER, "on_point", on_point)
    monkeypatch.setattr(METER, "pause_below", PAUSE_NOW)
    return passed


@pytest.mark.parametrize(("semantics", "per_step"), [(STEP_ALLOWANCE - 1, 1), (STEP_ALLOWANCE, 1 + ALLOWANCE_PER_STEP)])
def test_formerly_free_work_may_use_the_budget_a_grant_and_their_allowance(semantics, per_step):
    with metered(10, semantics=semantics):
        METER.grant(5)
        charge_visited(15 * per_step * VISITED_PER_STEP)
        with pytest.raises(Exhausted, match="steps"):
            charge_visited(VISITED_PER_STEP)


def test_a_run_that_pauses_at_its_last_step_and_deepest_call_goes_on(points):
    with metered(3, depth=1):
        enter_lambda(3)
        assert len(points) == 1


@pytest.mark.parametrize(("steps", "depth", "limit"), [(2, 1, "steps"), (3, 0, "depth")])
def test_a_lambda_is_stopped_by_either_limit(steps, depth, limit):
    with metered(steps, depth), pytest.raises(Exhausted, match=limit):
        enter_lambda(3)


def test_work_that_the_budget_cannot_cover_is_refused_in_advance_from_format_4_on():
    with metered(10, semantics=FULL_METERING - 1):
        check_affordable(11)
        assert len(affordable_list(range(11))) == 11
    with metered(10, semantics=FULL_METERING):
        check_affordable(10)
        assert len(affordable_list(range(10))) == 10
        charge(10)

    items = iter(range(100))
    with metered(10, semantics=FULL_METERING), pytest.raises(Exhausted, match="steps"):
        affordable_list(items)
    assert next(items) == 11


def test_a_deeply_nested_key_exhausts_only_a_run_of_format_4_or_later():
    key = ()
    for _ in range(LEVELS_MAX + 1):
        key = (key,)
    assert charge_key(key) is key
    with metered(1_000, semantics=FULL_METERING - 1):
        assert charge_key(key) is key
    with metered(1_000, semantics=FULL_METERING), pytest.raises(Exhausted, match="depth"):
        charge_key(key)


@pytest.mark.parametrize(("semantics", "allowance_used"), [(STEP_ALLOWANCE - 1, False), (STEP_ALLOWANCE, True)])
def test_a_formerly_free_method_uses_the_allowance_from_format_5_on(semantics, allowance_used):
    with metered(100, semantics=semantics):
        guarded_method(range(50), "count")(1.5)
        assert METER.steps_charged == 50
        assert (METER.steps_left == 100) is allowance_used


def test_a_run_cannot_modify_shared_code_from_format_4_on():
    with metered(10, semantics=IMMUTABLE_CLASSES - 1):
        check_loading("dataclass")
    with metered(10, semantics=IMMUTABLE_CLASSES), pytest.raises(TypeError, match="that all documents share"):
        check_loading("dataclass")


def test_a_request_to_pause_is_honored_once(monkeypatch):
    passed = []
    monkeypatch.setattr(METER, "on_point", lambda: passed.append(None))
    monkeypatch.setattr(METER, "pause_below", PAUSE_NOW)
    pause_point()
    pause_point()
    assert len(passed) == 1


@pytest.mark.parametrize(("count", "expected"), [(0, 1), (ITEMS_PER_POINT, 1), (3 * ITEMS_PER_POINT + 1, 3)])
def test_a_paced_loop_has_a_point_for_each_full_portion_and_at_least_one(points, count, expected):
    assert list(paced(range(count))) == list(range(count))
    assert len(points) == expected


def test_parsing_has_a_point_for_each_object(points):
    canonical_json.parse(b'{"rows":[%s]}' % b", ".join([b'{"a": 1}'] * 20), bytes_max=1_000, depth_max=4)
    assert len(points) > 20


LONG = list(range(4 * ITEMS_PER_POINT))


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (LONG, 4),
        ([LONG], 4),
        ({"a": {"b": LONG}}, 4),
        ({"a": {"b": {"c": LONG}}}, 1),
        ([[[LONG]]], 1),
        ({"a": LONG, "b": LONG}, 8),
        ([0] * paced_values.FIELDS_MAX, 0),
        ([0] * (paced_values.FIELDS_MAX + 1), 1),
    ],
)
def test_encoding_has_a_point_for_each_portion_of_a_large_container_near_the_top(points, value, expected):
    paced_msgpack.encode_fields({"field": value})
    assert len(points) == expected


@pytest.mark.parametrize(
    ("count", "size", "expected"),
    [(10, 6_000, 0), (10, 7_000, 2), (4 * ITEMS_PER_POINT, 100, 4), (200_000, 1, 22), (0, 0, 0)],
)
def test_decoding_has_points_in_a_large_container(points, count, size, expected):
    element = bytes([0xA0 | size]) if size < 32 else b"\xda" + size.to_bytes(2)
    encoded = paced_msgpack.header(paced_msgpack.ARRAY, count) + (element + b"x" * size) * count
    assert paced_msgpack.decode(encoded) == ["x" * size] * count
    assert len(points) == expected


def test_a_large_state_is_dumped_and_loaded_with_points_only_in_a_fiber(points, monkeypatch):
    specs = {"names": field_spec("names", list[str], ["x" * 100] * 4 * ITEMS_PER_POINT, owner=Journal)}
    state = StateRoot(specs, Journal())
    counts = []
    for in_fiber in (False, True):
        monkeypatch.setattr(METER, "in_fiber", in_fiber)
        points.clear()
        dump = state.dump()
        dumping = len(points)
        points.clear()
        state.load(dump)
        counts.append((dumping, len(points)))
    assert counts[1] == (counts[0][0] + 12, counts[0][1] + 6)


def test_a_long_rollback_and_the_unlinking_of_a_state_have_points(points):
    journal = Journal()
    state = StateRoot({"scores": field_spec("scores", dict[int, list[int]], {}, owner=Journal)}, journal)
    journal.begin(index=1, new_id=lambda: 1)
    for key in range(ITEMS_PER_POINT + 1):
        state.get("scores")[key] = []
    points.clear()
    journal.rollback()
    assert points

    points.clear()
    state.unlink()
    assert len(points) >= 2, "the root and its field"
