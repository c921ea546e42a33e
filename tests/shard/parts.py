"""The components of one shard on an in-memory engine, without Raft.

Tests use them to check the effect of committed entries on documents, checkpoints and viewers.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, TypedDict, Unpack

import msgspec

from cluster.documents.runtime import UPGRADE_CHANNEL
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.shard.accounting.recent_work import RecentWork
from cluster.shard.accounting.traces import Traces
from cluster.shard.apply.applier import Applier, ApplierDependencies
from cluster.shard.apply.upgrades import UpgradeOrder
from cluster.shard.files.references import UploadedFiles
from cluster.shard.files.state import Files
from cluster.shard.files.uploads import Uploads
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.code.deployments import Deployment, Space
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.digest import AppliedDigest
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import SEMANTICS, CommandKind, Entry, LogCommand, encode_entry
from cluster.shard.model.failures import HandlerFailure
from cluster.shard.model.link_freshness import AccessChecks
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.read_observer import NO_OBSERVER
from cluster.shard.model.usage import Usage
from cluster.shard.persistence.budget import CacheBudget
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.damage import Damage
from cluster.shard.persistence.eviction import evict
from cluster.shard.persistence.housekeeping import housekeep
from cluster.shard.proposals.batcher import Batcher
from cluster.shard.proposals.batching.dependencies import BatcherDependencies
from cluster.shard.proposals.connections import GRACE_MS
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.reader import Reader, ReaderDependencies
from cluster.shard.scheduling.scheduler import Scheduler
from cluster.shard.storage.bundles import BundleStore
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.system.program import SYSTEM_CODE, SystemProgram, bundle_hash
from cluster.shard.waiting.set_aside import UnansweredReads
from tests.node.core.tally import BUNDLE, TallyLoader
from tests.node.core.world import Marker

SHARD = ShardId(1)
STREAM = (NodeId("n1"), 1)
TALLY = bundle_hash(BUNDLE)


class Identity(TypedDict, total=False):
    """The sender, session and code of a command. By default, alice sends it without a session."""

    principal: str
    session: bytes
    sequence: int
    acked_through: int
    code_hash: bytes


class Parts:
    """The components that hold one shard's documents.

    engine: the engine of an earlier instance, to test a restart.
    """

    def __init__(
        self,
        engine: MemoryEngine | None = None,
        *,
        bytes_max: int = 1 << 24,
        checkpoints: bool = True,
        with_code: bool = True,
        loader: TallyLoader | None = None,
    ) -> None:
        self.engine = engine or MemoryEngine()
        self.bundles = BundleStore(self.engine)
        if with_code and self.bundles.get(TALLY) is None:
            self.store_code(BUNDLE)
        loader = loader or TallyLoader()
        self.programs = ProgramCache(self.bundles, loader, {SYSTEM_CODE: SystemProgram(loader, self.bundles)})
        self.files, self.usage, self.traces = Files(self.engine), Usage(), Traces(NodeId("n1"))
        self.metadata = MetadataCache(SYSTEM_CODE, self.usage, self.programs.compilations)
        self.metadata.absorb(ClusterMetadata(1, None, (Space("tally", TALLY, 1, "operator@moot", 0),), protocol=SEMANTICS))
        self.records = CheckpointStore(self.engine, SHARD)
        generation = self.records.generation
        self.cache = DocumentCache(
            self.records, self.programs, self.files, generation, budget=CacheBudget(bytes_max), checkpoints=checkpoints
        )
        self.history = HistoryStore(self.engine, SHARD)
        self.failures: list[HandlerFailure] = []
        metadata, programs, work = self.metadata, self.programs, RecentWork()
        uploaded_files = partial(UploadedFiles, self.files, Uploads(self.files), self.usage, metadata.settings)
        applying = ApplierDependencies(metadata, programs, self.usage, work, Scheduler(), self.traces, Marker(), b"", {})
        reading = ReaderDependencies(metadata, programs, work, uploaded_files, GRACE_MS, float)
        batching = BatcherDependencies(
            metadata, programs, self.usage, self.traces, uploaded_files, bytes, self.failures.append, Scheduler()
        )
        self.applier = Applier(SHARD, self.cache, self.history, applying, self.failures.append, AppliedDigest(LogIndex(0)))
        self.fanout = Fanout()
        self.damage, self.checks = Damage(), AccessChecks()
        self.reader = Reader(self.cache, self.damage, self.checks, NO_OBSERVER, self.fanout, reading)
        self.batcher = Batcher(self.cache, self.damage, self.checks, batching)
        self.index = 0
        self.now_ms = 1_000

    def command(
        self, kind: CommandKind, key: str, channel: str = "", payload: bytes = b"{}", **more: Unpack[Identity]
    ) -> LogCommand:
        fields: Identity = {
            "principal": "alice@acme",
            "session": b"",
            "sequence": 0,
            "acked_through": 0,
            "code_hash": TALLY,
            **more,
        }
        return LogCommand(kind, "tally", key, channel, payload, **fields)

    def create(self, key: str, **more: Unpack[Identity]) -> LogCommand:
        return self.command(CommandKind.CREATE, key, **more)

    def add(self, key: str, amount: int, **more: Unpack[Identity]) -> LogCommand:
        return self.command(CommandKind.SEND, key, "add", b'{"amount":%d}' % amount, **more)

    def store_code(self, bundle: bytes) -> None:
        batch = Batch()
        self.bundles.put(batch, bundle_hash(bundle), bundle)
        self.engine.write(batch)

    def upgrade(self, key: str, bundle: bytes) -> None:
        """Give a document other code, in an entry of its own."""
        self.store_code(bundle)
        order = msgspec.json.encode(UpgradeOrder(self.live(key).code_hash.hex(), 2))
        self.apply(self.command(CommandKind.UPGRADE, key, UPGRADE_CHANNEL, order, code_hash=bundle_hash(bundle)))

    def commit(
        self,
        commands: Sequence[LogCommand],
        turn: ReadyBuilder,
        *,
        seed: bytes = bytes(32),
        semantics: int = SEMANTICS,
        awaited: bool = True,
    ) -> list[LiveDocument]:
        """Apply the next entry, and write nothing. awaited: whether a client waits. Returns the documents that changed."""
        self.index += 1
        payload = encode_entry(Entry(semantics, self.now_ms, seed, list(commands)))
        origins = [(STREAM, number) for number in range(len(commands))] if awaited else None
        return self.applier.apply(LogIndex(self.index), payload, origins, turn, float(self.now_ms))

    def apply(self, *commands: LogCommand, seed: bytes = bytes(32)) -> list[Reply]:
        """Commit one entry, write its effects and serve its viewers. Returns the replies."""
        turn = ReadyBuilder()
        for live in self.commit(commands, turn, seed=seed):
            self.fanout.note_change(live)
        self.fanout.flush(turn)
        self.write(turn)
        return turn.replies.get(STREAM, [])

    def replay(self, *commands: LogCommand, seed: bytes = bytes(32)) -> None:
        """Apply an entry that no client waits for, as after a restart."""
        turn = ReadyBuilder()
        self.commit(commands, turn, seed=seed, awaited=False)
        self.engine.write(turn.batch)

    def write(self, turn: ReadyBuilder) -> None:
        self.deltas = turn.deltas.get(STREAM, [])
        self.engine.write(turn.batch)

    deltas: list[Delta]

    def save_all(self) -> None:
        batch = Batch()
        self.cache.save_all(batch)
        self.engine.write(batch)

    def housekeep(self, now_ms: float, pinned: set[tuple[str, str]] | None = None) -> None:
        batch = Batch()
        housekeep(self.cache, now_ms, LogIndex(self.index), batch, pinned or set(), LogIndex(0), lambda: False)
        evict(self.cache, batch, pinned or set(), lambda: False)
        self.engine.write(batch)

    def live(self, key: str) -> LiveDocument:
        return self.cache.get("tally", key)

    def make_entries(self, *operations: Operation) -> tuple[list[Reply], list[list[LogCommand]]]:
        """Refusals, and the commands of each entry."""
        turn = ReadyBuilder()
        made = self.batcher.make_entries([(STREAM, list(operations))], self.now_ms, turn, self.batcher.upgrade_jobs())
        answers = [self.batcher.refusal_of(operation) for _, operation in made.refused]
        replies = turn.replies.get(STREAM, []) + [reply for reply in answers if reply]
        return replies, [commands for _, _, commands in made.entries]

    def read(self, operation: Operation) -> Reply:
        turn = ReadyBuilder()
        self.reader.run(STREAM, operation, turn, float(self.now_ms), UnansweredReads())
        self.deltas = turn.deltas.get(STREAM, [])
        return turn.replies[STREAM][0]

    def operation(self, kind: Kind, key: str, channel: str = "", payload: bytes = b"{}", **more: object) -> Operation:
        return Operation(1, kind, "tally", key, "alice@acme", channel, payload, **more)  # type: ignore[arg-type]


def with_tally(**options: Any) -> Parts:
    """Parts whose first entry has created the tally `a`."""
    parts = Parts(**options)
    parts.apply(parts.create("a"))
    return parts


def deployed(parts: Parts, bundle: bytes) -> None:
    """Deploy other code."""
    parts.store_code(bundle)
    timeline = (Deployment(TALLY, 1, "operator@moot", 0), Deployment(bundle_hash(bundle), 2, "operator@moot", 0))
    parts.metadata.absorb(ClusterMetadata(2, None, (Space("tally", bundle_hash(bundle), 2, "operator@moot", 0, timeline),)))
