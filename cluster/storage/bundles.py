"""Deployed code, stored by its hash. The owner decides which bundles are still needed.

A large bundle may be stored as the list of its parts, which are stored by their own hashes.

Invariant: a bundle is stored and returned only under its own hash (BLAKE2b-256).
"""

from __future__ import annotations

from hashlib import blake2b

from cluster.errors import InvalidBundle, StorageDamaged
from cluster.storage import keys
from cluster.storage.engine import Batch, Engine, Family

HASH_BYTES = 32
PARTS = b"parts"
"""What a list of parts begins with, and no whole bundle. Their hashes follow."""
_BUNDLES = Family.BUNDLES


def bundle_hash(body: bytes) -> bytes:
    """The hash that names a bundle: BLAKE2b-256."""
    return blake2b(body, digest_size=HASH_BYTES).digest()


def note_named(batch: Batch, code_hash: bytes) -> None:
    """Store that a document on this node has or had this code, whether the bundle is here or not."""
    key = keys.NAMED_CODE + code_hash
    batch.put(_BUNDLES, key, keys.seal(_BUNDLES, key, b""))


class BundleStore:
    """The bundles on this node."""

    __slots__ = ("_engine",)

    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    def put(self, batch: Batch, code_hash: bytes, body: bytes | tuple[bytes, ...]) -> None:
        """Store a bundle, or the hashes of its parts. Raises InvalidBundle for another hash; the batch is unchanged then."""
        if isinstance(body, tuple):
            batch.put(_BUNDLES, code_hash, PARTS + b"".join(body))
            return
        if bundle_hash(body) != code_hash:
            raise InvalidBundle(f"bundle does not have the hash {code_hash.hex()}", code_hash=code_hash.hex())
        batch.put(_BUNDLES, code_hash, body)

    def named(self) -> set[bytes]:
        """All code of `note_named`."""
        pairs = self._engine.scan(_BUNDLES, keys.NAMED_CODE, keys.after_prefix(keys.NAMED_CODE))
        return {key.removeprefix(keys.NAMED_CODE) for key, _ in pairs}

    def get(self, code_hash: bytes) -> bytes | None:
        """A bundle; None if it, or a part of it, is not here. Raises StorageDamaged if its bytes lost their hash."""
        body = self._engine.get(_BUNDLES, code_hash)
        if body is not None and body.startswith(PARTS) and bundle_hash(body) != code_hash:  # a part may begin so, too
            hashes = [body[at : at + HASH_BYTES] for at in range(len(PARTS), len(body), HASH_BYTES)]
            parts = [part for each in hashes if (part := self._engine.get(_BUNDLES, each)) is not None]
            body = b"".join(parts) if len(parts) == len(hashes) else None
        if body is not None and bundle_hash(body) != code_hash:
            raise StorageDamaged(f"bundle {code_hash.hex()} does not have its hash", family=_BUNDLES.value)
        return body
