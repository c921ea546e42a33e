"""Decides which leaders are alive, by heartbeats between nodes that replace those of all their Raft groups.

In each round a node sends one heartbeat to every peer. It has the node's boot generation, the number of the round, and a digest
of the list of groups that the node leads, each with its term. The list itself is sent only when it changed or the peer lacks
it.

A follower believes that its group's leader is alive only while the newest process on the leader's node lists the group with the
follower's own term. The answer to a heartbeat names exceptions: the listed groups in which the answering node has a higher
durable term.

For a group's CheckQuorum and ReadIndex, an acknowledged round counts from the time when it was sent, and only if the group was
on the list with that term by then (compare CockroachDB's store liveness; traps 20, 21, 37, 53).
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

from cluster.ids import NodeId, ReplicaId, ShardId, Term
from cluster.shard.members import Members

NEVER = float("-inf")

ROUNDS_KEPT = 64
"""The send times of at least this many rounds are kept, and of all that left within the longest standstill: reads may begin
thousands of rounds a second. An answer to an older round is ignored.
"""

LISTED_PER_MS = 100
"""A changed list is sent again after one millisecond for this many entries, at the earliest."""

STANDSTILL_MS_MAX = 10_000.0
"""At most this much time in which this node stood still is no silence of its peers, where nothing else is configured."""

ROUND_BITS = 32
"""The first round of a process is (boot generation << 32) + 1, so an answer to an earlier process never counts for this one."""

Led = tuple[tuple[ShardId, Term], ...]
"""The groups that a node leads, each with its term."""


class Heartbeat(Struct, frozen=True, array_like=True, tag=1):
    """A node is here, and leads these shards in these terms.

    store_id: names the sender's data directory. digest: of the list `led`, which is None if the receiver should have it.
    urgent: a read waits for the acknowledgement. Otherwise it may leave with the receiver's own next round.
    decided: the version of the system shard's decisions that the sender knows.
    lacks_code: a peer may have code that the sender should have, and has not fetched yet.
    """

    generation: int
    store_id: bytes
    round: int
    digest: bytes
    led: Led | None
    urgent: bool = False
    decided: int = 0
    lacks_code: bool = False


class HeartbeatReply(Struct, frozen=True, array_like=True, tag=2):
    """Acknowledges a round. The sender of this answer is "the answering node" below.

    list_needed: the answering node does not have the list with the heartbeat's digest.
    exceptions: groups of the list in which the answering node has a higher durable term.
    promise_ms: for this long the answering node votes for no other leader in the groups of the list. 0 without leases.
    wall_ms: the wall clock of the answering node; 0 if unknown.
    cluster_ms: its cluster time, if that is ahead of the clocks; else 0.
    """

    generation: int
    store_id: bytes
    round: int
    list_needed: bool
    exceptions: tuple[ShardId, ...]
    promise_ms: int = 0
    wall_ms: int = 0
    cluster_ms: int = 0


class Fenced(Struct, frozen=True, array_like=True, tag=3):
    """Tells the receiver that it must stop.

    known_store_id: the sender knows another data directory under the receiver's name, so the receiver is a new node and must
        not use the old identity. Empty: the receiver was declared lost for good, and its shards were recovered without it.
    """

    known_store_id: bytes

    def why(self, teller: NodeId, node: NodeId) -> str:
        """The error message for `node`, which must stop."""
        if self.known_store_id:
            return (
                f"{teller} knows another data directory under the name {node}: this one must not use its identity; "
                "start it under a new name"
            )
        return (
            f"node {node} was declared lost for good, as {teller} says, and its shards went on without it; what is only here "
            "is lost to them: keep the data directory if somebody may want to look, and start anew with an empty one, under "
            "a new name"
        )


LivenessMessage = Heartbeat | HeartbeatReply | Fenced


class Repeatable(NamedTuple):
    """The newest round of heartbeats, to be sent again to the same peers. They have its list already."""

    peers: tuple[NodeId, ...]
    beat: Heartbeat


def digest_of(led: Led) -> bytes:
    return blake2b(msgspec.msgpack.encode(led), digest_size=8).digest()


@dataclass(slots=True)
class News:
    """Changes that a quiescent group may have to react to.

    nodes: peers that fell silent, stopped acknowledging, came back, or were restarted.
    restarted: those of `nodes` that run a new process. It has forgotten everything that was not durable.
    shards: groups that a peer removed from its list, that became an exception in a peer's answers, or that this node removed
        from its own list.
    """

    nodes: set[NodeId] = field(default_factory=set)
    restarted: set[NodeId] = field(default_factory=set)
    shards: set[ShardId] = field(default_factory=set)


class _Peer:
    """What a node knows about one peer.

    The peer's heartbeats, and this node's answers:

    heard: whether a heartbeat came within the last election timeout. heard_ms: when the last one came.
    awaited_ms: when the peer was connected without being heard. It counts only until the first heartbeat.
    led, digest: the peer's list, while it is valid.
    listed: the newest list that came, even if a newer one is on its way and this one is no longer valid.
    denied: the exceptions in this node's answers. denied_at: the digest and the version of terms that they were computed from.
    promised: for each group that the peer no longer lists, the term and the time of the last promise to the peer.
    round: of the last heartbeat. repeated_ms: when a heartbeat last came again: the peer was in a long step then.

    This node's heartbeats, and the peer's answers:

    sent_list: the digest of the list that was last sent to the peer.
    asked_ms: when the first heartbeat left since its last answer, however late that was. Set while it is heard and not deaf.
    acking: whether the peer acknowledged a round within the last election timeout.
    acked: the newest acknowledged round, and when that was sent. promise_ms: the promise in that answer.
    exceptions: the exceptions in that answer.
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
        "promise_ms",
        "promised",
        "repeated_ms",
        "round",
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

    @property
    def contact_ms(self) -> float:
        """From when its silence counts. Infinite if it is silent already, or no heartbeat is expected."""
        return self.heard_ms if self.heard else self.awaited_ms

    def forget_list(self, *, promised: bool) -> None:
        """Make the list invalid, also if a late heartbeat has its digest again. Promises for its groups stay valid."""
        if promised:
            for shard, term in self.led.items():
                self.promised[shard] = (term, self.heard_ms)
        self.led = {}
        self.digest = b""


