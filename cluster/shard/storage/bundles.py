"""Content-addressed storage for deployed code. The caller decides which bundles are still needed.

A large bundle may be stored as a list of chunks, each of which is stored under its own hash.

Invariant: a bundle is stored and returned only under its own hash (BLAKE2b-256).
"""

from __future__ import annotations

from hashlib import blake2b

from cluster.errors import InvalidBundle, StorageDamaged
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Engine, Family

HASH_BYTES = 32
PARTS = b"parts"
"""The prefix of a chunk list, which is followed by the chunks' hashes. No whole bundle starts with it."""
_BUNDLES = Family.BUNDLES


def bundle_hash(body: bytes) -> bytes:
    """Return the BLAKE2b-256 hash that identifies a bundle."""
    return blake2b(body, digest_size=HASH_BYTES).digest()


def note_named(batch: Batch, code_hash: bytes) -> None:
    """Record that a document on this node uses or once used this code, whether or not the bundle is stored here."""
    key = keys.NAMED_CODE + code_hash
    batch.put(_BUNDLES, key, keys.seal(_BUNDLES, key, b""))


class BundleStore:
    """The content-addressed store of the code bundles on this node."""

    __slots__ = ("_engine",)

    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    def put(self, batch: Batch, code_hash: bytes, body: bytes | tuple[bytes, ...]) -> None:
        """Store a bundle or its chunk hashes. Raises InvalidBundle on a hash mismatch, leaving the batch unchanged."""
        if isinstance(body, tuple):
            batch.put(_BUNDLES, code_hash, PARTS + b"".join(body))
            return
        if bundle_hash(body) != code_hash:
            raise InvalidBundle(f"the bundle's contents do not match the hash {code_hash.hex()}", code_hash=code_hash.hex())
        batch.put(_BUNDLES, code_hash, body)

    def named_hashes(self) -> set[bytes]:
        """Return all code hashes recorded by `note_named`."""
        pairs = self._engine.scan(_BUNDLES, keys.NAMED_CODE, keys.after_prefix(keys.NAMED_CODE))
        return {key.removeprefix(keys.NAMED_CODE) for key, _ in pairs}

    def get(self, code_hash: bytes) -> bytes | None:
        """Return a bundle, or None if it or one of its chunks is missing. Raises StorageDamaged on a hash mismatch."""
        body = self._engine.get(_BUNDLES, code_hash)
        if body is not None and body.startswith(PARTS) and bundle_hash(body) != code_hash:  # a chunk may also start with PARTS
            hashes = [body[at : at + HASH_BYTES] for at in range(len(PARTS), len(body), HASH_BYTES)]
            parts = [part for each in hashes if (part := self._engine.get(_BUNDLES, each)) is not None]
            body = b"".join(parts) if len(parts) == len(hashes) else None
        if body is not None and bundle_hash(body) != code_hash:
            raise StorageDamaged(f"bundle {code_hash.hex()} is corrupt: hash mismatch", family=_BUNDLES.value)
        return body
