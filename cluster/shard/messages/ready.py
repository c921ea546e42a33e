"""`ReadyBuilder`: everything that one turn of a node wants done, for all its shards. And the messages that shards and replicas
exchange.

Plain data: creating it has no effect. The node then does one write and one sync for all shards, votes included. It sends one
frame per peer and lane, and one list of deltas and replies per client stream.
"""

from __future__ import annotations

from msgspec import Struct, field, structs

from cluster.ids import LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.raft.messages import Message
from cluster.session.operations import Delta, Operation, Reply
from cluster.shard.archived import Archived
from cluster.shard.messages.divergence import AppliedItem, DivergenceItem, HealedItem
from cluster.shard.messages.files import FileItem, PartReply
from cluster.shard.messages.halts import AbortQuery, AbortReply, HaltQuery, HaltReply
from cluster.shard.messages.placement import PlacementItem
from cluster.shardmap.map import Shard
from cluster.storage.engine import Batch

StreamKey = tuple[NodeId, int]
"""A client stream: the node whose gateway holds it, and its number there, which is above 0.

The crowds of a node (`cluster.shard.reads.viewers`) are watches of a stream for each shard: see `crowds_of`.
"""


def crowds_of(shard: int) -> int:
    """The number of the stream in which a shard's leader addresses the crowds of a node. The same gives the shard of such a
    stream, whose number is below 0.
    """
    return -shard


NOBODY: StreamKey = (NodeId(""), 0)
"""The stream for replies to commands that a leader made itself. They are dropped when the turn ends."""

ITSELF: StreamKey = (NodeId(""), 1)
"""The stream for what a leader asks of itself. It takes the replies in the turn in which they are made."""


class RaftItem(Struct, frozen=True, array_like=True, tag=1):
    """A Raft message for one replica."""

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    message: Message


class LogShortItem(Struct, frozen=True, array_like=True, tag=12):
    """A leader tells a replica what it acknowledged in this term, because its log does not have that now.

    entry_term: of the acknowledged entry; 0 if that is unknown.
    """

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    term: Term
    acknowledged: LogIndex
    entry_term: Term = Term(0)


class AbsentItem(Struct, frozen=True, array_like=True, tag=13):
    """A node got a message for a replica that it never had. The shard's leader may invite it to create the replica."""

    shard: ShardId
    replica: ReplicaId


class InviteItem(Struct, frozen=True, array_like=True, tag=14):
    """The leader of `term` invites a node to create the replica that the committed configuration places there. The replicas in
    `shard` are left out.
    """

    shard: Shard
    replica: ReplicaId
    term: Term


class RemovedItem(Struct, frozen=True, array_like=True, tag=15):
    """Tells a node that its `replica` was removed from the shard. A committed configuration proves it, so it stays true.

    index: entry of that configuration. term: of the sender; the leader that removed the replica had this term or an earlier
    one. leader: node of the shard's leader, if the sender knows it; else empty.
    """

    shard: ShardId
    replica: ReplicaId
    index: LogIndex
    term: Term
    leader: NodeId


class InquiryItem(Struct, frozen=True, array_like=True, tag=16):
    """A replica that the shard map does not name asks whether it was removed. If it was, the answer is a RemovedItem."""

    shard: ShardId
    replica: ReplicaId


class LossItem(Struct, frozen=True, array_like=True, tag=22):
    """A node tells which replicas it lost. It repeats this until they are replaced.

    lost: shard and replica of each. blank: the whole store was lost, so the node does not know which other replicas it had.
    Then `holds` lists all replicas that it has now.
    """

    lost: list[tuple[ShardId, ReplicaId]]
    blank: bool
    holds: list[tuple[ShardId, ReplicaId]]


class LostItem(Struct, frozen=True, array_like=True, tag=23):
    """A leader tells a blank node that it had `replica` of this shard. over: the replica will not be replaced.

    The replicas in `shard` are left out. term: of the leader.
    """

    shard: Shard
    replica: ReplicaId
    term: Term
    over: bool


