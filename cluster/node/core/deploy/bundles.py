"""Fetches code bundles from peers. Bundles are content-addressed, so every response can be verified.

Code that is needed now is requested immediately. All other code of the spaces' versions and of local documents is prefetched
one bundle at a time, because by the time an idle document is used again, all nodes that had its code may have been replaced.

This node does not truncate the system shard's log while a peer may have code that is missing here. That peer may have the code
only in entries that it has not applied, and a snapshot carries no code.
"""

from __future__ import annotations

from collections.abc import Sequence, Set
from dataclasses import dataclass, field

from cluster.errors import InvalidRequest, StorageDamaged
from cluster.ids import NodeId
from cluster.node.core.bulk_links import BulkLinks, Wait
from cluster.shard.messages.ready import BundleRequest, ReadyBuilder
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.storage.bundles import BundleStore
from cluster.shard.storage.engine import Batch
from cluster.shard.system.program import bundle_hash

ASK_EVERY_MS = 200.0
"""The interval at which code that is needed now is requested from another peer, on a fast network."""
EXPECTED_BYTES = 256 * 1024
"""The assumed size of a bundle. It doubles whenever a peer that has not responded is asked again, up to DOUBLINGS_MAX times."""
DOUBLINGS_MAX = 5
COLLECT_AGAIN_MS = 2_000.0
"""The timeout for a prefetch, on a fast network, after which the next bundle is tried."""
VERIFIED_BYTES_MAX = 16 << 20
"""How much stored code one call of `find_lost` reads. The next call continues with the rest."""


@dataclass(slots=True)
class _Search:
    """The state of the search for one missing bundle among the peers.

    requests: a counter that selects the next peer to ask.
    lacking: the peers that reported that they do not have the bundle.
    """

    requests: int
    lacking: set[NodeId] = field(default_factory=set)


