"""Leader failure detection with node-level heartbeats, which replace the heartbeats of individual Raft groups.

In each round, a node sends one heartbeat to every peer. It carries the node's boot generation, the round number, and a digest
of its leader list: the groups that it leads, with their terms. The list itself is sent only if it has changed or the peer does
not have it. In a large cluster, most rounds skip the peers that do not need them (`cluster.node.core.peers.pacing`).

A follower considers its leader alive only while the latest process on the leader's node lists the group with the follower's
term. A heartbeat reply names exceptions: the listed groups in which the replying node has a higher durable term.

For CheckQuorum and ReadIndex, an acknowledged round counts from its send time, and only if it already listed the group with
that term (compare CockroachDB's store liveness; traps 20, 21, 37, 53).
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Collection
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import NamedTuple

import msgspec
from msgspec import Struct

from cluster.ids import SYSTEM_SHARD, NodeId, ReplicaId, ShardId, Term
from cluster.node.core.peers.pacing import Pace, Pacer
from cluster.node.core.peers.receipts import Receipt
from cluster.node.core.peers.round_trips import RoundTrip
from cluster.shard.members import Members

NEVER = float("-inf")

ROUNDS_KEPT = 64
"""The minimum number of rounds whose send times are retained. Replies to rounds that are no longer retained are ignored.

All rounds within the longest tolerated stall are retained as well, because reads can start thousands of rounds per second.
"""

LISTED_PER_MS = 100
"""The rate limit for resending a changed leader list, in list entries per millisecond."""

STANDSTILL_MS_MAX = 10_000.0
"""The default limit on how much local stall time is discounted when measuring a peer's silence."""

ROUND_BITS = 32
"""A process starts at round (boot generation << 32) + 1, so replies to an earlier process never count for a later one."""

LedShards = tuple[tuple[ShardId, Term], ...]
"""A leader list: the groups that a node leads, each with its term."""


class Heartbeat(Struct, frozen=True, array_like=True, tag=1):
    """A node-level heartbeat, which shows that the sender is alive and lists the shards that it leads.

    store_id: identifies the sender's data directory.
    digest: the digest of the leader list, which is the list of the shards that the sender leads.
    led: the leader list, or None if the receiver should already have it.
    urgent: whether a read is waiting for the reply. If not, the receiver may delay the reply until it sends its own next
    heartbeat.
    decided: the version of the sender's cluster metadata.
    lacks_code: whether the sender is missing code that it may still be able to fetch from a peer.
    relaxed: whether the receiver may pause its heartbeats to the sender, or None if this is unchanged.
    pause_ms: for how long the sender pauses its heartbeats to the receiver.
    receipt: what the sender has received from the receiver. Not every heartbeat has one.
    """

    generation: int
    store_id: bytes
    round: int
    digest: bytes
    led: LedShards | None
    urgent: bool = False
    decided: int = 0
    lacks_code: bool = False
    relaxed: bool | None = None
    pause_ms: int = 0
    receipt: Receipt | None = None


class HeartbeatReply(Struct, frozen=True, array_like=True, tag=2):
    """The acknowledgement of a heartbeat round.

    A heartbeat carries a digest of its sender's leader list, which names the Raft groups that the sender leads.

    list_needed: whether the replying node does not have the leader list that matches the digest.
    exceptions: the groups in that list that are not acknowledged, because the replying node has a higher durable term in them.
    promise_ms: for how long the replying node promises not to vote for another candidate in the listed groups, or 0 if leader
    leases are disabled.
    wall_ms: the replying node's wall clock, or 0 if unknown.
    cluster_ms: the replying node's cluster time if that is ahead of the wall clocks, or 0.
    held_us: for how long the replying node held the reply back, or None if unknown.
    """

    generation: int
    store_id: bytes
    round: int
    list_needed: bool
    exceptions: tuple[ShardId, ...]
    promise_ms: int = 0
    wall_ms: int = 0
    cluster_ms: int = 0
    held_us: int | None = None


