"""Decodes frames from the Raft and bulk connections, and dispatches each item to its handler.

The dispatch table in `Inbox` has one row per item type. To add a type, add a row, and add its struct to `RaftLaneItem` or
`BulkLaneItem`.

Peers run the same code, but their frames are not trusted. An invalid item (malformed, for a document of another shard, or with
a number out of range) is counted or rejected, and never stops the node. The row's `Scope` determines the effect of an
unexpected exception.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence, Set
from enum import Enum, auto
from typing import Any, Final, NamedTuple, get_args

from msgspec.structs import astuple

from cluster.documents.state.values.blob import BLOB_BYTES_MAX, FILE_BYTES_MAX, is_blob_hash
from cluster.errors import BudgetExceeded, ClusterError, InvalidRequest, RejectedError, StaleRoute
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import SHARD_ID_MAX, SYSTEM_SHARD, NodeId, ShardId, check_key, check_space, is_router
from cluster.node.core.archiving.archiver import Archiver
from cluster.node.core.clients.control import ControlCalls
from cluster.node.core.clients.routes import Routes
from cluster.node.core.clients.streams import Streams
from cluster.node.core.context import CoreContext
from cluster.node.core.deploy.bundles import BundleFetch
from cluster.node.core.deploy.compilations import CompilationExchange
from cluster.node.core.deploy.metadata import MetadataSync
from cluster.node.core.divergence.detector import DivergenceDetector
from cluster.node.core.files.task import FilesTask
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.reassembly import Reassembly
from cluster.node.core.peers.send_queues import SendQueues
from cluster.node.core.placement.agent import PlacementAgent
from cluster.node.core.replicas.aborts import Aborts
from cluster.node.core.replicas.halts import Halts
from cluster.node.core.replicas.lifecycle import ReplicaLifecycle
from cluster.node.core.replicas.lost_logs import LostLogs
from cluster.node.core.replicas.quorum_recovery import QuorumRecovery
from cluster.node.core.replicas.witnesses import Witnesses
from cluster.node.core.routers import ROUTER_ITEMS, check_routed
from cluster.node.core.snapshot.retired_history import RetiredHistory
from cluster.node.core.snapshot.transfers import NUMBER_MAX, Transfers
from cluster.raft.configuration import without_configurations
from cluster.raft.messages import AppendEntries, AppendEntriesReply, SnapshotOffer
from cluster.router.routing import RoutingTable
from cluster.shard.accounting.traces import Traces
from cluster.shard.apply.aborts import TEXT_CHARACTERS_MAX
from cluster.shard.divergence import DOCUMENTS_COMPARED_MAX
from cluster.shard.files.state import Files
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.messages.copies import CopyQuery, CopyReply, RetiredHistoryChunk, RetiredHistoryPull
from cluster.shard.messages.divergence import (
    AppliedItem,
    CompareRequest,
    DivergenceItem,
    EvidenceRequest,
    HealedItem,
    VerdictItem,
)
from cluster.shard.messages.files import (
    FileArchived,
    FilesQuery,
    FilesReply,
    HoldOverdue,
    HoldQuery,
    HoldReply,
    HoldRequest,
    PartReply,
    PartRequest,
)
from cluster.shard.messages.halts import AbortQuery, AbortReply, HaltQuery, HaltReply
from cluster.shard.messages.leases import LeaseReply, LeaseRequest
from cluster.shard.messages.pieces import FlowControlItem, MarkItem, MarkReply, PieceItem
from cluster.shard.messages.placement import OrderItem, ReportItem
from cluster.shard.messages.ready import (
    AbsentItem,
    AnswerItem,
    ArchivedItem,
    BundleReply,
    BundleRequest,
    CloseItem,
    CompiledItem,
    CompileRequest,
    ForwardItem,
    GrantItem,
    InquiryItem,
    InviteItem,
    LogShortItem,
    LossItem,
    LostItem,
    MetadataReply,
    MetadataRequest,
    PaddingItem,
    PullItem,
    RaftItem,
    ReachReply,
    ReachRequest,
    RemovedItem,
    ResetItem,
    SnapshotClose,
    TransferItem,
)
from cluster.shard.refusals import silent_gateway
from cluster.shard.removal import removal_of
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.files import part_count
from cluster.shard.storage.keys import EPOCH_MAX

_KINDS = frozenset(Kind)


_USUAL: Final = frozenset(
    (RaftItem, AppliedItem, ForwardItem, AnswerItem, LeaseRequest, LeaseReply, *get_args(FlowControlItem))
)
"""Item types that affect only replicas, links and client streams, and so do not wake background tasks."""


class Scope(Enum):
    """The part of a node's state that handling a peer's message may modify, and that an exception may leave inconsistent."""

    REPLICA = auto()
    """The local replica of the item's shard. An exception halts the replica."""
    PEER = auto()
    """Only the traffic in flight with the sender. An exception resets the connection."""
    NODE = auto()
    """State that all shards share. An exception stops the node."""


