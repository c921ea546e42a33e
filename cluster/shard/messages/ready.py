"""`ReadyBuilder`, which collects the output of one turn for all shards of a node, and the messages that replicas exchange.

Everything here is plain data, and creating it has no side effects. After the turn, the node performs one write and one fsync
for all shards, including votes. It sends one frame per peer and connection, and one list of deltas and replies per client
stream.
"""

from __future__ import annotations

from msgspec import Struct, field, structs

from cluster.foundation.session.operations import Delta, Operation, Reply
from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.raft.messages import Message
from cluster.shard.archive_progress import ArchiveProgress
from cluster.shard.map.map import Shard
from cluster.shard.messages.copies import CopyQuery, CopyReply, RetiredHistoryChunk, RetiredHistoryPull
from cluster.shard.messages.divergence import AppliedItem, DivergenceItem, HealedItem
from cluster.shard.messages.files import FileItem, PartReply
from cluster.shard.messages.halts import AbortQuery, AbortReply, HaltQuery, HaltReply
from cluster.shard.messages.leases import LeaseItem
from cluster.shard.messages.pieces import FlowControlItem
from cluster.shard.messages.placement import PlacementItem
from cluster.shard.storage.engine import Batch

StreamKey = tuple[NodeId, int]
"""The ID of a client stream: the node whose gateway holds it, and its positive number on that node.

A node's watch groups (`cluster.shard.reads.viewers`) use one additional stream per shard. See `group_stream_of`.
"""


def group_stream_of(shard: int) -> int:
    """Return the negative stream number on which a shard's leader addresses a node's watch groups.

    The function is its own inverse, so it also maps such a stream number to its shard.
    """
    return -shard


NOBODY: StreamKey = (NodeId(""), 0)
"""The stream for replies to a leader's own commands. They are dropped at the end of the turn."""

ITSELF: StreamKey = (NodeId(""), 1)
"""The stream for a leader's queries to its own shard. It consumes the replies in the turn that produces them."""


class RaftItem(Struct, frozen=True, array_like=True, tag=1):
    """A Raft message, addressed to one replica of one shard."""

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    message: Message


class LogShortItem(Struct, frozen=True, array_like=True, tag=12):
    """A leader's notice that a follower's log is missing an entry that the follower acknowledged in this term.

    entry_term: the term of the acknowledged entry, or 0 if it is unknown.
    """

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    term: Term
    acknowledged: LogIndex
    entry_term: Term = Term(0)


class AbsentItem(Struct, frozen=True, array_like=True, tag=13):
    """A node's notice that it received a message for a replica that it has never hosted.

    The shard's leader may respond by inviting the node to create the replica.
    """

    shard: ShardId
    replica: ReplicaId


class InviteItem(Struct, frozen=True, array_like=True, tag=14):
    """A leader's request that a node create the replica that the committed configuration assigns to that node.

    shard: the shard's description, without its list of replicas.
    term: the leader's term.
    """

    shard: Shard
    replica: ReplicaId
    term: Term


class RemovedItem(Struct, frozen=True, array_like=True, tag=15):
    """A notice to a node that its replica was removed from the shard.

    A committed configuration proves the removal, so the notice is valid however late it arrives.

    index: the log index of that configuration.
    term: the sender's term. The leader that removed the replica had this term or an earlier one.
    leader: the node of the shard's leader, or empty if the sender does not know it.
    """

    shard: ShardId
    replica: ReplicaId
    index: LogIndex
    term: Term
    leader: NodeId


class InquiryItem(Struct, frozen=True, array_like=True, tag=16):
    """A query in which a replica that the shard map does not list asks whether it was removed from its shard.

    If it was, the response is a `RemovedItem`.
    """

    shard: ShardId
    replica: ReplicaId


class LossItem(Struct, frozen=True, array_like=True, tag=22):
    """A node's report of the replicas that it has lost. The node repeats the report until the replicas are replaced.

    lost: the shard and replica ID of each.
    blank: whether the whole store was lost, so that the node does not know which other replicas it had.
    holds: if `blank` is set, all replicas that the node has now.
    """

    lost: list[tuple[ShardId, ReplicaId]]
    blank: bool
    holds: list[tuple[ShardId, ReplicaId]]


