"""Tests that tally increments are coalesced into few messages, and that each acknowledged one counts once despite failures."""

from __future__ import annotations

import random
from typing import Any

import msgspec
import pytest

from cluster.documents.runtime import Settings
from cluster.documents.state.values.tally import ADDED_MAX
from cluster.errors import InvalidPayload, PermissionDenied, UnknownChannel
from cluster.foundation.session.operations import Kind, Reply
from tests.node.core.alarm_cluster import authored
from tests.node.core.world import Client, failure_of
from tests.seeds import seeds, share

SPACE = "song"
SOURCE = """
from cluster import Command, Document, Principal, Tally, anyone, field, on, read

class Song(Document, on_missing="create"):
    owner: Principal = field.public()
    plays: Tally = field.public(add=anyone)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent != "stranger"

    @read.policy
    def is_fan(self, who: Principal) -> bool:
        return who.agent.startswith("fan") or self.plays > 1_000_000

    likes: Tally = field.public(add=is_fan)

    @on.construct
    def open(self, ctx: Command) -> None:
        self.owner = ctx.sender

    @on.message
    def rename(self, ctx: Command, by: int = 1) -> None:
        pass
"""


class Songs:
    """A cluster with songs, and a client at each node."""

    def __init__(self, settings: Settings | None = None, **options: Any) -> None:
        self.world, _ = authored(SPACE, SOURCE, settings, **options)
        self.clients = [self.world.client(name) for name in self.world.names]
        self.shard = self.clients[0].node.core.routing.shard_of(SPACE, "a")

    def add(self, client: Client, *, tally: str = "plays", who: str = "fan@acme", key: str = "a", by: int = 1) -> int:
        return client.submit(Kind.ADD, key, tally, {"by": by}, space=SPACE, principal=who)

    def answers(self, client: Client, numbers: list[int]) -> list[Reply]:
        self.world.run_until(lambda: all(number in client.replies for number in numbers))
        assert all(len(client.replies[number]) == 1 for number in numbers), "one answer each"
        return [client.replies[number][0] for number in numbers]

    def played(self) -> Client:
        """The first client, which has created the song by playing it."""
        client = self.clients[0]
        self.answers(client, [self.add(client)])
        return client

    def view(self, key: str = "a") -> dict[str, Any]:
        client = next(client for client in map(self.world.client, self.world.names) if client.node.up)
        reply = client.insist(Kind.READ, key, "", None, space=SPACE)
        assert reply.failure is None, reply.failure
        shown: dict[str, Any] = msgspec.json.decode(reply.payload)
        return shown | {"index": reply.index}


def test_increments_from_many_clients_need_few_messages() -> None:
    songs = Songs()
    for client in songs.clients:
        songs.answers(client, [songs.add(client)])
    before = songs.view()
    sent = {client.number: [songs.add(client, who=f"fan{number}@acme") for number in range(300)] for client in songs.clients}
    for client in songs.clients:
        answers = songs.answers(client, sent[client.number])
        assert not any(answer.failure for answer in answers)
        assert {int(answer.payload) for answer in answers} <= {303, 603, 903}
    after = songs.view()
    assert after["plays"] == before["plays"] + 900
    assert after["index"] - before["index"] <= 6


def test_the_first_increment_creates_the_document() -> None:
    songs = Songs()
    first, second = songs.clients[:2]
    numbers = [songs.add(first, who="fan1@acme"), songs.add(first, who="fan2@acme")]
    assert [answer.failure for answer in songs.answers(first, numbers) + songs.answers(second, [songs.add(second)])] == [
        None
    ] * 3
    assert songs.view() | {"index": 0} == {"owner": "fan1@acme", "plays": 3, "likes": 0, "index": 0}


