"""Tests that background work runs once, and that maintenance completes, while a leader always has many uncommitted entries."""

from collections import Counter

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind
from cluster.ids import LogIndex
from cluster.raft.config import RaftConfig
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.entries import ENTRY_BYTES_MAX, CommandKind, decode_entry
from tests.node.core.alarm_cluster import AnyLoader, Worker
from tests.node.core.moving import SHARD, followers, holders, leader_of, move, replica_at
from tests.node.core.replicas.splitting import CHILD
from tests.node.core.world import World

pytestmark = pytest.mark.slow

ROUND_TRIP_MS = 70
WRITE_EVERY_MS = 4
DEEP = ROUND_TRIP_MS // WRITE_EVERY_MS - 2
SPACE = "hub"
SOURCE = """
from datetime import timedelta
from moot import Command, Document, Maybe, Principal, anyone, field, link, on, read

class Hub(Document):
    gate = anyone
    ticks: int = field.public(0)
    level: int = field.public(0)
    source: str = field.public("")

    @read.export
    def height(self) -> int:
        return self.level

    followed = link(height, key=lambda self: self.source)

    @on.message
    def tick(self, ctx: Command) -> None:
        self.ticks += 1

    @on.message
    def arm(self, ctx: Command) -> None:
        ctx.after(timedelta(milliseconds=100), self.ring)

    @on.message
    def ask(self, ctx: Command, within_ms: int) -> None:
        ctx.ask(Principal("bob", "acme"), "why", self.told, timedelta(milliseconds=within_ms))

    @on.message
    def tell(self, ctx: Command) -> None:
        ctx.send(Hub.hear, "b", then=self.told)

    @on.message
    def hear(self, ctx: Command) -> str:
        return "heard"

    @on.message
    def follow(self, ctx: Command) -> None:
        self.source = "b"

    @on.alarm
    def ring(self, ctx: Command) -> None:
        pass

    @on.answer
    def told(self, ctx: Command, answer: Maybe[str]) -> None:
        pass

    @on.connect
    def arrive(self, ctx: Command) -> None:
        pass

    @on.disconnect
    def leave(self, ctx: Command) -> None:
        pass
"""
BRIEF = """
from datetime import timedelta
from moot import Document, anyone

class Brief(Document, delete_after=timedelta(seconds=10)):
    gate = anyone
"""


class BusyWorld(World):
    """A cluster whose nodes are far apart, and in which hub/a receives a steady stream of writes whenever time passes."""

    def __init__(self, nodes=3):
        raft = RaftConfig(notice_after_ms=50, standby_delay_ms=10)
        super().__init__(nodes, shards=1, loader=lambda node: AnyLoader(), raft=raft)
        self.writer = None
        client = self.bootstrap()
        client.deploy(SPACE, from_source(SOURCE).encode())
        client.deploy("brief", from_source(BRIEF).encode())
        for key in "ab":
            client.result(Kind.CREATE, key, space=SPACE)

        self.delay_ms = lambda sender, receiver, lane: ROUND_TRIP_MS / 2
        self.run(2_000)
        self.user = self.client(leader_of(self).name)
        self.writer = self.client(leader_of(self).name)
        self.run_until(self.is_deep, 2_000)

    def _pass(self, ends_ms, without=None):
        if self.writer is not None:
            ends_ms = self.now_ms
            if self.now_ms % WRITE_EVERY_MS == 0:
                self.writer.submit(Kind.SEND, "a", "tick", space=SPACE)
        super()._pass(ends_ms, without)

    @property
    def raft_of_leader(self):
        return leader_of(self).core.replicas[SHARD].raft

    def is_deep(self):
        return self.raft_of_leader.last_index - self.raft_of_leader.commit_index >= DEEP

    def stop_writing(self):
        """Wait for the replies to all writes, and return the client that sent them."""
        writer = self.writer
        self.writer = None
        self.run_until(lambda: len(writer.replies) == writer.next_id - 1)
        return writer

    def instruct(self, channel, **parameters):
        self.user.result(Kind.SEND, "a", channel, parameters, space=SPACE)

    def logged_after(self, index):
        """Count the commands after an index by kind, except for messages."""
        raft, kinds = self.raft_of_leader, Counter()
        while index < raft.last_index:
            for run in raft.entries(LogIndex(index + 1), raft.last_index, ENTRY_BYTES_MAX):
                kinds.update(CommandKind(each.kind).name for payload in run.payloads for each in decode_entry(payload).commands)
                index = run.last_index
        del kinds["SEND"]
        return kinds


