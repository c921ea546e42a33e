"""Fetches large files that no node has from the archive. After a restore, that is every file.

Files that a client is reading come first, and the rest follow sequentially while documents are served. A restored cluster's
files are in the lost cluster's archive (`ClusterMetadata.origins`), under the same address.

Invariant: a file is available locally only after its complete content has matched its hash.
"""

from __future__ import annotations

import hashlib
import math
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from cluster.errors import ArchiveDamaged
from cluster.node.core.archiving.downloads import Downloads
from cluster.node.core.context import CoreContext
from cluster.node.core.snapshot.rate_limit import TokenBucket
from cluster.shard.archive.files import Piece, decode_piece, piece_prefix
from cluster.shard.archive.objects import Download
from cluster.shard.files.state import Files
from cluster.shard.storage.files import PART_BYTES, StoredFile, part_bytes, part_count

PATIENCE_MS: Final = 180_000.0
"""How long to wait for a piece before requesting it again. Whichever request finishes first provides it."""
RETRY_MS: Final = 10_000.0
"""The delay after a failed request."""
RECHECK_MS: Final = 600_000.0
"""The delay before looking again for a file that was not in the archive. An operator may copy it there."""


class _Fetch:
    """The state of one large file's download from the archive.

    The archive stores the file in pieces, each of which is one object and consists of several chunks.

    places: the clusters whose archives may have the file, in the order in which they are tried. None stands for this cluster.
    misses: the number of archives that had no intact copy of the next piece.
    archived: whether all pieces so far came from this cluster's archive.
    piece: the number of the next piece to download.
    number: the number of the next chunk to store.
    parts: the downloaded chunks that are not stored yet.
    until_ms: the deadline of the current request; infinite before the first request.
    """

    __slots__ = ("archived", "hash", "misses", "number", "parts", "piece", "places", "receipt", "sha", "size", "until_ms")

    def __init__(self, hash: str, size: int, receipt: bytes, places: list[str | None]) -> None:
        self.hash = hash
        self.size = size
        self.receipt = receipt
        self.places = places
        self.archived = True
        self.misses = self.piece = self.number = 0
        self.parts: deque[bytes] = deque()
        self.sha = hashlib.sha256()
        self.until_ms = math.inf


