"""The document caches of a node share one budget in bytes."""

from __future__ import annotations

import gc

import pytest

from cluster.documents.deploy import bundle
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.state import StateRoot
from cluster.foundation.session.operations import Kind
from cluster.shard.persistence import budget
from tests.node.core.alarm_cluster import authored
from tests.node.core.world import failure_of

MB = 1_000_000
SOURCE = """
from datetime import timedelta
from cluster import Command, Document, Principal, Record, Table, anyone, field, on, read

class Row(Record):
    tags: list[str]

class Book(Document, on_missing="create"):
    gate = anyone

    @read.policy
    def shows(self, row: Row, who: Principal) -> bool:
        return bool(row.tags)

    rows: Table[Row] = field.visible(shows)
    text: str = ""

    @read.view
    def length(self) -> int:
        return len(self.text)

    @on.message
    def write(self, ctx: Command, size: int) -> None:
        self.text = "a" * size
        self.rows.put(Row(tags=["a"]))

    @on.message
    def wait(self, ctx: Command) -> None:
        ctx.start(self.sleep)

    async def sleep(self, ctx: Command) -> None:
        await ctx.sleep(timedelta(seconds=1))
        await ctx.sleep(timedelta(days=1))

    @on.message
    def burn(self, ctx: Command) -> None:
        ctx.delete()

    @on.message
    def fail(self, ctx: Command) -> None:
        raise ValueError(self.rows)
"""


class Library:
    """One node with four shards of books."""

    def __init__(self, cache_bytes_max):
        self.world, self.client = authored("books", SOURCE, nodes=1, shards=4, cache_bytes_max=cache_bytes_max)
        (node,) = self.world.nodes.values()
        self.caches = [replica.cache for replica in node.core.replicas.values()]

    def keys(self, count, shard):
        return [key for key in map(str, range(200)) if self.world.shard_of(key, "books") == shard][:count]

    def write(self, key, size):
        """The document then takes twice `size`, because it keeps its last change for viewers."""
        self.client.result(Kind.SEND, key, "write", {"size": size}, space="books")

    def watch(self, key):
        return self.client.call(Kind.WATCH, key, space="books", index=-1, credit=MB)

    def cached(self, keys):
        return [key for key in keys if any(cache.peek("books", key) for cache in self.caches)]

    @property
    def size_bytes(self):
        return sum(cache.size_bytes for cache in self.caches)


def test_one_shard_may_use_the_whole_budget_until_another_needs_its_share():
    library = Library(2 * MB)
    first, second = library.keys(9, 1), library.keys(2, 2)
    for key in first:
        library.write(key, MB // 10)
    library.world.run(2_000)
    assert library.cached(first) == first
    for key in second:
        library.write(key, MB // 10)
    library.world.run(2_000)
    assert library.cached(first + second) == first[2:] + second
    assert library.size_bytes <= 2 * MB


@pytest.mark.slow
def test_eviction_does_not_wait_for_housekeeping_once_the_budget_is_overrun(monkeypatch):
    monkeypatch.setattr(budget, "OVERRUN_BYTES", MB)
    library = Library(MB)
    keys = [str(number) for number in range(20)]
    for key in keys:
        library.write(key, 1)
    for key in keys:
        library.write(key, MB // 4)
        assert library.size_bytes < 3 * MB
        assert all(
            live.weighed_bytes == live.size_bytes() for cache in library.caches for live in cache.living() if live.id.key == key
        )
    for key in keys:
        assert library.client.result(Kind.READ, key, space="books")["length"] == MB // 4
        assert library.size_bytes < 3 * MB


def test_watches_of_large_documents_are_refused_while_watched_ones_fill_the_cache(monkeypatch):
    monkeypatch.setattr(budget, "PINNED_EXCESS_BYTES", MB)
    library = Library(MB)
    for key in "abc":
        library.write(key, 6 * MB // 10)
    library.write("small", 1)
    assert [library.watch(key).failure for key in "ab"] == [None, None]
    library.world.run(2_000)
    assert library.cached(["a", "b", "c", "small"]) == ["a", "b"]
    assert "raise cache_bytes_max" in failure_of(library.watch("c")).message
    assert [library.watch(key).failure for key in ("a", "small")] == [None, None]
    library.write("a", 1)
    library.write("a", 2)
    library.world.run(2_000)
    assert library.watch("c").failure is None


@pytest.mark.parametrize("ending", ["evicted", "deleted", "upgraded"])
def test_a_used_document_is_freed_without_the_collector(ending):
    library = Library(MB if ending == "evicted" else 100 * MB)
    client = library.client
    gc.freeze()  # hides the objects of other tests
    gc.disable()
    try:
        library.write("a", MB // 10)
        client.result(Kind.SEND, "a", "wait", {}, space="books")
        assert client.call(Kind.SEND, "a", "fail", {}, space="books").failure is not None
        client.result(Kind.READ, "a", space="books")
        library.world.run(2_000)
        if ending == "evicted":
            library.write("a", 2 * MB)
        elif ending == "deleted":
            client.result(Kind.SEND, "a", "burn", {}, space="books")
        else:
            client.deploy("books", bundle.from_source(SOURCE + "    added: int = 0\n").encode())
            library.write("a", 1)
        library.world.run(2_000)
        left = [type(each) for each in gc.get_objects() if isinstance(each, DocumentInstance | StateRoot)]
    finally:
        gc.enable()
        gc.unfreeze()
    assert len(left) == (2 if ending == "upgraded" else 0), left