class Fenced(Struct, frozen=True, array_like=True, tag=3):
    """A message that orders the receiving node to stop because its identity is no longer valid.

    known_store_id: the ID of the data directory that the sender has on record for the receiver's name. It is set if the
    receiver has a different data directory, and is therefore a new node that must not use that name. It is empty if the
    receiver is fenced for the other reason: it was declared permanently lost, and its shards were recovered without it.
    """

    known_store_id: bytes

    def why(self, reporter: NodeId, node: NodeId) -> str:
        """Return the error message for the fenced `node`. `reporter` is the peer that sent this message."""
        if self.known_store_id:
            return (
                f"{reporter} has a different data directory on record for the name {node}, so this node cannot use that name; "
                "start it under a new name"
            )
        return (
            f"node {node} was declared permanently lost, according to {reporter}, and its shards were recovered without it; "
            "data that only this node has is no longer in the cluster: keep its data directory if you may need that data, "
            "and start the node under a new name in another directory"
        )


LivenessMessage = Heartbeat | HeartbeatReply | Fenced


class LastHeartbeatRound(NamedTuple):
    """The latest heartbeat round, in a form that can be resent while this node's event loop is stalled.

    Each round refers to a list of the shards that this node leads. The round can be resent only to peers that already have that
    list.
    """

    peers: tuple[NodeId, ...]
    beat: Heartbeat


def digest_of(led: LedShards) -> bytes:
    return blake2b(msgspec.msgpack.encode(led), digest_size=8).digest()


@dataclass(slots=True)
class LivenessChanges:
    """Liveness changes to which a quiescent Raft group may have to react.

    nodes: peers that became silent, stopped acknowledging, recovered or restarted.
    restarted: the subset of `nodes` that restarted, and thus lost all volatile state.
    shards: the Raft groups that a node, this one or a peer, no longer lists among the groups that it leads. Also the groups
    that a peer has started to exclude from its acknowledgements.
    """

    nodes: set[NodeId] = field(default_factory=set)
    restarted: set[NodeId] = field(default_factory=set)
    shards: set[ShardId] = field(default_factory=set)


class _Peer:
    """The liveness state that a node keeps for one peer.

    A node's leader list names the Raft groups that it leads. An exception is a listed group that a reply does not acknowledge.

    pace: the pauses between heartbeats, in both directions.

    For the peer's heartbeats and this node's replies:

    heard: whether a heartbeat arrived within the last election timeout.
    heard_ms: when the latest heartbeat arrived.
    awaited_ms: when the peer connected. It applies only until the first heartbeat arrives.
    led, digest: the peer's leader list and its digest, while the list is valid.
    listed: the latest list received, even if it is no longer valid because a newer one is in flight.
    denied: the exceptions in this node's replies.
    denied_at: the digest and the version of the local terms from which `denied` was computed.
    promised: for each group that the peer no longer lists, the term and time of this node's last promise not to vote for
    another candidate in that group.
    round: the round number of the latest heartbeat.
    repeated_ms: when a repeated heartbeat last arrived, which indicates that the peer was stalled.

    For this node's heartbeats and the peer's replies:

    sent_list: the digest of the list that was last sent to the peer.
    asked_ms: the send time of the first heartbeat since the peer last replied, even if that reply was late. Set only while
    `responds` is true.
    acking: whether the peer acknowledged a round within the last election timeout.
    acked: the latest acknowledged round and its send time.
    promise_ms, exceptions: the lease promise and the exceptions in that acknowledgement.
    round_trip: the network's round trip, measured by these acknowledgements.
    """

    __slots__ = (
        "acked",
        "acking",
        "asked_ms",
        "awaited_ms",
        "denied",
        "denied_at",
        "digest",
        "exceptions",
        "generation",
        "heard",
        "heard_ms",
        "led",
        "listed",
        "pace",
        "promise_ms",
        "promised",
        "repeated_ms",
        "round",
        "round_trip",
        "sent_list",
    )

    def __init__(self) -> None:
        self.generation = 0
        self.heard = False
        self.heard_ms = NEVER
        self.awaited_ms = math.inf
        self.asked_ms = math.inf
        self.acking = False

        self.listed: dict[ShardId, Term] = {}
        self.digest = b""
        self.led: dict[ShardId, Term] = {}
        self.acked: tuple[int, float] = (0, NEVER)
        self.exceptions: frozenset[ShardId] = frozenset()
        self.sent_list = b""
        self.denied: tuple[ShardId, ...] = ()
        self.denied_at: tuple[bytes, int] = (b"", -1)

        self.promise_ms = 0
        self.promised: dict[ShardId, tuple[Term, float]] = {}
        self.round = 0
        self.repeated_ms = NEVER
        self.pace = Pace()
        self.round_trip = RoundTrip()

    @property
    def contact_ms(self) -> float:
        """The time from which the peer's silence is measured. Infinite if it is already silent or no heartbeat is expected."""
        return self.pace.expected_ms if self.heard else self.awaited_ms

    @property
    def unacked_ms(self) -> float:
        """The time from which missing acknowledgements are measured. None are expected during a pause."""
        return max(self.acked[1], self.pace.paused_until_ms)

    def forget_list(self, *, promised: bool) -> None:
        """Invalidate the leader list, even for a late heartbeat with the same digest. Lease promises remain valid."""
        if promised:
            for shard, term in self.led.items():
                self.promised[shard] = (term, self.heard_ms)
        self.led = {}
        self.digest = b""


