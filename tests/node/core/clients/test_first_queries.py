"""Tests that a query finds no backlog of work after a restart or a deployment."""

import base64
from collections import Counter

import pytest

from chaos.bench.search.seeding import SOURCE, SPACE
from cluster.documents.deploy import bundle
from cluster.foundation.session.operations import Kind
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.reads import outdated
from cluster.shard.scheduling.upgrade_pace import IDLE_SCALE
from tests.node.core.alarm_cluster import authored
from tests.node.core.moving import SHARD

pytestmark = pytest.mark.slow


def start_cold(notes, text):
    """Return a restarted cluster with indexed notes, and its client."""
    world, client = authored(SPACE, SOURCE.read_text(), nodes=3, shards=1)
    for key in range(notes):
        client.result(Kind.CREATE, str(key), payload={"title": "", "text": text, "members": []}, space=SPACE)
    world.run(300)
    for node in world.holders(SHARD):
        node.core.replicas[SHARD].save_all(node.core._turn)
    world.run(3_000)
    world.restart_all(lose_unsynced=False)
    world.run(3_000)
    return world, world.client()


def test_a_restarted_node_compiles_the_code_of_an_indexed_space():
    world, _ = start_cold(1, "one")
    for node in world.holders(SHARD):
        assert node.core.metadata.space(SPACE).code_hash in node.core.programs.compilations.own


@pytest.mark.parametrize("weight", [1, 8])
def test_idle_documents_are_upgraded_in_batches_of_bounded_weight(weight, monkeypatch, tmp_path):
    batch = IDLE_SCALE * outdated.BATCH_WEIGHT // weight
    world, client = start_cold(3 * batch, "." * (weight - 1) * outdated.BYTES_PER_WEIGHT)
    requested, touch = Counter(), DocumentCache.touch
    monkeypatch.setattr(DocumentCache, "touch", lambda cache, name: requested.update([world.now_ms]) or touch(cache, name))

    file = tmp_path / SOURCE.name
    file.write_text(SOURCE.read_text().replace("len(self.text)", "1"))
    world.tell_system("deploy", {"space": SPACE, "bundle": base64.b64encode(bundle.from_path(file).encode()).decode()})
    assert b'"complete":false' in client.insist(Kind.QUERY, "", "Pages", b"", space=SPACE).payload
    world.run(3_000)

    assert b'"complete":true' in client.insist(Kind.QUERY, "", "Pages", b"", space=SPACE).payload
    assert max(requested.values()) == batch
