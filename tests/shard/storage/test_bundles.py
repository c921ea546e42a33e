"""Tests for BundleStore, which verifies each bundle's content hash on both write and read."""

from __future__ import annotations

from hashlib import blake2b

import pytest

from cluster.errors import InvalidBundle, StorageDamaged
from cluster.shard.storage.bundles import BundleStore, bundle_hash
from cluster.shard.storage.engine import Batch, Engine, Family
from cluster.shard.storage.memory import MemoryEngine


def test_a_bundle_is_retrieved_by_its_hash(engine: Engine) -> None:
    store, batch = BundleStore(engine), Batch()
    bodies = [b"code %d" % number for number in range(3)]
    for body in bodies:
        store.put(batch, bundle_hash(body), body)
    engine.write(batch)
    assert [store.get(bundle_hash(body)) for body in bodies] == bodies
    assert store.get(bundle_hash(b"other")) is None


def test_the_hash_is_blake2b_256() -> None:
    assert bundle_hash(b"code") == blake2b(b"code", digest_size=32).digest()


def test_a_bundle_under_a_wrong_hash_is_refused_and_the_batch_untouched() -> None:
    batch = Batch()
    with pytest.raises(InvalidBundle):
        BundleStore(MemoryEngine()).put(batch, bundle_hash(b"other"), b"code")
    assert not batch


def test_a_corrupt_bundle_is_detected() -> None:
    engine, batch = MemoryEngine(), Batch()
    store = BundleStore(engine)
    store.put(batch, bundle_hash(b"code"), b"code")
    engine.write(batch)
    engine.corrupt(Family.BUNDLES, bundle_hash(b"code"), b"cude")
    with pytest.raises(StorageDamaged):
        store.get(bundle_hash(b"code"))


def test_a_bundle_is_the_concatenation_of_its_chunks() -> None:
    engine, body = MemoryEngine(), b"code in parts"
    store, parts = BundleStore(engine), [body[:5], body[5:]]
    for place in (None, *parts):
        batch = Batch()
        if place is None:
            store.put(batch, bundle_hash(body), tuple(map(bundle_hash, parts)))
        else:
            store.put(batch, bundle_hash(place), place)
        assert store.get(bundle_hash(body)) is None
        engine.write(batch)
    assert store.get(bundle_hash(body)) == body
    batch = Batch()
    store.put(batch, bundle_hash(body), (bundle_hash(parts[1]), bundle_hash(parts[0])))
    engine.write(batch)
    with pytest.raises(StorageDamaged):
        store.get(bundle_hash(body))


def test_a_chunk_may_begin_like_a_chunk_list() -> None:
    engine, batch, part = MemoryEngine(), Batch(), b"parts of the text that the code has"
    store = BundleStore(engine)
    store.put(batch, bundle_hash(part), part)
    engine.write(batch)
    assert store.get(bundle_hash(part)) == part