REPLICA, PEER, NODE = Scope


class DispatchEntry(NamedTuple):
    """An entry in the dispatch table, which defines how peer messages (items) of one type are validated and handled.

    identified: whether items are ignored until the sender's identity is verified (see `cluster.node.core.heartbeats`).
        Otherwise, a
    node whose disk was wiped could send messages in the name of its former replicas.
    check: runs before `handle`, and raises InvalidRequest for values out of range. None if all values are harmless or if
    `handle` validates the item.
    """

    handle: Callable[[NodeId, Any, float], None]
    scope: Scope
    identified: bool
    check: Callable[[Any], None] | None = None


class Inbox:
    """The dispatcher for frames that peers send on the Raft and bulk connections.

    identified: the peers whose identity has been verified.
    routers: the routers to which frames can be sent.
    fail_peer: resets a connection to a peer after an unexpected exception.
    """

    def __init__(
        self,
        context: CoreContext,
        traces: Traces,
        file_index: Files,
        *,
        identified: Set[NodeId],
        routers: Set[NodeId],
        routes: Routes,
        streams: Streams,
        control: ControlCalls,
        lifecycle: ReplicaLifecycle,
        lost_logs: LostLogs,
        recovery: QuorumRecovery,
        witnesses: Witnesses,
        retired_history: RetiredHistory,
        halts: Halts,
        aborts: Aborts,
        transfers: Transfers,
        divergences: DivergenceDetector,
        placement: PlacementAgent,
        metadata_sync: MetadataSync,
        bundles: BundleFetch,
        compilations: CompilationExchange,
        archiver: Archiver | None,
        files: FilesTask,
        queues: SendQueues,
        reassembly: Reassembly,
        fail_peer: Callable[[NodeId, Lane, Exception, float], None],
    ) -> None:
        self.entries_bytes = 0
        """The remaining budget of bytes for essential entries while the disk is full. The node core's driver sets it."""
        self.rows: Mapping[type, DispatchEntry] = {
            **self._consensus_rows(lost_logs, halts, aborts),
            **self._placement_rows(lifecycle, lost_logs, witnesses, retired_history, placement),
            **self._file_rows(files),
            **self._gateway_rows(streams, routes),
            **self._metadata_rows(metadata_sync, compilations),
            **self._link_rows(queues, reassembly),
        }
        self._context = context
        self._traces = traces
        self._file_index = file_index
        self._identified = identified
        self._routers = routers
        self._routes = routes
        self._streams = streams
        self._control = control
        self._lifecycle = lifecycle
        self._recovery = recovery
        self._transfers = transfers
        self._divergences = divergences
        self._bundles = bundles
        self._compilations = compilations
        self._archiver = archiver
        self._reassembly = reassembly
        self._fail_peer = fail_peer

    def _consensus_rows(self, lost_logs: LostLogs, halts: Halts, aborts: Aborts) -> dict[type, DispatchEntry]:
        """The items that the replicas of a shard exchange."""
        return {
            RaftItem: DispatchEntry(self._on_message, REPLICA, identified=True, check=check_message),
            LogShortItem: DispatchEntry(lost_logs.on_log_short, REPLICA, identified=True),
            **dict.fromkeys(get_args(TransferItem | PullItem), DispatchEntry(self._on_transfer, REPLICA, identified=False)),
            **dict.fromkeys(
                (AppliedItem, HealedItem, *get_args(DivergenceItem)),
                DispatchEntry(self._on_comparison, REPLICA, identified=True),
            ),
            HaltQuery: DispatchEntry(halts.on_query, REPLICA, identified=True, check=check_halt),
            AbortQuery: DispatchEntry(aborts.on_query, REPLICA, identified=True, check=check_abort),
            AbortReply: DispatchEntry(aborts.on_reply, REPLICA, identified=True),
            # No check: its numbers are only compared with those of the local halt.
            HaltReply: DispatchEntry(halts.on_reply, REPLICA, identified=True),
        }

    def _placement_rows(
        self,
        lifecycle: ReplicaLifecycle,
        lost_logs: LostLogs,
        witnesses: Witnesses,
        retired_history: RetiredHistory,
        placement: PlacementAgent,
    ) -> dict[type, DispatchEntry]:
        """The items about the lifecycle and placement of replicas."""
        return {
            AbsentItem: DispatchEntry(lifecycle.on_absent, REPLICA, identified=True, check=check_replica),
            InquiryItem: DispatchEntry(lifecycle.on_inquiry, PEER, identified=True, check=check_replica),
            InviteItem: DispatchEntry(lifecycle.on_invite, NODE, identified=True, check=check_placed),
            RemovedItem: DispatchEntry(lifecycle.on_removed, NODE, identified=True, check=check_removed),
            # No check: its numbers are only compared with those of local replicas.
            LossItem: DispatchEntry(lost_logs.on_loss, NODE, identified=True),
            LostItem: DispatchEntry(lost_logs.on_lost, NODE, identified=True, check=check_placed),
            CopyQuery: DispatchEntry(witnesses.on_query, PEER, identified=True),
            CopyReply: DispatchEntry(witnesses.on_reply, PEER, identified=True),
            # No check: its numbers are only compared with those of stored rows.
            RetiredHistoryPull: DispatchEntry(retired_history.on_pull, PEER, identified=True),
            RetiredHistoryChunk: DispatchEntry(retired_history.on_chunk, REPLICA, identified=True),
            ReportItem: DispatchEntry(placement.on_item, NODE, identified=True, check=check_report),
            OrderItem: DispatchEntry(placement.on_item, NODE, identified=True, check=check_orders),
            ArchivedItem: DispatchEntry(self._on_archived, NODE, identified=True),
        }

    def _file_rows(self, files: FilesTask) -> dict[type, DispatchEntry]:
        """The items about large files."""
        return {
            HoldRequest: DispatchEntry(files.quorum.on_request, NODE, identified=True, check=check_hold),
            HoldQuery: DispatchEntry(files.quorum.on_query, NODE, identified=True),
            HoldReply: DispatchEntry(files.quorum.on_reply, NODE, identified=True, check=check_hold),
            # No check: its number is only compared with the current time.
            HoldOverdue: DispatchEntry(files.reconciler.on_overdue, NODE, identified=True),
            FilesQuery: DispatchEntry(files.catch_up.on_query, NODE, identified=True),
            FilesReply: DispatchEntry(files.catch_up.on_reply, NODE, identified=True),
            PartRequest: DispatchEntry(files.fetcher.on_request, PEER, identified=True, check=check_part),
            PartReply: DispatchEntry(files.fetcher.on_part, NODE, identified=True, check=check_part),
            FileArchived: DispatchEntry(self._on_file_archived, NODE, identified=True, check=check_file),
        }

    def _gateway_rows(self, streams: Streams, routes: Routes) -> dict[type, DispatchEntry]:
        """The items between a client's gateway and the leaders of shards."""
        return {
            ForwardItem: DispatchEntry(self._on_forwarded, PEER, identified=False),
            AnswerItem: DispatchEntry(self._on_answer, PEER, identified=False),
            GrantItem: DispatchEntry(self._on_grant, PEER, identified=False),
            CloseItem: DispatchEntry(self._on_close, PEER, identified=False),
            ResetItem: DispatchEntry(self._on_reset, NODE, identified=False),
            LeaseRequest: DispatchEntry(streams.leases.on_request, PEER, identified=True),
            # No check: its numbers can only shorten a lease, or are compared with the current time.
            LeaseReply: DispatchEntry(streams.leases.on_reply, NODE, identified=True),
            ReachRequest: DispatchEntry(routes.unreachable_leaders.on_item, PEER, identified=True),
            ReachReply: DispatchEntry(routes.unreachable_leaders.on_item, NODE, identified=True),
        }

    def _metadata_rows(self, metadata_sync: MetadataSync, compilations: CompilationExchange) -> dict[type, DispatchEntry]:
        """The items about the cluster metadata and deployed code."""
        return {
            MetadataRequest: DispatchEntry(metadata_sync.on_request, PEER, identified=False),
            MetadataReply: DispatchEntry(metadata_sync.on_reply, NODE, identified=True),
            BundleRequest: DispatchEntry(self._on_bundle_request, PEER, identified=False),
            BundleReply: DispatchEntry(self._on_bundle, NODE, identified=False),
            CompileRequest: DispatchEntry(compilations.on_request, NODE, identified=False),
            CompiledItem: DispatchEntry(compilations.on_compiled, NODE, identified=False),
        }

    def _link_rows(self, queues: SendQueues, reassembly: Reassembly) -> dict[type, DispatchEntry]:
        """The items about the link itself. The items of a reassembled frame are checked like any others."""
        return {
            PieceItem: DispatchEntry(reassembly.on_piece, PEER, identified=False),
            MarkItem: DispatchEntry(queues.on_mark, PEER, identified=False),
            MarkReply: DispatchEntry(queues.on_reply, PEER, identified=False),
            PaddingItem: DispatchEntry(self._on_padding, PEER, identified=True),
        }

    def on_frame(self, node: NodeId, lane: Lane, frame: bytes, now_ms: float) -> int:
        """Handle a RAFT or BULK frame. Returns the number of invalid items in it."""
        garbage = 0
        schedule = self._context.schedule
        turn = self._context.turn
        routed = is_router(node)
        unpack = frames.unpack_raft if lane is Lane.RAFT else frames.unpack_bulk
        for item in unpack(frame):
            if routed and type(item) not in ROUTER_ITEMS:
                garbage += 1
                continue
            handle, scope, identified, check = self.rows[type(item)]
            if type(item) not in _USUAL:
                schedule.tasks_due = True
            if identified and node not in self._identified and not routed:
                continue

            at_risk = PEER
            try:
                if check is not None:
                    check(item)
                at_risk = scope
                turn.complete = len(turn.batch.operations)
                handle(node, item, now_ms)
            except RejectedError:
                garbage += 1
            except Exception as error:
                if at_risk is NODE:
                    raise
                replica = self._replica_of(item) if at_risk is REPLICA else None
                if replica is None:
                    self._fail_peer(node, lane, error, now_ms)
                else:
                    self._context.contain(replica, error)
        return garbage

    def _replica_of(self, item: Any) -> ShardReplica | None:
        """Return the local replica to which an item with scope REPLICA refers."""
        return self._context.replicas.get(item.command.shard if isinstance(item, AbortQuery | AbortReply) else item.shard)

    def _on_message(self, node: NodeId, item: RaftItem, now_ms: float) -> None:
        context = self._context
        replica = context.replicas.get(item.shard)
        if replica is None or replica.replica != item.receiver:
            self._lifecycle.on_stray(node, item)
            return

        if not replica.members.names(item.sender, node):
            if self._recovery.is_loaded(replica) or self._recovery.withholds_vote(replica, item.message):
                return
            removal = removal_of(replica, item.sender, node)
            if removal is not None:
                context.turn.send_now(node, removal)
                return
            if not replica.members.admits(item.sender, node):
                if item.sender not in replica.raft.configuration.learners:
                    return
                replica.members.disown(item.sender)  # not known to be committed, or `removal_of` would have matched

        message = item.message
        if (
            replica.health.no_room
            and isinstance(message, AppendEntries)
            and message.runs
            and not self._has_room(replica, message)
        ):
            return  # treated as lost: the leader retransmits, and can usually commit without this replica

        if self._traces.logged and isinstance(message, AppendEntriesReply) and not message.rejected:
            self._traces.record_stored(item.shard, message.term, message.index, node)
        replica.receive(item.sender, node, message)
        if not replica.raft.may_wait(item.sender, message):
            context.schedule.ready[replica.id] = None

    def _has_room(self, replica: ShardReplica, message: AppendEntries) -> bool:
        """Return whether to accept these entries even though the disk is full.

        Empty entries are always accepted, because a new leader serves reads only after its first, empty entry commits. Other
        entries are accepted if the shard cannot commit without them, within a budget that leaves space for votes. Configuration
        entries are as small and rare as votes, so they do not count against the budget.
        """
        if not any(any(run.payloads) for run in message.runs):
            return True
        size = sum(len(payload) for run in message.runs for payload in without_configurations(run).payloads)
        if size > self.entries_bytes or self._routes.commits(replica):
            return False
        self.entries_bytes -= size
        return True

    def _on_transfer(self, node: NodeId, item: TransferItem | PullItem, now_ms: float) -> None:
        replica = self._context.replicas.get(item.shard)
        if replica is None or replica.health.failed or not replica.members.admits(item.sender, node):
            return
        replica.members.note_sender(item.sender, node)
        self._transfers.on_item(replica, item, now_ms, self._context.turn)
        if isinstance(item, SnapshotClose) and item.done and self._archiver is not None:
            with self._context.containment.node_wide:
                self._archiver.tell([replica])
        self._context.schedule.moved[replica.id] = None
        self._context.replica_changed(replica, now_ms)

    def _on_comparison(self, node: NodeId, item: AppliedItem | HealedItem | DivergenceItem, now_ms: float) -> None:
        """Handle a divergence detection message from another replica."""
        replica = self._context.replicas.get(item.shard)
        if replica is None or item.receiver != replica.replica or not replica.members.names(item.sender, node):
            return

        if isinstance(item, AppliedItem):
            self._divergences.on_applied(replica, item, now_ms, self._context.turn)
            if self._divergences.compares:
                self._context.schedule.tasks_due = True
            if replica.health.stalled and replica.give_way(item.sender, item.index, now_ms, self._context.turn):
                self._context.replica_changed(replica, now_ms)
            return

        check_comparison(item, self._context.routing)
        if isinstance(item, HealedItem):
            self._divergences.on_healed(replica, item, self._context.turn)
        else:
            self._divergences.on_item(replica, item, now_ms, self._context.turn)
        self._context.schedule.moved[replica.id] = None
        self._context.replica_changed(replica, now_ms)

    def _on_file_archived(self, node: NodeId, item: FileArchived, now_ms: float) -> None:
        if self._archiver is None or not self._archiver.uses_other_archive(node):
            self._file_index.note_archived(item.hash, self._context.turn.batch)

    def _on_archived(self, node: NodeId, item: ArchivedItem, now_ms: float) -> None:
        if self._archiver is not None:
            self._archiver.on_item(node, item, now_ms)

    def _on_forwarded(self, node: NodeId, item: ForwardItem, now_ms: float) -> None:
        stream = (node, item.stream)
        silent = node in self._context.liveness.silent
        self._context.pacer.wanted.add(node)  # it may fail with open watches before its next heartbeat ends the pause
        routed = is_router(node)
        connected = node in (self._routers if routed else self._context.connected)

        sound = []
        for operation in item.operations:
            try:
                check_forwarded(operation, item.shard, self._context.routing)
                if routed:
                    check_routed(operation)
                if silent and operation.kind == Kind.WATCH:
                    raise silent_gateway()  # the node is already marked silent, so nothing would ever close this watch
            except ClusterError as error:
                self._context.turn.reply(stream, Reply(operation.id, 0, 0, b"", failure_of(error)))
            else:
                if not operation.stays or connected:
                    sound.append(operation)  # the gateway reopens dropped watches after it reconnects

        if sound and (routed or sound[0].kind == Kind.CONTROL):
            sound = self._control.take_requests(stream, sound)
        if item.traces:
            self._traces.record_arrival(stream, item.traces)
        if sound:
            self._routes.submit_here(item.shard, stream, sound)

    def _on_answer(self, node: NodeId, item: AnswerItem, now_ms: float) -> None:
        if self._traces.forwarded:
            self._traces.record_replies((self._context.node, item.stream), item.replies)
        self._streams.handle_responses(item.stream, node, item.deltas, item.replies, now_ms)

    def _on_grant(self, node: NodeId, item: GrantItem, now_ms: float) -> None:
        self._routes.grant_here(item.shard, (node, item.stream), item.watch, item.credit_bytes)

    def _on_close(self, node: NodeId, item: CloseItem, now_ms: float) -> None:
        self._context.schedule.close_stream(self._context.replicas, (node, item.stream))

    def _on_reset(self, node: NodeId, item: ResetItem, now_ms: float) -> None:
        """Handle a peer's notice that its responses to local streams may be lost, and that it has closed its watches here."""
        self._bundles.responses_lost(node)
        self._reassembly.forget(node)
        self._streams.node_lost(node, now_ms)
        self._context.schedule.close_node(self._context.replicas, node)

    def _on_padding(self, node: NodeId, item: PaddingItem, now_ms: float) -> None:
        """Discard padding, which the transport has already counted."""

    def _on_bundle_request(self, node: NodeId, item: BundleRequest, now_ms: float) -> None:
        bundle = self._bundles.get(item.code_hash)
        self._context.turn.send_bulk(node, BundleReply(item.code_hash, bundle or b""))

    def _on_bundle(self, node: NodeId, item: BundleReply, now_ms: float) -> None:
        if self._bundles.receive(node, item.code_hash, item.bundle, self._context.turn.batch):
            self._compilations.retry_apply()