class NodeLiveness:
    """What one node knows about its peers, and what it tells them about itself.

    promise_ms: with leases, the shortest election timeout of this node's replicas. Every acknowledgement promises not to vote
        for another leader for this long. 0 without leases.
    standstill_ms_max: see `stood_still`.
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
        self._list: Led = ()
        """`_led` as it was last sent."""
        self._digest = digest_of(())
        self._list_current = True
        self._terms: dict[ShardId, Term] = {}
        """This node's term in each group."""
        self._floors: dict[ShardId, Term] = {}
        """Lowest terms of leaders that this node vouches for, where that does not depend on its replica."""
        self._refused: set[ShardId] = set()
        self.excepts_unknown = False
        """Whether groups without a known term are exceptions too. A node that lost its store may have had a term there."""
        self._terms_version = 0
        """Grows whenever the exceptions in this node's answers may change."""
        self.silent: set[NodeId] = set()
        """Peers that were heard or connected earlier, and not heard within the last election timeout."""
        self.deaf: set[NodeId] = set()
        """Peers that were heard, and have answered no heartbeat for an election timeout. Nothing may arrive there."""
        self.silence_due_ms = float("inf")
        """When `find_silent` or `find_deaf` will find a peer if nothing more is heard from it. Updated once a round."""
        self._news = News()
        self.round = generation << ROUND_BITS
        """The newest round of heartbeats."""
        self._rounds: deque[float] = deque()
        """When the newest rounds left."""
        self.repeatable: Repeatable | None = None
        """What to send while this node is in a long step. Replaced as a whole, so another thread can read it at any time."""
        self.standstill_ms_max = standstill_ms_max
        self._standstills: list[tuple[float, float]] = []
        self.decided = 0
        """The version of the system shard's decisions that this node knows."""
        self.lacks_code = False
        """See Heartbeat."""

    # -- what this node leads ----------------------------------------------------------------------------------------

    def list_due_ms(self, now_ms: float) -> float:
        """When the round should leave that lists a newly led group. Now, unless the last round was just before: a long list is
        expensive to send.
        """
        if not self._rounds:
            return now_ms
        return max(now_ms, self._rounds[-1] + len(self._led) / LISTED_PER_MS)

    @property
    def led_count(self) -> int:
        """How many shards this node leads."""
        return len(self._led)

    def lead(self, shard: ShardId, term: Term) -> None:
        """Put a group on the list, from the next round on."""
        known = self._led.get(shard)
        if known is None or known[0] != term:
            self._led[shard] = (term, self.round + 1)
            self._list_current = False

    def delist(self, shard: ShardId) -> None:
        """Take a group off the list. This node no longer leads it, or is not fit to lead it (its disk hangs, for example)."""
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
        """Answer leaders of lower terms with an exception from now on, whether or not this node has a replica of the group."""
        if term:  # saves memory: thousands of groups have no floor
            self._floors[shard] = term
        self.note_term(shard, max(term, self._terms.get(shard, term)))

    def refuse(self, shard: ShardId) -> None:
        """Answer every leader of a group with an exception, because this node's replica lost its log and its promises."""
        self._refused.add(shard)
        self._terms_version += 1

    def accept(self, shard: ShardId) -> None:
        """End `refuse`: a new replica of the group votes on this node, or the lost one was removed for good."""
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

    def begin_round(self, peers: list[NodeId], now_ms: float, *, urgent: bool = False) -> list[tuple[NodeId, Heartbeat]]:
        """One heartbeat for each of `peers`. urgent: a read waits for the acknowledgement."""
        if not self._list_current:
            self._relist()
        self.round += 1
        self._rounds.append(now_ms)
        while len(self._rounds) > ROUNDS_KEPT and self._rounds[0] < now_ms - self.standstill_ms_max:
            self._rounds.popleft()
        beats = []
        for node in peers:
            peer = self._peer(node)
            led = None if peer.sent_list == self._digest else self._list
            peer.sent_list = self._digest
            if peer.heard and node not in self.deaf:
                peer.asked_ms = min(peer.asked_ms, now_ms)
            beat = Heartbeat(
                self.generation, self.store_id, self.round, self._digest, led, urgent, self.decided, self.lacks_code
            )
            beats.append((node, beat))
        again = Heartbeat(self.generation, self.store_id, self.round, self._digest, None, False, self.decided, self.lacks_code)
        self.repeatable = Repeatable(tuple(peers), again)
        if self._standstills:
            oldest_ms = now_ms - 2 * self.standstill_ms_max
            self._standstills = [still for still in self._standstills if still[1] > oldest_ms]
        return beats

    def stood_still(self, began_ms: float, ended_ms: float) -> None:
        """This node was in one long step and read nothing meanwhile, so it cannot know who was silent. This time counts as
        silence of no peer, up to `standstill_ms_max` altogether. It prolongs no lease and confirms no read.
        """
        self._standstills.append((began_ms, ended_ms))

    def _count_from_ms(self, contact_ms: float) -> float:
        """From when the silence since a contact counts: later than the contact by the time in which this node stood still."""
        if not self._standstills or self._standstills[-1][1] <= contact_ms:
            return contact_ms
        still_ms = sum([ended - max(began, contact_ms) for began, ended in self._standstills if ended > contact_ms])
        return contact_ms + min(still_ms, self.standstill_ms_max)

    def _answers_due_from_ms(self, peer: _Peer, acked_ms: float) -> float:
        """From when it counts that a peer acknowledges nothing. While it is in a long step, it cannot."""
        from_ms = self._count_from_ms(acked_ms)
        if peer.repeated_ms <= from_ms:
            return from_ms
        return min(peer.repeated_ms, acked_ms + self.standstill_ms_max)

    def on_heartbeat(
        self, node: NodeId, beat: Heartbeat, now_ms: float, wall_ms: int = 0, cluster_ms: int = 0
    ) -> tuple[HeartbeatReply | None, bool]:
        """Take a peer's heartbeat. Returns the answer, and whether the peer was restarted. There is no answer to a heartbeat of
        an older generation.
        """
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
            self.generation, self.store_id, beat.round, needed, peer.denied, self.promise_ms, wall_ms, cluster_ms
        )
        return reply, restarted

    def on_reply(self, node: NodeId, reply: HeartbeatReply, now_ms: float) -> float | None:
        """Take a peer's answer. Returns when the round was sent, or None if the answer is of no use."""
        peer = self._peer(node)
        if reply.generation < peer.generation:
            return None
        peer.asked_ms = math.inf
        self.deaf.discard(node)
        if reply.list_needed:
            peer.sent_list = b""
        if reply.round <= peer.acked[0]:
            return None
        age = self.round - reply.round  # rounds are numbered without a gap
        if not 0 <= age < len(self._rounds) or reply.list_needed:
            return None
        sent_ms = self._rounds[-1 - age]
        peer.acked = (reply.round, sent_ms)
        peer.acking = True
        if reply.exceptions or peer.exceptions:
            exceptions = frozenset(reply.exceptions)
            self._news.shards |= exceptions - peer.exceptions
            peer.exceptions = exceptions
        peer.promise_ms = min(reply.promise_ms, self.promise_ms)
        return sent_ms

    def connected(self, node: NodeId, now_ms: float) -> None:
        """There is a new connection. A peer that sends no heartbeat from now on falls silent, also if it has never sent one."""
        self.disconnected(node)
        peer = self._peer(node)
        peer.asked_ms = math.inf
        if not peer.heard and node not in self.silent:
            peer.awaited_ms = min(peer.awaited_ms, now_ms)

    def disconnected(self, node: NodeId) -> None:
        """The connection broke, so the peer may have missed the list: send it again."""
        self._peer(node).sent_list = b""
        self.repeatable = None

    def gone(self, node: NodeId) -> None:
        """The peer's process has ended, as far as this node can tell: its list is invalid. Promises to it stay valid until they
        expire, because a process that takes no connections may still answer reads (trap 39).
        """
        peer = self._peer(node)
        peer.forget_list(promised=self.promise_ms > 0)
        peer.heard = False
        peer.heard_ms = NEVER
        peer.awaited_ms = math.inf
        peer.denied_at = (b"", -1)
        peer.listed = {}
        self._news.nodes.add(node)

    def find_deaf(self, now_ms: float, timeout_ms: float) -> list[NodeId]:
        """The peers that have answered no heartbeat for `timeout_ms`. Each is reported once. Call `find_silent` next."""
        deaf = []
        for node, peer in self._peers.items():
            if now_ms >= self._answers_due_from_ms(peer, peer.asked_ms) + timeout_ms:
                peer.asked_ms = math.inf
                deaf.append(node)
        self.deaf.update(deaf)
        return deaf

    def find_silent(self, now_ms: float, timeout_ms: float) -> list[NodeId]:
        """Report peers as news that were not heard, or have not acknowledged a round, for `timeout_ms`. Each is reported once.
        Returns those that were not heard.
        """
        silent = []
        for node, peer in self._peers.items():
            if now_ms - self._count_from_ms(peer.contact_ms) >= timeout_ms:
                peer.heard = False
                peer.awaited_ms = peer.asked_ms = math.inf
                self.silent.add(node)
                self._news.nodes.add(node)
                silent.append(node)
            if peer.acking and now_ms - self._answers_due_from_ms(peer, peer.acked[1]) >= timeout_ms:
                peer.acking = False
                self._news.nodes.add(node)
        self.update_silence_due(timeout_ms)
        return silent

    def update_silence_due(self, timeout_ms: float) -> None:
        """Compute when the next peer will have been silent for `timeout_ms`."""
        due_ms = float("inf")
        for peer in self._peers.values():
            due_ms = min(due_ms, self._count_from_ms(peer.contact_ms) + timeout_ms)
            due_ms = min(due_ms, self._answers_due_from_ms(peer, peer.asked_ms) + timeout_ms)
            if peer.acking:
                due_ms = min(due_ms, self._answers_due_from_ms(peer, peer.acked[1]) + timeout_ms)
        self.silence_due_ms = due_ms

    def reachable(self, connected: set[NodeId]) -> set[NodeId]:
        """Those of the connected peers that are neither silent nor deaf."""
        return connected - self.silent - self.deaf if self.silent or self.deaf else connected

    def responds(self, node: NodeId) -> bool:
        """Whether the heartbeats of a peer arrive, and it is not deaf."""
        return self._peer(node).heard and node not in self.deaf

    def acknowledges(self, node: NodeId) -> bool:
        """Whether a peer acknowledged a round within the last election timeout."""
        return self._peer(node).acking

    @property
    def has_news(self) -> bool:
        return bool(self._news.nodes or self._news.shards)

    def take_news(self) -> News:
        """The changes since the last call."""
        news = self._news
        self._news = News()
        return news

    # -- queries -----------------------------------------------------------------------------------------------------

    def leader_of(self, shard: ShardId, nodes: Collection[NodeId]) -> NodeId | None:
        """The node of these that lists a group with the highest term. This is how nodes without a replica find the leader."""
        found = self.vouched(shard, nodes)
        return found[1] if found is not None else None

    def vouched(self, shard: ShardId, nodes: Collection[NodeId]) -> tuple[Term, NodeId] | None:
        """Like `leader_of`, with the term."""
        found: tuple[Term, NodeId] | None = None
        for node in nodes:
            peer = self._peers.get(node)
            term = peer.led.get(shard) if peer is not None else None
            if term is not None and (found is None or term > found[0]):
                found = (term, node)
        return found

    def leads(self, shard: ShardId) -> Term | None:
        """The term in which this node leads a group and lists it."""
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
        """Like `acked_sent_ms`, but later by the time in which this node or the peer has stood still since."""
        return self._answers_due_from_ms(self._peer(node), self.acked_sent_ms(node, shard, term))

    def promised_until_ms(self, node: NodeId, shard: ShardId, term: Term) -> float:
        """Until when a peer promised to vote for no other leader than this node's replica; NEVER if it did not."""
        peer = self._peers.get(node)
        if peer is None or peer.promise_ms <= 0:
            return NEVER
        return self.acked_sent_ms(node, shard, term) + peer.promise_ms

    def promised_at_ms(self, node: NodeId, shard: ShardId, term: Term) -> float:
        """When this node last promised that to the peer's replica."""
        peer = self._peers.get(node)
        if peer is None:
            return NEVER
        if peer.led.get(shard) == term:
            return peer.heard_ms
        promised = peer.promised.get(shard)
        return promised[1] if promised is not None and promised[0] == term else NEVER

    def heard_ms(self, node: NodeId) -> float:
        """When the last heartbeat came from a peer."""
        peer = self._peers.get(node)
        return peer.heard_ms if peer else NEVER

    def heard_from_ms(self, node: NodeId) -> float:
        """Like `heard_ms`, but later by the time in which this node has stood still since. A group that took a peer for silent
        earlier than `find_silent` could sleep for ever: the next heartbeat of that peer would be no news.
        """
        return self._count_from_ms(self.heard_ms(node))

    def _peer(self, node: NodeId) -> _Peer:
        peer = self._peers.get(node)
        if peer is None:
            peer = self._peers[node] = _Peer()
        return peer


class GroupLiveness:
    """Tells a Raft group what is known about the nodes of its replicas (see `cluster.raft.events.Liveness`)."""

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
        return self._liveness.acked_from_ms(node, self._shard, term) if node is not None else NEVER

    def heard_ms(self, peer: ReplicaId) -> float:
        node = self._members.node_of(peer)
        return self._liveness.heard_from_ms(node) if node is not None else NEVER

    def promised_until_ms(self, peer: ReplicaId, term: Term) -> float:
        node = self._members.node_of(peer)
        return self._liveness.promised_until_ms(node, self._shard, term) if node is not None else NEVER

    def promised_at_ms(self, leader: ReplicaId, term: Term) -> float:
        node = self._members.node_of(leader)
        return self._liveness.promised_at_ms(node, self._shard, term) if node is not None else NEVER
