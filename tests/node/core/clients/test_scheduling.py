"""Tests for what a document with expensive code experiences. `tests/chaos/runaways` covers what its neighbours do."""

import pytest

from cluster.documents.deploy import bundle
from cluster.documents.meter import Meter
from cluster.documents.runtime import Settings
from cluster.foundation.session.operations import Kind
from cluster.shard import read_server
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.proposals import alarms
from cluster.shard.scheduling import read_scheduler
from tests.node.core.alarm_cluster import authored
from tests.node.core.clients.calls import view_of

STEPS, BUDGET_MS = 2_000, 200
SOURCE = """
from datetime import timedelta
from cluster import Command, Document, Principal, anyone, field, on, read

class Game(Document, on_missing="create", delete_after=timedelta(hours=2)):
    gate = anyone
    log: list[str] = field.public()
    view_steps: int = field.private(0)

    @on.message
    def note(self, ctx: Command, text: str, steps: int = 0) -> None:
        for _ in range(steps):
            pass
        self.log.append(text)

    @on.message
    def slow_down(self, ctx: Command, steps: int) -> None:
        self.view_steps = steps

    @on.message
    def later(self, ctx: Command, after_ms: int, steps: int = 0, count: int = 1) -> None:
        for _ in range(count):
            ctx.after(timedelta(milliseconds=after_ms), self.ring, steps)

    @on.alarm
    def ring(self, ctx: Command, steps: int) -> None:
        self.note(ctx, "alarm", steps)  # BUG

    @read.view
    def seen(self, who: Principal) -> int:
        for _ in range(0 if who.agent == "lucky" else self.view_steps):
            pass
        return len(self.log)
"""
SLOW, ENDLESS = STEPS // 4, 10 * STEPS


class Game:
    """A cluster on whose clock a full budget takes `BUDGET_MS`."""

    def __init__(self, monkeypatch, nodes=1):
        self.world, client = authored("game", SOURCE, Settings(steps_max=STEPS), nodes=nodes, shards=1)
        self.client, self.other = client, self.world.client()
        self.leader = self.world.leader("a")
        end = Meter.end

        def timed(meter):
            steps = end(meter)
            self.world.now_ms += BUDGET_MS * steps // STEPS
            return steps

        monkeypatch.setattr(Meter, "end", timed)

    def submit(self, key, channel, client=None, **payload):
        return (client or self.client).submit(Kind.SEND, key, channel, payload, space="game")

    def send(self, key, channel, client=None, **payload):
        assert (client or self.client).reply_to(self.submit(key, channel, client, **payload)).failure is None

    def watch(self, who, key="a", client=None):
        client = client or self.client
        number = client.submit(Kind.WATCH, key, index=-1, principal=f"{who}@acme", space="game")
        assert client.reply_to(number).failure is None
        return number

    def log(self, key="a"):
        return self.other.result(Kind.READ, key, principal="lucky@acme", space="game")["log"]

    @property
    def backing_off(self):
        return [(each.document, each.cause) for each in self.leader.core.context.scheduler.backoffs.current(self.world.now_ms)]


@pytest.fixture
def game(monkeypatch):
    return Game(monkeypatch)


def test_alarms_that_keep_exhausting_their_budget_back_off_until_a_deployment(game):
    game.send("a", "later", after_ms=10, steps=ENDLESS, count=20)
    game.world.run(30_000)
    failed = len(game.leader.failures)
    assert failed == 9, "three at once, and six after delays from 0.4 to 12.8 s"
    assert game.backing_off == [(("game", "a"), "alarm")]
    game.send("a", "note", text="message")
    game.client.deploy("game", bundle.from_source(SOURCE.replace(", steps)  # BUG", ")")).encode())
    game.world.run(1_000)
    assert (game.log(), game.backing_off) == (["message"] + 10 * ["alarm"], [])


def test_a_message_does_not_overtake_an_alarm_that_waits_for_its_slow_start(game):
    keys, at_ms = "abcdefgh", game.world.now_ms + 1_000
    for key in keys:
        game.send(key, "later", after_ms=int(at_ms - game.world.now_ms))
    game.world.now_ms = at_ms + 100
    game.send("h", "note", text="late")
    assert game.log("h") == ["alarm", "late"]


def test_a_senders_commands_overtake_only_those_for_other_documents(game):
    sent = [game.submit("a", "note", text=str(number), steps=SLOW if number < 6 else 0) for number in range(8)]
    game.send("b", "note", text="other")
    assert sum(number in game.client.replies for number in sent) <= 2
    game.client.reply_to(sent[-1])
    assert game.log() == [*"01234567"]


