"""Ships bundles to the archive. Documents cannot run without their code, so bases and log objects wait for it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Set
from functools import partial

from cluster.node.core.archiving.downloads import Downloads
from cluster.node.core.archiving.uploads import Uploads
from cluster.shard.archive.bases import encode_code
from cluster.shard.archive.names import CODE, code_name
from cluster.shard.archive.objects import Download, Upload
from cluster.shard.system.program import SYSTEM_CODE

AT_ONCE_MAX = 4
"""The maximum number of bundles in flight. Each stays in memory until it is uploaded."""


class CodeShipper:
    """The uploader of code bundles, which tracks the bundles that the archive already has.

    bundle: returns a bundle by its hash, or None if this node does not have it.
    missing: a shared set, to which this class adds the bundles that the node must fetch from its peers.
    """

    def __init__(
        self,
        cluster: str,
        bundle: Callable[[bytes], bytes | None],
        missing: set[bytes],
        uploads: Uploads,
        downloads: Downloads,
    ) -> None:
        self._cluster = cluster
        self._bundle = bundle
        self._missing = missing
        self._uploads = uploads
        self._downloads = downloads

        self.arrived: Callable[[], None] = lambda: None
        """Called after each uploaded bundle."""
        self._there = {SYSTEM_CODE}
        """The bundles that this process knows to be archived. The system code ships with each release."""
        self._in_flight: set[bytes] = set()
        self._lost: set[bytes] | None = None
        """The bundles that the last audit did not find and that have not been uploaded since; None before the first audit."""
        self._required: set[bytes] = set()
        """The bundles that audited bases need. A space lists only its recent deployments, so these may be older."""
        self._names: set[str] = set()
        """The store's listing in the last audit."""

    @property
    def intact(self) -> bool:
        """Whether the store has all bundles that the last audit checked."""
        return self._lost is not None and not self._lost

    @property
    def busy(self) -> bool:
        """Whether any bundle is in flight."""
        return bool(self._in_flight)

    def start_over(self) -> None:
        """Forget all uploads, because the store now contains a different archive."""
        self._there = {SYSTEM_CODE}
        self._lost = None
        self._required = set()
        self._names = set()

    def require(self, codes: Iterable[bytes]) -> None:
        """Include the bundles of a base in all audits, starting with the last one."""
        self._required.update(codes)
        self._ship_lost()

    def _ship_lost(self) -> None:
        if self._lost is not None:
            self._lost |= {code_hash for code_hash in self._required - self._there if code_name(code_hash) not in self._names}
            self.ship(self._lost)

    def audit(self, deployed: Set[bytes]) -> None:
        """List the store's bundles, and upload any deployed, required or previously acknowledged ones that are missing."""
        self._downloads.add(Download.listing(CODE), partial(self._on_listing, (self._there | deployed) - {SYSTEM_CODE}))

    def _on_listing(self, expected: Set[bytes], names: list[str] | Exception, now_ms: float) -> None:
        if not isinstance(names, Exception):
            listed = self._names = set(names)
            absent = {code_hash for code_hash in expected if code_name(code_hash) not in listed}
            self._there -= absent
            self._lost = self.at_hand(absent)
            self._ship_lost()

    def has(self, codes: Set[bytes]) -> bool:
        """Whether all these bundles are archived."""
        return codes <= self._there

    def ship(self, codes: Set[bytes]) -> bool:
        """Upload the bundles that are not archived yet, a few at a time. Returns whether all are archived."""
        for code_hash in sorted(codes - self._there - self._in_flight):
            if len(self._in_flight) >= AT_ONCE_MAX:
                break
            bundle = self._bundle(code_hash)
            if bundle is None:
                self._missing.add(code_hash)
            else:
                self._in_flight.add(code_hash)
                upload = Upload(code_name(code_hash), partial(encode_code, self._cluster, bundle))
                self._uploads.add(upload, partial(self._on_stored, code_hash))
        return codes <= self._there

    def at_hand(self, codes: Iterable[bytes]) -> set[bytes]:
        """Return the bundles that need not be fetched from a peer."""
        return {code_hash for code_hash in codes if code_hash in self._there or self._bundle(code_hash) is not None}

    def _on_stored(self, code_hash: bytes, now_ms: float) -> None:
        self._in_flight.discard(code_hash)
        self._there.add(code_hash)
        if self._lost:
            self._lost.discard(code_hash)
            self.ship(self._lost)
        self.arrived()