def test_an_increment_sent_as_a_message_is_still_an_increment_for_the_gateway() -> None:
    """It repeats messages. An addition has no number, so it could count twice."""
    songs = Songs()
    (client, *_) = songs.clients
    operation = client.operation(Kind.ADD, "a", "plays", {"by": 1}, space=SPACE)
    client.submit_all(operation)
    songs.answers(client, [operation.id])
    assert operation.kind == Kind.ADD


@pytest.mark.slow
def test_a_shard_without_a_leader_is_retried_while_others_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    """Time passes during a turn. So a sum may be sent again while answers are taken, and be refused at once."""
    songs = Songs()
    world = songs.world
    routing = songs.clients[0].node.core.routing
    other = next(key for key in "bcdefghijk" if routing.shard_of(SPACE, key) != songs.shard)
    leader = world.leader_of(routing.shard_of(SPACE, other))
    client = next(client for client in songs.clients if client.node is leader)
    songs.answers(client, [songs.add(client), songs.add(client, key=other)])
    routes, away = client.node.core.clients.routes, {songs.shard}
    locate = routes.locate
    monkeypatch.setattr(routes, "locate", lambda shard: None if shard in away else locate(shard))

    def passing_ms() -> float:
        world.now_ms += 2.0
        return world.now_ms

    monkeypatch.setattr(client.node.driver, "_now_ms", passing_ms)
    number = songs.add(client)
    for _ in range(300):
        songs.add(client, key=other)
        world.run(3)
    away.clear()
    world.run_until(lambda: number in client.replies, 2_000)
    assert client.replies[number][0].failure is None


def test_an_unauthorized_increment_is_rejected_and_the_others_count() -> None:
    songs = Songs()
    client = songs.played()
    asked = [songs.add(client, tally="likes", who=f"{who}@acme", by=5) for who in ("fan", "stranger", "bob", "fan")]
    liked, strange, bob, again = songs.answers(client, asked)
    assert (liked.payload, again.payload) == (b"10", b"10")
    for reply, by in ((strange, None), (bob, "allow")):
        assert reply.failure is not None
        assert (reply.failure.reason, reply.failure.details.get("by")) == (PermissionDenied.reason, by)
    assert songs.view()["likes"] == 10
    (alone,) = songs.answers(client, [songs.add(client, tally="likes", who="bob@acme")])
    assert failure_of(alone).reason == PermissionDenied.reason


@pytest.mark.slow
def test_nodes_whose_sessions_a_document_forgets_continue_with_new_ones() -> None:
    songs = Songs(Settings(sessions_max=1))
    sent: dict[int, list[int]] = {client.number: [] for client in songs.clients}
    for _ in range(20):
        for client in songs.clients:
            sent[client.number].append(songs.add(client))
        songs.world.run(3)
    for client in songs.clients:
        assert not any(reply.failure for reply in songs.answers(client, sent[client.number]))
    assert songs.view()["plays"] == 60


@pytest.mark.slow
def test_an_expensive_gate_makes_batches_smaller() -> None:
    """A message has one budget, however many it asks about."""
    songs = Songs(Settings(steps_max=40))
    client = songs.played()
    before = songs.view()
    numbers = [songs.add(client, who=f"fan{number}@acme") for number in range(200)]
    assert not any(reply.failure for reply in songs.answers(client, numbers))
    after = songs.view()
    assert after["plays"] == before["plays"] + 200
    assert 3 <= after["index"] - before["index"] <= 50


@pytest.mark.parametrize("by", [0, -3, ADDED_MAX + 1, "many", None])
def test_an_invalid_amount_is_rejected_without_affecting_the_batch(by: Any) -> None:
    songs = Songs()
    (client, *_) = songs.clients
    good, bad = songs.answers(client, [songs.add(client), songs.add(client, by=by)])
    assert good.failure is None
    assert failure_of(bad).reason == InvalidPayload.reason
    assert songs.view()["plays"] == 1