@pytest.mark.slow
@pytest.mark.parametrize(("log_version", "runs"), [(4, 8), (5, 1)])
def test_messages_after_an_exhausted_budget_in_their_entry_are_rejected_for_a_retry(monkeypatch, log_version, runs):
    monkeypatch.setattr(ClusterMetadata, "log_version", log_version)
    game = Game(monkeypatch, nodes=3)
    game.send("a", "note", text="first")
    cost = game.leader.core.context.scheduler.cost_of(("game", Kind.SEND.value, "note"))
    cost.window = 100
    sent = [game.client.operation(Kind.SEND, key, "note", {"text": "", "steps": ENDLESS}, space="game") for key in "a" * 8]
    game.client.submit_all(*sent)
    failures = [game.client.reply_to(operation.id).failure for operation in sent]
    assert [each.reason for each in failures] == ["BUDGET_EXCEEDED"] * runs + ["OVERLOADED"] * (8 - runs)
    assert all(each.retryable and each.applied == "no" for each in failures[runs:])
    game.world.run(10_000)
    assert {node.core.replicas[1].cache.get("game", "a").index for node in game.world.nodes.values()} == {2 + runs}


def test_a_watch_that_is_shed_is_not_reopened_in_a_tight_loop(game, monkeypatch):
    game.send("a", "slow_down", steps=SLOW)
    attempts, submit = [], game.leader.core.clients.routes.submit_here
    monkeypatch.setattr(read_server, "RETRY_MS_MAX", -1)
    monkeypatch.setattr(read_scheduler, "DIRECT_MS", 0)
    monkeypatch.setattr(
        type(game.leader.core.clients.routes), "submit_here", lambda _, *given: attempts.append(1) or submit(*given)
    )
    game.client.submit(Kind.WATCH, "a", index=-1, space="game")
    game.world.run(2_500)
    assert len(attempts) == 3


def test_slow_views_delay_the_commands_of_their_document_and_no_reply_overtakes_a_delta(game):
    watches = [game.watch(f"u{number}") for number in range(10)]
    game.send("a", "slow_down", game.other, steps=SLOW)
    first = game.submit("a", "note", game.other, text="first")
    game.send("b", "note", game.other, text="neighbour")
    assert first not in game.other.replies
    game.other.reply_to(first)
    game.send("a", "note", text="own")
    assert [view_of(game.client, number)["seen"] for number in watches] == [2] * 10
    assert sum(delta.watch == watches[-1] and delta.index > 2 for delta in game.client.deltas) == 3, "no round was cut short"


def test_withheld_replies_are_sent_when_leadership_ends(game):
    for number in range(10):
        game.watch(f"u{number}")
    sent, replica = game.submit("a", "slow_down", steps=SLOW), game.leader.core.replicas[1]
    game.world.run_until(lambda: any(each.withheld for each in replica.fanout.deferred.values()))
    replica.request_tracker.answer_all(game.leader.core._turn)
    assert game.client.reply_to(sent).failure is None


def test_a_viewer_that_backs_off_delays_neither_commands_nor_other_viewers_and_catches_up(game):
    unlucky, lucky = game.watch("ann"), game.watch("lucky")
    game.send("a", "slow_down", steps=ENDLESS)
    for number in range(20):
        game.send("a", "slow_down", steps=ENDLESS + number + 1)
    assert len([delta for delta in game.client.deltas if delta.watch == unlucky]) <= 6
    assert game.backing_off == [(("game", "a"), "views")]
    failure = game.client.call(Kind.READ, "a", principal="ann@acme", space="game").failure
    assert (failure.reason, failure.details["bound"]) == ("OVERLOADED", "backoff")
    game.send("a", "slow_down", steps=0)
    game.send("a", "note", text="fixed")
    assert view_of(game.client, lucky)["seen"] == 1
    game.world.run_until(lambda: view_of(game.client, unlucky).get("seen") == 1)


def test_reads_that_would_wait_too_long_for_slow_views_are_rejected(game):
    game.send("a", "slow_down", steps=SLOW)
    reads = [game.client.submit(Kind.READ, "a", principal=f"u{number}@acme", space="game") for number in range(150)]
    assert game.client.reply_to(reads[-1]).failure.details["bound"] == "read_wait_ms_max"
    assert game.client.reply_to(reads[10]).failure is None


def test_a_queued_expiry_is_withdrawn_when_a_viewer_arrives(game):
    game.send("a", "later", after_ms=7_200_000 - 500, steps=ENDLESS, count=8)
    game.world.now_ms += 7_200_000 + 500
    game.world.run(1_000)
    admission = game.leader.core.replicas[1].proposer.proposals.admission
    queued = [job.command.kind for flows in admission._queue.by_space() for flow in flows for job in flow.jobs]
    assert queued[-1] == alarms.CommandKind.EXPIRE
    game.watch("lucky")
    game.world.run(30_000)
    assert (len(game.leader.failures), game.log()) == (8, [])


def test_a_full_backlog_pauses_a_space_without_losing_alarms(game, monkeypatch):
    monkeypatch.setattr(alarms, "BACKLOG_MAX", 4)
    monkeypatch.setattr(alarms, "PREPARED_AT_ONCE", 3)
    for key in "abcdef":
        game.send(key, "later", after_ms=1_000, steps=SLOW, count=3)
    clearances = game.leader.core.replicas[1].proposer.proposals.clearances
    longest = 0
    while game.leader.core.replicas[1].proposer.due_ms < game.world.wall_ms + 60_000 or clearances.jobs:
        game.world.run(50)
        longest = max(longest, clearances.backlog["game"])
    assert [game.log(key) for key in "abcdef"] == [["alarm"] * 3] * 6
    assert 0 < longest <= 6
