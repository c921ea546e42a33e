"""Tests that peers distinguish two processes with copies of one data directory, and keep the one that started first."""

from __future__ import annotations

import pytest

from cluster.node.transport.peer import Refusal
from tests.node.transport.recorder import Peer, join


async def test_the_later_of_two_copies_is_refused_and_notified() -> None:
    async with Peer("n1") as n1, Peer("n2", process="1-a") as first, Peer("n2", process="2-b") as second:
        await join(n1, first)
        second.connect(n1)
        await second.events.until(lambda: "replaced, says n1" in second.events.order)
        assert n1.transport.counters.refusals[Refusal.COPY] >= 1
        assert n1.events.order == ["connected n2 1"]
        assert first.events.order == ["connected n1 1"]


async def test_the_earlier_of_two_copies_takes_over_when_it_comes_later() -> None:
    async with Peer("n1") as n1, Peer("n2", process="1-a") as first, Peer("n2", process="2-b") as second:
        await join(n1, second)
        first.connect(n1)
        await first.events.until(lambda: bool(first.events.connected))
        await second.events.until(lambda: "replaced, says n1" in second.events.order)
        n1.connect(first)
        await n1.events.until(lambda: len(n1.events.connected) == 2)
        assert "replaced, says n1" not in first.events.order


@pytest.mark.parametrize("process", ["", "3-c"])
async def test_an_older_state_of_a_directory_is_notified_that_a_newer_one_runs(process: str) -> None:
    async with (
        Peer("n1") as n1,
        Peer("n2", boot_generation=2, process=process) as newer,
        Peer("n2", process="1-a" if process else "") as older,
    ):
        await join(n1, newer)
        older.connect(n1)
        await older.events.until(lambda: "replaced, says n1" in older.events.order)
        assert newer.events.order == ["connected n1 1"]
