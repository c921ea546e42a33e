"""The member table, and the precedence rules for membership updates (`StateUpdate`).

An identity is (node ID, boot generation, incarnation). A higher generation is a newer process, and supersedes all updates about
older ones. Within a generation, only the member itself increments its incarnation, to refute an accusation. At equal
incarnations, left > dead > suspect > alive. An alive message with a higher incarnation revives a dead member, because the death
may have been a false positive.

    received \\ held  alive(j)              suspect(j)                       dead(j), left(j)
    alive(i)         i > j                 i > j, ends the suspicion        i > j
    suspect(i)       i >= j, starts timer  i > j restarts, i = j confirms   never
    dead(i)          i >= j                i >= j                           never
    left(i)          i >= j                i >= j                           i >= j if dead
    about this node  an accusation of this process at >= its incarnation is refuted with a higher one, unless it is leaving

Hints and load belong to a generation. The highest sequence number wins, and they do not change the incarnation.

Invariants: a member's identity never decreases. A suspicion belongs to one identity. Each state change is queued for broadcast
once. A removed ID never becomes a member again.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from cluster.gossip.broadcast import BroadcastQueue
from cluster.gossip.config import MEMBERS_MAX, REMOVED_MAX, GossipConfig, Profile
from cluster.gossip.effects import MemberChange
from cluster.gossip.health import LocalHealth
from cluster.gossip.indexes import BucketHashes, Population, hash_of
from cluster.gossip.member import (
    Member,
    Reachability,
    StateChange,
    Transition,
    TransitionCounters,
    append_episode,
    identity_of,
    raise_incarnation,
)
from cluster.gossip.messages import (
    INCARNATION_MAX,
    Accuser,
    Address,
    Alive,
    Dead,
    Hints,
    Left,
    Load,
    MetadataUpdate,
    Path,
    RejectReason,
    State,
    StateUpdate,
    Suspect,
    SyncRecord,
    Tags,
)
from cluster.gossip.suspicion import NEVER_MS, Suspicion
from cluster.ids import NodeId

INCARNATION_JUMP_MAX = 1 << 32
"""The largest accepted increase of a process's incarnation (one refutation per second for 136 years). A forged or corrupt
incarnation near the maximum would otherwise prevent the member from ever refuting again.
"""


class Members:
    """One node's table of cluster members, which applies SWIM's precedence rules to incoming updates.

    changes, superseded_by: collected during the current call to `Gossip.step`, and returned in its `Effects`.
    teller: the sender of the packet being handled, which is recorded with each change of a member's state. The caller sets it.
    """

    def __init__(self, own: Alive, config: GossipConfig, broadcasts: BroadcastQueue, health: LocalHealth) -> None:
        self.own = own
        self.own_hints: Hints | None = None
        self.own_load: Load | None = None
        self.leaving = False
        self.superseded_by = 0
        self.changes: list[MemberChange] = []
        self.refusals: Counter[RejectReason] = Counter()
        self.refutations = 0
        self.counters = TransitionCounters()
        self.teller = own.node
        self.profile = Profile()
        self.hashes = BucketHashes()
        self.population = Population()
        self.members_epoch = 0

        self._config = config
        self._broadcasts = broadcasts
        self._health = health
        self._members: dict[NodeId, Member] = {}
        self._suspects: dict[NodeId, Member] = {}
        self._dead: dict[NodeId, Member] = {}
        self._removed: dict[NodeId, None] = {}
        self._weighed = True

        self._say(own)

    def __iter__(self) -> Iterator[Member]:
        return iter(self._members.values())

    def get(self, node: NodeId) -> Member | None:
        return self._members.get(node)

    def is_removed(self, node: NodeId) -> bool:
        return node in self._removed

    @property
    def known(self) -> int:
        """The number of other nodes in the table, including dead and departed ones."""
        return len(self._members)

    @property
    def size(self) -> int:
        """The cluster size by which timeouts are scaled: this node plus all alive or suspect members."""
        return len(self.population) + 1

    def suspects(self) -> list[Member]:
        return list(self._suspects.values())

    def dead(self) -> Iterable[Member]:
        return self._dead.values()

    def live(self) -> list[Member]:
        return self.population.live()

    # This node

    def restate(self, *, address: Address | None = None, tags: Tags | None = None) -> None:
        """Announce this node again, with a higher incarnation."""
        own = self.own
        address = own.address if address is None else address
        tags = own.tags if tags is None else tags
        self._say(Alive(own.node, own.generation, own.incarnation + 1, address, tags))

    def set_hints(self, data: bytes) -> None:
        sequence = self.own_hints.sequence + 1 if self.own_hints is not None else 1
        self.own_hints = Hints(self.own.node, self.own.generation, sequence, data)
        self._broadcasts.put(self.own_hints)
        self._hash_own()

    def set_load(self, load: Load) -> None:
        """Broadcast this node's load, filling in the node, generation and sequence."""
        sequence = self.own_load.sequence + 1 if self.own_load is not None else 1
        self.own_load = replace(load, node=self.own.node, generation=self.own.generation, sequence=sequence)
        self._broadcasts.put(self.own_load)

    def leave(self) -> None:
        """Announce that this node is leaving, and stop refuting accusations.

        Clearing `leaving` and calling `restate` rejoins.
        """
        self.leaving = True
        self._broadcasts.put(Left(*identity_of(self.own)))
        self._hash_own()

    def _say(self, own: Alive) -> None:
        self.own = own
        self._broadcasts.put(own)
        self._hash_own()

    def _hash_own(self) -> None:
        state = State.LEFT if self.leaving else State.ALIVE
        hints = self.own_hints.sequence if self.own_hints is not None else 0
        self.hashes.put(self.own.node, hash_of(self.own.node, *self.own.identity, state, hints))

    def _handle_accusation(self, generation: int, incarnation: int) -> None:
        own = self.own
        if generation > own.generation:
            self.superseded_by = max(self.superseded_by, generation)
        if generation != own.generation or incarnation < own.incarnation or self.leaving:
            return
        if incarnation - own.incarnation > INCARNATION_JUMP_MAX:
            self.refusals[RejectReason.IMPLAUSIBLE_INCARNATION] += 1
            return
        self._say(Alive(own.node, own.generation, incarnation + 1, own.address, own.tags))
        self.refutations += 1
        self._health.adjust(1)

    # Updates about other members

    def hear(self, opinion: StateUpdate, now_ms: int) -> None:
        """Apply a membership update according to this module's precedence rules."""
        if opinion.node in self._removed:
            self.refusals[RejectReason.REMOVED] += 1
        elif opinion.node == self.own.node:
            if not isinstance(opinion, Alive) or opinion.identity > self.own.identity:
                self._handle_accusation(opinion.generation, opinion.incarnation)
        elif isinstance(opinion, Alive):
            self._hear_alive(opinion, now_ms)
        else:
            self._hear_against(opinion, now_ms)

    def note(self, note: MetadataUpdate, *, broadcast: bool = True) -> None:
        """Store a member's hints or load if they are newer and belong to its current generation."""
        member = self._members.get(note.node)
        if member is None or note.generation != member.alive.generation:
            return

        if isinstance(note, Hints):
            if note.sequence <= member.hints_sequence:
                return
            member.hints = note
            self._hash(member)
        elif member.load is None or note.sequence > member.load.sequence:
            member.load = note
        else:
            return

        if broadcast:
            self._broadcasts.put(note)
        self.changes.append(MemberChange(member.view(), member.state))

    def _hear_alive(self, alive: Alive, now_ms: int, *, broadcast: bool = True) -> None:
        member = self._members.get(alive.node)
        if member is None:
            self._insert(Member(alive, State.ALIVE, now_ms), broadcast=broadcast)
            return
        if alive.identity <= member.alive.identity or not self._plausible(member, alive.generation, alive.incarnation):
            return

        before = member.state
        restarted = alive.generation > member.alive.generation
        changed = (alive.address, alive.tags) != (member.alive.address, member.alive.tags)
        if restarted:
            self._record(member, Transition.RESTARTED, now_ms, alive)
            member.hints = member.load = None
        elif before is State.SUSPECT:
            self._record(member, Transition.REFUTED, now_ms, alive)
            self.counters.refuted += 1
            self.counters.refute_ms += now_ms - member.since_ms
        elif before is not State.ALIVE:
            self._record(member, Transition.RETURNED, now_ms, alive)
            self.counters.returned += before is State.DEAD
        if restarted or alive.address != member.alive.address:
            member.reach = Reachability()

        self._become(member, alive, State.ALIVE, now_ms)
        self._broadcasts.put(alive)
        if restarted or changed or before is not State.ALIVE:
            self.changes.append(MemberChange(member.view(), before))

    def _hear_against(self, opinion: Suspect | Dead | Left, now_ms: int) -> None:
        member = self._members.get(opinion.node)
        if member is None or opinion.generation != member.alive.generation:
            return  # an unknown node, an old generation, or a new one whose Alive has not arrived yet
        if opinion.incarnation < member.alive.incarnation:
            return
        if not self._plausible(member, opinion.generation, opinion.incarnation):
            return
        if member.state >= State.DEAD:
            if member.state is State.DEAD and isinstance(opinion, Left):
                self._conclude(member, State.LEFT, opinion, now_ms)
        elif isinstance(opinion, Suspect):
            self._suspect(member, opinion, now_ms)
        else:
            self._conclude(member, State.LEFT if isinstance(opinion, Left) else State.DEAD, opinion, now_ms)

    def _suspect(self, member: Member, opinion: Suspect, now_ms: int) -> None:
        if not opinion.accusers:
            return

        accusers = [(accuser, self._zone_of(accuser.node)) for accuser in opinion.accusers]
        suspicion = member.suspicion
        if suspicion is not None and opinion.incarnation == member.alive.incarnation:
            if suspicion.confirm(accusers, now_ms):
                self._weighed = False
                self._record(member, Transition.CONFIRMED, now_ms)
                self._broadcasts.put(Suspect(*identity_of(member.alive), member.held_accusers))
            return

        before = member.state
        self._become(member, raise_incarnation(member.alive, opinion.incarnation), State.SUSPECT, now_ms)
        size = self.size
        member.suspicion = Suspicion(
            accusers,
            now_ms=now_ms,
            min_ms=self._config.suspicion_min_ms(size),
            max_ms=self._config.suspicion_max_ms(size),
            expected=max(1, self._config.confirmations_expected(size)),
        )
        self._suspects[opinion.node] = member

        self._record(member, Transition.SUSPECTED, now_ms)
        self.counters.suspected += 1
        self._broadcasts.put(Suspect(*identity_of(member.alive), member.held_accusers))
        if before is not State.SUSPECT:
            self.changes.append(MemberChange(member.view(), before))

    def _conclude(self, member: Member, state: State, opinion: Dead | Left, now_ms: int) -> None:
        before = member.state
        self._become(member, raise_incarnation(member.alive, opinion.incarnation), state, now_ms)
        member.accusers = opinion.accusers if isinstance(opinion, Dead) else ()
        self._record(member, Transition.LEFT if state is State.LEFT else Transition.DIED, now_ms)
        self.counters.died += state is State.DEAD
        self._broadcasts.put(opinion)
        self.changes.append(MemberChange(member.view(), before))

    def accuse(self, node: NodeId, generation: int, paths: Path, now_ms: int) -> None:
        """Accuse a member whose probe failed, unless it has restarted since.

        The accusation is rebroadcast each time. Otherwise, when two accusers must agree, one lost accusation would delay the
        death indefinitely.
        """
        member = self._members.get(node)
        if member is not None and member.alive.generation == generation:
            self.teller = self.own.node
            if member.suspicion is not None and self.own.node in member.suspicion.accusers:
                self._broadcasts.put(Suspect(*identity_of(member.alive), member.held_accusers))
                return
            self.hear(Suspect(node, generation, member.alive.incarnation, (Accuser(self.own.node, paths),)), now_ms)

    # Deaths

    def expire(self, now_ms: int) -> None:
        """Declare suspects dead whose timers have expired.

        Each death leaves fewer members that could confirm other suspicions, which may make those expire too.
        """
        self.teller = self.own.node
        while (due_ms := self.suspicion_deadline_ms()) is not None and due_ms <= now_ms:
            due = [m for m in self._suspects.values() if m.suspicion is not None and m.suspicion.deadline_ms <= now_ms]
            for member in due:
                self.hear(Dead(*identity_of(member.alive), member.held_accusers), now_ms)

    def suspicion_deadline_ms(self) -> int | None:
        """Return when the next suspicion timer expires, or None if none is running."""
        if not self._suspects:
            return None
        if not self._weighed:
            self._weigh()
        first_ms = min(m.suspicion.deadline_ms for m in self._suspects.values() if m.suspicion is not None)
        return None if first_ms == NEVER_MS else first_ms

    def _weigh(self) -> None:
        """Recompute all suspicion deadlines from the nodes that could confirm them: the alive members and this node.

        In a small cluster of three or more, two accusers must agree if two such nodes exist, so one node with a broken link
        cannot declare the others dead.
        """
        size = self.size
        witnesses = self.population.unsuspected + 1
        small = self.profile.small
        expected = min(self._config.confirmations_expected(size), 1) if small else self._config.confirmations_expected(size)
        agreement = min(2, witnesses) if small and size >= 3 else 1
        zones = len(self.population.zones.keys() | {self.own.tags.zone})
        for member in self._suspects.values():
            assert member.suspicion is not None
            member.suspicion.weigh(zones=zones, expected=min(expected, witnesses - 1), agreement=agreement)
        self._weighed = True

    def postpone_suspicions(self, stalled_ms: int) -> None:
        for member in self._suspects.values():
            if member.suspicion is not None:
                member.suspicion.postpone(stalled_ms)

    def _zone_of(self, node: NodeId) -> str:
        if node == self.own.node:
            return self.own.tags.zone
        member = self._members.get(node)
        return member.alive.tags.zone if member is not None else ""

    # Anti-entropy

    def merge(self, record: SyncRecord, reporter: NodeId, now_ms: int, *, broadcast: bool = True) -> None:
        """Merge a record from another node's table. `broadcast` selects whether to gossip a new member and its hints and load.

        A record of a death only makes a live member a suspect, so that it can refute. This reunites the two sides of a healed
        partition, which considered each other dead.
        """
        alive = record.alive
        state = record.state
        if alive.node == self.own.node or alive.node in self._removed:
            self.hear(alive if state is State.ALIVE else Dead(*identity_of(alive), ()), now_ms)
            return

        member = self._members.get(alive.node)
        if state >= State.DEAD and (member is None or (member.state >= State.DEAD and alive.identity > member.alive.identity)):
            self._learn_gone(member, record, now_ms)
            return

        self._hear_alive(alive, now_ms, broadcast=broadcast)
        if state is State.LEFT:
            self.hear(Left(*identity_of(alive)), now_ms)
        elif state is not State.ALIVE:
            accusers = record.accusers if state is State.SUSPECT else ()
            self.hear(Suspect(*identity_of(alive), accusers or (Accuser(reporter),)), now_ms)

        for note in (record.hints, record.load):
            if note is not None and note.node == alive.node:
                self.note(note, broadcast=broadcast)

    def _learn_gone(self, member: Member | None, record: SyncRecord, now_ms: int) -> None:
        """Store the tombstone of a dead or departed member, preserving its age, without broadcasting it."""
        since_ms = now_ms - record.age_ms
        if member is None:
            self._insert(Member(record.alive, record.state, since_ms, record.accusers), broadcast=False)
        elif self._plausible(member, record.alive.generation, record.alive.incarnation):
            if record.alive.generation > member.alive.generation:
                member.hints = member.load = None
            member.alive = record.alive
            member.state = record.state
            member.accusers = record.accusers
            member.since_ms = since_ms
            member.taught = True
            self._index_dead(member)
            self._hash(member)

    def remember(self, alive: Alive, now_ms: int) -> None:
        """Add a member saved by an earlier run of this node, without broadcasting it."""
        if alive.node != self.own.node and alive.node not in self._members and alive.node not in self._removed:
            self._insert(Member(alive, State.ALIVE, now_ms), broadcast=False)

    # Removal

    def remove(self, nodes: Iterable[NodeId], members_epoch: int) -> list[NodeId]:
        """Forget and permanently fence nodes that the cluster has removed. Returns those that were not fenced before.

        Delayed or duplicated lists are harmless, because the set of removed IDs only grows.
        """
        self.members_epoch = max(self.members_epoch, members_epoch)
        fresh = [node for node in dict.fromkeys(nodes) if node not in self._removed]
        for node in fresh:
            self._removed[node] = None
            member = self._members.get(node)
            if member is not None:
                self._drop(member)
        while len(self._removed) > REMOVED_MAX:
            del self._removed[next(iter(self._removed))]
        return fresh

    def forget_dead(self, now_ms: int) -> None:
        """Drop tombstones after the retention period, and stop sharing them after half of it."""
        retention_ms = self._config.dead_retention_ms
        departed = [member for member in self._members.values() if member.state >= State.DEAD]
        for member in departed:
            if member.since_ms <= now_ms - retention_ms:
                self._drop(member)
            elif member.taught and member.since_ms <= now_ms - retention_ms // 2:
                member.taught = False
                self._hash(member)

    def _drop(self, member: Member) -> None:
        node = member.alive.node
        self.population.forget(member)
        self._weighed = False
        self._suspects.pop(node, None)
        self._dead.pop(node, None)
        self._broadcasts.drop(node)
        self.hashes.put(node, 0)
        del self._members[node]

    # Table maintenance

    def _insert(self, member: Member, *, broadcast: bool = True) -> None:
        if member.alive.incarnation > INCARNATION_JUMP_MAX:
            self.refusals[RejectReason.IMPLAUSIBLE_INCARNATION] += 1
            return
        if len(self._members) >= MEMBERS_MAX and not self._make_room():
            self.refusals[RejectReason.TOO_MANY_MEMBERS] += 1
            return

        self._members[member.alive.node] = member
        self.population.reindex(member, None, "")
        self._index_dead(member)
        self._weighed = False
        self._hash(member)
        self.profile.adapt(self.size)

        if broadcast:
            self._broadcasts.put(member.alive)
        self.changes.append(MemberChange(member.view(), None))

    def _make_room(self) -> bool:
        departed = [m for m in self._members.values() if m.state >= State.DEAD]
        if departed:
            self._drop(min(departed, key=lambda member: member.since_ms))
        return bool(departed)

    def _become(self, member: Member, alive: Alive, state: State, now_ms: int) -> None:
        assert alive.identity >= member.alive.identity, "a member's identity must not decrease"
        before = member.state
        zone_before = member.alive.tags.zone
        if state is not before:
            member.since_ms = now_ms

        member.alive = alive
        member.state = state
        member.suspicion = None
        member.accusers = ()
        member.taught = True

        self._suspects.pop(alive.node, None)
        self.population.reindex(member, before, zone_before)
        self._index_dead(member)
        self._weighed = False
        self._hash(member)
        self.profile.adapt(self.size)

    def _index_dead(self, member: Member) -> None:
        if member.state is State.DEAD:
            self._dead[member.alive.node] = member
        else:
            self._dead.pop(member.alive.node, None)

    def _hash(self, member: Member) -> None:
        alive = member.alive
        hashed = 0
        if member.taught:
            hashed = hash_of(alive.node, *alive.identity, member.state, member.hints_sequence)
        self.hashes.put(alive.node, hashed)

    def _record(self, member: Member, transition: Transition, now_ms: int, alive: Alive | None = None) -> None:
        generation, incarnation = (alive or member.alive).identity
        episode = StateChange(now_ms, transition, self.teller, member.held_accusers, generation, incarnation)
        member.episodes = append_episode(member.episodes, episode)

    def _plausible(self, member: Member, generation: int, incarnation: int) -> bool:
        floor = member.alive.incarnation if generation == member.alive.generation else 0
        if incarnation - floor <= INCARNATION_JUMP_MAX and incarnation < INCARNATION_MAX:
            return True
        self.refusals[RejectReason.IMPLAUSIBLE_INCARNATION] += 1
        return False
