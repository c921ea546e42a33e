"""Determines which archive the store contains (`cluster.shard.archive.identity`), at startup and then periodically.

    register the node ───> read the id ──> known ──> read it again ──> unchanged: known
                            ^       │                      │
                            └create─┘ none                 └──> missing or different: start again

The node registers by storing its data directory id under `nodes/NODE`. Clusters that start with the same settings have the same
cluster id, so nothing else would distinguish their objects. If several nodes race to create an archive id, the first write wins
and all of them read it.

The id counts as known only once the archive has been found to hold this cluster's history
(`cluster.node.core.archiving.identity.ownership`).

Invariant: while the id is unknown, the node uploads nothing else.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import Final

from cluster.errors import ArchiveDamaged
from cluster.node.core.archiving.downloads import Downloads
from cluster.node.core.archiving.uploads import EARLIER_CLUSTER, RETRY_MS, Uploads
from cluster.shard.archive.identity import ID_BYTES, bind_to_address, decode_identity, encode_identity
from cluster.shard.archive.names import IDENTITY
from cluster.shard.archive.objects import Download, ObjectGone, Upload, check_digest

PATIENCE_MS: Final = 180_000.0
"""The read timeout. A store client responds or fails sooner, so this matters only for a directory on a hung disk."""


class ArchiveIdentity:
    """The state machine that reads or creates the archive's id, and detects when the archive in the object store is replaced.

    id: the id of the archive at `address`; empty while it is unknown.
    trouble: the error of the last read; empty if it succeeded.
    admits: returns whether the node may write to the archive with a given id (`OwnershipCheck.admits`).
    confirmed: called after each successful read of the id. The argument is whether the id was unknown before that read.
    """

    def __init__(
        self,
        cluster: str,
        address: str,
        introduction: Upload,
        uploads: Uploads,
        downloads: Downloads,
        entropy: Callable[[int], bytes],
        every_ms: float,
        admits: Callable[[bytes, float], bool],
        confirmed: Callable[[bool, float], None],
    ) -> None:
        self.id = b""
        self.trouble = ""
        self.deadline_ms = math.inf
        """When to read the id next, or when the current read times out."""

        self._cluster = cluster
        self._address = address
        self._introduction = introduction
        self._uploads = uploads
        self._downloads = downloads
        self._entropy = entropy
        self._every_ms = every_ms
        self._admits = admits
        self._confirmed = confirmed

        self._reading = False
        uploads.on_other_registration = self._read_registration
        self._begin()

    def locate(self, stored: bytes) -> bytes:
        """Convert a stored archive id into the id by which this node knows the archive."""
        return bind_to_address(stored, self._address)

    def doubt(self, now_ms: float) -> None:
        """Read the id immediately, because a peer has reported a different one."""
        if self.id:
            self.read_by(now_ms)

    def read_by(self, at_ms: float) -> None:
        """Move the next periodic read forward to `at_ms`."""
        if not self._reading and self.deadline_ms < math.inf:
            self.deadline_ms = min(self.deadline_ms, at_ms)

    def tick(self, now_ms: float) -> None:
        """Read the id if a read is due."""
        if now_ms < self.deadline_ms:
            return
        if self._reading:
            self._downloads.drop(IDENTITY)
            self.trouble = f"no response for {PATIENCE_MS / 1000:.0f} s"
        self._read(now_ms)

    def _begin(self) -> None:
        self.id = b""
        self.deadline_ms = math.inf
        self._uploads.pause()
        self._uploads.add(self._introduction, self._read)

    def _read_registration(self) -> None:
        """Read the registration that conflicts with this node's. Only an intact one is evidence of an earlier cluster."""
        name = self._introduction.name
        self._downloads.add(Download.query(name, lambda store: check_digest(name, store.read(name))), self._registration_read)

    def _registration_read(self, error: Exception | None, now_ms: float) -> None:
        if error is None:
            self._uploads.end(EARLIER_CLUSTER)
        elif isinstance(error, ArchiveDamaged):
            self._uploads.on_corrupt(self._introduction.name, now_ms)
        else:
            self._uploads.on_failed(self._introduction.name, str(error), now_ms)

    def _read(self, now_ms: float) -> None:
        self._reading = True
        self.deadline_ms = now_ms + PATIENCE_MS
        self._downloads.add(Download(IDENTITY, self._decode), self._on_response)

    def _decode(self, body: bytes) -> bytes:
        return self.locate(decode_identity(self._cluster, body))

    def _on_response(self, found: bytes | Exception, now_ms: float) -> None:
        self._reading = False
        self.trouble = ""
        if isinstance(found, Exception) and not isinstance(found, ObjectGone):
            remedy = (
                "; delete it from the store, and the nodes will refill the archive" if isinstance(found, ArchiveDamaged) else ""
            )
            self.trouble = f"{found}{remedy}"
            self.deadline_ms = now_ms + RETRY_MS
        elif self.id and found != self.id:
            self._begin()
        elif isinstance(found, ObjectGone):
            self.deadline_ms = math.inf
            self._uploads.add(Upload(IDENTITY, partial(encode_identity, self._cluster, self._entropy(ID_BYTES))), self._read)
        elif not self.id and not self._admits(found, now_ms):
            self.deadline_ms = now_ms + self._every_ms
        else:
            is_new = not self.id
            self.id = found
            self.deadline_ms = now_ms + self._every_ms
            self._uploads.resume()
            self._confirmed(is_new, now_ms)
