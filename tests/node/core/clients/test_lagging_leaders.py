"""Tests that aggregates and feeds omit no document merely because its shard's leader is behind on code."""

from __future__ import annotations

from collections.abc import Callable

import msgspec
import pytest

from chaos.sim.watchers import newer
from cluster.documents.deploy.bundle import code_hash
from cluster.documents.runtime import Program
from cluster.errors import CodeMissing
from cluster.foundation.session.operations import Kind
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.reads.totals import CODE_WAIT_MS
from tests.node.core.clients.feed_cluster import CODE, KEYS, SCORE, Follower, put, save_all, started
from tests.node.core.world import Client, World

Lag = Callable[[World, Client, pytest.MonkeyPatch], None]
NUMBERS = {key: number for number, key in enumerate(KEYS, 1)} | {"k0": 50}


def unknown_deployment(world: World, client: Client, patch: pytest.MonkeyPatch) -> None:
    """k0 runs code from a deployment that the leader does not know."""
    metadata = client.node.core.metadata
    before = metadata.space("score")
    client.deploy("score", newer(CODE))
    world.run(100)
    put(client, "k0", 50)
    patch.setitem(metadata._spaces, "score", before)


def unloadable_code(world: World, client: Client, patch: pytest.MonkeyPatch, *, stored: bool) -> None:
    """A partial rollout leaves k0 on code that the leader cannot load yet."""
    put(client, "k0", 50)
    client.deploy("score", newer(CODE), plan={"keys": KEYS[1:]})
    world.run(100)
    for key in KEYS[1:]:
        put(client, key, NUMBERS[key])
    save_all(client.node)
    get = ProgramCache.get

    def get_others(programs: ProgramCache, wanted: bytes) -> Program:
        if wanted != code_hash(CODE):
            return get(programs, wanted)
        if not stored:
            programs.missing.add(wanted)
        raise CodeMissing("not loaded yet", retry_after_ms=50)

    patch.setattr(ProgramCache, "get", get_others)


def uncompiled_code(world: World, client: Client, patch: pytest.MonkeyPatch, *, stored: bool = True) -> None:
    """The leader must build its index without the code of k0."""
    unloadable_code(world, client, patch, stored=stored)
    client.node.core.replicas[world.shard_of("k0", "score")].cache.indexer.note_damage()


def missing_bundle(world: World, client: Client, patch: pytest.MonkeyPatch) -> None:
    uncompiled_code(world, client, patch, stored=False)


@pytest.mark.parametrize(
    ("lag", "lasts_ms"), [(unknown_deployment, 500), (missing_bundle, 500), (uncompiled_code, CODE_WAIT_MS + 500)]
)
def test_no_document_is_omitted_while_the_leader_catches_up(lag: Lag, lasts_ms: float) -> None:
    world, client = started(shards=1, nodes=1)
    follower = Follower(client)
    follower.catch_up()
    with pytest.MonkeyPatch.context() as patch:
        lag(world, client, patch)
        client.submit(Kind.QUERY, "", "Scores", b"", **SCORE)
        world.run(lasts_ms)
        feed = client.submit(Kind.QUERY, "", "Scores", msgspec.json.encode(follower.after), **SCORE)
        total = client.submit(Kind.QUERY, "", "Scores", b"", **SCORE)
        page = client.submit(Kind.QUERY, "", "Scores.ranked", b"{}", **SCORE)
        world.run(200)
    if (reply := client.reply_to(feed)).failure is None:
        follower.take(reply)
    world.run(3_000)
    assert follower.catch_up() == NUMBERS
    for reply in map(client.reply_to, (total, page)):
        assert reply.failure.retryable if reply.failure else not msgspec.json.decode(reply.payload)["left_out"]


@pytest.mark.parametrize("lag", [unknown_deployment, missing_bundle])
def test_code_that_never_arrives_does_not_block_other_documents(lag: Lag, monkeypatch: pytest.MonkeyPatch) -> None:
    world, client = started(shards=1, nodes=1)
    lag(world, client, monkeypatch)
    client.submit(Kind.QUERY, "", "Scores", b"", **SCORE)
    world.run(CODE_WAIT_MS + 500)
    found = client.result(Kind.QUERY, "", "Scores", b"", **SCORE)
    assert (found["documents"], found["left_out"]) == (len(KEYS) - 1, 1)
    follower = Follower(client)
    assert "k0" not in follower.catch_up()
    monkeypatch.undo()
    client.node.core.programs.missing.clear()
    assert follower.catch_up() == NUMBERS, "the code arrived after all"
    assert client.result(Kind.QUERY, "", "Scores", b"", **SCORE)["left_out"] == 0


@pytest.mark.parametrize("stored", [False, True])
def test_an_indexed_document_needs_no_code(stored: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    world, client = started(shards=1, nodes=1)
    Follower(client).catch_up()
    unloadable_code(world, client, monkeypatch, stored=stored)
    found = msgspec.json.decode(client.call(Kind.QUERY, "", "Scores", b"", **SCORE).payload)
    assert (found["documents"], found["left_out"]) == (len(KEYS), 0)
    assert Follower(client).catch_up() == NUMBERS
