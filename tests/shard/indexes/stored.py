"""The stored index of one aggregate on an in-memory engine, which tests fill with exports instead of documents."""

import json
from functools import cache, partial
from types import SimpleNamespace

from cluster.documents import canonical_json
from cluster.documents.runtime import NO_LINK_USES
from cluster.documents.views.contributions import DOCUMENTS
from cluster.ids import DocumentId, ShardId
from cluster.shard.indexes.groups import GroupsRead, RememberedGroups
from cluster.shard.indexes.indexer import Indexer
from cluster.shard.indexes.store import EMPTY, NO_ENTRY
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.model.document import DocumentCheckpoint
from cluster.shard.reads.index_pages import PageRead
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.memory import MemoryEngine
from tests.documents.conftest import Stage

CODE = bytes(32)
SOURCE = """
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Literal
from moot import Aggregate, Document, Principal, Record, anyone, field, measure, read

class Detail(Record):
    {detail}

class Entry(Record):
    {fields}

class Item(Document):
    gate = anyone

    @read.export
    def entry(self) -> Entry | None:
        return None

class Market(Aggregate, source=Item.entry):
    gate = anyone
    {measures}
"""


@cache
def declare(fields, measures, detail="size: int"):
    """Return an aggregate over a record. Each argument is a class body whose lines are separated by semicolons."""
    return Stage(SOURCE.format(fields=fields, measures=measures, detail=detail)).program.aggregates["Market"]


class StoredIndex:
    """One shard's index.

    position: the log entry of the last change.
    read, steps: the last query of a page, and the number of turns that it took.
    """

    def __init__(self, aggregate):
        self.aggregate, self.engine = aggregate, MemoryEngine()
        programs = {CODE: SimpleNamespace(aggregates={aggregate.name: aggregate}, link_uses=NO_LINK_USES)}
        self.indexer = Indexer(CheckpointStore(self.engine, ShardId(1)), 0, programs, HASH_SPACE)
        self.indexer.require("items")
        self.store = self.indexer.store("items")
        self.groups = RememberedGroups(lambda _: None)
        self.position, self.read, self.steps = 0, None, 0

    def put(self, key, value):
        """Index an export in JSON form, and return the old and the new entry."""
        return self.show(key, json.dumps({self.aggregate.export: value}).encode())

    def show(self, key, shown):
        """Like `put`, for a result of `Exports.shown`. None purges the document."""
        self.position += 1
        batch, state = Batch(), DocumentCheckpoint(1, self.position, 1, 1, True, "", CODE, b"", None, b"", shown=shown)
        change = self.indexer.update(batch, DocumentId("items", key), None if shown is None else state) or (NO_ENTRY,) * 2
        self.engine.write(batch)
        self.groups.touch(change)
        if self.read is not None:
            self.read.touch(change)
        return change

    def page(self, index, asked, who="", between_steps=lambda: None):
        order, includes = self.aggregate.indexes[index], partial(self.aggregate.includes, index=index)
        self.read, self.steps = PageRead(self.store, order, order.range(asked, who), includes, HASH_SPACE), 1
        while (part := self.read.advance()) is None:
            self.steps += 1
            assert self.steps < 1000
            between_steps()
        return part

    @property
    def left_out(self):
        census = self.store.census(HASH_SPACE)
        return census.codes.total() - sum(each.sums.get(name, 0) for each in census.cohorts for name in (DOCUMENTS, EMPTY))

    def partial(self, between_steps=lambda: None):
        total = self.aggregate.total()
        self.read, self.steps = GroupsRead(self.groups, self.aggregate.name, total.groups), 1
        while (groups := self.read.advance(cohorts := self.store.census(HASH_SPACE).cohorts)) is None:
            self.steps += 1
            assert self.steps < 1000
            between_steps()
        return total.partial(cohorts, self.left_out, groups)

    def kinds_of_keys(self):
        return {name[:1] for names in self.store._chunks(b"", 64) for name in names}


def merge_pages(shards, index, query, *options):
    """Return the page that a client receives. options: see `StoredIndex.page`."""
    asked = json.dumps(query).encode()
    page = shards[0].aggregate.page(index, asked)
    for shard in shards:
        page.absorb(shard.page(index, asked, *options))
    return json.loads(canonical_json.encode(page.result()))


def merge_totals(*shards):
    total = shards[0].aggregate.total()
    for shard in shards:
        total.absorb(shard.partial())
    return total