@pytest.mark.parametrize("tally", ["owner", "rename", "nothing"])
def test_only_a_tally_can_be_incremented(tally: str) -> None:
    songs = Songs()
    client = songs.played()
    (reply,) = songs.answers(client, [songs.add(client, tally=tally)])
    assert failure_of(reply).reason == UnknownChannel.reason


def test_large_amounts_are_sent_in_parts() -> None:
    songs = Songs()
    (client, *_) = songs.clients
    numbers = [songs.add(client, by=ADDED_MAX) for _ in range(3)]
    assert not any(reply.failure for reply in songs.answers(client, numbers))
    assert songs.view()["plays"] == 3 * ADDED_MAX


def test_each_increment_is_a_message_while_older_nodes_may_rejoin(monkeypatch: pytest.MonkeyPatch) -> None:
    songs = Songs()
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", False)
    (client, *_) = songs.clients
    assert not any(reply.failure for reply in songs.answers(client, [songs.add(client) for _ in range(5)]))
    view = songs.view()
    assert (view["plays"], view["index"]) == (5, 6)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(share(range(4), 2)))
def test_every_increment_counts_exactly_once_while_its_node_lives(seed: int) -> None:
    """Leaders die or are cut off, with answers on their way."""
    songs = Songs(seed=seed)
    world, source = songs.world, random.Random(seed)
    world.delay_ms = lambda *_: source.uniform(0.0, 12.0)
    client, added = songs.clients[0], 1
    numbers = [songs.add(client)]
    songs.answers(client, numbers)
    for _ in range(8):
        for _ in range(source.randint(10, 25)):
            by = source.randint(1, 5)
            numbers.append(songs.add(client, who=f"fan{source.randint(1, 9)}@acme", by=by))
            added += by
            world.run(source.uniform(0, 6))
        leader = next(node for node in world.nodes.values() if node.core.replicas[songs.shard].leads)
        if leader is client.node:
            world.cut_off(leader.name)
            world.run(2_000)  # the others elect a leader meanwhile
            world.reconnect()
        else:
            leader.crash()
            world.run(source.uniform(100, 700))
            leader.boot()
        world.run(300)
        world.run_until(world.settled)
    assert [reply.failure for reply in songs.answers(client, numbers) if reply.failure is not None] == []
    assert songs.view()["plays"] == added


@pytest.mark.extended
@pytest.mark.parametrize("seed", seeds(share(range(4), 2)))
def test_each_acknowledged_increment_counts_once_and_every_other_at_most_once(seed: int) -> None:
    """Nodes die with what their clients have on its way, leaders change, and frames are lost."""
    songs = Songs(seed=seed)
    world, source = songs.world, random.Random(seed)
    world.sync_ms = lambda: source.choice((0.0, 2.0, 10.0))
    sent: dict[tuple[int, int], int] = {}
    clients = list(songs.clients)
    songs.answers(clients[0], [songs.add(clients[0])])
    world.loss = 0.02
    for turn in range(60):
        for client in clients:
            if client.node.up:
                for _ in range(source.randint(0, 4)):
                    by = source.randint(1, 5)
                    sent[id(client), songs.add(client, who=f"fan{source.randint(1, 9)}@acme", by=by)] = by
        world.run(source.uniform(1, 40))
        world.mend()
        if turn % 15 == 10:
            victim = source.choice([node for node in world.nodes.values() if node.up])
            victim.crash()
            world.run(source.uniform(10, 400))
            victim.boot()
            clients.append(world.client(victim.name))
    world.loss = 0.0
    world.mend()
    world.run(16_000)
    acknowledged = possible = 1
    for client in clients:
        for (owner, number), by in sent.items():
            if owner == id(client):
                reply = client.replies[number][0] if number in client.replies else None
                done = reply is not None and reply.failure is None
                acknowledged += by * done
                possible += by * (done or reply is None or reply.failure.applied != "no")
    assert acknowledged <= songs.view()["plays"] <= possible
    assert acknowledged > 100
    assert songs.view()["index"] < len(sent)
