"""A node's compiled programs, by the content hash of their bundle."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import Any, Protocol

from cluster.documents.deploy.bundle import decode
from cluster.documents.deploy.wasm_loading import read_schema
from cluster.documents.http.static_files import is_static
from cluster.documents.runaways import unguarded
from cluster.documents.runtime import EVERYTHING, NO_RENAMES, Fingerprints, LinkFilter, Loader, Program, Renames
from cluster.errors import ApplyHalted, CodeMissing, InvalidBundle, StorageDamaged
from cluster.foundation.sized_cache import SizedCache
from cluster.shard.model.code.compilations import Compilations
from cluster.shard.model.code.routes import Route
from cluster.shard.model.code.shortcuts import can_skip
from cluster.shard.storage.bundles import note_named
from cluster.shard.storage.engine import Batch

PROGRAMS_MAX = 256
"""The number of compiled programs to keep in memory. The least recently used is evicted, and recompiled on demand."""
BUNDLES_BYTES_MAX = 128 * 1024 * 1024
"""The limit on the total size of their bundles, whose static files and modules they keep in memory."""
LISTINGS_MAX = 4_096
LISTINGS_BYTES_MAX = 16 * 1024 * 1024
"""The limits on the cached lists of the static files of bundles."""
FINGERPRINTS_MAX = 16_384
"""The number of bundles whose fingerprints are kept, so that comparing evicted programs does not recompile them."""
ROUTES_MAX = 1_024
"""The number of routes whose renames and shortcuts are kept, so that codes are not compared once per document."""
COMPARISONS_MAX = 1_024
"""The number of comparisons of access rules that are kept, and the number of link filters."""


class Bundles(Protocol):
    """A store of code bundles, addressed by content hash."""

    def get(self, code_hash: bytes) -> bytes | None: ...


class ProgramCache:
    """An LRU cache that compiles bundles on demand, and records which bundles the node must fetch from its peers.

    builtin: programs that have no bundle and are never evicted.
    named: the hashes of the code that is referenced by checkpoints and history received from peers, as last persisted.
    """

    def __init__(self, bundles: Bundles, loader: Loader, builtin: dict[bytes, Program], named: Iterable[bytes] = ()) -> None:
        self._bundles = bundles
        self._loader = loader
        self._builtin = builtin

        self._programs: SizedCache[bytes, Program] = SizedCache(BUNDLES_BYTES_MAX, PROGRAMS_MAX)
        self._listings: SizedCache[bytes, frozenset[str]] = SizedCache(LISTINGS_BYTES_MAX, LISTINGS_MAX)
        self._fingerprints: SizedCache[bytes, Fingerprints] = SizedCache(FINGERPRINTS_MAX, FINGERPRINTS_MAX)
        self._renames: SizedCache[tuple[Route, bool], Renames] = SizedCache(ROUTES_MAX, ROUTES_MAX)
        self._shortcuts: SizedCache[Route, bool] = SizedCache(ROUTES_MAX, ROUTES_MAX)
        self._changed: SizedCache[tuple[bytes, bytes], frozenset[str]] = SizedCache(COMPARISONS_MAX, COMPARISONS_MAX)
        self.link_filters: SizedCache[tuple[str, bytes], tuple[object, LinkFilter | None]] = SizedCache(
            COMPARISONS_MAX, COMPARISONS_MAX
        )
        """By space and code, the deployed code of the linked spaces and the filter that it led to (see link_filters.py)."""

        self.compilations = Compilations()
        """Which nodes have compiled which code."""
        self.missing: set[bytes] = set()
        """Bundles that were requested but are not on this node. The node core fetches them."""
        self.named = set(named)
        """Code that checkpoints and history received from peers refer to. It may be older than every deployment timeline."""
        self.seeks_code = False
        """Whether this node is missing code that a peer may have, even a peer that is down."""
        self.read_bytes = 0
        """The total size of the bundles that `get` has read."""

    def note_search(self, *, pending: bool) -> None:
        """Record whether the search for missing bundles still has a peer to ask."""
        self.seeks_code = pending

    def name_code(self, code_hash: bytes, batch: Batch) -> None:
        """Record that a stored checkpoint or history refers to this code, so that the node fetches it even after a restart."""
        if code_hash not in self.named and code_hash not in self._builtin:
            self.named.add(code_hash)
            note_named(batch, code_hash)

    def get(self, code_hash: bytes) -> Program:
        """Return the compiled program for a code hash.

        Raises CodeMissing if the loader cannot compile it yet, or if the bundle is missing or corrupt, in which case it is
        marked for fetching. Raises ApplyHalted if this release cannot run the code.
        """
        program = self._builtin.get(code_hash)
        if program is not None:
            return program
        program = self._programs.get(code_hash)
        if program is not None:
            return program
        bundle = self._bundle(code_hash)
        if bundle is None:
            self.missing.add(code_hash)
            raise CodeMissing(f"the bundle {code_hash.hex()[:12]} is not on this node yet", retry_after_ms=50)
        self.read_bytes += len(bundle)
        try:
            with unguarded():
                program = self._loader.load(bundle)
        except InvalidBundle as error:
            # An earlier release accepted the deployment, so the client is not at fault.
            raise ApplyHalted(f"this release cannot run the bundle {code_hash.hex()[:12]}: {error.message}") from error
        self._programs.add(code_hash, program, len(bundle))
        self._fingerprints.put(code_hash, program.fingerprints, 1)
        self.missing.discard(code_hash)
        return program

    def schema(self, code_hash: bytes) -> dict[str, Any]:
        """Return the schema of a bundle's class without compiling a WebAssembly module. Raises the errors of `get`."""
        if code_hash in self._programs:
            return self.get(code_hash).schema()
        data = self._bundle(code_hash)
        if data is not None:
            bundle = decode(data)
            if bundle.manifest:
                return read_schema(bundle)
        return self.get(code_hash).schema()

    def fingerprints(self, code_hash: bytes) -> Fingerprints | None:
        """Return the fingerprints of a bundle if this node has compiled it."""
        return self._fingerprints.get(code_hash)

    def changed_outlets(self, code_hash: bytes, deployed: bytes) -> frozenset[str]:
        """Return `Program.changed_by` for two bundles. Raises CodeMissing."""
        changed = self._changed.get((code_hash, deployed))
        if changed is None:
            try:
                own = self.get(code_hash)
                other = self.get(deployed)
                changed = frozenset() if own.fingerprints.code == other.fingerprints.code else own.changed_by(other)
            except ApplyHalted:
                changed = frozenset([EVERYTHING])
            self._changed.put((code_hash, deployed), changed, 1)
        return changed

    def renames(self, route: Route, *, narrows: bool = True) -> Renames:
        """Return `Route.renames`. Raises the errors of `get`."""
        renames = self._renames.get((route, narrows))
        if renames is None:
            renames = route.renames(self.get, narrows=narrows)
            self._renames.put((route, narrows), renames, 1)
        return renames

    def can_skip(self, route: Route) -> bool:
        """Whether a document may take a route in a single upgrade. Raises the errors of `get`."""
        if len(route.forward) <= 2:
            return True  # its deployment or rollback has checked this step
        allowed = self._shortcuts.get(route)
        if allowed is None:
            renames = self.renames(route) if len(route.back) > 1 else NO_RENAMES
            allowed = can_skip(self.get(route.back[0]), [self.get(code) for code in route.forward], renames)
            self._shortcuts.put(route, allowed, 1)
        return allowed

    def static_paths(self, code_hash: bytes) -> frozenset[str]:
        """Return the URL paths of a bundle's static files without compiling it. There are none if it is not on this node."""
        paths = self._listings.get(code_hash)
        if paths is None:
            bundle = self._bundle(code_hash)
            if bundle is None:
                return frozenset()
            paths = frozenset(path[path.index("/") :] for path, _ in decode(bundle).files if is_static(path))
            self._listings.put(code_hash, paths, sum(map(sys.getsizeof, (paths, *paths))))
        return paths

    def _bundle(self, code_hash: bytes) -> bytes | None:
        try:
            return self._bundles.get(code_hash)
        except StorageDamaged:  # bundles are not part of a replica, so a snapshot would not repair it
            return None

    def drop_unused(self) -> None:
        """Evict excess programs. Call this only between turns, because an entry's programs must stay until it is applied."""
        self._programs.trim()