class ArchivedFileFetcher:
    """The downloader of large files that exist only in the archive.

    bytes_per_second: the download rate limit. It does not apply to a file that a client is waiting for.
    """

    def __init__(self, context: CoreContext, files: Files, downloads: Downloads, bytes_per_second: int) -> None:
        self._metadata = context.metadata
        self._cluster_id = context.cluster_id
        self._files = files
        self._turn = context.turn
        self._downloads = downloads
        self._bucket = TokenBucket(bytes_per_second, PART_BYTES, 0.0)
        self._fetch: _Fetch | None = None
        self._due_ms = 0.0
        """When the rate limit allows the next background download."""
        self._again_ms = 0.0
        """When to retry after a failed request."""
        self._recheck_ms = math.inf
        """When to look again for the files that were not in the archive."""

    @property
    def deadline_ms(self) -> float:
        """When `tick` next has work to do."""
        return min(self._fetch_ms, self._recheck_ms)

    @property
    def _fetch_ms(self) -> float:
        if self._fetch is not None:
            return -math.inf if self._fetch.parts else self._fetch.until_ms
        if not self._files.away or self._files.no_room:
            return math.inf
        return self._again_ms if self._files.read else max(self._due_ms, self._again_ms)

    def tick(self, now_ms: float, expired: Callable[[], bool]) -> None:
        """Store downloaded chunks and request the next file, for one time slice."""
        if now_ms >= self._recheck_ms:
            self._recheck_ms = math.inf
            self._files.not_archived.clear()
        if now_ms < self._fetch_ms:
            return

        fetch = self._fetch
        if fetch is None:
            self._begin(now_ms)
        elif fetch.hash not in self._files.away:  # a peer sent it, or it is no longer referenced
            self._end(fetch)
        elif fetch.parts:
            self._store(fetch, now_ms, expired)
        else:
            self._downloads.drop(piece_prefix(fetch.hash, fetch.piece), fetch.places[0])
            self._files.archive_failed()
            self._ask(fetch, now_ms)

    def _begin(self, now_ms: float) -> None:
        hash = next(iter(self._files.read or self._files.away))
        places = [None, *reversed(self._metadata.current.origins)]
        self._fetch = fetch = _Fetch(hash, self._files.away[hash], self._files.new_receipt(), places)
        self._files.store.begin(self._turn.batch, fetch.receipt)
        self._ask(fetch, now_ms)

    def _ask(self, fetch: _Fetch, now_ms: float) -> None:
        """Request the next piece."""
        name = piece_prefix(fetch.hash, fetch.piece)
        cluster = fetch.places[0]
        owner = self._cluster_id.hex() if cluster is None else cluster
        hash = fetch.hash
        piece = fetch.piece
        fetch.until_ms = now_ms + PATIENCE_MS
        download = Download(name, lambda body: decode_piece(name, body, owner, hash, piece), cluster)
        self._downloads.add(download, partial(self._on_download, fetch))

    def _on_download(self, fetch: _Fetch, content: Piece | Exception, now_ms: float) -> None:
        if fetch is not self._fetch:
            return
        if isinstance(content, Piece) and _continues(fetch, content):
            fetch.parts.extend(content.parts)
            fetch.piece += 1
            fetch.misses = 0
            fetch.archived &= fetch.places[0] is None
        elif isinstance(content, Piece | ArchiveDamaged):
            self._ask_elsewhere(fetch, now_ms)
        else:
            self._back_off(fetch, now_ms)

    def _ask_elsewhere(self, fetch: _Fetch, now_ms: float) -> None:
        fetch.places.append(fetch.places.pop(0))  # it may have the only copy of a later piece
        fetch.misses += 1
        if fetch.misses < len(fetch.places):
            self._ask(fetch, now_ms)
        else:
            self._end(fetch)
            if fetch.hash in self._files.away:
                self._record_missing(fetch, now_ms)

    def _store(self, fetch: _Fetch, now_ms: float, expired: Callable[[], bool]) -> None:
        """Store the downloaded chunks."""
        while fetch.parts:
            part = fetch.parts.popleft()
            fetch.sha.update(part)
            self._bucket.charge(len(part), now_ms)
            self._files.store.put_part(self._turn.batch, fetch.receipt, fetch.number, part)
            fetch.number += 1
            if expired():
                break
        if fetch.parts:
            return

        if fetch.number < part_count(fetch.size):
            self._ask(fetch, now_ms)
        elif fetch.sha.hexdigest() == fetch.hash:
            self._fetch = None
            self._due_ms = self._bucket.ready_at_ms(now_ms)
            file = StoredFile(fetch.receipt, fetch.size, archived=fetch.archived)
            self._files.complete(fetch.hash, file, self._turn.batch)
        else:
            self._end(fetch)
            self._record_missing(fetch, now_ms)

    def _back_off(self, fetch: _Fetch, now_ms: float) -> None:
        """Back off after an error, and turn to the peers meanwhile."""
        self._end(fetch)
        self._again_ms = now_ms + RETRY_MS
        self._files.archive_failed()

    def _record_missing(self, fetch: _Fetch, now_ms: float) -> None:
        """Record that no archive has an intact copy of a file."""
        self._files.found_unarchived(fetch.hash)
        self._recheck_ms = min(self._recheck_ms, now_ms + RECHECK_MS)

    def _end(self, fetch: _Fetch) -> None:
        """Discard a partial download."""
        self._fetch = None
        self._files.store.give_up(self._turn.batch, fetch.receipt)


def _continues(fetch: _Fetch, piece: Piece) -> bool:
    """Whether a piece has the sizes that the file's next chunks must have."""
    numbers = range(fetch.number, min(fetch.number + len(piece.parts), part_count(fetch.size)))
    return (
        piece.size == fetch.size
        and bool(piece.parts)
        and [*map(len, piece.parts)] == [part_bytes(fetch.size, n) for n in numbers]
    )
