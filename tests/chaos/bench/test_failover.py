"""Tests that `moot bench failover` reports the whole outage."""

import random
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from chaos.bench import failover
from chaos.bench.failover import KINDS, Contender, longest_gap_s


@pytest.mark.parametrize(
    ("acks_s", "expected_s"),
    [
        pytest.param([9, 11, 17, 19], 6, id="inside the interval"),
        pytest.param([7, 15, 19], 8, id="open at its start"),
        pytest.param([9, 11, 30], 9, id="open at its end"),
        pytest.param([0, 10, 14, 18], 4, id="an earlier gap does not count"),
        pytest.param([17], 7, id="no earlier acknowledgement"),
        pytest.param([], 10, id="no acknowledgement"),
    ],
)
def test_the_longest_gap_that_overlaps_an_interval(acks_s, expected_s):
    assert longest_gap_s(acks_s, 10, 20) == expected_s


@pytest.mark.parametrize("kind", KINDS)
async def test_an_outage_that_ends_before_the_fault_is_confirmed_counts(kind, monkeypatch):
    acks_s = [0]

    def disrupt(*_):
        acks_s.extend([acks_s[-1] + 25, acks_s[-1] + 26])

    monkeypatch.setattr(failover, "time", SimpleNamespace(monotonic=lambda: acks_s[-1]))
    contender = AsyncMock(Contender)
    contender.kill.side_effect = contender.signal.side_effect = contender.transfer.side_effect = disrupt
    writers = SimpleNamespace(acks_s=acks_s, flow=AsyncMock())
    assert await failover._event(contender, writers, kind, random.Random(1)) == 25
