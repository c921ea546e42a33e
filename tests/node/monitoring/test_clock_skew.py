"""Tests that a node logs once that its clock is wrong, and once when it is correct again."""

from __future__ import annotations

import logging

import pytest

from cluster.ids import NodeId
from cluster.node.core.clocks import Clocks
from cluster.node.monitoring.clock_skew import ClockSkewMonitor

TRUE_MS = 1_700_000_000_000


def compared(ahead_ms: int, *peers_ms: int) -> Clocks:
    """The clocks of a node and its peers, each so far ahead of the truth."""
    clocks = Clocks()
    clocks.note(0.0, TRUE_MS + ahead_ms)
    for number, peer_ms in enumerate(peers_ms):
        clocks.record_reading(NodeId(f"p{number}"), TRUE_MS + peer_ms, 0.0, 0.0)
    return clocks


@pytest.mark.parametrize(("ahead_ms", "told"), [(3_600_000, "60 min ahead of"), (-86_400_000, "24.0 h behind")])
def test_a_wrong_clock_is_logged_once_and_once_more_when_it_is_right(
    ahead_ms: int, told: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    clocks = compared(ahead_ms, 0, 10)
    own = ClockSkewMonitor(clocks)
    for _ in range(3):
        own.look(nodes=3)
    assert [told in text and "chrony" in text for text in caplog.messages] == [True]
    clocks.note(0.0, TRUE_MS)
    for _ in range(3):
        own.look(nodes=3)
    assert caplog.messages[1:] == ["the clock of this machine is synchronized again"]


@pytest.mark.parametrize(
    ("own_ms", "peers_ms", "nodes"),
    [(0, (3_600_000, 0), 3), (3_600_000, (0,), 5), (0, (3_600_000,), 3), (3_600_000, (0,), 3), (900, (0, 0), 3)],
)
def test_a_clock_that_is_right_or_cannot_be_judged_is_not_logged(
    own_ms: int, peers_ms: tuple[int, ...], nodes: int, caplog: pytest.LogCaptureFixture
) -> None:
    """With one other clock nobody can say whose is wrong."""
    ClockSkewMonitor(compared(own_ms, *peers_ms)).look(nodes)
    assert not caplog.messages