class ForwardItem(Struct, frozen=True, array_like=True, tag=2):
    """Operations of one client stream for one shard, sent by the gateway's node to the shard's leader. traces: of those that
    belong to some, by their ids.
    """

    shard: ShardId
    stream: int
    operations: list[Operation]
    traces: list[tuple[int, bytes]] = []


class AnswerItem(Struct, frozen=True, array_like=True, tag=3):
    """What the leader's node sends back for one client stream. The deltas are delivered first (see `ReadyBuilder`)."""

    stream: int
    deltas: list[Delta]
    replies: list[Reply]


class GrantItem(Struct, frozen=True, array_like=True, tag=4):
    """More credit for a watch of a remote client stream."""

    shard: ShardId
    stream: int
    watch: int
    credit_bytes: int


class CloseItem(Struct, frozen=True, array_like=True, tag=5):
    """A client stream ended at its gateway. Its watches must be closed."""

    stream: int


class ResetItem(Struct, frozen=True, array_like=True, tag=11):
    """The first item after a loss, and on a new connection. Earlier answers to the receiver's streams may be lost."""


class CompileRequest(Struct, frozen=True, array_like=True, tag=24):
    """A shard's leader asks whether the receiver has compiled this code. If it has, the answer is a CompiledItem."""

    code_hash: bytes


class CompiledItem(Struct, frozen=True, array_like=True, tag=25):
    """The sender has compiled this code. engine: what runs it there, see documents.runtime.Program."""

    code_hash: bytes
    engine: str = ""


class ReachRequest(Struct, frozen=True, array_like=True, tag=50):
    """Asks which of these shards' leaders the receiver hears."""

    shards: list[ShardId]


class ReachReply(Struct, frozen=True, array_like=True, tag=51):
    """led: of the shards that were asked about, those whose leader the sender hears, or is itself; with term and node of the
    leader. unheard: how many nodes of the cluster the sender does not hear.
    """

    led: list[tuple[ShardId, Term, NodeId]]
    unheard: int


class ArchivedItem(Struct, frozen=True, array_like=True, tag=52):
    """The sender leads these shards and tells what the archive has of them, so that their logs may be cut there. Without any
    it only says which archive it has.

    archive: the id of the sender's archive; empty while that is unknown, and from releases before 0.4.
    """

    shards: list[tuple[ShardId, Archived]]
    archive: bytes = b""


class BundleRequest(Struct, frozen=True, array_like=True, tag=6):
    """Asks a peer for a bundle by content hash."""

    code_hash: bytes


class BundleReply(Struct, frozen=True, array_like=True, tag=7):
    """A bundle; empty if the sender does not have it. The receiver checks the hash."""

    code_hash: bytes
    bundle: bytes


class MetadataRequest(Struct, frozen=True, array_like=True, tag=40):
    """Asks a peer for all decisions of the system shard, if it has a newer version than this."""

    version: int


class MetadataReply(Struct, frozen=True, array_like=True, tag=41):
    """All decisions of the system shard that the sender knows."""

    metadata: bytes


class SnapshotRequest(Struct, frozen=True, array_like=True, tag=8):
    """A replica whose state is damaged asks its leader for a snapshot."""

    shard: ShardId
    sender: ReplicaId


class SnapshotOpening(Struct, frozen=True, array_like=True, tag=9):
    """A leader offers a snapshot. See `cluster.core.snapshot.transfers`.

    transfer: number of this transfer at the sender. point: the sender's records contain all entries up to here. floor: the
    sender's log begins after this entry.
    """

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    term: Term
    transfer: int
    point: LogIndex
    floor: LogIndex


class SnapshotPull(Struct, frozen=True, array_like=True, tag=10):
    """The receiver has stored everything up to the name `after` durably, and asks for what follows. point: it will replay the
    log after this entry, so the sender must keep its log from there. It is at most the opening's point.
    """

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    transfer: int
    point: LogIndex
    after: bytes


