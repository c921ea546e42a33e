"""Tests that `moot bench tally` counts its increments, so that it can verify the sum."""

from __future__ import annotations

import asyncio
import itertools
from types import SimpleNamespace
from typing import Any

import pytest

from chaos.bench import tally


class Tally:
    """A client and its document. Whatever is added is answered at once."""

    def __init__(self) -> None:
        self.value = 0

    def document(self, _space: str, _key: str) -> Tally:
        return self

    def add(self, _tally: str) -> asyncio.Future[None]:
        self.value += 1
        answered: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        answered.set_result(None)
        return answered


@pytest.mark.parametrize("rate", [1.0, 50.0, 5_000.0])
async def test_every_increment_is_counted(rate: float, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tally, "time", SimpleNamespace(perf_counter=itertools.count(0.0, 0.01).__next__))
    client: Any = Tally()
    added, took_ms = await tally._add(client, rate, until_s=0.1)
    assert added == client.value >= 1
    assert took_ms
