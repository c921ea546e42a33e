"""Converts a turn's output into one `Ready`: a write batch, one frame per peer connection, and one list per client stream.

Invariant: a message that depends on a write is sent only after that write and all earlier ones are durable (trap 5). However, a
turn with an empty batch waits only for syncs that were already requested, unless it sets `sync_needed`.
"""

from __future__ import annotations

from collections import deque

from msgspec import Struct, field
from msgspec.structs import replace

from cluster.foundation.empty import NO_ITEMS
from cluster.foundation.session.operations import Delta, Reply
from cluster.ids import NodeId, ShardId, Term
from cluster.node.core.clients.streams import Streams
from cluster.node.core.context import CoreContext
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Heartbeat, HeartbeatReply, LivenessMessage
from cluster.node.core.peers.send_queues import SendQueues
from cluster.shard.files.state import Files
from cluster.shard.messages.divergence import HealedItem
from cluster.shard.messages.halts import AbortQuery, AbortReply, HaltQuery, HaltReply
from cluster.shard.messages.ready import ITSELF, NOBODY, AnswerItem, RaftItem, RaftLaneItem, ReadyBuilder, ResetItem, StreamKey
from cluster.shard.storage.engine import Batch


class Ready(Struct):
    """The output of the node core: a batch to write, frames to send and responses to deliver.

    `cluster.node.core.node_core` describes how the I/O layer must process this output.

    write: the batch's sequence number, or 0 if there is no batch.
    """

    batch: Batch = field(default_factory=Batch)
    write: int = 0
    frames: list[tuple[NodeId, Lane, bytes]] = []
    deliveries: list[tuple[int, list[Reply | Delta]]] = []


NOTHING = Ready()
"""The empty output, which most turns of an idle node return.

It can be shared because a `Ready` is never modified once emitted.
"""


class _Unsynced(Struct):
    """An emitted write batch that is not yet durable, with the messages and Raft events that are waiting for it."""

    write: int
    at_ms: float
    persisted: list[tuple[ShardId, Term, int]]
    items: dict[NodeId, list[RaftLaneItem]]
    files_kept: list[str]


