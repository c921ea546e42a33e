"""Tests that the write load generator changes a value with every write, and counts only writes that were applied."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

import hpack
import pytest

from chaos.bench import calls, load
from chaos.bench.load import PAYLOAD_BYTES, UNARY, Job, Target, payload
from chaos.bench.measuring import RunFailed


def test_no_payload_and_no_request_is_repeated() -> None:
    assert len(payload()) == PAYLOAD_BYTES
    assert len({payload() for _ in range(100)}) == 100
    for _, encode in UNARY.values():
        assert len({encode("key") for _ in range(100)}) == 100


def test_header_blocks_with_timeouts_decode_when_they_repeat(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(calls, "TIMEOUTS", 200)
    decoder = hpack.Decoder()
    heads = [dict(decoder.decode(block)) for block in islice(calls._blocks_with_timeouts((("a", "b"),), (("c", "d"),)), 500)]
    assert len({head.pop("grpc-timeout") for head in heads}) == 200
    assert heads == [{"a": "b", "c": "d"}] * 500


@pytest.mark.parametrize("surplus", [-1, 1])
async def test_a_lost_or_repeated_write_fails_the_run(surplus: int, monkeypatch: pytest.MonkeyPatch) -> None:
    written: list[str] = []

    async def write(keys: Iterator[str]) -> list[float]:
        written.append(next(keys))
        return [0.001]

    async def applied() -> int:
        return len(written) + surplus if written else 0

    monkeypatch.setattr(load, "SETTLE_S", 0)
    with pytest.raises(RunFailed, match=f"2 writes were acknowledged, but {2 + surplus} were applied"):
        await load.measure(Job([], {}, "session", 1, 1, 0), Target(write, applied))
