"""Tests that old commands are archived before they are deleted from disk, and that history reads continue in the archive."""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.errors import Unavailable
from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId
from cluster.node.admin.context import EpochCache
from cluster.node.admin.spaces import documents
from cluster.node.core.archiving import history
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.core.retention import history as old_history
from cluster.node.restore.catalog.history import OlderPage, read_older
from cluster.router.grpc.admin import from_dict, to_dict
from cluster.shard.archive.history import parse_history_name
from cluster.shard.archive.names import HISTORY
from cluster.shard.model.entries import decode_row
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.history import StoredCommands
from cluster.tools.admin.history import read_end, read_history
from cluster.v1 import admin_pb2
from tests.node.core import moving
from tests.node.core.archiving.archived_cluster import at_once
from tests.node.core.archiving.store import SMALL, Store, add
from tests.node.core.world import Client, SimulatedNode

pytestmark = pytest.mark.slow

KEEP_MS = 2_000
A = DocumentId("tally", "a")


@pytest.fixture(autouse=True)
def often(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(old_history, "EVERY_MS", 300.0)
    monkeypatch.setattr(history, "OBJECT_BYTES", 1_500)


def started(**archive: float) -> tuple[Store, Client]:
    config = CoreConfig(history_ms=KEEP_MS, archive=ArchiveConfig(every_ms=100, **archive))  # type: ignore[arg-type]
    world = moving.started(core=config, compaction=SMALL)
    return Store(world), world.client()


def own(node: SimulatedNode) -> StoredCommands:
    first = node.core.replicas[moving.SHARD].stored.history.first(A)
    assert first is not None
    return first


def begins(node: SimulatedNode) -> tuple[int, int]:
    return own(node).first


def older(store: Store, node: SimulatedNode, first: int, limit: int) -> OlderPage:
    return read_older("", A, own(node), 1, first, limit, store)


@pytest.mark.extended
def test_history_deleted_from_disk_can_be_read_page_by_page() -> None:
    store, client = started()
    for _ in range(3):
        add(client, store, 20)
        store.run(KEEP_MS + 6_000)
    for node in store.world.holders(moving.SHARD):
        rows, following = [], 0
        while page := older(store, node, following, 7).rows:
            rows += page
            following = page[-1][0] + page[-1][1]
        indexes = [first + place for first, count, _ in rows for place in range(count)]
        assert indexes == list(range(1, begins(node)[1]))
        assert begins(node) == (1, 61)
        decoded = [decode_row(body) for _, _, body in rows]
        assert all(before.after == after.before for before, after in pairwise(decoded))


@pytest.mark.extended
def test_an_archive_outage_defers_deletion_and_expired_history_is_not_archived() -> None:
    store, client = started()
    store.away = True
    add(client, store, 20)
    store.run(KEEP_MS + 6_000)
    assert {begins(node) for node in store.world.holders(moving.SHARD)} == {(1, 1)}
    store.away = False
    store.run(70_000)
    assert {begins(node) for node in store.world.holders(moving.SHARD)} == {(1, 21)}

    store, client = started(kept_ms=KEEP_MS / 2)
    add(client, store, 20)
    store.run(KEEP_MS + 6_000)
    assert {begins(node) for node in store.world.holders(moving.SHARD)} == {(1, 21)}
    assert store.names(HISTORY) == []


@pytest.mark.parametrize("missing", [(1, 7), (1, 12)], ids=["within an epoch", "at its end"])
def test_history_uploaded_by_a_node_does_not_mask_commands_missing_from_its_disk(missing: tuple[int, int]) -> None:
    """It was away, and the others had deleted them when it came back."""
    store, client = started()
    add(client, store, 10)
    for kind in (Kind.DELETE, Kind.CREATE):
        assert client.insist(kind, "a").failure is None
    add(client, store, 10)
    away = store.world.holders(moving.SHARD)[0]
    disk = away.core.replicas[moving.SHARD].stored.history
    lost = disk.ending_at(A, missing)
    assert lost is not None
    disk.remove(batch := Batch(), A, lost)
    away.engine.write(batch)
    store.run(KEEP_MS + 6_000)
    for node in store.world.holders(moving.SHARD):
        assert begins(node) == (2, 11)
        indexes = {epoch: [row[0] for row in read_older("", A, own(node), epoch, 0, 99, store).rows] for epoch in (1, 2)}
        assert indexes == {1: list(range(1, 13)), 2: list(range(1, 11))}
    theirs = [name for each in store.names(HISTORY) if (name := parse_history_name(each)) and name.node == away.name]
    before = (missing[0], missing[1] - 1)
    assert theirs
    assert not any(name.start <= before < name.until for name in theirs), "it may have been erased"


async def test_history_reads_continue_in_the_archive_or_report_why_they_cannot() -> None:
    store, client = started()
    add(client, store, 60)
    store.run(KEEP_MS + 6_000)
    add(client, store, 5)
    node = moving.leader_of(store.world)
    assert begins(node) == (1, 61)
    context: Any = SimpleNamespace(
        core=node.core, engine=node.engine, cluster_id="", code=SimpleNamespace(run_long=at_once), histories=EpochCache()
    )

    async def ask(method: str, **fields: Any) -> Any:
        request = to_dict(admin_pb2.ReadHistoryRequest(**fields))
        return from_dict(admin_pb2.ReadHistoryResponse, await documents.read_history(context, request))

    async def read_archive(question: Callable[[Any], Any]) -> Any:
        if store.away:
            raise Unavailable("403 Forbidden")
        return question(store)

    async def indexes(first: int, limit: int, **more: bool) -> list[int]:
        return [each.position.index for each in (await read_history(ask, A, 0, first, limit, **more))[0]]

    context.read_archive = read_archive
    assert await indexes(0, 0) == list(range(61, 67))
    assert await indexes(0, 0, archived=True) == list(range(1, 67))
    assert await indexes(40, 23, archived=True) == list(range(40, 63))
    assert [each.position.index for each in (await read_end(ask, A, 0, 10))[0]] == list(range(57, 67))
    store.away = True
    commands, answer = await read_history(ask, A, 0, 0, 0, archived=True)
    assert (len(commands), answer.archive_trouble) == (6, "403 Forbidden")
    with pytest.raises(Unavailable, match="are in the archive"):
        await indexes(40, 1, archived=True)