class LostItem(Struct, frozen=True, array_like=True, tag=23):
    """A leader's notice to a node that has lost its store, identifying a replica that the node used to host.

    shard: the shard's description, without its list of replicas.
    term: the leader's term.
    over: whether the replica will not be replaced.
    """

    shard: Shard
    replica: ReplicaId
    term: Term
    over: bool


class ForwardItem(Struct, frozen=True, array_like=True, tag=2):
    """The operations of one client stream for one shard, forwarded from the gateway's node to the shard's leader.

    traces: the trace context of each traced operation, by operation ID.
    """

    shard: ShardId
    stream: int
    operations: list[Operation]
    traces: list[tuple[int, bytes]] = []


class AnswerItem(Struct, frozen=True, array_like=True, tag=3):
    """The deltas and replies that a leader's node returns for one client stream. The deltas are delivered first."""

    stream: int
    deltas: list[Delta]
    replies: list[Reply]


class GrantItem(Struct, frozen=True, array_like=True, tag=4):
    """Additional flow control credit for a watch on a remote client stream."""

    shard: ShardId
    stream: int
    watch: int
    credit_bytes: int


class CloseItem(Struct, frozen=True, array_like=True, tag=5):
    """A gateway's notice that a client stream has ended, so that its watches must be closed."""

    stream: int


class ResetItem(Struct, frozen=True, array_like=True, tag=11):
    """A notice that earlier responses to the receiver's client streams may have been lost.

    It is the first message on a new connection and after any message loss.
    """


class PaddingItem(Struct, frozen=True, array_like=True, tag=99):
    """Data that tests whether a path carries large packets. The receiver ignores it, but counts it in its receipts."""

    padding: bytes


class CompileRequest(Struct, frozen=True, array_like=True, tag=24):
    """A leader's query whether the receiver has compiled a bundle. If it has, the response is a `CompiledItem`."""

    code_hash: bytes


class CompiledItem(Struct, frozen=True, array_like=True, tag=25):
    """A node's notice that it has compiled a bundle.

    engine: the engine that runs the code on that node. See `cluster.documents.runtime.Program`.
    """

    code_hash: bytes
    engine: str = ""


class ReachRequest(Struct, frozen=True, array_like=True, tag=50):
    """A query that asks a peer which of these shards' leaders it can reach."""

    shards: list[ShardId]


class ReachReply(Struct, frozen=True, array_like=True, tag=51):
    """A node's response to a `ReachRequest`, which lists the shard leaders that it can reach.

    led: each queried shard whose leader is the sender or is reachable from the sender, with the leader's term and node.
    unheard: the number of nodes in the cluster that the sender cannot reach.
    """

    led: list[tuple[ShardId, Term, NodeId]]
    unheard: int


class ArchivedItem(Struct, frozen=True, array_like=True, tag=52):
    """A leader's report of its shards' archiving progress, which lets the followers truncate their logs up to that point.

    With no shards, the message only identifies the sender's archive.

    archive: the ID of the sender's archive. Empty while it is unknown.
    """

    shards: list[tuple[ShardId, ArchiveProgress]]
    archive: bytes = b""


class BundleRequest(Struct, frozen=True, array_like=True, tag=6):
    """A request to a peer for a bundle, by content hash."""

    code_hash: bytes


class BundleReply(Struct, frozen=True, array_like=True, tag=7):
    """A requested bundle, which is empty if the sender does not have it. The receiver verifies the hash."""

    code_hash: bytes
    bundle: bytes


class MetadataRequest(Struct, frozen=True, array_like=True, tag=40):
    """A request for a peer's copy of the cluster metadata, provided that the copy is newer than `version`."""

    version: int


class MetadataReply(Struct, frozen=True, array_like=True, tag=41):
    """The sender's complete copy of the cluster metadata, encoded."""

    metadata: bytes


class SnapshotRequest(Struct, frozen=True, array_like=True, tag=8):
    """A damaged replica's request to its leader for a snapshot."""

    shard: ShardId
    sender: ReplicaId


class SnapshotOpening(Struct, frozen=True, array_like=True, tag=9):
    """A leader's offer of a snapshot, which starts a transfer. See `cluster.node.core.snapshot.transfers`.

    transfer: the sender's ID for this transfer.
    point: the sender's checkpoints include all entries up to this index.
    floor: the sender's log starts after this index.
    """

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    term: Term
    transfer: int
    point: LogIndex
    floor: LogIndex


