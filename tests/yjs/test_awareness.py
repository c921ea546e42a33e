"""Tests that the awareness state of a client is cut to fit into a presence value."""

import json
from types import SimpleNamespace

import pytest
from pycrdt import write_message, write_var_uint

from cluster.yjs.awareness import STATE_BYTES_MAX, Awareness

HUGE = "x" * STATE_BYTES_MAX
HALF = "x" * (STATE_BYTES_MAX // 2)


def published(state):
    """Return the text that peers get of a state."""
    values = []
    entries = b"".join(map(write_var_uint, (1, 7, 1))) + write_message(json.dumps(state).encode())
    assert Awareness(SimpleNamespace(present=values.append)).publish(write_message(entries), may_echo=False)
    return values[0]["state"]


@pytest.mark.parametrize(
    ("state", "kept"),
    [
        ({"avatar": HUGE, "name": "Ann", "cursor": 3}, {"name": "Ann", "cursor": 3}),
        ({"larger": HALF, "less": HALF}, {"less": HALF}),
        ([HUGE], {}),
    ],
)
def test_a_large_state_loses_its_largest_fields(state, kept):
    assert json.loads(published(state)) == kept


def test_a_cut_state_stays_within_the_limit_and_nearly_fills_it():
    lengths = range(STATE_BYTES_MAX - 20, STATE_BYTES_MAX)
    sizes = [len(json.dumps(published({"avatar": HUGE, "a": "x" * length}))) for length in lengths]
    assert STATE_BYTES_MAX - 2 <= max(sizes) <= STATE_BYTES_MAX