def check_numbers(numbers: Sequence[int], highest: int = NUMBER_MAX) -> None:
    if numbers and (min(numbers) < 0 or max(numbers) > highest):
        raise InvalidRequest(f"numeric fields of a peer message must be between 0 and {highest}")


def check_message(item: RaftItem) -> None:
    """Check that the numbers in a Raft message are in range. Raft validates everything else."""
    message = item.message
    if isinstance(message, AppendEntries):
        numbers: list[int] = [message.term, message.previous_index, message.previous_term, message.commit]
        for run in message.runs:
            numbers += run.first_index, run.term
        check_numbers(numbers)
    elif isinstance(message, SnapshotOffer):
        check_numbers([message.term, message.meta.index, message.meta.term])
        if message.meta.term > message.term:
            raise InvalidRequest("a snapshot's term must not exceed its leader's term")
    else:
        check_numbers(astuple(message))  # the remaining types contain only numbers and flags


def check_halt(item: HaltQuery) -> None:
    """Validate the fields that identify the command."""
    check_numbers([item.index, item.term, item.offset])
    check_space(item.space)
    check_key(item.key)


def check_abort(item: AbortQuery) -> None:
    """Validate the command's identity and the abort cause, which is persisted with the promise."""
    check_halt(item.command)
    cause = item.cause
    if cause.limit not in BudgetExceeded.ABORTS or max(len(cause.where), len(cause.source)) > TEXT_CHARACTERS_MAX:
        raise InvalidRequest("the abort cause has an unknown limit or is too long")