class Outbox:
    """Builds the node core's output, and holds back messages until the writes that they depend on are durable.

    liveness: messages for the liveness connections, sent with the next output.
    queues: what waits for the Raft connections.
    resets: the peers that must be notified that some of this node's responses to them may have been lost.
    written: the sequence number of the latest write batch that was output.
    unsynced: the batches for whose fsync a message or a Raft event is waiting.
    """

    def __init__(self, context: CoreContext, files: Files, streams: Streams) -> None:
        self._node = context.node
        self._turn = context.turn
        self._streams = streams
        self._files = files
        self.liveness: dict[NodeId, list[LivenessMessage]] = {}
        self._acknowledgements: dict[NodeId, tuple[HeartbeatReply, float]] = {}
        """Replies that wait for the next heartbeat round, and since when. Idle nodes then wake each other half as often."""
        self.queues = SendQueues(context.turn, context.liveness, context.schedule, context.is_connected)
        self.resets: set[NodeId] = set()
        self.written = 0
        self.unsynced: deque[_Unsynced] = deque()

    def acknowledge(self, node: NodeId, reply: HeartbeatReply, now_ms: float, *, at_once: bool) -> None:
        """Reply to a peer's heartbeat, immediately or with the next round. A newer reply replaces a delayed one."""
        if at_once:
            self._acknowledgements.pop(node, None)
            self.say(node, reply)
        else:
            self._acknowledgements[node] = (reply, now_ms)

    def beat(self, beats: list[tuple[NodeId, Heartbeat]], now_ms: float) -> None:
        """Send a round of heartbeats, and the acknowledgements that waited for it."""
        for node, beat in beats:
            self.say(node, beat)
            waited = self._acknowledgements.pop(node, None)
            if waited is not None:
                reply, since_ms = waited
                self.say(node, replace(reply, held_us=round((now_ms - since_ms) * 1000)))

    def say(self, node: NodeId, message: LivenessMessage) -> None:
        """Queue a message for a peer's liveness connection."""
        self.liveness.setdefault(node, []).append(message)

    def waits_since_ms(self, now_ms: float) -> float:
        """Return when the oldest unsynced batch was emitted, or `now_ms` if there is none."""
        if not self.unsynced:
            return now_ms
        return self.unsynced[0].at_ms

    def release_synced(self, write: int) -> list[tuple[ShardId, Term, int]]:
        """Release the messages that were waiting for batches up to `write`. Returns the Raft writes in those batches."""
        persisted: list[tuple[ShardId, Term, int]] = []
        while self.unsynced and self.unsynced[0].write <= write:
            done = self.unsynced.popleft()
            for node, items in done.items.items():
                self._turn.raft_now.setdefault(node, []).extend(items)
            persisted += done.persisted
            for upload in done.files_kept:
                self._files.note_holder(self._node, upload)
        return persisted

    def forget(self, shard: ShardId) -> None:
        """Drop a stopped replica's pending messages and Raft writes, so that they are not attributed to a successor."""
        for persisted in (self._turn.persisted, *[waiting.persisted for waiting in self.unsynced]):
            persisted[:] = [write for write in persisted if write[0] != shard]
        lanes = (self._turn.raft_now, self._turn.raft_after_sync, *[waiting.items for waiting in self.unsynced])
        for items in [items for lane in lanes for items in lane.values()]:
            items[:] = [item for item in items if not _is_vouched_by(item, shard)]

    def note_loss(self, node: NodeId) -> None:
        """Drop the messages that wait for a peer's Raft connection, and have the next ones begin with a reset."""
        self.resets.add(node)
        self.queues.forget(node)

    def forget_peer(self, node: NodeId) -> None:
        """Drop the messages that are waiting for a peer to reconnect."""
        self.resets.discard(node)
        self.queues.forget(node)
        self._acknowledgements.pop(node, None)

    def emit(self, now_ms: float) -> Ready:
        """Return all collected output as a `Ready`."""
        if self._turn.empty:
            deliveries = self._streams.deliveries(now_ms)
            if not (self.liveness or deliveries):
                return NOTHING
            output = Ready(deliveries=deliveries)
            self._emit_liveness(output)
            return output

        turn = self._turn.take()
        output = Ready(turn.batch)
        if turn.replies or turn.deltas or turn.earlier:
            self._answer_all(turn, now_ms)

        if turn.batch.operations or turn.persisted:
            self.written += 1
            output.write = self.written
        if turn.persisted or turn.files_kept or turn.sync_needed or (turn.batch.operations and turn.raft_after_sync):
            self.unsynced.append(_Unsynced(self.written, now_ms, turn.persisted, turn.raft_after_sync, turn.files_kept))
        elif turn.raft_after_sync:
            waiting = self.unsynced[-1].items if self.unsynced else turn.raft_now
            for node, items in turn.raft_after_sync.items():
                waiting.setdefault(node, []).extend(items)

        if self.liveness:
            self._emit_liveness(output)
        for node, items in turn.raft_now.items():
            if node in self.resets:
                # The reset goes first, because it ends all streams at the receiver and later items may start new ones.
                self.resets.discard(node)
                items.insert(0, ResetItem())
            for frame in self.queues.pack(node, items, now_ms):
                output.frames.append((node, Lane.RAFT, frame))
        for node, bulk in turn.bulk.items():
            output.frames.extend((node, Lane.BULK, frame) for frame in frames.pack_bulk(bulk))

        output.deliveries = self._streams.deliveries(now_ms)
        return output

    def _emit_liveness(self, output: Ready) -> None:
        for node, messages in self.liveness.items():
            output.frames.append((node, Lane.LIVENESS, frames.pack_liveness(messages)))
        self.liveness = {}

    def _answer_all(self, turn: ReadyBuilder, now_ms: float) -> None:
        """Route responses and deltas to their client streams, on this node or on others."""
        turn.replies.pop(NOBODY, None)
        turn.replies.pop(ITSELF, None)
        for earlier in turn.earlier:
            self._answer(earlier, {}, turn, now_ms)
        self._answer(turn.deltas, turn.replies, turn, now_ms)
        if turn.replies:
            self._answer({stream: [] for stream in turn.replies}, turn.replies, turn, now_ms)

    def _answer(
        self, deltas: dict[StreamKey, list[Delta]], replies: dict[StreamKey, list[Reply]], turn: ReadyBuilder, now_ms: float
    ) -> None:
        """Answer the streams in `deltas`, and remove them from `replies`."""
        for stream, own_deltas in deltas.items():
            node, number = stream
            if node == self._node:
                self._streams.handle_responses(number, node, own_deltas, replies.pop(stream, NO_ITEMS), now_ms)
            else:
                turn.send_now(node, AnswerItem(number, own_deltas, replies.pop(stream, [])))


def _is_vouched_by(item: RaftLaneItem, shard: ShardId) -> bool:
    """Return whether a message may make a promise about what the local replica of `shard` has written."""
    if isinstance(item, AbortQuery | AbortReply):
        return item.command.shard == shard
    return isinstance(item, RaftItem | HaltQuery | HaltReply | HealedItem) and item.shard == shard
