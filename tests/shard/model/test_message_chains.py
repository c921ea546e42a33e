"""Tests of the hop counts by which a node detects message loops."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from msgspec import json

from cluster.documents.handlers.outbox import Delivery, DeliveryResult
from cluster.foundation.session.operations import Kind, Operation
from cluster.shard.model import message_chains
from cluster.shard.model.document import ExecutedBatch
from cluster.shard.model.entries import CommandKind, LogCommand, principal_of
from cluster.shard.model.message_chains import LOOP_HOPS, ORDINARY_HOPS, REPORTED_MS, MessageChains

NAME, SENDER = ("s", "a"), principal_of("s/a")


class Echo:
    """A document that sends itself a message in every command."""

    def __init__(self) -> None:
        self.now_ms, self.index = 5.0, 0
        self.chains = MessageChains(lambda: self.now_ms)

    def run(self, kind: CommandKind) -> int:
        """Run a command, and return the hops of its message."""
        command = LogCommand(int(kind), *NAME, "", json.encode(DeliveryResult((1, self.index, 0), 0)), SENDER, b"", 0, 0, b"")
        self.index += 1
        idle, ran = SimpleNamespace(id=("s", "idle"), sends=False), ExecutedBatch(1, self.index, 0, b"", [0], [command])
        self.chains.count_hops([(idle, ran), (SimpleNamespace(id=NAME, sends=True), ran)])
        return self.send(self.index)

    def send(self, index: int) -> int:
        message = Operation(1, int(Kind.DELIVER), *NAME, SENDER, "", json.encode(Delivery((1, index, 0), (1, 0))))
        others = [Operation(2, kind, *NAME, SENDER) for kind in (Kind.READ, Kind.QUERY)]
        self.chains.sending([message, *others])
        assert self.chains.active
        self.chains.record_arrival([message, *others])
        return message.hops

    def receive(self, hops: int) -> int:
        self.chains.record_arrival([Operation(1, Kind.DELIVER, *NAME, SENDER, credit=hops)])
        assert self.chains.active
        return self.run(CommandKind.DELIVER)


@pytest.mark.parametrize("kind", [CommandKind.DELIVER, CommandKind.SENT])
def test_each_delivery_or_result_adds_one_hop(kind: CommandKind) -> None:
    echo = Echo()
    assert not echo.chains.active
    assert [echo.run(CommandKind.SEND), *(echo.run(kind) for _ in range(19)), echo.run(CommandKind.RENEW)] == [*range(1, 21), 1]


def test_ordinary_commands_shorten_the_next_long_chain() -> None:
    echo = Echo()
    assert [echo.receive(hops) - 1 for hops in (ORDINARY_HOPS, 1, 1, 100, 100)][3:] == [100 - 2 * ORDINARY_HOPS, 100]
    assert [echo.receive(hops) - 1 for hops in (1, ORDINARY_HOPS + 1)] == [1, ORDINARY_HOPS]


@pytest.mark.parametrize("hops", [LOOP_HOPS - 1, LOOP_HOPS, LOOP_HOPS + 1])
def test_a_long_chain_is_reported_for_a_while(hops: int) -> None:
    echo = Echo()
    echo.receive(hops - 1)
    for late_ms in (-1, 0, 1):
        echo.now_ms = 5 + REPORTED_MS + late_ms
        assert echo.chains.looping() == ([(NAME, hops)] if hops >= LOOP_HOPS and late_ms < 0 else [])


def test_the_oldest_count_is_evicted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(message_chains, "TABLE_MAX", 2)
    echo = Echo()
    for _ in range(3):
        echo.receive(5)
    assert [echo.send(index) for index in (1, 2, 3)] == [1, 6, 6]