class SnapshotPull(Struct, frozen=True, array_like=True, tag=10):
    """A receiver's request for the next chunk of a snapshot.

    point: the receiver will replay the log after this index, so the sender must retain those entries. It is at most
    `SnapshotOpening.point`.
    after: the receiver has durably stored all checkpoints up to this name.
    """

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    transfer: int
    point: LogIndex
    after: bytes


class SnapshotChunk(Struct, frozen=True, array_like=True, tag=19):
    """One chunk of a snapshot: the checkpoints that follow the name `after`, in name order.

    through: no checkpoint includes a later entry than this.
    records: pairs of stored name and encoded checkpoint.
    end: in the last chunk, an encoded `SnapshotEnd`, which makes the receiver switch to the snapshot. Empty in other chunks.
    interval_end: the end of the hash range of the sender's shard. Documents beyond it are omitted.
    doubted: whether some checkpoints may have diverged.
    """

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    term: Term
    transfer: int
    after: bytes
    through: LogIndex
    records: list[tuple[bytes, bytes]]
    end: bytes
    interval_end: int = 0
    doubted: bool = False


class SnapshotClose(Struct, frozen=True, array_like=True, tag=20):
    """A notice from either side that a snapshot transfer has ended.

    done: whether the receiver needs nothing more. Otherwise the transfer is resumed later.
    """

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    transfer: int
    done: bool


class HistoryPull(Struct, frozen=True, array_like=True, tag=18):
    """A replica's request for the document history rows from the log entries in (first, last].

    The response starts after the row whose stored name is `after`.

    partial: whether a receiver that is missing some of these rows should send the others instead of refusing.
    documents: the checkpoint names of the next documents that have such rows, or None if the sender does not know them.
    """

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    first: LogIndex
    last: LogIndex
    after: bytes
    partial: bool = False
    documents: list[bytes] | None = None


class HistoryChunk(Struct, frozen=True, array_like=True, tag=21):
    """One chunk of requested history: the rows that follow the name `after`.

    rows: pairs of stored name and history row.
    through: the last name that the sender has read.
    ended: whether no rows follow.
    refused: whether the sender is missing this history too, so that the receiver must ask another replica.
    last: copied from the request.
    end: the end of the hash range of the sender's shard, or 0 in a refusal or an interim response.
    later: whether the sender will have rows to send later. If `refused` is also set, the sender is still receiving or handing
    over history after a split. If `refused` is not set, the sender's rate limit is delaying the rows, and this chunk is only an
    interim response.
    gap: the bounds of the history that the sender is missing, or zeros if it only has corrupt rows. It is set on the rows for a
    partial request, and on a refusal if the sender would serve such a request.
    """

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    after: bytes
    rows: list[tuple[bytes, bytes]]
    through: bytes
    ended: bool
    refused: bool
    last: LogIndex = LogIndex(0)
    end: int = 0
    later: bool = False
    gap: tuple[int, int] | None = None


MemberItem = AbsentItem | InviteItem | RemovedItem | InquiryItem | LossItem | LostItem | CopyQuery | CopyReply
PullItem = SnapshotPull | HistoryPull
"""A pull acknowledges the preceding chunk, so it is sent after the fsync, like Raft's acknowledgments."""
TransferItem = SnapshotRequest | SnapshotOpening | SnapshotChunk | SnapshotClose | HistoryChunk
StreamItem = ForwardItem | AnswerItem | GrantItem | CloseItem | ResetItem
CodeItem = CompileRequest | CompiledItem
ReachItem = ReachRequest | ReachReply
HaltItem = HaltQuery | HaltReply | AbortQuery | AbortReply
NodeItem = CodeItem | PlacementItem | ReachItem | ArchivedItem | FileItem | HaltItem | LeaseItem | FlowControlItem
RaftLaneItem = (
    RaftItem | AppliedItem | HealedItem | LogShortItem | StreamItem | MemberItem | PullItem | NodeItem | RetiredHistoryPull
)
BulkLaneItem = (
    BundleRequest
    | BundleReply
    | MetadataRequest
    | MetadataReply
    | TransferItem
    | DivergenceItem
    | PartReply
    | RetiredHistoryChunk
    | PaddingItem
)