def check_hold(item: HoldRequest | HoldReply) -> None:
    """Validate the hold that is requested or granted."""
    hold = item.hold
    if hold is None:
        return
    check_space(hold.space)
    check_key(hold.key)
    check_numbers([hold.until_ms])
    if not is_blob_hash(hold.hash) or not BLOB_BYTES_MAX < hold.size <= FILE_BYTES_MAX:
        raise InvalidRequest("the hash or size of a large file is invalid")


def check_file(item: FileArchived) -> None:
    """Validate the file's hash."""
    if not is_blob_hash(item.hash):
        raise InvalidRequest("the hash of a large file is invalid")


def check_part(item: PartRequest | PartReply) -> None:
    """Validate the file's hash and the chunk number."""
    if not is_blob_hash(item.hash) or not 0 <= item.number < part_count(FILE_BYTES_MAX):
        raise InvalidRequest("the hash or chunk number of a large file is invalid")


def check_replica(item: AbsentItem | InquiryItem | InviteItem | LostItem | RemovedItem) -> None:
    if not 0 < item.replica <= NUMBER_MAX:
        raise InvalidRequest(f"a replica ID must be between 1 and {NUMBER_MAX}")


def check_removed(item: RemovedItem) -> None:
    check_replica(item)
    check_numbers([item.index, item.term])


