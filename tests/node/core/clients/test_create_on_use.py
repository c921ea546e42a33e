"""Tests for concurrent creation of documents on first use, under crashes, partitions and leader changes."""

from __future__ import annotations

import msgspec
import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import LogIndex, Term
from cluster.raft.messages import AppendEntriesReply
from tests.node.core.alarm_cluster import authored
from tests.node.core.example_clients import Speaker, Viewer, through_a_storm
from tests.node.core.world import SHORT_LOGS, World, failure_of
from tests.seeds import seeds, share

SOURCE = """
from cluster import Command, Document, Principal, anyone, field, on

class Book(Document, on_missing="create"):
    gate = anyone
    owner: Principal = field.public()
    written: list[int] = field.public()

    @on.construct
    def open(self, ctx: Command) -> None:
        self.owner = ctx.sender

    @on.message
    def write(self, ctx: Command, number: int) -> None:
        self.written.append(number)
"""
SEEDS = 3
MESSAGES = 25


def deployed(seed: int) -> World:
    world, _ = authored("book", SOURCE, seed=seed, compaction=SHORT_LOGS)
    return world


@pytest.mark.parametrize("seed", seeds(share(range(SEEDS), 1)))
def test_concurrent_first_uses_under_random_faults_create_one_document(seed: int) -> None:
    world = deployed(seed)

    def write(base: int):  # type: ignore[no-untyped-def]
        return lambda number: ("write", {"number": base + number})

    speakers = [Speaker(world, "book", f"w{place}@acme", place, MESSAGES, write(1000 * place)) for place in range(3)]
    viewers = [Viewer(world, "book", f"v{place}@acme") for place in range(2)]
    through_a_storm(world, speakers, viewers)
    reply = world.client("n2").insist(Kind.READ, "one", space="book")
    view = msgspec.json.decode(reply.payload)
    assert (reply.epoch, reply.index) == (1, 1 + 3 * MESSAGES), "one creation, and every message once"
    assert view["owner"] in {speaker.principal for speaker in speakers} | {viewer.principal for viewer in viewers}
    for place in range(3):
        own = [number for number in view["written"] if number // 1000 == place]
        assert own == [1000 * place + number for number in range(1, MESSAGES + 1)]
    assert all(viewer.view == view for viewer in viewers)
    world.run_until(lambda: len(set(world.records("one", "book"))) == 1)


@pytest.mark.parametrize("kind", [Kind.READ, Kind.WATCH])
def test_a_client_never_gets_the_rejection_of_an_earlier_unauthorized_client(kind: Kind) -> None:
    gate = '@read.gate\n    def enter(self, who: Principal) -> bool:\n        return who.authority == "acme"\n'
    _, client = authored("book", SOURCE.replace("anyone, field, on", "field, on, read").replace("gate = anyone", gate), nodes=1)
    asked = [client.submit(kind, "one", space="book", principal=who) for who in ("eve@other", "alice@acme", "bob@acme")]
    eve, alice, bob = map(client.reply_to, asked)
    assert failure_of(eve).reason == "PERMISSION_DENIED"
    assert alice.failure is bob.failure is None
    assert (bob.epoch, bob.index) == (1, 1), "one creation"


@pytest.mark.parametrize("after_ms", [0, 1, 2, 4])
def test_a_read_that_waits_for_its_document_is_answered_although_the_leader_dies(after_ms: int) -> None:
    """Whoever waits for a creation may not wait for ever: the next leader knows nothing of him."""
    world = deployed(7)
    leader = world.leader("one", "book")
    client = world.client(next(name for name in world.nodes if name != leader.name))
    read = client.submit(Kind.READ, "one", "", None, space="book", principal="alice@acme")
    world.run(after_ms)
    leader.crash()
    world.run_until(lambda: bool(client.replies.get(read)))
    (reply,) = client.replies[read]
    assert reply.failure is None or reply.failure.retryable
    view = msgspec.json.decode(client.insist(Kind.READ, "one", space="book", principal="bob@acme").payload)
    assert view["owner"] in ("alice@acme", "bob@acme")


def test_a_message_creates_its_document_right_after_an_unauthorized_attempt() -> None:
    gate = """
    @read.gate
    def admits(self, who: Principal) -> bool:
        return who.authority == "acme"
"""
    _, client = authored(
        "book", SOURCE.replace("anyone, field, on", "field, on, read").replace("    gate = anyone\n", "") + gate
    )
    stranger, member = (
        client.operation(Kind.SEND, "one", "write", {"number": 1}, space="book", principal=who)
        for who in ("eve@outside", "alice@acme")
    )
    client.submit_all(stranger, member)
    assert failure_of(client.reply_to(stranger.id)).reason == "UNKNOWN_DOCUMENT"
    assert client.reply_to(member.id).failure is None
    assert client.result(Kind.READ, "one", space="book") == {"owner": "alice@acme", "written": [1]}


@pytest.mark.parametrize("kind", [Kind.READ, Kind.WATCH])
def test_a_late_creation_for_a_reader_does_not_resurrect_a_deleted_document(kind: Kind) -> None:
    """The read finds no document, and its creation is logged after the deletion."""
    end = "\n    @on.delete\n    def end(self, ctx: Command) -> bool:\n        return True\n"
    world, client = authored("book", SOURCE + end)
    world.sync_ms = lambda: 10.0  # a leader is confirmed sooner than an entry is committed
    read, write, delete = (
        client.operation(*asked, space="book")
        for asked in ((kind, "one"), (Kind.SEND, "one", "write", {"number": 1}), (Kind.DELETE, "one"))
    )
    client.submit_all(read, write, delete)
    assert client.reply_to(delete.id).failure is None
    assert failure_of(client.reply_to(read.id)).reason == "DOCUMENT_DELETED"
    assert failure_of(client.insist(Kind.READ, "one", space="book")).reason == "DOCUMENT_DELETED"


def test_a_read_does_not_get_the_outcome_of_a_creation_in_another_shard() -> None:
    """Both creations are the first of their shards, and the other shard's leader is deposed in the same turn."""
    world, _ = authored("book", SOURCE, shards=4)
    keys = {world.shard_of(key, "book"): key for key in map(str, range(40))}
    node = max(world.nodes.values(), key=lambda node: sum(node.core.replicas[shard].leads for shard in keys))
    deposed, staying, *_ = [node.core.replicas[shard] for shard in keys if node.core.replicas[shard].leads]
    client = world.client(node.name)
    lost, served = (client.submit(Kind.READ, keys[replica.id], space="book") for replica in (deposed, staying))
    world.run_until(lambda: bool(staying.read_server.creations))
    other = world.others(node)[0]
    newer = AppendEntriesReply(Term(deposed.raft.term + 1), LogIndex(1), True, LogIndex(0), Term(0))
    deposed.receive(other.core.replicas[deposed.id].replica, other.name, newer)
    assert failure_of(client.reply_to(lost)).reason == "NOT_LEADER"
    assert client.reply_to(served).failure is None
