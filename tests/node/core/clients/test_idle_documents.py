"""Tests that a deployment upgrades only the documents that it can affect."""

from __future__ import annotations

import random

import msgspec
import pytest

from chaos.sim.watchers import edited
from chaos.sim.widening import UNRELATED_CHANGES, commented, restyled
from cluster.documents.deploy.bundle import code_hash, from_source
from cluster.documents.runtime import HTTP_CHANNEL
from cluster.errors import CodeMissing
from cluster.foundation.session.operations import Counted, Kind
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.clients.feed_cluster import CODE, KEYS, SCORE, put, started
from tests.seeds import tiered

TOTAL = sum(range(len(KEYS) + 1))
LINKED = """
from moot import Aggregate, Document, Record, anyone, link, measure, read
class Team(Document, space="teams"):
    gate = anyone
    @read.export
    def size(self) -> int:
        return 3
class Row(Record):
    size: int
class Score(Document, space="linked"):
    gate = anyone
    team = link(Team.size, key=lambda self: "red")
    @read.export
    def row(self) -> Row:
        return Row(self.team.get(0))
class Scores(Aggregate, source=Score.row):
    gate = anyone
    total = measure.sum("size")
"""


def doubled(bundle):
    return edited(bundle, lambda source: source.replace(b"Given(self.name, ", b"Given(self.name, 2 * "))


def replica_of(world):
    return world.leader("k0", "score").core.replicas[world.shard_of("k0", "score")]


def cache_of(world):
    return replica_of(world).cache


def codes(world):
    return [cache_of(world).find("score", key).code_hash for key in KEYS]


def total(world, client, space="score"):
    """Query the space, give its leader time to upgrade documents, and return the complete result."""
    for _ in range(8):
        world.run(1_000)
        counted = msgspec.json.decode(client.insist(Kind.QUERY, "", "Scores", b"", space=space).payload, type=Counted)
    assert counted.complete
    return counted.value["total"]


@pytest.mark.parametrize("seed", tiered(range(6)))
def test_idle_documents_are_upgraded_exactly_if_their_exports_change(seed):
    draw = random.Random(seed)
    world, client = started(shards=1, nodes=1)
    bundle, expected = CODE, TOTAL
    for _ in range(4):
        before = codes(world)
        changes = draw.choices([*UNRELATED_CHANGES, doubled], k=draw.randint(1, 2))
        for change in changes:
            bundle = change(bundle)
            client.deploy("score", bundle)
        if draw.random() < 0.3:
            world.restart_all()
            client = world.client()
        expected <<= changes.count(doubled)
        assert total(world, client) == expected
        assert doubled in changes or codes(world) == before


@pytest.mark.slow
def test_totals_survive_unrelated_changes_and_their_rollback():
    world, client = started(shards=1, nodes=1)
    total(world, client)
    state = replica_of(world).reader.totals._by_space["score"]
    for more, change in enumerate(UNRELATED_CHANGES, 1):
        client.deploy("score", change(CODE))
        put(client, "k0", 1 + more)
        assert client.decide("rollback", space="score", returns=True).failure is None
        assert total(world, client) == TOTAL + more
    assert replica_of(world).reader.totals._by_space["score"] is state


def test_an_unrelated_change_completes_a_partial_rollout():
    world, client = started(shards=1, nodes=1)
    client.deploy("score", doubled(CODE), plan={"keys": ["k0"]})
    assert total(world, client) == TOTAL + 1
    client.deploy("score", commented(doubled(CODE)))
    assert total(world, client) == 2 * TOTAL


def test_new_files_upgrade_only_the_documents_that_show_them():
    world, client = started(shards=1, nodes=1)
    client.insist(Kind.WATCH, "k0", **SCORE)
    client.deploy("score", restyled(CODE))
    world.run(100)
    for key in KEYS:
        put(client, key, 9)
        client.result(Kind.READ, key, **SCORE)

    client.insist(Kind.WATCH, "k1", **SCORE)
    served = client.insist(Kind.READ, "k2", HTTP_CHANNEL, {"method": "GET", "path": "/static/1.css"}, **SCORE)
    assert served.failure is None
    assert codes(world) == [code_hash(restyled(CODE))] * 3 + [code_hash(CODE)] * 5


def test_confirming_a_link_upgrades_nothing():
    world, client = started(shards=1, nodes=1)
    bundle = from_source(LINKED, entry="document:Score").encode()
    client.deploy("teams", from_source(LINKED, entry="document:Team").encode())
    client.deploy("linked", bundle)
    for space in ("teams", "linked"):
        client.result(Kind.CREATE, "red", space=space)
    assert total(world, client, "linked") == 3

    client.deploy("linked", commented(bundle))
    world.restart_all()
    assert total(world, world.client(), "linked") == 3
    assert cache_of(world).find("linked", "red").code_hash == code_hash(bundle)


def test_a_scan_that_precedes_compilation_upgrades_nothing(monkeypatch):
    world, client = started(shards=1, nodes=1)
    slow, load = commented(CODE), AnyLoader.load
    client.deploy("score", slow)
    client.deploy("score", restyled(slow))

    def load_others(loader, bundle):
        if bundle == slow:
            raise CodeMissing("it is being compiled")
        return load(loader, bundle)

    with monkeypatch.context() as patch:
        patch.setattr(AnyLoader, "load", load_others)
        world.restart_all()
        client = world.client()
        assert not msgspec.json.decode(client.insist(Kind.QUERY, "", "Scores", b"", **SCORE).payload)["complete"]
        world.run(8_000)
    assert total(world, client) == TOTAL
    assert set(codes(world)) == {code_hash(CODE)}
