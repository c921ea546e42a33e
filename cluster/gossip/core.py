"""SWIM with Lifeguard, as one state machine: `Gossip.step(event, now_ms) -> Effects`.

Failure detection: each protocol period pings some members (`probe`). A member that does not respond directly, through helpers
or over a stream becomes a suspect (`suspicion`). Unless it refutes the suspicion with a higher incarnation, it is declared dead
(`members`).

Dissemination: updates are piggybacked on every packet, and also sent on their own while any are queued (`broadcast`).
Anti-entropy compares whole member tables after a join, periodically, and with dead members and seeds so that partitions heal
(`sync`).

Differences from the papers:

- With up to five members, every member is pinged in every period, and a death requires two accusers.
- In addition to indirect pings, the prober pings over a stream and checks the data path, so datagram loss alone causes no
  suspicion.
- A process that stalls (a late step, or `Stalled`) extends all timers by the stall's duration, makes no accusations from the
  affected probes, and degrades its local health.
- Updates are sent to members in round-robin order instead of at random.
- Changes are also published in batches, with flap damping (`stability`).

Invariants: no message raises an exception. Every queue is bounded (members, updates, probes, relays, requests). A step is
allowed at any time, and leaves `deadline_ms` in the future.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from cluster.errors import TooLarge
from cluster.gossip.broadcast import BroadcastQueue
from cluster.gossip.config import MEMBERS_MAX, PACKET_BYTES_MAX, GossipConfig
from cluster.gossip.effects import (
    Awake,
    Datagram,
    DataPath,
    Effects,
    Endpoint,
    Event,
    Leave,
    MemberView,
    Rejoin,
    Removed,
    SavedMembers,
    SetAddress,
    SetHints,
    SetLoad,
    SetSeeds,
    Stalled,
    StreamFailed,
    StreamReplied,
    StreamRequested,
)
from cluster.gossip.health import LocalHealth
from cluster.gossip.member import Member, PathsView, StateChange, TransitionCounters, accusation
from cluster.gossip.members import Members
from cluster.gossip.messages import (
    HINTS_BYTES_MAX,
    STREAM_BYTES_MAX,
    Ack,
    Address,
    Alive,
    Dead,
    ForeignVersion,
    Hints,
    Left,
    Load,
    Nack,
    Packet,
    Ping,
    PingRequest,
    RejectReason,
    State,
    Suspect,
    SyncDelta,
    SyncRecord,
    SyncRecords,
    SyncReply,
    SyncRequest,
    Tags,
    cluster_tag,
    decode,
)
from cluster.gossip.outbox import Outbox
from cluster.gossip.probe import Prober, ProbeSchedule, endpoint_of
from cluster.gossip.stability import StabilityFilter
from cluster.gossip.sync import answer, compare, reply_to
from cluster.gossip.sync_schedule import SyncSchedule
from cluster.ids import NodeId

if TYPE_CHECKING:
    import random

SYNC_BROADCASTS_MAX: Final = 16
"""If a sync delivers more records than this, they are not rebroadcast."""
FORGET_INTERVAL_MS: Final = 60_000


class Gossip:
    """One node's SWIM state machine, which detects failures and maintains the node's view of cluster membership.

    seeds: the addresses of other nodes. This node keeps trying to reach any seed that is not a live member.
    source: the only source of randomness. The same random seed and the same events produce the same output.
    """

    def __init__(
        self,
        *,
        cluster_id: str,
        node: NodeId,
        boot_generation: int,
        address: Address,
        tags: Tags,
        seeds: tuple[Endpoint, ...],
        config: GossipConfig,
        source: random.Random,
        now_ms: int,
    ) -> None:
        self._config = config
        self._random = source
        self._cluster = cluster_tag(cluster_id)
        self._broadcasts = BroadcastQueue()
        self._health = LocalHealth()

        own = Alive(node, boot_generation, 0, address, tags)
        self._members = Members(own, config, self._broadcasts, self._health)
        self._outbox = Outbox(self._cluster, node, boot_generation, self._broadcasts)
        self._prober = Prober(self._members, self._health, self._outbox, config, source, now_ms)

        self._gossip_ms: int | None = None
        self._audience = ProbeSchedule(source)
        self._sync_schedule = SyncSchedule(self._members, self._outbox, config, seeds, source, now_ms)
        self._stability = StabilityFilter()
        self._forget_ms = now_ms + FORGET_INTERVAL_MS
        self._accused_ms: dict[NodeId, int] = {}
        self.deadline_ms = now_ms
        """The time of the next step, unless an event arrives first."""

    def reserve(self, size: int) -> None:
        """Reserve this many bytes of each datagram for the transport's overhead. Call it before the first step."""
        self._outbox.reserve(size)

    # Queries

    @property
    def own(self) -> Alive:
        return self._members.own

    @property
    def own_load(self) -> Load | None:
        return self._members.own_load

    @property
    def health(self) -> int:
        """Lifeguard's local health score; 0 is healthy."""
        return self._health.score

    @property
    def refusals(self) -> Counter[RejectReason]:
        """The number of messages rejected since startup, by reason."""
        return self._members.refusals

    @property
    def refutations(self) -> int:
        """The number of accusations that this node has refuted."""
        return self._members.refutations

    @property
    def counters(self) -> TransitionCounters:
        """The counts of member state transitions since startup."""
        return self._members.counters

    @property
    def stalls(self) -> int:
        """The number of times that this process has stalled."""
        return self._health.stalls

    @property
    def members_epoch(self) -> int:
        """The version of the latest authoritative member list received."""
        return self._members.members_epoch

    @property
    def failed_probes(self) -> int:
        return self._prober.failed

    @property
    def early_ms(self) -> int:
        """The earliest time at which `Awake` starts a protocol period."""
        return self._prober.early_ms

    @property
    def updates_waiting(self) -> int:
        return len(self._broadcasts)

    @property
    def live(self) -> int:
        """The number of other members that are alive or suspect."""
        return self._members.size - 1

    @property
    def alone(self) -> bool:
        """Whether this node knows no other live member. Updates stay queued until it does."""
        return not self._members.live()

    def members(self) -> list[MemberView]:
        """Return all other members, including dead and departed ones, in no particular order."""
        return [member.view() for member in self._members]

    def member(self, node: NodeId) -> MemberView | None:
        member = self._members.get(node)
        return member.view() if member is not None else None

    def published_state(self, node: NodeId) -> State | None:
        """Return a member's state in the published view (ALIVE, DEAD or LEFT), or None if it has not been published yet."""
        return self._stability.published.get(node)

    def why(self, node: NodeId) -> tuple[PathsView, tuple[StateChange, ...]] | None:
        """Return a member's reachability and its recent state changes, oldest first, or None for an unknown node."""
        member = self._members.get(node)
        return (member.reach.view(), member.episodes) if member is not None else None

    # Steps

    def step(self, event: Event, now_ms: int) -> Effects:
        """Handle an event, and do all work that is due by `now_ms`.

        The only exception is TooLarge, which is raised before any state changes if hints exceed HINTS_BYTES_MAX.
        """
        if isinstance(event, SetHints):
            _check_hints(event.hints)

        effects = self._outbox.begin()
        self._outbox.transmits_max = self._config.transmits_max(self._members.size)

        self._handle_stall(self.deadline_ms, now_ms)
        self._handle(event, now_ms)
        self._prober.tick(now_ms, awake=isinstance(event, Awake))
        self._members.expire(now_ms)  # after the probes, because a new accusation may make a suspicion expire
        self._sync_schedule.tick(now_ms)
        self._tick_gossip(now_ms)
        if self._forget_ms <= now_ms:
            self._forget_ms = now_ms + FORGET_INTERVAL_MS
            self._forget(now_ms)

        self._report(effects, now_ms)
        self.deadline_ms = self._next_deadline_ms()
        assert self.deadline_ms > now_ms, "a step must complete all work that is due"
        return effects

    def _handle(self, event: Event, now_ms: int) -> None:
        match event:
            case Datagram(source, data):
                self._on_datagram(source, data, now_ms)
            case StreamRequested(stream, data):
                self._on_stream_requested(stream, data, now_ms)
            case StreamReplied(request, data):
                self._on_stream_replied(request, data, now_ms)
            case StreamFailed(request):
                self._outbox.requests.pop(request, None)
                self._prober.on_stream_ended(request, answered=False)
            case DataPath(node, generation, works):
                self._prober.on_data_path(node, generation, works)
            case Stalled(duration_ms):
                self._handle_stall(now_ms - duration_ms, now_ms)
            case SetHints(hints):
                self._members.set_hints(hints)
            case SetLoad(load):
                self._members.set_load(load)
            case SetAddress(address):
                self._members.restate(address=address)
            case SetSeeds(seeds):
                self._sync_schedule.set_seeds(seeds, now_ms)
            case Leave():
                self._members.leave()
            case Rejoin():
                self._members.leaving = False
                self._members.restate()
            case SavedMembers(members):
                for alive in members:
                    self._members.remember(alive, now_ms)
            case Removed(nodes, members_epoch):
                for node in self._members.remove(nodes, members_epoch):
                    self._accused_ms.pop(node, None)
                    self._stability.forget(node)

    def _handle_stall(self, since_ms: int, now_ms: int) -> None:
        """Extend all timers by the duration of a stall, during which this process could not receive messages."""
        stalled_ms = self._health.record_stall(since_ms, now_ms)
        if stalled_ms:
            self._prober.postpone(stalled_ms)
            self._members.postpone_suspicions(stalled_ms)

    def _forget(self, now_ms: int) -> None:
        self._members.forget_dead(now_ms)
        for node in [node for node in self._stability.published if self._members.get(node) is None]:
            self._stability.forget(node)

    def _report(self, effects: Effects, now_ms: int) -> None:
        members = self._members
        for change in members.changes:
            view = change.member
            before = change.before
            if view.state <= State.SUSPECT:
                self._prober.add(view.node)
                self._audience.add(view.node)
            if view.state is not before:
                self._stability.hear(view.node, view.state, now_ms)
            self._sync_schedule.handle_change(change, now_ms)
        effects.changes = members.changes
        members.changes = []
        effects.superseded_by = members.superseded_by
        members.superseded_by = 0
        effects.cut = self._stability.publish(now_ms, self.member)

    def _next_deadline_ms(self) -> int:
        deadline_ms = min(self._prober.deadline_ms(), self._sync_schedule.deadline_ms, self._forget_ms)
        if self._gossip_ms is not None:
            deadline_ms = min(deadline_ms, self._gossip_ms)
        for maybe_ms in (self._members.suspicion_deadline_ms(), self._stability.deadline_ms()):
            if maybe_ms is not None:
                deadline_ms = min(deadline_ms, maybe_ms)
        return deadline_ms

    # Packets

    def _read(self, data: bytes, bytes_max: int) -> Packet | None:
        packet = decode(data, self._cluster, bytes_max)
        if isinstance(packet, Packet):
            self._members.teller = packet.sender
            return packet
        if isinstance(packet, ForeignVersion):
            self._outbox.effects.foreign = packet
            packet = RejectReason.VERSION_MISMATCH
        self.refusals[packet] += 1
        return None

    def _on_datagram(self, source: Endpoint, data: bytes, now_ms: int) -> None:
        packet = self._read(data, PACKET_BYTES_MAX)
        if packet is None:
            return
        verdict = self._judge_sender(packet)
        if verdict is not None and now_ms >= self._accused_ms.get(packet.sender, now_ms):
            if len(self._accused_ms) > MEMBERS_MAX:
                self._accused_ms.clear()
            self._accused_ms[packet.sender] = now_ms + self._config.accusation_interval_ms
            self._outbox.send(source, accusation(verdict))
        if not self._is_heard(packet):
            return
        for message in sorted(packet.messages, key=_opinions_last):
            match message:
                case Ping():
                    self._prober.on_ping(source, message)
                case Ack():
                    self._prober.on_ack(packet.sender, message, now_ms)
                case PingRequest():
                    self._prober.on_ping_request(source, message, now_ms)
                case Nack():
                    self._prober.on_nack(packet.sender, message)
                case Alive() | Suspect() | Dead() | Left():
                    self._members.hear(message, now_ms)
                case Hints() | Load():
                    self._members.note(message)
                case _:
                    self.refusals[RejectReason.MISDIRECTED] += 1
        if not self._members.leaving and any(map(self._is_accusation, packet.messages)):
            # Respond even to a stale accusation, because its sender has missed the refutation.
            self._outbox.send(source, self.own)

    def _is_accusation(self, message: object) -> bool:
        return isinstance(message, Suspect | Dead | Left) and message.node == self.own.node

    def _judge_sender(self, packet: Packet) -> Member | None:
        """Return the record to send back if the sender is considered suspect or dead, or has an old generation."""
        member = self._members.get(packet.sender)
        if member is None or packet.generation > member.alive.generation:
            return None
        if packet.generation < member.alive.generation or member.state in (State.SUSPECT, State.DEAD):
            return member
        return None

    def _is_heard(self, packet: Packet) -> bool:
        """Whether to process a packet. Packets from an old generation, a removed node or this node itself are dropped."""
        member = self._members.get(packet.sender)
        if packet.sender == self.own.node:
            self.refusals[RejectReason.FROM_SELF] += 1
            if packet.generation > self.own.generation:
                self._members.superseded_by = max(self._members.superseded_by, packet.generation)
        elif self._members.is_removed(packet.sender):
            self.refusals[RejectReason.REMOVED] += 1
        elif member is not None and packet.generation < member.alive.generation:
            self.refusals[RejectReason.STALE_SENDER] += 1
        else:
            return True
        return False

    def _on_stream_requested(self, stream: int, data: bytes, now_ms: int) -> None:
        packet = self._read(data, STREAM_BYTES_MAX)
        if packet is None:
            self._outbox.hang_up(stream)
            return
        if not self._is_heard(packet):
            verdict = self._judge_sender(packet)
            self._outbox.reply(stream, *([accusation(verdict)] if verdict is not None else []))
            return

        match packet.messages:
            case [Ping() as ping] if (ack := self._prober.answer_to(ping)) is not None:
                self._outbox.reply(stream, ack)
            case [Ping()]:
                self._outbox.reply(stream, self.own)
            case [SyncRequest() as request] if request.sender.node == packet.sender:
                self._members.merge(SyncRecord(request.sender, State.ALIVE, (), 0), packet.sender, now_ms)
                self._outbox.reply(stream, reply_to(self._members, request, now_ms))
            case [SyncDelta() as delta]:
                incarnation = self.own.incarnation
                self._merge(delta.records, packet.sender, now_ms)
                wanted = delta.wanted if self.own.incarnation == incarnation else [self.own.node, *delta.wanted]
                self._outbox.reply(stream, SyncRecords(answer(self._members, wanted, now_ms)))
            case _:
                self.refusals[RejectReason.MISDIRECTED] += 1
                self._outbox.hang_up(stream)

    def _on_stream_replied(self, request: int, data: bytes, now_ms: int) -> None:
        target = self._outbox.requests.pop(request, None)
        packet = self._read(data, STREAM_BYTES_MAX)
        self._prober.on_stream_ended(request, answered=packet is not None)
        if packet is None or target is None or not self._is_heard(packet):
            return

        for message in packet.messages:
            match message:
                case Ack():
                    self._prober.on_ack(packet.sender, message, now_ms, stream=True)
                case Alive() | Suspect() | Dead() | Left():
                    self._members.hear(message, now_ms)
                case SyncReply():
                    self._on_sync_reply(target, message, packet.sender, now_ms)
                case SyncRecords(records):
                    self._merge(records, packet.sender, now_ms)
                case _:
                    self.refusals[RejectReason.MISDIRECTED] += 1

    def _on_sync_reply(self, target: Endpoint, reply: SyncReply, sender: NodeId, now_ms: int) -> None:
        own = self.own
        for entry in reply.entries:
            if entry.node == own.node and (entry.state, entry.generation) != (State.ALIVE, own.generation):
                self._members.hear(Dead(entry.node, entry.generation, entry.incarnation, ()), now_ms)
        self._merge(reply.records, sender, now_ms)
        if reply.more:
            self._sync_schedule.compare_with(target)
        elif reply.buckets:
            delta = compare(self._members, reply, now_ms)
            if delta.records or delta.wanted:
                self._outbox.request(target, delta)

    def _merge(self, records: list[SyncRecord], reporter: NodeId, now_ms: int) -> None:
        """Merge the records from a sync. A large batch means that this node was behind, so it is not rebroadcast."""
        broadcast = len(records) <= SYNC_BROADCASTS_MAX
        for record in records:
            self._members.merge(record, reporter, now_ms, broadcast=broadcast)

    # Timers

    def _is_live(self, node: NodeId) -> bool:
        member = self._members.get(node)
        return member is not None and member.state <= State.SUSPECT

    def _tick_gossip(self, now_ms: int) -> None:
        if self._gossip_ms is not None and self._gossip_ms <= now_ms:
            self._gossip_ms = None
            for node in self._audience.take(self._config.gossip_fanout, self._is_live):
                member = self._members.get(node)
                assert member is not None, "the schedule must return only live members"
                self._outbox.send(endpoint_of(member))
        if self._gossip_ms is None and self._broadcasts and self._members.size > 1:
            self._gossip_ms = now_ms + self._config.gossip_interval_ms


def _opinions_last(message: object) -> int:
    """The sort key for the messages of a packet, which puts refutations before accusations."""
    if isinstance(message, Alive):
        return 1
    return 2 if isinstance(message, Suspect | Dead | Left) else 0


def _check_hints(hints: bytes) -> None:
    if len(hints) > HINTS_BYTES_MAX:
        raise TooLarge(f"gossip hints must be at most {HINTS_BYTES_MAX} bytes, not {len(hints)}")
