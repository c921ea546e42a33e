"""Tests that a local export visits every replica of a node, and reports those that it cannot vouch for."""

import asyncio
from types import SimpleNamespace

import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.session.operations import Kind, Operation
from cluster.node.admin.spaces import local_pages
from cluster.shard.health import WELL, HealthEvent
from tests.shard.persistence.disk import Disk


def replica(keys, *, unapplied=0, health=WELL):
    shard = Disk(keys).restart()
    raft = SimpleNamespace(last_index=5 + unapplied)
    return SimpleNamespace(cache=shard.cache, read_server=shard, raft=raft, applied=5, health=health)


async def read(replicas, token="", key=""):
    operation = Operation(1, Kind.EXPORT, "tally", key, "ann@acme")
    operation.page_token = token.encode()
    operation.page_size = 2
    return await local_pages.read_local_page(SimpleNamespace(core=SimpleNamespace(node="n1", replicas=replicas)), operation)


async def export(replicas):
    pages = [await read(replicas)]
    while token := pages[-1].next_page_token:
        pages.append(await read(replicas, token))
    return [each.problem or each.key for page in pages for each in page.documents]


async def test_pages_cover_every_replica_even_if_their_keys_overlap():
    replicas = {10: replica("ax"), 2: replica("abcde"), 3: replica("")}
    assert await export(replicas) == list("abcdeax")
    assert [each.key for each in (await read(replicas, key="x")).documents] == ["x"]
    assert await export({}) == []


async def test_a_stale_or_unreadable_replica_is_reported_and_a_diverged_one_is_exported(monkeypatch):
    monkeypatch.setattr(local_pages, "APPLY_WAIT_S", 0)
    replicas = {
        1: replica("a", unapplied=1),
        2: replica("b", health=WELL.after(HealthEvent.STATE_UNREADABLE, "a bad checksum")),
        3: replica("c", health=WELL.after(HealthEvent.DIVERGENCE_FOUND, "another state")),
    }
    assert await export(replicas) == [
        "a",
        "the replica of shard 1 on n1 has not applied all of its log, so its documents may be stale",
        "the replica of shard 2 on n1 is unreadable: a bad checksum",
        "c",
    ]
    assert [each.problem for each in (await read(replicas, "4:")).documents] == ["the replica of shard 4 on n1 is gone"]


@pytest.mark.parametrize("token", ["YQ==", "-1:", "1:!"])
async def test_a_malformed_token_is_rejected(token):
    with pytest.raises(InvalidRequest, match="invalid page token"):
        await read({1: replica("a")}, token)


async def test_a_replica_that_applies_its_log_in_time_is_not_reported(monkeypatch):
    monkeypatch.setattr("cluster.node.admin.context.POLL_MS", 0.001)
    monkeypatch.setattr(local_pages, "APPLY_WAIT_S", None)
    late = replica("a", unapplied=1)
    asyncio.get_running_loop().call_soon(setattr, late, "applied", 6)
    assert await export({1: late}) == ["a"]