def alarm(world):
    world.instruct("arm")


def unanswered_ask(world):
    world.instruct("ask", within_ms=100)


def answered_ask(world):
    world.instruct("ask", within_ms=5_000)
    worker = Worker(world, world.user, space=SPACE)
    (work,) = worker.taken(2)
    world.user.result(Kind.ANSWER, "a", "", {"ask": work["ask"], "value": "so"}, space=SPACE, principal="bob@acme")
    assert not worker.take(2)


def message(world):
    world.instruct("tell")


def link(world):
    world.instruct("follow")


def connection(world):
    world.user.result(Kind.WATCH, "a", credit=1 << 20, space=SPACE)
    world.user.node.driver.close_stream(world.user.number)


def expiry(world):
    world.user.result(Kind.CREATE, "a", space="brief")
    writer = world.stop_writing()  # most of the period needs no load
    world.run(9_500)
    world.writer = writer
    world.run(500)


def deployment(world):
    world.user.deploy(SPACE, from_source(SOURCE.replace("+= 1", "+= 2")).encode())


BACKGROUND = {
    alarm: ["ALARM"],
    unanswered_ask: ["ANSWER"],
    answered_ask: ["ANSWER"],
    message: ["DELIVER", "SENT"],
    link: ["LINK"],
    connection: ["CONNECT", "DISCONNECT"],
    expiry: ["CREATE", "EXPIRE"],
    deployment: ["UPGRADE"],
}


@pytest.mark.parametrize("cause", BACKGROUND)
def test_each_background_command_is_logged_once(cause):
    world = BusyWorld()
    before = world.raft_of_leader.last_index
    cause(world)
    world.run(10 * ROUND_TRIP_MS)
    assert world.logged_after(before) == Counter(BACKGROUND[cause])
    assert world.is_deep()
    assert all(reply.failure is None for (reply,) in world.writer.replies.values())


def move_follower(world):
    move(world, followers(world)[0], "n4", within_ms=3_000)
    assert "n4" in holders(world)


def move_leader(world):
    move(world, leader_of(world).name, "n4", within_ms=3_000)
    assert "n4" in holders(world)


def split(world):
    world.tell_system("split", {"shard": SHARD, "at": key_hash(SPACE, "a") + 1})
    world.run_until(lambda: all(CHILD in node.core.replicas for node in world.holders(SHARD)), 3_000)
    world.run_until(lambda: not world.user.node.core.metadata.current.shard_map.splits, 3_000)


def transfer(world):
    successor = replica_at(world, followers(world)[0])
    leader_of(world).core.replica_set.changes.transfer(SHARD, successor.node, world.now_ms)
    world.run_until(lambda: successor.serves, 4 * ROUND_TRIP_MS)


@pytest.mark.parametrize("maintain", [move_follower, move_leader, split, transfer])
def test_maintenance_completes_and_every_acknowledged_write_runs_once(maintain):
    world = BusyWorld(nodes=4)
    maintain(world)
    world.run_until(world.is_deep, 2_000)

    writer = world.stop_writing()
    failures = [reply.failure for (reply,) in writer.replies.values()]
    unknown = sum(failure is not None and failure.applied == "unknown" for failure in failures)
    ticks = world.user.result(Kind.READ, "a", space=SPACE)["ticks"]
    assert failures.count(None) <= ticks <= failures.count(None) + unknown
