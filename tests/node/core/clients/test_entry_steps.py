"""Tests for the limit on the steps that one document's messages may use in one log entry."""

import pytest

from cluster.documents.deploy import bundle
from cluster.documents.runtime import Settings
from cluster.foundation.session.operations import Kind
from cluster.shard.apply.runner import CommandRunner
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.entries import CHEAP_STEPS_MAX, ENTRY_STEPS_MAX, CommandKind
from tests.node.core.alarm_cluster import authored
from tests.stored_bundles import stored

SOURCE = """
from cluster import Command, Document, anyone, field, on

def burn(steps: int) -> None:
    for _ in range(steps // 2):
        pass

class Stock(Document, on_missing="create"):
    gate = anyone
    log: list[int] = field.public()

    @on.construct
    def construct(self, ctx: Command) -> None:
        burn(300_000 if ctx.key == "large" else 0)

    @on.message
    def put(self, ctx: Command, number: int, steps: int) -> None:
        burn(steps)
        self.log.append(number)

    @on.message
    def relay(self, ctx: Command, number: int, steps: int) -> None:
        ctx.send(Stock.put, "a", number, steps)
"""
HALF = ENTRY_STEPS_MAX // 2
SESSION = b"\x7f" * 16


class Stock:
    """Three nodes whose leader expects all handlers to be cheap."""

    def __init__(self, format=bundle.FORMAT):
        self.world, self.client = authored("newest", SOURCE, Settings(), nodes=3, shards=1)
        self.client.deploy("stock", stored(bundle.from_source(SOURCE), format).encode())
        self.world.run(500)
        assert self.send([self.message(-1, 0, key) for key in "ab" * 32]) == ["OK"] * 64
        for handler in ((CommandKind.SEND, "put"), (CommandKind.SEND, "relay"), (CommandKind.DELIVER, "")):
            self.world.leader("a").core.context.scheduler.cost_of(("stock", *handler)).window = 1_000

    def message(self, number, steps, key="a", channel="put", **more):
        return self.client.operation(Kind.SEND, key, channel, {"number": number, "steps": steps}, space="stock", **more)

    def send(self, messages):
        self.client.submit_all(*messages)
        failures = [self.client.reply_to(each.id).failure for each in messages]
        return ["OK" if each is None else each.reason for each in failures]

    def log(self):
        """Return the numbers that document `a` has received, on which all replicas must agree."""
        self.world.run(5_000)
        assert len({node.core.replicas[1].cache.get("stock", "a").chain for node in self.world.nodes.values()}) == 1
        return [number for number in self.client.result(Kind.READ, "a", space="stock")["log"] if number >= 0]


@pytest.mark.parametrize(("log_version", "format", "runs"), [(6, 6, 2), (6, 3, 2), (6, 2, 4), (5, 5, 4)])
@pytest.mark.usefixtures("unfinished_upgrade")
def test_the_limit_applies_to_one_document_and_only_where_all_replicas_agree_on_it(monkeypatch, log_version, format, runs):
    monkeypatch.setattr(ClusterMetadata, "log_version", log_version)
    stock = Stock(format=format)
    replies = stock.send([stock.message(number, HALF, key) for number, key in enumerate("aaaab")])
    assert replies == ["OK"] * runs + ["OVERLOADED"] * (4 - runs) + ["OK"]
    assert stock.log() == list(range(runs))


def test_a_session_that_resends_runs_each_message_once_and_in_order():
    stock = Stock()

    def attempt():
        return stock.send([stock.message(at, HALF if at < 4 else 0, session=SESSION, sequence=at) for at in range(1, 6)])

    assert attempt() == ["OK", "OK", "OVERLOADED", "SEQUENCE_GAP", "SEQUENCE_GAP"]
    assert attempt() == ["OK"] * 5
    assert stock.log() == [1, 2, 3, 4, 5]


@pytest.mark.slow
def test_messages_from_documents_are_limited_and_delivered_once(monkeypatch):
    stock, run, entries = Stock(), CommandRunner.run, []
    stock.send([stock.message(-1, 0, f"sender-{number}") for number in range(4)])

    def counted(runner, live, offsets, task):
        before = live.index
        run(runner, live, offsets, task)
        if live.id.key == "a":
            entries.append((len(offsets), live.index - before))

    monkeypatch.setattr(CommandRunner, "run", counted)
    assert stock.send([stock.message(number, HALF, f"sender-{number}", "relay") for number in range(4)]) == ["OK"] * 4
    assert sorted(stock.log()) == [0, 1, 2, 3]
    assert max(logged for logged, _ in entries) > max(ran for _, ran in entries) == 2


@pytest.mark.slow
def test_cheap_messages_and_creations_do_not_count():
    stock = Stock()
    assert set(stock.send([stock.message(number, CHEAP_STEPS_MAX - 100) for number in range(100)])) == {"OK"}
    assert stock.send([stock.message(0, 0, "large")]) == ["OK"]


def test_the_leader_keeps_steady_traffic_below_the_limit():
    stock = Stock()
    first, second = [set(stock.send([stock.message(number, 5_000) for number in range(60)])) for _ in range(2)]
    assert (first, second) == ({"OK", "OVERLOADED"}, {"OK"})