class ReadyBuilder(Struct):
    """Collects the writes, messages and client responses that all shards of a node produce in one turn.

    batch: the writes, which are applied atomically.
    persisted: the (shard, term, sequence) of each Raft state that becomes durable with the batch.
    raft_now: the messages that may be sent before the fsync, by node.
    raft_after_sync: by node, the messages that must wait for the fsync. They are sent once this batch is durable, along with
    all earlier writes that requested a sync.
    bulk: the messages for the bulk connection, by node.
    replies, deltas: by client stream. A stream's deltas are delivered before its replies, so a client never receives the
    response to a command before the delta that includes the command.
    earlier: deltas that are sent before `deltas`, in this order.
    round_needed: whether to start a heartbeat round immediately, because a read is waiting for it.
    files_kept: the uploaded files that become durable on this node once all writes so far are durable.
    sync_needed: whether to sync all writes so far, even if this batch is empty or nothing is waiting for it.
    complete: the number of operations in `batch` to keep if the replica that is being processed raises an exception
    (`cluster.node.core.replicas.failures`).
    logged_bytes: the size of the entries that were appended or applied, in this turn or earlier ones, since
    `cluster.node.core.retention.log_budget` last reset it.
    woken: the replicas that have left quiescence. The node core empties this list before it takes the output.
    """

    batch: Batch = field(default_factory=Batch)
    persisted: list[tuple[ShardId, Term, int]] = []
    raft_now: dict[NodeId, list[RaftLaneItem]] = {}
    raft_after_sync: dict[NodeId, list[RaftLaneItem]] = {}
    bulk: dict[NodeId, list[BulkLaneItem]] = {}
    replies: dict[StreamKey, list[Reply]] = {}
    deltas: dict[StreamKey, list[Delta]] = {}
    earlier: list[dict[StreamKey, list[Delta]]] = []
    round_needed: bool = False
    files_kept: list[str] = []
    sync_needed: bool = False
    complete: int = 0
    logged_bytes: int = 0
    woken: list[ShardId] = []

    def take(self) -> ReadyBuilder:
        """Return the collected output and reset this builder, so that existing references to it remain usable."""
        taken = structs.replace(self)
        self.batch = Batch()
        self.persisted = []
        self.raft_now = {}
        self.raft_after_sync = {}
        self.bulk = {}
        self.replies = {}
        self.deltas = {}
        self.earlier = []
        self.round_needed = False
        self.files_kept = []
        self.sync_needed = False
        return taken

    @property
    def empty(self) -> bool:
        return not (
            self.batch.operations
            or self.persisted
            or self.raft_now
            or self.raft_after_sync
            or self.bulk
            or self.replies
            or self.deltas
            or self.earlier
            or self.round_needed
            or self.files_kept
        )

    def reply(self, stream: StreamKey, reply: Reply) -> None:
        replies = self.replies.get(stream)
        if replies is None:
            self.replies[stream] = [reply]
        else:
            replies.append(reply)

    def delta(self, stream: StreamKey, delta: Delta) -> None:
        self.deltas.setdefault(stream, []).append(delta)

    def group_delta(self, stream: StreamKey, delta: Delta) -> None:
        """Add a delta for a whole watch group. It stays ordered with the deltas for individual viewers, which join and leave
        groups.
        """
        if self.deltas:
            self.earlier.append(self.deltas)
            self.deltas = {}
        self.earlier.append({stream: [delta]})

    def send_now(self, node: NodeId, item: RaftLaneItem) -> None:
        self.raft_now.setdefault(node, []).append(item)

    def send_after_sync(self, node: NodeId, item: RaftLaneItem) -> None:
        self.raft_after_sync.setdefault(node, []).append(item)

    def send_when_durable(self, node: NodeId, item: RaftLaneItem) -> None:
        """Send a message that depends on unsynced writes of earlier turns. This forces an fsync, so use it only for rare
        messages.
        """
        self.sync_needed = True
        self.send_after_sync(node, item)

    def send_bulk(self, node: NodeId, item: BulkLaneItem) -> None:
        self.bulk.setdefault(node, []).append(item)
