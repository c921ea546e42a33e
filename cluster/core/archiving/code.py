"""Ships bundles of code. Documents cannot run without theirs, so bases and log entries wait for the bundles that they name."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Set
from functools import partial

from cluster.archive.bases import encode_code
from cluster.archive.names import CODE, code_name
from cluster.archive.objects import Download, Upload
from cluster.core.archiving.downloads import Downloads
from cluster.core.archiving.uploads import Uploads
from cluster.shard.system.program import SYSTEM_CODE

AT_ONCE_MAX = 4
"""Bundles on their way to the store. Each is in memory until it has arrived."""


class CodeShipper:
    """bundle: a bundle by its hash; None if this node does not have it. missing: where to note that it must be fetched from
    other nodes.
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
        """Called when the archive has one more."""
        self._there = {SYSTEM_CODE}
        """What the archive has, as far as this process knows. The system's own code is part of each release."""
        self._on_its_way: set[bytes] = set()
        self._lost: set[bytes] | None = None
        """Bundles that the last audit did not find, and that have not arrived since; None before the first audit."""

    @property
    def intact(self) -> bool:
        """Whether the store has all bundles that the last audit looked for."""
        return self._lost is not None and not self._lost

    @property
    def busy(self) -> bool:
        """Whether bundles are on their way."""
        return bool(self._on_its_way)

    def start_over(self) -> None:
        """The store is another archive, which may have no code."""
        self._there, self._lost = {SYSTEM_CODE}, None

    def audit(self, deployed: Set[bytes]) -> None:
        """Ship again what the store lacks of the deployed bundles, and of those that it has acknowledged."""
        self._downloads.add(Download.listing(CODE), partial(self._listed, (self._there | deployed) - {SYSTEM_CODE}))

    def _listed(self, expected: Set[bytes], names: list[str] | Exception, now_ms: float) -> None:
        if not isinstance(names, Exception):
            listed = set(names)
            absent = {code_hash for code_hash in expected if code_name(code_hash) not in listed}
            self._there -= absent
            self._lost = self.at_hand(absent)
            self.ship(self._lost)

    def has(self, codes: Set[bytes]) -> bool:
        """Whether the archive has all these bundles."""
        return codes <= self._there

    def ship(self, codes: Set[bytes]) -> bool:
        """Ship those of these bundles that the archive lacks, some at a time. Returns whether it lacks none."""
        for code_hash in sorted(codes - self._there - self._on_its_way):
            if len(self._on_its_way) >= AT_ONCE_MAX:
                break
            bundle = self._bundle(code_hash)
            if bundle is None:
                self._missing.add(code_hash)
            else:
                self._on_its_way.add(code_hash)
                upload = Upload(code_name(code_hash), partial(encode_code, self._cluster, bundle))
                self._uploads.add(upload, partial(self._stored, code_hash))
        return codes <= self._there

    def at_hand(self, codes: Iterable[bytes]) -> set[bytes]:
        """Those of these bundles that need not be fetched."""
        return {code_hash for code_hash in codes if code_hash in self._there or self._bundle(code_hash) is not None}

    def _stored(self, code_hash: bytes, now_ms: float) -> None:
        self._on_its_way.discard(code_hash)
        self._there.add(code_hash)
        if self._lost:
            self._lost.discard(code_hash)
            self.ship(self._lost)
        self.arrived()
