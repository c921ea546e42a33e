"""Tests for what a new shard receives of documents that change while a split copies them."""

from __future__ import annotations

from itertools import product
from types import SimpleNamespace
from typing import cast

import msgspec
import pytest

from cluster.ids import DocumentId, ShardId
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import Split
from cluster.shard.model.document import decode_record
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.split_data import CHANGED_FEW, GENERATION, SplitStaging
from cluster.shard.storage import keys
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch
from tests.shard.parts import SHARD, Parts, with_tally

A = DocumentId("tally", "a")
CHILD = ShardId(2)


def record(due_ms: int | None) -> bytes:
    """A document with an alarm, or without one."""
    parts = with_tally()
    alarms = {} if due_ms is None else {"ring": {"handler": "ring", "due": due_ms}}
    whole = decode_record(parts.live("a").record())
    return msgspec.msgpack.encode(msgspec.structs.replace(whole, state=msgspec.msgpack.encode({"-alarms": alarms})))


@pytest.mark.parametrize("alarms", list(product((None, 5, 7), repeat=3)))
def test_the_index_is_right_for_a_document_that_is_copied_twice_in_one_batch(alarms: tuple[int | None, ...]) -> None:
    """A busy shard copies some of its changed documents, applies more entries, and then that of the split."""
    first, second, third = map(record, alarms)
    parts = Parts()
    now = {A: first}
    cache = cast(DocumentCache, SimpleNamespace(unsaved={}, generation=0, record=now.get))
    batch = Batch()
    parts.records.put(batch, 0, A, first)
    parts.engine.write(batch)
    target = CheckpointStore(parts.engine, CHILD)
    staging = SplitStaging(Split(SHARD, 0, CHILD), HASH_SPACE, parts.records, target, cache)
    while not staging.copied:
        batch = Batch()
        staging.step(batch)
        parts.engine.write(batch)

    batch = Batch()
    now[A] = second
    staging.changed = {("tally", "a"): None} | {("tally", str(number)): None for number in range(CHANGED_FEW)}
    staging.step(batch)
    now[A] = third
    staging.changed[("tally", "a")] = None
    staging.finish(batch)
    parts.engine.write(batch)
    assert target.get(GENERATION, A) == third
    assert target.due(GENERATION, b"", 100, 10) == [keys.due_name(due_ms, A) for due_ms in alarms[2:] if due_ms is not None]