class NodeLiveness:
    """A node's failure detector, which tracks the heartbeats of its peers and builds its own heartbeats and replies.

    promise_ms: the shortest election timeout of the local replicas, or 0 if leader leases are disabled. With each
    acknowledgement of a heartbeat, this node promises not to vote for another candidate for this long.
    standstill_ms_max: while this node is stalled, it cannot receive heartbeats, so that time does not count as silence of its
    peers. This is the maximum total time that is discounted. See `stood_still`.
    """

    def __init__(
        self,
        node: NodeId,
        generation: int,
        store_id: bytes,
        promise_ms: int = 0,
        standstill_ms_max: float = STANDSTILL_MS_MAX,
    ) -> None:
        self.node = node
        self.generation = generation
        self.store_id = store_id
        self.promise_ms = promise_ms

        self._peers: dict[NodeId, _Peer] = {}
        self._led: dict[ShardId, tuple[Term, int]] = {}
        """The groups that this node leads, with the term and the first round that lists them."""
        self._list: LedShards = ()
        """`_led` as it was last sent."""
        self._digest = digest_of(())
        self._list_current = True

        self._terms: dict[ShardId, Term] = {}
        """This node's term in each group."""
        self._floors: dict[ShardId, Term] = {}
        """For each group, the lowest leader term that this node acknowledges, independently of any local replica."""
        self._refused: set[ShardId] = set()
        self.excepts_unknown = False
        """Whether groups with no known term are also exceptions. A node that lost its store may have had a term in them."""
        self._terms_version = 0
        """Incremented whenever the exceptions in this node's replies may change."""

        self.silent: set[NodeId] = set()
        """Previously live or connected peers that have sent no heartbeat within the last election timeout."""
        self.deaf: set[NodeId] = set()
        """Peers that sent heartbeats but have not replied to any for an election timeout, as in a one-way partition."""
        self.blocked: set[NodeId] = set()
        """Peers whose link does not carry data in both directions, although heartbeats may pass (`cluster.node.core.paths`)."""
        self.silence_due_ms = float("inf")
        """When `find_silent` or `find_deaf` will next report a peer if nothing arrives. Updated once per round."""
        self._news = LivenessChanges()

        self.round = generation << ROUND_BITS
        """The number of the latest heartbeat round."""
        self._rounds: deque[float] = deque()
        """The send times of the latest rounds."""
        self.repeatable: LastHeartbeatRound | None = None
        """The heartbeat to resend during a stall. It is replaced atomically, so another thread can read it at any time."""
        self.standstill_ms_max = standstill_ms_max
        self._standstills: list[tuple[float, float]] = []

        self.decided = 0
        """The version of this node's cluster metadata."""
        self.lacks_code = False
        """Whether this node is missing code that it may still be able to fetch from a peer."""
        self._announced = (0, False)
        """The metadata version and `lacks_code` whose change last interrupted all pauses."""
        self.full_round_ms = NEVER
        """When the latest round began that was not only for reads."""

    # -- local leaderships and terms ---------------------------------------------------------------------------------

    def list_due_ms(self, now_ms: float) -> float:
        """Return when to send the round that announces a new leadership: now, unless a long list is rate-limited."""
        if not self._rounds:
            return now_ms
        return max(now_ms, self._rounds[-1] + len(self._led) / LISTED_PER_MS)

    @property
    def led_count(self) -> int:
        """The number of shards that this node leads."""
        return len(self._led)

    def lead(self, shard: ShardId, term: Term) -> None:
        """Add a group to the leader list, starting with the next round."""
        known = self._led.get(shard)
        if known is None or known[0] != term:
            self._led[shard] = (term, self.round + 1)
            self._list_current = False

    def delist(self, shard: ShardId) -> None:
        """Remove a group from the leader list, because this node no longer leads it or is unfit to, as with a hung disk."""
        if self._led.pop(shard, None) is not None:
            self._list_current = False
            self._news.shards.add(shard)

    def note_term(self, shard: ShardId, term: Term) -> None:
        """Set the term of this node's replica of a group. A peer that lists the group with a lower term gets an exception."""
        term = max(term, self._floors.get(shard, term))
        if self._terms.get(shard) != term:
            self._terms[shard] = term
            self._terms_version += 1

    def floor_term(self, shard: ShardId, term: Term) -> None:
        """From now on, reply to leaders of lower terms with an exception, even if this node has no replica of the group."""
        if term:  # saves memory: thousands of groups have no floor
            self._floors[shard] = term
        self.note_term(shard, max(term, self._terms.get(shard, term)))

    def refuse(self, shard: ShardId) -> None:
        """Reply to every leader of a group with an exception, because the local replica lost its log and its promises."""
        self._refused.add(shard)
        self._terms_version += 1

    def accept(self, shard: ShardId) -> None:
        """Undo `refuse`, because a new local replica has become a voter or the lost one was permanently removed."""
        self._refused.discard(shard)
        self._terms_version += 1

    def _excepts(self, shard: ShardId, term: Term) -> bool:
        own = self._terms.get(shard)
        return shard in self._refused or (own > term if own is not None else self.excepts_unknown)

    def _relist(self) -> None:
        self._list_current = True
        self._list = tuple(sorted((shard, term) for shard, (term, _) in self._led.items()))
        self._digest = digest_of(self._list)

    # -- rounds ------------------------------------------------------------------------------------------------------

    def begin_round(
        self, peers: list[NodeId], now_ms: float, *, urgent: bool = False, pacer: Pacer | None = None
    ) -> list[tuple[NodeId, Heartbeat]]:
        """Start a round and return its heartbeats: one per peer, except for those that `pacer` pauses.

        urgent: whether a read is waiting for the replies.
        """
        self._next_round(tuple(peers), now_ms)
        self.full_round_ms = now_ms
        # If every node announced new metadata to all others, each change would cost a quadratic number of messages.
        announced = (self.decided if SYSTEM_SHARD in self._led else self._announced[0], self.lacks_code)
        unchanged = announced == self._announced
        self._announced = announced
        unneeded = pacer.unneeded_peers() if pacer is not None else set()
        beats = []
        for node in peers:
            peer = self._peer(node)
            pace = peer.pace
            pace.state(pacer is not None and node in unneeded and self._in_time(peer, now_ms - pacer.late_ms), now_ms)
            if now_ms < pace.paused_until_ms:
                if unchanged and peer.sent_list == self._digest:
                    continue
            elif pacer is not None and pace.relaxed and pace.peer_relaxed:
                pace.paused_until_ms = pacer.schedule_pause(now_ms)
            beats.append((node, self._heartbeat(node, now_ms, urgent)))
        return beats

    @property
    def list_sent(self) -> bool:
        """Whether the current leader list was sent to all peers, and no connection has changed since."""
        return self._list_current and self.repeatable is not None

    def begin_read_round(self, members: list[NodeId], now_ms: float) -> list[tuple[NodeId, Heartbeat]]:
        """Start an urgent round for only the members of groups with waiting reads. Requires `list_sent`."""
        assert self.repeatable is not None
        self._next_round(self.repeatable.peers, now_ms)
        return [(node, self._heartbeat(node, now_ms, True)) for node in members]

    def begin_greeting(self, peers: list[NodeId], now_ms: float) -> list[tuple[NodeId, Heartbeat]]:
        """Start a round for only those of `peers` that lack the leader list, such as newly connected ones."""
        self._next_round(tuple(peers), now_ms)
        lacking = [node for node in peers if self._peer(node).sent_list != self._digest]
        return [(node, self._heartbeat(node, now_ms, False)) for node in lacking]

    def _in_time(self, peer: _Peer, since_ms: float) -> bool:
        """Return whether a peer is responsive, and none of its heartbeats or replies has been outstanding since `since_ms`."""
        return peer.heard and peer.acking and self._count_from_ms(min(peer.pace.expected_ms, peer.asked_ms)) > since_ms

    def _heartbeat(self, node: NodeId, now_ms: float, urgent: bool) -> Heartbeat:
        """Return the current round's heartbeat for a peer, and record that it is sent."""
        peer = self._peer(node)
        led = None if peer.sent_list == self._digest else self._list
        peer.sent_list = self._digest
        if peer.heard and node not in self.deaf:
            peer.asked_ms = min(peer.asked_ms, now_ms)
        pace = peer.pace.relaxed, math.ceil(max(0.0, peer.pace.paused_until_ms - now_ms))
        return Heartbeat(
            self.generation, self.store_id, self.round, self._digest, led, urgent, self.decided, self.lacks_code, *pace
        )

    def _next_round(self, peers: tuple[NodeId, ...], now_ms: float) -> None:
        if not self._list_current:
            self._relist()
        self.round += 1
        self._rounds.append(now_ms)
        while len(self._rounds) > ROUNDS_KEPT and self._rounds[0] < now_ms - self.standstill_ms_max:
            self._rounds.popleft()
        again = Heartbeat(self.generation, self.store_id, self.round, self._digest, None, False, self.decided, self.lacks_code)
        self.repeatable = LastHeartbeatRound(peers, again)
        if self._standstills:
            oldest_ms = now_ms - 2 * self.standstill_ms_max
            self._standstills = [still for still in self._standstills if still[1] > oldest_ms]

    def stood_still(self, began_ms: float, ended_ms: float) -> None:
        """Record a local stall, during which this node read no input and so could not observe its peers.

        Stall time does not count as silence of any peer, up to a total of `standstill_ms_max`. It never extends a lease or
        confirms a read.
        """
        self._standstills.append((began_ms, ended_ms))

    def _count_from_ms(self, contact_ms: float) -> float:
        """Return the time from which silence is measured: `contact_ms` plus the local stall time since then."""
        if not self._standstills or self._standstills[-1][1] <= contact_ms:
            return contact_ms
        still_ms = sum([ended - max(began, contact_ms) for began, ended in self._standstills if ended > contact_ms])
        return contact_ms + min(still_ms, self.standstill_ms_max)

    def _answers_due_from_ms(self, peer: _Peer, acked_ms: float) -> float:
        """Return the time from which a peer's missing acknowledgements are measured, allowing for stalls on either side."""
        from_ms = self._count_from_ms(acked_ms)
        if peer.repeated_ms <= from_ms:
            return from_ms
        return min(peer.repeated_ms, acked_ms + self.standstill_ms_max)

    def on_heartbeat(
        self, node: NodeId, beat: Heartbeat, now_ms: float, wall_ms: int = 0, cluster_ms: int = 0
    ) -> tuple[HeartbeatReply | None, bool]:
        """Process a peer's heartbeat. Returns the reply (None for a stale generation) and whether the peer has restarted."""
        peer = self._peer(node)
        if beat.generation < peer.generation:
            return None, False
        restarted = beat.generation > peer.generation > 0
        if beat.generation > peer.generation:
            # The earlier process is gone, so promises to it are void.
            peer.generation = beat.generation
            peer.digest = b""
            peer.led = {}
            peer.sent_list = b""
            peer.acked = (0, NEVER)
            peer.acking = False
            peer.exceptions = frozenset()
            peer.denied_at = (b"", -1)
            peer.promised = {}
            peer.pace = Pace()
            peer.listed = {}
            self._news.nodes.add(node)
            if restarted:
                self._news.restarted.add(node)
        if beat.led is not None:
            peer.forget_list(promised=self.promise_ms > 0)
            peer.led = dict(beat.led)
            peer.digest = beat.digest
            self._news.shards.update([shard for shard, _ in peer.listed.items() - peer.led.items()])
            peer.listed = peer.led
        needed = peer.digest != beat.digest
        if needed:
            peer.forget_list(promised=self.promise_ms > 0)
        peer.heard_ms = now_ms
        peer.pace.on_heartbeat(beat.relaxed if beat.round >= peer.round else None, beat.pause_ms, now_ms)
        if beat.round == peer.round:
            peer.repeated_ms = now_ms
        peer.round = beat.round
        if not peer.heard:
            peer.heard = True
            self.silent.discard(node)
            self._news.nodes.add(node)
        if needed or peer.denied_at != (peer.digest, self._terms_version):
            peer.denied = tuple([shard for shard, term in peer.led.items() if self._excepts(shard, term)])
            peer.denied_at = (b"", -1) if needed else (peer.digest, self._terms_version)
        reply = HeartbeatReply(
            self.generation, self.store_id, beat.round, needed, peer.denied, self.promise_ms, wall_ms, cluster_ms, 0
        )
        return reply, restarted

    def on_reply(self, node: NodeId, reply: HeartbeatReply, now_ms: float) -> float | None:
        """Process a peer's reply. Returns the send time of the acknowledged round, or None if the reply is ignored."""
        peer = self._peer(node)
        if reply.generation < peer.generation:
            return None

        peer.asked_ms = math.inf
        self.deaf.discard(node)
        if reply.list_needed:
            peer.sent_list = b""

        if reply.round <= peer.acked[0]:
            return None
        age = self.round - reply.round  # round numbers are consecutive
        if not 0 <= age < len(self._rounds) or reply.list_needed:
            return None

        sent_ms = self._rounds[-1 - age]
        peer.acked = (reply.round, sent_ms)
        peer.acking = True
        if reply.held_us is not None:
            peer.round_trip.record(now_ms - sent_ms - reply.held_us / 1000, now_ms)
        if reply.exceptions or peer.exceptions:
            exceptions = frozenset(reply.exceptions)
            self._news.shards |= exceptions - peer.exceptions
            peer.exceptions = exceptions
        peer.promise_ms = min(reply.promise_ms, self.promise_ms)
        return sent_ms

    def on_connect(self, node: NodeId, now_ms: float) -> None:
        """Handle a new connection.

        From now on, the peer is marked silent if it sends no heartbeats, even if it never sent one.
        """
        self.on_disconnect(node)
        peer = self._peer(node)
        peer.asked_ms = math.inf
        if not peer.heard and node not in self.silent:
            peer.awaited_ms = min(peer.awaited_ms, now_ms)

    def on_disconnect(self, node: NodeId) -> None:
        """Handle a broken connection. The peer may have missed the leader list, so it is sent again."""
        peer = self._peer(node)
        peer.sent_list = b""
        peer.pace.resume(self.full_round_ms)
        self.repeatable = None

    def on_exit(self, node: NodeId) -> None:
        """Invalidate the leader list of a peer whose process appears to have exited.

        Lease promises to it remain valid until they expire, because a process that refuses connections may still serve reads
        (trap 39).
        """
        peer = self._peer(node)
        peer.forget_list(promised=self.promise_ms > 0)
        peer.heard = False
        peer.heard_ms = peer.pace.expected_ms = NEVER
        peer.awaited_ms = math.inf
        peer.denied_at = (b"", -1)
        peer.listed = {}
        self._news.nodes.add(node)

    def forget(self, router: NodeId) -> None:
        """Drop all state of a router. It leads nothing, so no promise was made to it."""
        self._peers.pop(router, None)
        self.silent.discard(router)
        self.deaf.discard(router)
        self.blocked.discard(router)
        if self.repeatable is not None:
            self.repeatable = self.repeatable._replace(peers=tuple(peer for peer in self.repeatable.peers if peer != router))

    def set_blocked(self, node: NodeId, blocked: bool) -> bool:
        """Record whether the link to a peer is blocked. Returns whether that is a change."""
        if blocked == (node in self.blocked):
            return False
        self.blocked ^= {node}
        self._news.nodes.add(node)
        return True

    def find_deaf(self, now_ms: float, timeout_ms: float) -> list[NodeId]:
        """Return the peers that have not replied for `timeout_ms`, reporting each once. Call `find_silent` next."""
        deaf = []
        for node, peer in self._peers.items():
            if now_ms >= self._answers_due_from_ms(peer, peer.asked_ms) + timeout_ms:
                peer.asked_ms = math.inf
                peer.pace.resume(NEVER)
                deaf.append(node)
        self.deaf.update(deaf)
        return deaf

    def find_silent(self, now_ms: float, timeout_ms: float) -> list[NodeId]:
        """Add peers to `LivenessChanges` that have sent no heartbeat or no acknowledgement for `timeout_ms`, reporting each
        once.

        Returns the peers that sent no heartbeat.
        """
        silent = []
        for node, peer in self._peers.items():
            if now_ms - self._count_from_ms(peer.contact_ms) >= timeout_ms:
                peer.heard = False
                peer.awaited_ms = peer.asked_ms = math.inf
                peer.pace.resume(NEVER)
                self.silent.add(node)
                self._news.nodes.add(node)
                silent.append(node)
            if peer.acking and now_ms - self._answers_due_from_ms(peer, peer.unacked_ms) >= timeout_ms:
                peer.acking = False
                self._news.nodes.add(node)
        self.update_silence_due(timeout_ms)
        return silent

    def update_silence_due(self, timeout_ms: float) -> None:
        """Compute when the next peer will have been silent for `timeout_ms`."""
        due_ms = float("inf")
        for peer in self._peers.values():
            if min(peer.contact_ms, peer.asked_ms, peer.unacked_ms) + timeout_ms >= due_ms:
                continue  # stalls only postpone these times
            due_ms = min(due_ms, self._count_from_ms(peer.contact_ms) + timeout_ms)
            due_ms = min(due_ms, self._answers_due_from_ms(peer, peer.asked_ms) + timeout_ms)
            if peer.acking:
                due_ms = min(due_ms, self._answers_due_from_ms(peer, peer.unacked_ms) + timeout_ms)
        self.silence_due_ms = due_ms

    def reachable(self, connected: set[NodeId]) -> set[NodeId]:
        """Return the connected peers that are not `silent`, `deaf` or `blocked`."""
        if self.silent or self.deaf or self.blocked:
            return connected - self.silent - self.deaf - self.blocked
        return connected

    def responds(self, node: NodeId) -> bool:
        """Return whether a peer both sends heartbeats and replies to them."""
        return self._peer(node).heard and node not in self.deaf

    def acknowledges(self, node: NodeId) -> bool:
        """Whether a peer acknowledged a round within the last election timeout, and its link is not blocked."""
        return self._peer(node).acking and node not in self.blocked

    @property
    def has_news(self) -> bool:
        return bool(self._news.nodes or self._news.shards)

    def take_news(self) -> LivenessChanges:
        """Return and clear the changes since the last call."""
        news = self._news
        self._news = LivenessChanges()
        return news

    # -- queries -----------------------------------------------------------------------------------------------------

    def leader_of(self, shard: ShardId, nodes: Collection[NodeId]) -> NodeId | None:
        """Return the node in `nodes` that lists a group with the highest term. Nodes without a replica find the leader this
        way.
        """
        found = self.leader_and_term(shard, nodes)
        return found[1] if found is not None else None

    def leader_and_term(self, shard: ShardId, nodes: Collection[NodeId]) -> tuple[Term, NodeId] | None:
        """Like `leader_of`, but also return the term."""
        found: tuple[Term, NodeId] | None = None
        for node in nodes:
            peer = self._peers.get(node)
            term = peer.led.get(shard) if peer is not None else None
            if term is not None and (found is None or term > found[0]):
                found = (term, node)
        return found

    def leads(self, shard: ShardId) -> Term | None:
        """Return the term with which this node lists a group as led, or None."""
        listed = self._led.get(shard)
        return listed[0] if listed is not None else None

    def leader_heard_ms(self, node: NodeId, shard: ShardId, term: Term) -> float:
        peer = self._peers.get(node)
        if peer is None or peer.led.get(shard) != term:
            return NEVER
        return peer.heard_ms

    def acked_sent_ms(self, node: NodeId, shard: ShardId, term: Term) -> float:
        peer = self._peers.get(node)
        listed = self._led.get(shard)
        if peer is None or listed is None or listed[0] != term or peer.acked[0] < listed[1] or shard in peer.exceptions:
            return NEVER
        return peer.acked[1]

    def acked_from_ms(self, node: NodeId, shard: ShardId, term: Term) -> float:
        """Like `acked_sent_ms`, plus the time for which this node or the peer has stalled since then."""
        return self._answers_due_from_ms(self._peer(node), self.acked_sent_ms(node, shard, term))

    def promised_until_ms(self, node: NodeId, shard: ShardId, term: Term) -> float:
        """Return the time until which a peer has promised not to vote for another leader, or NEVER."""
        peer = self._peers.get(node)
        if peer is None or peer.promise_ms <= 0:
            return NEVER
        return self.acked_sent_ms(node, shard, term) + peer.promise_ms

    def promised_at_ms(self, node: NodeId, shard: ShardId, term: Term) -> float:
        """Return when this node last made that lease promise to the peer's replica."""
        peer = self._peers.get(node)
        if peer is None:
            return NEVER
        if peer.led.get(shard) == term:
            return peer.heard_ms
        promised = peer.promised.get(shard)
        return promised[1] if promised is not None and promised[0] == term else NEVER

    def heard_ms(self, node: NodeId) -> float:
        """Return when a peer's latest heartbeat arrived."""
        peer = self._peers.get(node)
        return peer.heard_ms if peer else NEVER

    def round_trip_ms(self, node: NodeId) -> float:
        """Return the network's round trip to a peer. It is 0 if unknown."""
        peer = self._peers.get(node)
        if peer is None:
            return 0.0
        return peer.round_trip.ms

    def expected_ms(self, node: NodeId) -> float:
        """Like `heard_ms`, plus any pause that the peer has announced. The result may be in the future."""
        peer = self._peers.get(node)
        return peer.pace.expected_ms if peer else NEVER

    def alive_ms(self, node: NodeId) -> float:
        """Return the latest time at which a heartbeat or an acknowledgement showed that a peer was running."""
        peer = self._peers.get(node)
        return max(peer.heard_ms, peer.acked[1]) if peer else NEVER

    def pauses(self, node: NodeId, now_ms: float) -> bool:
        """Return whether this node's heartbeats to a peer are paused."""
        peer = self._peers.get(node)
        return peer is not None and now_ms < peer.pace.paused_until_ms

    def heard_from_ms(self, node: NodeId) -> float:
        """Like `expected_ms`, plus the local stall time since then.

        A group that considered a peer silent before `find_silent` did could stay quiescent indefinitely, because the peer's
        next heartbeat would not be reported as a change.
        """
        return self._count_from_ms(self.expected_ms(node))

    def _peer(self, node: NodeId) -> _Peer:
        peer = self._peers.get(node)
        if peer is None:
            peer = self._peers[node] = _Peer()
        return peer


