"""Tests that the paced operations on plain values have the results of a single call, and divide their work."""

import hashlib
import weakref

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.documents import meter, paced_msgpack, paced_values
from cluster.documents.meter import ITEMS_PER_POINT, METER, PAUSE_NOW

VALUES = st.recursive(
    st.none() | st.integers(-9, 999) | st.text(max_size=3),
    lambda inner: st.lists(inner, max_size=9) | st.dictionaries(st.text(max_size=2) | st.integers(0, 9), inner, max_size=9),
    max_leaves=40,
)


def call_at_points(patch, call):
    def on_point():
        call()
        METER.pause_below = PAUSE_NOW

    patch.setattr(METER, "on_point", on_point)
    patch.setattr(METER, "pause_below", PAUSE_NOW)


@given(VALUES)
def test_encodings_equal_those_of_one_call(value):
    with pytest.MonkeyPatch.context() as patch:
        call_at_points(patch, lambda: None)
        for module in (meter, paced_msgpack, paced_values):
            patch.setattr(module, "ITEMS_PER_POINT", 2)
        patch.setattr(paced_values, "FIELDS_MAX", 3)
        patch.setattr(paced_msgpack, "WHOLE_BYTES_MAX", 4)
        packed = msgspec.msgpack.encode({"field": value})
        assert paced_values.drain_json([value]) == msgspec.json.encode([value])
        assert paced_msgpack.encode_fields({"field": value}) == packed
        assert msgspec.msgpack.encode(paced_msgpack.decode(packed)) == packed
        for damaged in (packed[:-1], packed + b"\0"):
            with pytest.raises(msgspec.DecodeError):
                paced_msgpack.decode(damaged)


def decoded(decode, text):
    try:
        return msgspec.json.encode(decode(text))
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        return repr(error)


@given(VALUES, st.integers(0, 200), st.sampled_from([b"", b" ", b",", b"]", b"\xff", b"e999", b"\\ud800"]))
@example([[1]], 16, b'1e999,"":')
@example([[1], [2], [3], [4]], 19, b"e999")
def test_json_is_decoded_or_rejected_as_by_one_call(value, at, inserted):
    text = msgspec.json.encode({"other": [0], "": value})
    text = text[:at] + inserted + text[at:]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(METER, "in_fiber", True)
        patch.setattr(paced_values, "ITEMS_PER_POINT", 2)
        patch.setattr(paced_values, "FIELDS_MAX", 3)
        patch.setattr(paced_values, "DECODED_BYTES_AT_ONCE", 4)
        assert decoded(paced_values.decode_json, text) == decoded(msgspec.json.decode, text)


@pytest.mark.parametrize("beyond", range(-4, 2))
def test_a_container_at_the_limit_of_one_call_is_decoded(beyond):
    value = [0] * (paced_msgpack.WHOLE_BYTES_MAX + beyond)
    assert paced_msgpack.decode(msgspec.msgpack.encode(value)) == value


def test_a_sort_and_a_digest_have_a_point_for_each_portion(monkeypatch):
    points = []
    call_at_points(monkeypatch, lambda: points.append(None))
    count = 3 * paced_values.SORTED_AT_ONCE
    ordered = paced_values.in_order([n * 7 % count for n in range(count)])
    assert (len(points), list(ordered), len(points)) == (3, list(range(count)), 3 + count // ITEMS_PER_POINT)

    points.clear()
    data = b"abc" * paced_values.HASHED_BYTES_AT_ONCE + b"d"
    assert (paced_values.blake2b(data, 16), len(points)) == (hashlib.blake2b(data, digest_size=16).digest(), 4)


def test_a_drained_value_is_encoded_and_freed_a_portion_at_a_time(monkeypatch):
    class Row(dict):
        def __hash__(self):
            return id(self)

    view = {"rows": [Row(cents=n) for n in range(4 * ITEMS_PER_POINT)]}
    rows = weakref.WeakSet(view["rows"])
    alive = []
    call_at_points(monkeypatch, lambda: alive.append(len(rows) // ITEMS_PER_POINT))
    paced_values.drain_json(view)
    assert (alive, len(rows)) == ([4] * 9 + [3, 2, 1], 0)