class SnapshotChunk(Struct, frozen=True, array_like=True, tag=19):
    """Records after the name `after`, in the order of their names.

    records: (stored name, record body). through: no record contains a later entry than this. end: if there are no more records,
    an encoded SnapshotEnd, and the receiver switches to the snapshot; else empty. interval_end: where the interval of the
    sender's shard ends. Documents from there on are left out. Releases before 0.3 do not say it, so it is 0. doubted:
    as in SnapshotEnd, which is the only place where those releases say it.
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
    """Either side ends a transfer. done: the receiver needs nothing more. Otherwise the transfer is resumed later."""

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    transfer: int
    done: bool


class HistoryPull(Struct, frozen=True, array_like=True, tag=18):
    """A replica lacks history of the entries first < index <= last, and asks for the rows after the name `after`."""

    shard: ShardId
    sender: ReplicaId
    receiver: ReplicaId
    first: LogIndex
    last: LogIndex
    after: bytes


class HistoryChunk(Struct, frozen=True, array_like=True, tag=21):
    """History that was asked for, after the name `after`.

    rows: (stored name, history row). through: the last name that the sender has read. ended: nothing follows it. refused: the
    sender lacks this history too; the receiver must ask another replica. last: as in the request. end: where the interval of
    the sender's shard ends. 0.1.0 says neither of these two, so they are 0.

    later: the sender will have something to give. With `refused`, it still gets or hands over the history of a split.
    Without, this is no answer yet: the request waits for the sender's rate limit.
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


MemberItem = AbsentItem | InviteItem | RemovedItem | InquiryItem | LossItem | LostItem
PullItem = SnapshotPull | HistoryPull
"""A pull acknowledges what came before. So it is sent after the sync, like Raft's acknowledgements."""
TransferItem = SnapshotRequest | SnapshotOpening | SnapshotChunk | SnapshotClose | HistoryChunk
StreamItem = ForwardItem | AnswerItem | GrantItem | CloseItem | ResetItem
CodeItem = CompileRequest | CompiledItem
ReachItem = ReachRequest | ReachReply
HaltItem = HaltQuery | HaltReply | AbortQuery | AbortReply
NodeItem = CodeItem | PlacementItem | ReachItem | ArchivedItem | FileItem | HaltItem
RaftLaneItem = RaftItem | AppliedItem | HealedItem | LogShortItem | StreamItem | MemberItem | PullItem | NodeItem
BulkLaneItem = BundleRequest | BundleReply | MetadataRequest | MetadataReply | TransferItem | DivergenceItem | PartReply


class ReadyBuilder(Struct):
    """Everything that one turn wants done.

    batch: one atomic write. persisted: (shard, term, sequence) of each Raft state that becomes durable with it.
    raft_now: messages that may be sent before the sync. raft_after_sync: messages that may be sent only when this batch, and
        all that a sync was asked for, are durable. Both are per node, like `bulk`.
    replies, deltas: per client stream. A stream's deltas are delivered before its replies, so a delta that contains position p
        never comes after the answer at p. earlier: deltas that leave before `deltas`, in this order.
    round_needed: start a round of heartbeats at once, because a read waits for it.
    files_kept: uploads whose bytes are durable on this node with everything that was written so far.
    sync_needed: make everything durable that was written so far, also if this batch is empty or nothing waits for it.
    complete: how many operations of the batch stay if the replica that runs now raises (`cluster.core.replicas.failures`).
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

    def take(self) -> ReadyBuilder:
        """Take everything out of this turn. It is empty afterwards, and can be used again by all who hold it."""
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

    def crowd_delta(self, stream: StreamKey, delta: Delta) -> None:
        """A delta for all viewers in a crowd. It stays in order with those for single viewers, who join it and leave it."""
        if self.deltas:
            self.earlier.append(self.deltas)
            self.deltas = {}
        self.earlier.append({stream: [delta]})

    def send_now(self, node: NodeId, item: RaftLaneItem) -> None:
        self.raft_now.setdefault(node, []).append(item)

    def send_after_sync(self, node: NodeId, item: RaftLaneItem) -> None:
        self.raft_after_sync.setdefault(node, []).append(item)

    def send_when_durable(self, node: NodeId, item: RaftLaneItem) -> None:
        """For rare items that rest on writes of earlier turns for which nobody has asked for a sync. Each turn costs one."""
        self.sync_needed = True
        self.send_after_sync(node, item)

    def send_bulk(self, node: NodeId, item: BulkLaneItem) -> None:
        self.bulk.setdefault(node, []).append(item)