class GroupLiveness:
    """An adapter that presents node-level liveness to one Raft group as `cluster.raft.events.Liveness`.

    Heartbeats over a blocked link do not count as contact. They still renew promises, on which leases rely.
    """

    __slots__ = ("_liveness", "_members", "_shard")

    def __init__(self, liveness: NodeLiveness, shard: ShardId, members: Members) -> None:
        self._liveness = liveness
        self._shard = shard
        self._members = members

    def leader_heard_ms(self, leader: ReplicaId, term: Term) -> float:
        node = self._members.node_of(leader)
        return self._liveness.leader_heard_ms(node, self._shard, term) if node is not None else NEVER

    def acked_sent_ms(self, peer: ReplicaId, term: Term) -> float:
        node = self._members.node_of(peer)
        if node is None or node in self._liveness.blocked:
            return NEVER
        return self._liveness.acked_from_ms(node, self._shard, term)

    def heard_ms(self, peer: ReplicaId) -> float:
        node = self._members.node_of(peer)
        if node is None or node in self._liveness.blocked:
            return NEVER
        return self._liveness.heard_from_ms(node)

    def is_blocked(self, peer: ReplicaId) -> bool:
        return self._members.node_of(peer) in self._liveness.blocked

    def round_trip_ms(self, peer: ReplicaId) -> float:
        node = self._members.node_of(peer)
        if node is None:
            return 0.0
        return self._liveness.round_trip_ms(node)

    def promised_until_ms(self, peer: ReplicaId, term: Term) -> float:
        node = self._members.node_of(peer)
        return self._liveness.promised_until_ms(node, self._shard, term) if node is not None else NEVER

    def promised_at_ms(self, leader: ReplicaId, term: Term) -> float:
        node = self._members.node_of(leader)
        return self._liveness.promised_at_ms(node, self._shard, term) if node is not None else NEVER