def check_placed(item: InviteItem | LostItem) -> None:
    """Validate the item's shard descriptor. It must list no replicas, and the system shard must have an empty hash range."""
    check_replica(item)
    shard = item.shard
    check_numbers([shard.epoch, shard.configured, item.term])
    if shard.shard == SYSTEM_SHARD:
        possible = shard.start == shard.end == 0
    else:
        possible = 0 < shard.shard <= SHARD_ID_MAX and 0 <= shard.start < shard.end <= HASH_SPACE
    if not possible or shard.replicas:
        raise InvalidRequest(f"invalid shard descriptor: {shard}")


def check_orders(item: OrderItem) -> None:
    check_numbers([item.term, item.version, *[order.shard for order in item.orders]])


def check_report(item: ReportItem) -> None:
    numbers: list[int] = [item.base, item.version, *item.lost, *[for_ms for _, for_ms in item.unheard]]
    numbers += [round_trip_ms for _, round_trip_ms in item.round_trips]
    for state in item.led:
        numbers += [state.shard, state.term, state.index, state.highest, state.last_index, *state.lags]
        if not all(0 < calls <= NUMBER_MAX for _, calls in state.callers):
            raise InvalidRequest(f"a gateway's number of calls must be between 1 and {NUMBER_MAX}")
        weight = state.weight
        if weight is not None:
            numbers += [weight.end, weight.documents, weight.bytes, weight.load_permille]
            if not (0 <= weight.at < HASH_SPACE and 0 <= weight.load_at < HASH_SPACE):
                raise InvalidRequest("a split point must be within the hash space")
        if len(state.lags) != len(state.places):
            raise InvalidRequest("a placement report must have one lag value per shard member")
    check_numbers(numbers)


