"""Tests for finding the gaps in a history."""

from __future__ import annotations

import pytest

from cluster.errors import HistoryGap
from cluster.replay.gaps import replayable


def position(text):
    return dict(zip(("epoch", "index"), map(int, text.split(".")), strict=True))


def history(commands, end):
    """Build an export from words such as `1.2` or `2.7:thaw`."""
    words = [word.partition(":") for word in commands.split()]
    rows = [{"position": position(at), "kind": kind or "send", "code": "OK"} for at, _, kind in words]
    return {"document": "a/b", "position": position(end), "commands": rows, "whole": True, "chain": "00"}


@pytest.mark.parametrize(
    ("commands", "end"),
    [
        ("1.1 1.2", "1.2"),
        ("1.7 1.8", "1.8"),
        ("1.1 1.2 2.1", "2.1"),
        ("1.1 1.2 2.9:fork", "2.9"),
        ("1.1 1.2 4.3:heal", "4.3"),
        ("1.1 1.2 3.2:thaw", "3.2"),
        ("1.1 1.2", "1000001.2"),
        ("1.1 1.2 2000001.3", "2000001.3"),
    ],
)
def test_a_contiguous_history_is_unchanged(commands, end):
    assert replayable(history(commands, end)) == (history(commands, end), [])


@pytest.mark.parametrize(
    ("commands", "end", "at", "missing"),
    [
        ("1.1 1.2", "1.5", "0.0", "1.3 to 1.5"),
        ("1.1 1.2", "1.5", "0.3", "1.3 to 1.5"),
        ("1.1 1.2", "2.2", "0.1", "1.3 to 2.2"),
        ("1.1 1.2", "1000001.5", "0.0", "1.3 to 1000001.5"),
        ("1.1 1.4", "1.4", "0.4", "1.2 to 1.3"),
        ("1.1 1000001.4", "1000001.4", "0.0", "1.2 to 1000001.3"),
        ("1.1 2.4:heal", "2.4", "0.0", "1.2 to 2.3"),
        ("1.1 3.1", "3.1", "2.1", "1.2 to 3.0"),
    ],
)
def test_a_position_that_depends_on_a_gap_is_rejected(commands, end, at, missing):
    with pytest.raises(HistoryGap, match=f"from {missing}$"):
        replayable(history(commands, end), **position(at))


@pytest.mark.parametrize(
    ("commands", "end", "at", "kept"),
    [
        ("1.1 1.2", "1.5", "0.2", "1.1 1.2"),
        ("1.1 1.2", "1000001.5", "0.1", "1.1 1.2"),
        ("1.1 1.2 1.5", "1.5", "1.1", "1.1 1.2"),
        ("1.1 1.3 2.1 2.2", "2.2", "0.0", "2.1 2.2"),
        ("1.1 3.1 3.2 3.4", "3.4", "0.2", "3.1 3.2"),
    ],
)
def test_the_contiguous_part_that_leads_to_a_position_is_kept(commands, end, at, kept):
    part, gaps = replayable(history(commands, end), **position(at))
    expected = history(kept, kept.split()[-1])
    assert (part["commands"], part["position"], part["whole"]) == (expected["commands"], expected["position"], False)
    assert gaps
