"""Tells whether deployments change what a document does or exports, by comparing the `Fingerprints` of their code.

Invariant: code that is unlisted, or that this node has not compiled, never counts as equal. Only leaders ask, and the answer
determines when an upgrade is proposed, never what it does.
"""

from __future__ import annotations

from collections.abc import Iterable

from cluster.errors import ApplyHalted
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.code.program_cache import ProgramCache


def changes_only_files(space: Space, key: str, code_hash: bytes, programs: ProgramCache) -> bool:
    """Return whether the upgrades that await a document with listed code change nothing but static files."""
    own = programs.fingerprints(code_hash)
    ahead = map(programs.fingerprints, space.codes_after(code_hash, key))
    return own is not None and all(each == own for each in ahead)


def changes_exports(space: Space, key: str | None, code_hash: bytes, programs: ProgramCache) -> bool:
    """Return whether the upgrades that await a document, or any document with this code, can change what it exports.

    Raises CodeMissing like `export_alike`.
    """
    return not (space.lists(code_hash) and export_alike([code_hash, *space.codes_after(code_hash, key)], programs))


def export_alike(codes: Iterable[bytes], programs: ProgramCache) -> bool:
    """Return whether bundles have the same exports and aggregates. Raises CodeMissing while one is fetched or compiled."""
    found = set()
    for code_hash in codes:
        try:
            found.add((programs.fingerprints(code_hash) or programs.get(code_hash).fingerprints).exports)
        except ApplyHalted:
            return False
        if len(found) > 1:
            return False
    return True