def check_forwarded(operation: Operation, shard: int, routing: RoutingTable) -> None:
    """Check that a gateway could have sent this operation to `shard`. Raises StaleRoute if its shard map may be stale."""
    if operation.kind not in _KINDS:
        raise InvalidRequest(f"unknown operation kind {operation.kind}")
    check_space(operation.space)
    if max(operation.sequence, operation.acked_through, operation.epoch, operation.index) > NUMBER_MAX:
        raise InvalidRequest(f"numeric fields of an operation must be at most {NUMBER_MAX}")

    if operation.kind in (Kind.LIST, Kind.QUERY, Kind.CONTROL) or (
        operation.kind in (Kind.EXPORT, Kind.WORK) and not operation.key
    ):
        return  # these address a whole shard, not a document
    check_key(operation.key)
    if routing.shard_of(operation.space, operation.key) != shard:
        raise StaleRoute(
            f"{operation.space}/{operation.key} does not belong to shard {shard}",
            shard_map_version=routing.map.version,
            split=routing.early_split_of(ShardId(shard)),
        )


def check_comparison(item: DivergenceItem | HealedItem, routing: RoutingTable) -> None:
    """Check that the item's numbers are in range and that its documents belong to the shard."""
    documents: list[tuple[str, str, int]] = []  # space, key and epoch
    numbers: list[int] = []
    if isinstance(item, CompareRequest):
        documents = [(mark.space, mark.key, mark.epoch) for mark in item.marks]
        numbers = [item.applied, *[mark.index for mark in item.marks]]
        if len(documents) > DOCUMENTS_COMPARED_MAX:
            raise InvalidRequest(f"at most {DOCUMENTS_COMPARED_MAX} documents can be compared at a time")
    elif isinstance(item, EvidenceRequest):
        documents = [(item.space, item.key, item.epoch)]
        numbers = [item.settled, item.first]
    elif isinstance(item, VerdictItem):
        report = item.divergence
        documents = [(*report.name, report.epoch)]
        numbers = [item.term, report.index, report.log_index, report.found_ms]
        numbers += [number for first, count, _ in item.history for number in (first, count - 1)]
        documents += [(*report.name, epoch) for epoch in {report.next_epoch or 0, *(row[0] for row in item.later_history)}]
        numbers += [number for _, first, count, _ in item.later_history for number in (first, count - 1)]
        if report.shard != item.shard:
            raise InvalidRequest("a divergence report must belong to the shard of its message")
    elif isinstance(item, HealedItem):
        documents = [(item.space, item.key, 0)]

    for space, key, epoch in documents:
        check_space(space)
        check_key(key)
        if routing.shard_of(space, key) != item.shard:
            raise InvalidRequest(f"{space}/{key} does not belong to shard {item.shard}")
        if not 0 <= epoch <= EPOCH_MAX:
            raise InvalidRequest(f"an epoch must be between 0 and {EPOCH_MAX}")
    check_numbers(numbers)
