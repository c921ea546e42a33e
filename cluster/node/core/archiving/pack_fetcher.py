"""Loads cold documents: reads their packs from the archive and proposes their checkpoints to the log.

Only a leader does this, as soon as an operation needs such a document (`cluster.shard.proposals.cold_storage`). Documents in
the same pack share one request.

Invariant: every operation that waits for a document is either served, or rejected after PATIENCE_MS. The download continues,
so that a retry finds the document even over a slow link.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from cluster.errors import ArchiveDamaged, ClusterError, StorageDamaged, Unavailable
from cluster.ids import DocumentId, Name, ShardId
from cluster.node.core.archiving.downloads import Downloads
from cluster.node.core.context import CoreContext
from cluster.shard.apply.cold_storage import reload_command
from cluster.shard.archive.objects import Download
from cluster.shard.archive.packs import Pack, decode_pack
from cluster.shard.model.document import decode_record
from cluster.shard.model.entries import LogCommand
from cluster.shard.proposals.cold_storage import ColdStorageQueue
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.history import StoredCommands
from cluster.shard.storage.keys import checkpoint_name

PATIENCE_MS: Final = 5_000.0
PACKS_MAX: Final = 64
"""The maximum number of concurrent pack downloads."""


@dataclass(slots=True)
class _Pack:
    """A pack download in flight, with its deadline and the documents that are waiting for it."""

    until_ms: float
    wanted: dict[tuple[ShardId, Name], None]


class PackFetcher:
    """The loader of cold documents for all shards that this node leads.

    lost: called with a shard and one of its packs that is missing or corrupt.
    """

    def __init__(self, context: CoreContext, downloads: Downloads, lost: Callable[[ShardReplica, str, float], None]) -> None:
        self._lost = lost
        self._context = context
        self._cluster = context.cluster_id.hex()
        self._downloads = downloads
        self._packs: dict[str, _Pack] = {}
        """The downloads in flight, the oldest first."""
        self._overdue: dict[str, _Pack] = {}
        """Likewise, those whose operations have been rejected."""

    @property
    def deadline_ms(self) -> float:
        """When `tick` next has work to do."""
        return next(iter(self._packs.values())).until_ms if self._packs else math.inf

    def give_up(self, replica: ShardReplica) -> None:
        """Reject the waiting operations of a replica that cannot propose. That can last long, for example on a full disk."""
        cold_storage = replica.leader_tasks.find(ColdStorageQueue)
        if cold_storage is not None and cold_storage.commands:
            self._fail(replica, cold_storage.withdraw(), _not_served())

    def look_at(self, replica: ShardReplica, now_ms: float) -> None:
        """Start loading the cold documents that operations on this shard are waiting for."""
        names = replica.cache.take_wanted()
        cold_storage = replica.leader_tasks.find(ColdStorageQueue)
        if not replica.serves or not replica.health.may_propose:
            self._fail(replica, names, _not_served())
            return

        for name in names:
            if cold_storage is not None and cold_storage.brings(name):
                continue
            live = None
            try:
                if replica.cache.is_readable(name):
                    live = replica.cache.find_even_if_cold(*name)
            except ClusterError as error:
                self._fail(replica, [name], error)
                continue
            if live is not None and live.pack:
                self._want(replica, name, live.pack, now_ms)
            elif name not in replica.cache.offloading and cold_storage is not None:
                cold_storage.retry([name])

    def _want(self, replica: ShardReplica, name: Name, pack: str, now_ms: float) -> None:
        asked = self._packs.get(pack)
        if asked is None:
            if len(self._packs) >= PACKS_MAX:
                error = Unavailable("too many cold documents are being loaded from the archive", retry_after_ms=100)
                self._fail(replica, [name], error)
                return
            asked = self._packs[pack] = _Pack(now_ms + PATIENCE_MS, {})
            if (overdue := self._overdue.pop(pack, None)) is not None:
                asked.wanted = overdue.wanted
                self._downloads.drop(pack)  # the first request may hang
            download = Download(pack, lambda body: decode_pack(pack, body, self._cluster))
            self._downloads.add(download, partial(self._on_download, pack))
        asked.wanted[(replica.id, name)] = None

    def tick(self, now_ms: float) -> None:
        """Reject the operations whose download has timed out."""
        for pack, asked in list(self._packs.items()):
            if asked.until_ms > now_ms:
                return
            self._overdue[pack] = asked
            if len(self._overdue) > PACKS_MAX:
                oldest = next(iter(self._overdue))
                del self._overdue[oldest]
                self._downloads.drop(oldest)
            why = f"the archive did not respond within {PATIENCE_MS / 1000:.0f} s"
            self._refuse(pack, Unavailable(why, retry_after_ms=1_000))

    def _on_download(self, pack: str, content: Pack | Exception, now_ms: float) -> None:
        if pack in self._overdue:
            self._packs[pack] = self._overdue.pop(pack)
        if isinstance(content, ArchiveDamaged) and pack in self._packs:
            for shard in sorted({shard for shard, _ in self._packs[pack].wanted} & self._context.replicas.keys()):
                self._lost(self._context.replicas[shard], pack, now_ms)
        if isinstance(content, Exception):
            self._refuse(pack, Unavailable(f"the document cannot be read from the archive: {content}", retry_after_ms=1_000))
            return

        asked = self._packs.pop(pack, None)
        if asked is None:
            return

        bodies = dict(content.records)
        rows = {row[0]: StoredCommands(*row[1:]) for row in content.rows}
        for shard, name in asked.wanted:
            replica = self._context.replicas.get(shard)
            if replica is None:
                continue
            if not replica.serves:
                self._fail(replica, [name], _not_served())
                continue
            try:
                command = _command(replica, DocumentId(*name), pack, bodies, rows)
            except ClusterError as error:
                self._fail(replica, [name], error)
            else:
                if command is not None:
                    replica.leader_tasks.get(ColdStorageQueue).propose([command])
                elif (cold_storage := replica.leader_tasks.find(ColdStorageQueue)) is not None:
                    cold_storage.retry([name])
            self._context.schedule.ready[shard] = None

    def _refuse(self, pack: str, error: ClusterError) -> None:
        asked = self._packs.pop(pack, None)
        if asked is None:
            return
        for shard, name in asked.wanted:
            replica = self._context.replicas.get(shard)
            if replica is not None:
                self._fail(replica, [name], error)

    def _fail(self, replica: ShardReplica, names: list[Name], error: ClusterError) -> None:
        if (cold_storage := replica.leader_tasks.find(ColdStorageQueue)) is not None:
            cold_storage.fail(names, error, self._context.turn)


def _not_served() -> Unavailable:
    """Return the error for operations that wait at an unhealthy leader. If it stays leader, nothing else would end them."""
    return Unavailable("the leader cannot load cold documents at the moment", retry_after_ms=100)


def _command(
    replica: ShardReplica, document: DocumentId, pack: str, bodies: dict[bytes, bytes], rows: dict[bytes, StoredCommands]
) -> LogCommand | None:
    """Return the command that loads a document, or None if the document's stub no longer refers to this pack.

    Every replica will load the logged checkpoint, so it is test-loaded here first. Raises Unavailable or CodeMissing.
    """
    live = replica.cache.find_even_if_cold(document.space, document.key)
    if live is None or live.pack != pack:
        return None

    name = checkpoint_name(document)
    body = bodies.get(name, b"")
    try:
        record = decode_record(body)
        if record.chain != live.chain:
            raise StorageDamaged("the checkpoint has a different hash chain")
        replica.services.programs.get(record.code_hash).load(document, record.state)
    except StorageDamaged as error:
        raise Unavailable(
            f"{pack} does not contain the expected state of {document}: {error.message}", retry_after_ms=1_000
        ) from error
    return reload_command(document, body, record.code_hash, rows.get(name))