class BundleFetch:
    """Fetches missing code bundles from peers, asking one peer after another until no bundle is missing.

    keeps_old: whether to prefetch replaced code too. A router never runs it, and would have to hold it in memory.
    """

    def __init__(
        self,
        storage: BundleStore,
        metadata: MetadataCache,
        programs: ProgramCache,
        *,
        keeps_old: bool = True,
        links: BulkLinks | None = None,
    ) -> None:
        self._links = links or BulkLinks()
        self._keeps_old = keeps_old
        self._storage = storage
        self._metadata = metadata
        self._programs = programs

        self._asked_ms = float("-inf")
        self._requests = 0
        self._unanswered: dict[bytes, dict[NodeId, Wait]] = {}
        """The requests for each missing bundle whose responses may still be on their way."""
        self._seen = (-1, 0)
        """The metadata version and the number of bundles referenced by snapshots when `_wanted` was last refreshed."""
        self._there: set[bytes] = set()
        """The bundles that have been confirmed to be stored locally."""
        self._wanted: dict[bytes, _Search] = {}
        """The bundles that are not known to be stored locally, in fetch order."""

        self._collected: bytes | None = None
        """The bundle that is currently being prefetched."""
        self._awaited: NodeId | None = None
        """The peer that was asked for it, unless the response may have been lost."""
        self._collecting_ms = float("-inf")

    def get(self, code_hash: bytes) -> bytes | None:
        """Return a stored bundle, or None. A corrupt bundle counts as missing, and is fetched again when it is needed."""
        try:
            return self._storage.get(code_hash)
        except StorageDamaged:
            return None

    def ask(self, missing: set[bytes], peers: list[NodeId], now_ms: float, turn: ReadyBuilder) -> None:
        """Ask the next peer for all missing bundles, at most every ASK_EVERY_MS.

        A bundle that may be on its way is not requested again, because the copies would only slow down a thin link.
        """
        if not peers or now_ms - self._asked_ms < ASK_EVERY_MS:
            return
        self._asked_ms = now_ms
        self._requests += 1
        peer = peers[self._requests % len(peers)]
        for code_hash in sorted(missing):
            if not self._is_under_way(code_hash, peers, ASK_EVERY_MS, now_ms):
                self._request(peer, code_hash, now_ms, turn)

    def _request(self, peer: NodeId, code_hash: bytes, now_ms: float, turn: ReadyBuilder) -> None:
        waits = self._unanswered.setdefault(code_hash, {})
        size = EXPECTED_BYTES
        if peer in waits:
            size = min(2 * waits[peer].size, EXPECTED_BYTES << DOUBLINGS_MAX)
        waits[peer] = self._links.of(peer).expect(size, now_ms)
        turn.send_bulk(peer, BundleRequest(code_hash))

    def _is_under_way(self, code_hash: bytes, peers: list[NodeId], timeout_ms: float, now_ms: float) -> bool:
        """Return whether a request to one of `peers` for a bundle has not timed out yet."""
        waits = [wait for peer, wait in self._unanswered.get(code_hash, {}).items() if peer in peers]
        return any(now_ms < wait.ends_ms(timeout_ms) for wait in waits)

    def collect(self, peers: list[NodeId], now_ms: float, turn: ReadyBuilder) -> None:
        """Advance the prefetch: check whether the next wanted bundle is stored locally, and request it from a peer if not."""
        if self._seen != (seen := (self._metadata.current.version, len(self._programs.named))):
            self._seen = seen
            if self._keeps_old:
                self._want(self._metadata.codes | self._programs.named)
            else:
                self._want({code for space in self._metadata.current.spaces for code in space.served_codes})
        self._want(self._programs.missing)

        if self._collected is not None:
            is_recent = now_ms - self._collecting_ms < COLLECT_AGAIN_MS
            if self._awaited in peers and (is_recent or self._is_under_way(self._collected, peers, COLLECT_AGAIN_MS, now_ms)):
                return
            self._wanted[self._collected] = self._wanted.pop(self._collected)
            self._collected = None

        if not (self._wanted and peers):
            return
        code_hash, search = next(iter(self._wanted.items()))
        if self.get(code_hash) is not None:
            self._mark_present(code_hash)
            return
        if code_hash in self._programs.missing and self._is_under_way(code_hash, peers, 0.0, now_ms):
            return  # `ask` has requested it

        self._collected = code_hash
        self._collecting_ms = now_ms
        search.requests += 1
        likely = [peer for peer in peers if peer not in search.lacking] or peers
        self._awaited = likely[search.requests % len(likely)]
        self._request(self._awaited, code_hash, now_ms, turn)

    def responses_lost(self, node: NodeId) -> None:
        """Stop waiting for a peer. A new node's first request often arrives before the peer has a connection to respond on."""
        if node == self._awaited:
            self._awaited = None
        for waits in self._unanswered.values():
            waits.pop(node, None)

    def may_get_more(self, peers: list[NodeId]) -> bool:
        """Return whether any of `peers` may have code that this node is missing."""
        return any(not search.lacking.issuperset(peers) for search in self._wanted.values())

    def find_lost(self, peers: list[NodeId]) -> list[bytes]:
        """Return the bundles that are missing or corrupt here, except those that the prefetch may still get from `peers`."""
        lost = []
        verified_bytes = 0
        for code_hash in sorted(self._programs.missing.union(self._wanted)):
            search = self._wanted.get(code_hash)
            if search is not None and not search.lacking.issuperset(peers):
                continue
            if (bundle := self.get(code_hash)) is None:
                lost.append(code_hash)
                continue
            self._mark_present(code_hash)  # without peers, the prefetch does not check what is stored
            verified_bytes += len(bundle)
            if verified_bytes >= VERIFIED_BYTES_MAX:
                break
        return lost

    def receive(self, node: NodeId, code_hash: bytes, bundle: bytes, batch: Batch) -> bool:
        """Store a bundle from a peer, and return whether it was missing. Raises InvalidRequest on a hash mismatch."""
        self._unanswered.get(code_hash, {}).pop(node, None)
        search = self._wanted.get(code_hash)
        if not bundle and search is not None and node not in search.lacking:
            search.lacking.add(node)
            if code_hash == self._collected:
                self._collected = None  # ask the next peer without waiting for the timeout
        if not bundle or (search is None and code_hash not in self._programs.missing):
            return False
        if bundle_hash(bundle) != code_hash:
            raise InvalidRequest("the bundle from a peer does not match the requested hash")
        self._store(code_hash, bundle, batch)
        return True

    def install(self, part: bytes, earlier: Sequence[bytes], batch: Batch) -> None:
        """Store an unsolicited bundle, or one chunk of it.

        earlier: the hashes of the stored chunks that this one completes. Raises InvalidRequest if one is missing.
        """
        parts = [body for each in earlier if (body := self.get(each)) is not None]
        if not part or len(parts) < len(earlier):
            raise InvalidRequest("a chunk of the bundle is empty or missing on this node")
        self._store(bundle_hash(part), part, batch)
        if earlier:
            self._store(bundle_hash(b"".join([*parts, part])), (*earlier, bundle_hash(part)), batch)

    def _store(self, code_hash: bytes, body: bytes | tuple[bytes, ...], batch: Batch) -> None:
        self._storage.put(batch, code_hash, body)
        self._programs.missing.discard(code_hash)
        self._mark_present(code_hash)

    def _want(self, codes: Set[bytes]) -> None:
        for code_hash in sorted(codes - self._there):
            self._wanted.setdefault(code_hash, _Search(len(self._wanted)))  # start each search at a different peer

    def _mark_present(self, code_hash: bytes) -> None:
        self._there.add(code_hash)
        self._wanted.pop(code_hash, None)
        self._unanswered.pop(code_hash, None)
        if code_hash == self._collected:
            self._collected = None
