"""Operations of clients at one replica, from their arrival until they are answered.

Commands wait while earlier entries are in flight, are proposed together, and wait until apply answers them. Reads and watches
wait until leadership is confirmed, or are answered under a lease.

Invariant: every operation is answered exactly once. What is refused here was never logged.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING

from cluster.documents.canonical_json import SMALL_BYTES
from cluster.empty import NO_ENTRIES, NO_ITEMS
from cluster.errors import (
    ClusterError,
    CodeMissing,
    InvalidRequest,
    NotLeader,
    Overloaded,
    StorageDamaged,
    StorageFull,
    Unavailable,
)
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, Term
from cluster.raft.effects import Effects
from cluster.raft.events import Propose, Read
from cluster.session.failures import failure_of
from cluster.session.operations import COMMAND_KINDS, Consistency, Kind, Operation, Reply
from cluster.shard.apply.applier import Applier
from cluster.shard.messages.ready import ITSELF, NOBODY, ReadyBuilder, StreamKey
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.fair_shares import FairShareAccounting
from cluster.shard.model.metadata_cache import MetadataCache
from cluster.shard.model.traces import Traces
from cluster.shard.model.usage import Usage
from cluster.shard.persistence.cache import TOUCHED_AT_ONCE
from cluster.shard.proposals.admission import Admission
from cluster.shard.proposals.alarms import Alarms
from cluster.shard.proposals.asks import Asks, Progress, QueueName
from cluster.shard.proposals.batcher import Batcher
from cluster.shard.proposals.cold_storage import ColdStorageQueue
from cluster.shard.proposals.in_flight import NOTHING_PROPOSED, InflightProposals, Proposed
from cluster.shard.proposals.leader_tasks import LeaderTasks
from cluster.shard.proposals.outbox_relay import OutboxRelay
from cluster.shard.reads.connections import has_connections
from cluster.shard.reads.create_on_use import Creations
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.reader import READS_AT_ONCE, Reader, Unanswered, WaitingReads
from cluster.shard.reads.totals import SOON
from cluster.shard.reads.waiting_watches import Waiting
from cluster.shard.refusals import redirect, refuse, refuse_all, silent_gateway
from cluster.shard.slewed_clock import SlewedClock

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

READ_KINDS = frozenset((Kind.READ, Kind.WATCH, Kind.ARGUMENTS, Kind.PRESENT, Kind.LIST, Kind.QUERY, Kind.UPLOAD))
CONSISTENCIES = frozenset(Consistency)

FEW = 8
"""So many commands are proposed at once, unless some were slow lately."""
QUICK_MS = 5.0
"""An entry with few commands that took no longer costs nobody anything."""


@dataclass(frozen=True, slots=True)
class TrackerDependencies:
    """The node-wide collaborators of `RequestTracker`, and of the alarms and asks that it creates on a leader.

    One instance serves all replicas of a node, so an idle shard pays for one reference.
    """

    metadata: MetadataCache
    usage: Usage
    shares: FairShareAccounting
    traces: Traces


class RequestTracker:
    """The operations of one replica's clients.

    led_term: the term in which this replica leads, once it has applied an entry of that term. While it is None, commands are
    refused.
    clock: the time that the next proposal gets. It may be ahead of what is applied, so apply must never use it.
    duties: what this leader does for its documents unasked. Exists while `led_term` is set.
    shelf: exists while this replica leads and has documents moved to the archive or back.
    """

    __slots__ = (
        "_applier",
        "_arrived",
        "_asks",
        "_batcher",
        "_creations",
        "_ended",
        "_fanout",
        "_in_hand",
        "_proposals",
        "_reader",
        "_reads",
        "_replica",
        "_shared",
        "clock",
        "cold_storage",
        "leader_tasks",
        "led_term",
    )

    def __init__(
        self,
        replica: ShardReplica,
        batcher: Batcher,
        applier: Applier,
        reader: Reader,
        fanout: Fanout,
        clock: SlewedClock,
        shared: TrackerDependencies,
    ) -> None:
        self._shared = shared
        self._replica = replica
        self._asks: Asks | None = None
        """Exists while this replica leads and a worker has come."""
        self._batcher = batcher
        self._applier = applier
        self._reader = reader
        self._fanout = fanout
        self._arrived: list[tuple[StreamKey, list[Operation]]] = NO_ITEMS
        self._ended: dict[StreamKey, None] = NO_ENTRIES
        """Streams that ended while operations of them may be in `_arrived`. Their watches are not opened."""
        self._in_hand: list[Waiting] = NO_ITEMS
        """The operations that were in no queue when an unexpected exception was raised."""
        self._proposals = NOTHING_PROPOSED
        self._reads = WaitingReads(reader.waiting_watches)
        self._creations: Creations | None = None
        self.clock = clock
        self.leader_tasks: LeaderTasks | None = None
        self.led_term: Term | None = None
        self.cold_storage: ColdStorageQueue | None = None

    # -- what the pump asks ------------------------------------------------------------------------------------------

    @property
    def at_rest(self) -> bool:
        """Whether nobody waits or watches here, so that nothing happens until something arrives or is applied. Most replicas
        are at rest after most events, and then nothing below is asked.
        """
        return not (self._arrived or self._reads or self._creations) and self._fanout.at_rest and self._proposes_nothing

    @property
    def _proposes_nothing(self) -> bool:
        """Whether this leader has nothing to propose but what arrives."""
        admission, leader_tasks = self._proposals.admission, self.leader_tasks
        return (
            (leader_tasks is None or leader_tasks.at_rest)
            and (admission is None or admission.at_rest)
            and not self._batcher.cache.touched
            and self._asks is None
            and self.cold_storage is None
            and self._reader.connections is None
        )

    @property
    def time_ms(self) -> int:
        """The shard's time. No later proposal may have an earlier one."""
        return max(self.clock.last_ms, self._applier.now_ms)

    @property
    def due_ms(self) -> float:
        """When alarms or asks are due, in Unix milliseconds. Infinite while nothing can be proposed for them."""
        alarms = self.leader_tasks.find(Alarms) if self.leader_tasks is not None else None
        if alarms is None:
            return math.inf
        due_ms = alarms.due_ms
        if self._asks is not None:
            due_ms = min(due_ms, self._asks.due_ms)
        return math.inf if due_ms == math.inf or self._entries_in_flight else due_ms

    @property
    def deadline_ms(self) -> float:
        """When documents must be told about connections or other documents, or commands have rested, by this node's clock.
        Infinite while nothing can be proposed.
        """
        deadline_ms = self._reader.connections.deadline_ms if self._reader.connections is not None else math.inf
        if self.leader_tasks is not None:
            deadline_ms = min(deadline_ms, self.leader_tasks.deadline_ms)
        if self._admission is not None:
            deadline_ms = min(deadline_ms, self._admission.deadline_ms)
        replica = self._replica
        if deadline_ms == math.inf or self._entries_in_flight or not (replica.serves and replica.health.may_propose):
            return math.inf
        return deadline_ms

    @property
    def watched(self) -> bool:
        """Whether there are watches, open or not yet open, or questions that wait for another answer."""
        if self._arrived:
            return True  # a watch may wait there behind entries in flight, when its document is back from the archive
        creating = self._creations is not None and len(self._creations)
        connecting = self._reader.connections is not None and self._reader.connections.awaited
        totals = self._batcher.cache.totals
        asked = totals is not None and totals.stands
        return bool(len(self._fanout) or len(self._reads) or creating or connecting or asked or self.cold_storage)

    @property
    def needs_step(self) -> bool:
        """Whether commands that waited for entries in flight, or reads whose lease had ended, can continue now."""
        waits = self._arrived or self._upgrades_wait or self._index_unread or self.has_connection_news or self._has_news
        waits = waits or self._cold_storage_waits or self._has_turn
        return bool(waits and not self._entries_in_flight) or self._reads.unasked

    @property
    def has_connection_news(self) -> bool:
        """Whether documents must be told about connections now."""
        urgent = self._reader.connections is not None and self._reader.connections.urgent
        return urgent and self._replica.serves and self.led_term is not None and self._replica.health.may_propose

    @property
    def _has_news(self) -> bool:
        """Whether documents must be told about other documents now, or others about them."""
        urgent = self.leader_tasks is not None and self.leader_tasks.urgent
        return urgent and self._replica.serves and self._replica.health.may_propose

    @property
    def _cold_storage_waits(self) -> bool:
        """Whether documents are to be shelved or brought back now."""
        return self.cold_storage is not None and bool(self.cold_storage.commands) and self._refusal() is None

    @property
    def reads_await_confirmation(self) -> bool:
        """Whether reads wait for a round of heartbeats that confirms leadership."""
        return self._reads.asked

    @property
    def reads_wait(self) -> bool:
        """Whether a read waits until more is applied."""
        return self._reads.waits

    def answerable(self, applied: LogIndex) -> bool:
        """Whether `answer_reads` has something to do."""
        return self._fanout.unserved or self._reads.answerable(applied)

    @property
    def _index_unread(self) -> bool:
        """Whether the leader has not looked up yet which alarms are due."""
        alarms = self.leader_tasks.find(Alarms) if self.leader_tasks is not None else None
        return alarms is not None and alarms.unread and self._replica.serves and self._replica.health.may_propose

    @property
    def _admission(self) -> Admission | None:
        """See InflightProposals."""
        return self._proposals.admission

    @property
    def _has_turn(self) -> bool:
        """Whether commands that waited for their turn can be proposed now."""
        return self._admission is not None and self._admission.ready(self._replica.applied)

    @property
    def _upgrades_wait(self) -> bool:
        """Whether documents must be checked for newer code. Not while leadership is handed over: Raft takes no entries then."""
        touched = bool(self._batcher.cache.touched)
        return touched and self._replica.serves and self._replica.raft.transferring_to is None and self._refusal() is None

    @property
    def _entries_in_flight(self) -> bool:
        """Whether new commands must wait: proposed entries are not committed yet, or a split is not applied yet."""
        replica = self._replica
        uncommitted = replica.raft.commit_index < replica.raft.last_index
        # A leader whose Raft has stopped never learns of a commit. It must refuse commands instead.
        return (uncommitted and replica.leads and replica.health.may_vote) or self._proposals.has_split

    # -- leadership --------------------------------------------------------------------------------------------------

    def lead(self, term: Term) -> None:
        """This replica leads and has applied an entry of its term."""
        self.led_term = self._reader.term = term
        self.leader_tasks = self._new_leader_tasks()

    def stop_leading(self) -> None:
        """Leadership ended, or a new term of it begins. Commands are refused until `lead`."""
        self.led_term = None
        self._reader.term = 0
        self.leader_tasks = None

    # -- arrival -----------------------------------------------------------------------------------------------------

    def submit(self, stream: StreamKey, operations: list[Operation]) -> None:
        """Keep operations for the next `take`."""
        if not self._arrived:
            self._arrived = []
        self._arrived.append((stream, operations))

    def close_stream(self, stream: StreamKey, *, lost: bool = False) -> None:
        """A client stream ended. Its watches end too, also those that are not open yet. lost: the stream may come back."""
        self.queue_due_questions()
        self._fanout.close_stream(stream, lost=lost)
        if self._batcher.cache.totals is not None:
            self._batcher.cache.totals.close_stream(stream)
        for operation in self._reader.waiting_watches.cancel_stream(stream):
            self._cancelled(stream, operation)
        if self._arrived and not lost:
            if not self._ended:
                self._ended = {}
            self._ended[stream] = None

    def close_node(self, node: NodeId, before: float) -> None:
        """The streams of a node's gateway with numbers below `before` ended. They may come back."""
        self.queue_due_questions()
        asking = self._batcher.cache.totals.standing if self._batcher.cache.totals is not None else NO_ITEMS
        for stream in dict.fromkeys((*self._fanout.streams, *self._reader.waiting_watches.streams, *asking)):
            if stream[0] == node and stream[1] < before:
                self.close_stream(stream, lost=True)
        if self._arrived:
            self._arrived = [
                (stream, _without_watches(asked) if stream[0] == node and stream[1] < before else asked)
                for stream, asked in self._arrived
            ]

    def queue_due_questions(self) -> None:
        """Questions whose answers may be others now join the reads, where they can be cancelled. They need no confirmation that
        this replica leads: what it has applied is no older than what their senders have.
        """
        totals = self._batcher.cache.totals
        if totals is not None and totals.due:
            due, totals.due = totals.due, []
            self._reads.add_confirmed(due)

    def node_silent(self, node: NodeId, turn: ReadyBuilder) -> None:
        """A gateway's node is silent. What it waits to watch is refused, or its viewers would come after it has gone."""
        self._fanout.node_silent(node, turn)
        for stream, operation in self._reader.waiting_watches.cancel_watches_of(node):
            self._cancelled(stream, operation)
            refuse(stream, operation, silent_gateway(), turn)
        for place, (stream, asked) in enumerate(self._arrived):
            if stream[0] == node:
                refuse_all([(stream, [each for each in asked if each.kind == Kind.WATCH])], silent_gateway(), turn)
                self._arrived[place] = (stream, [each for each in asked if each.kind != Kind.WATCH])

    def take(self, now_ms: float, wall_ms: int, turn: ReadyBuilder) -> None:
        """Process what arrived and what is due: propose commands if possible, and queue reads."""
        time_ms = self.clock.read(now_ms, wall_ms)
        something_due = False
        if not self._proposes_nothing:
            if self._asks is not None and self._asks.due_ms <= time_ms:
                self._asks.tick(time_ms, turn)
            something_due = (
                self.due_ms <= time_ms or self._index_unread or self.deadline_ms <= now_ms or self._cold_storage_waits
            )
            something_due = something_due or self._has_turn or self._upgrades_wait
        if not self._arrived and not something_due:
            return
        arrived, self._arrived = self._arrived, NO_ITEMS
        if self._ended:
            arrived = [(stream, _without_watches(asked) if stream in self._ended else asked) for stream, asked in arrived]
            self._ended = NO_ENTRIES
        try:
            self._take(arrived, something_due, now_ms, wall_ms, time_ms, turn)
        except Exception:
            self._note_in_hand(arrived)
            raise

    def _take(
        self,
        arrived: list[tuple[StreamKey, list[Operation]]],
        something_due: bool,
        now_ms: float,
        wall_ms: int,
        time_ms: int,
        turn: ReadyBuilder,
    ) -> None:
        commands: list[tuple[StreamKey, list[Operation]]] = []
        for stream, operations in arrived:
            if COMMAND_KINDS.issuperset([operation.kind for operation in operations]):
                if operations:
                    commands.append((stream, operations))
                continue
            wanted = [operation for operation in operations if operation.kind in COMMAND_KINDS]
            if wanted:
                commands.append((stream, wanted))
            for operation in operations:
                if operation.kind == Kind.WORK:
                    self._take_work(stream, operation, turn, time_ms)
                elif operation.kind not in COMMAND_KINDS:
                    if operation.kind == Kind.UPLOAD:
                        operation.arrived_ms = time_ms
                    self._take_read(stream, operation, turn, now_ms)
        if not commands and not something_due and not self._upgrades_wait:
            return
        if self._entries_in_flight:
            self._arrived = commands + self._arrived  # they wait, and are proposed together
        else:
            self._propose(commands, now_ms, wall_ms, turn)
            if self._creations is not None:
                self._serve_created(turn.replies.pop(NOBODY, NO_ITEMS), turn)

    def _cancelled(self, stream: StreamKey, watch: Operation) -> None:
        """This watch ended before it was open. Its document may have been told about it."""
        if self._reader.connections is not None and watch.kind == Kind.WATCH:
            self._reader.connections.cancel(stream, watch)

    def _take_work(self, stream: StreamKey, operation: Operation, turn: ReadyBuilder, time_ms: int) -> None:
        refusal = self._refusal()
        if refusal is not None:
            refuse(stream, operation, refusal, turn)
            if self._asks is not None and self._replica.serves:
                self._asks.refused(stream, operation, time_ms, turn)
            return
        if self._asks is None:
            self._asks = Asks(self._batcher.cache, self._shared.metadata, self._shared.usage, self._shared.traces)
        self._asks.run(stream, operation, time_ms, turn)

    def workers(self, wall_ms: float) -> dict[QueueName, Progress]:
        """See `Asks.progress`."""
        return {} if self._asks is None else self._asks.progress(max(wall_ms, self.time_ms))

    def _take_read(self, stream: StreamKey, operation: Operation, turn: ReadyBuilder, now_ms: float) -> None:
        if operation.kind == Kind.UNWATCH:
            self._fanout.close(stream, operation.id)
            waiting = self._reader.waiting_watches.cancel(stream, operation.id)
            if waiting is not None:
                self._cancelled(stream, waiting)
        elif operation.kind not in READ_KINDS or operation.consistency not in CONSISTENCIES:
            error = InvalidRequest(f"no operation has kind {operation.kind} and consistency {operation.consistency}")
            refuse(stream, operation, error, turn)
        elif operation.kind == Kind.READ and operation.consistency != Consistency.LINEARIZABLE:
            is_member = self._replica.is_member
            if self._replica.serves and (self._lacks(operation) or not is_member):
                self._await_confirmation(stream, operation, turn)
            elif not is_member:
                refuse(stream, operation, self._not_leader(), turn)
            elif self._replica.health.may_read:
                unanswered = Unanswered()
                self._reader.run(stream, operation, turn, now_ms, unanswered)
                self._await_records(unanswered.shelved, turn)
                if unanswered.begun:
                    self.submit(stream, [operation])  # the next step does the next slice
            else:
                refuse(stream, operation, Unavailable("this replica's state is damaged", retry_after_ms=100), turn)
        elif not self._replica.serves:
            refuse(stream, operation, self._not_leader(), turn)
        elif operation.kind == Kind.PRESENT or (operation.kind == Kind.UPLOAD and operation.offset >= 0):
            self._reader.run(stream, operation, turn, now_ms, Unanswered())
        elif operation.kind == Kind.QUERY and operation.waits and 0 < operation.known_term == self.led_term:
            operation.last_change = SOON  # what its sender has is from this leadership, so this answer is no older
            self._reads.add_confirmed([(stream, operation)])
        else:
            self._await_confirmation(stream, operation, turn)

    def _lacks(self, operation: Operation) -> bool:
        """Whether a read names a position of a document that is not here. Once it is confirmed that this replica leads, there
        is no such document.
        """
        if operation.consistency != Consistency.AT_LEAST:
            return False
        try:
            return not self._batcher.cache.has_living(operation.space, operation.key)
        except StorageDamaged:
            return False  # the read finds that out

    def _await_confirmation(self, stream: StreamKey, operation: Operation, turn: ReadyBuilder) -> None:
        """Answer a read, or refuse a command, once it is confirmed that this replica leads."""
        if not self._reads.add(stream, operation):
            refuse(stream, operation, Overloaded("too many reads wait", retry_after_ms=50), turn)

    # -- commands ----------------------------------------------------------------------------------------------------

    def _propose(
        self, arrived: list[tuple[StreamKey, list[Operation]]], now_ms: float, wall_ms: int, turn: ReadyBuilder
    ) -> None:
        """Propose the commands that arrived, together with those that the leader itself makes for what is due."""
        refusal = self._refusal()
        if refusal is not None:
            refuse_all([*self._take_waiting(), *arrived], refusal, turn)
            self._release_reads(NO_ITEMS)
            return
        admitted = self._admit(arrived, now_ms, turn)
        try:
            self._propose_admitted(admitted, now_ms, wall_ms, turn)
        except Exception:
            self._note_in_hand(admitted)
            raise

    def _propose_admitted(
        self, arrived: list[tuple[StreamKey, list[Operation]]], now_ms: float, wall_ms: int, turn: ReadyBuilder
    ) -> None:
        time_ms = self.clock.keep(now_ms, wall_ms)
        own_commands: list[tuple[LogCommand, int]] = NO_ITEMS
        if self.leader_tasks is not None:
            if self._index_unread:
                if has_connections(self._batcher.cache):
                    self._reader.get_connections()
                self.leader_tasks.begin_waiting()
            for name in self._batcher.cache.next_touched:
                live = self._batcher.cache.peek(*name)
                if live is not None:
                    self._note(live, self.leader_tasks, turn)
            own_commands = [(made, 0) for made in self.leader_tasks.take(now_ms, time_ms)]
            if self._reader.connections is not None:
                own_commands += self._reader.connections.take(now_ms)
        shelving = self.cold_storage.take() if self.cold_storage is not None else NO_ITEMS
        causes = self.leader_tasks.causes if own_commands and self.leader_tasks is not None else NO_ITEMS
        made = self._batcher.make_entries(arrived, time_ms, turn, own_commands, causes)
        entries = made.entries
        if shelving:
            entries.insert(0, self._batcher.entry_of(shelving, time_ms))
        self._await_records(made.shelved, turn)
        if made.left and self._admission is not None:
            self._admission.put_back(made.left, now_ms)
        elif made.left:
            self._arrived = made.left + self._arrived
        for asker, wrong in made.refused:
            self._await_confirmation(asker, wrong, turn)
        if not entries:
            self._release_reads(NO_ITEMS)
            return
        effects = self._replica.handle(Propose([payload for payload, _, _ in entries]), now_ms, turn)
        ticket = effects.ticket
        if ticket is None:
            failure = failure_of(effects.refusal or self._not_leader())
            for _, origins, commands in entries:
                self._batcher.refused(commands)
                self._release_reads(commands)
                for leader_task in self.leader_tasks or ():
                    leader_task.refused(commands, now_ms)
                if self._reader.connections is not None:
                    self._reader.connections.refused(commands, now_ms, turn)
                if self.cold_storage is not None:
                    self._try_again(self.cold_storage.concluded(commands))
                for stream, operation in origins:
                    turn.reply(stream, Reply(operation, 0, 0, b"", failure))
            return
        for place, (_, origins, commands) in enumerate(entries):
            self._note_proposed(Proposed(LogIndex(ticket.first + place), ticket.term, origins, commands))
        if self._admission is not None:
            self._admission.proposed(ticket.last)
        traces = self._shared.traces
        if traces.encoded:
            places = self._replica.raft.configuration.places
            traces.proposed(self._replica.id, ticket, [commands for _, _, commands in entries], [node for _, node in places])

    def _admit(
        self, arrived: list[tuple[StreamKey, list[Operation]]], now_ms: float, turn: ReadyBuilder
    ) -> list[tuple[StreamKey, list[Operation]]]:
        """The commands that are proposed now. Others wait for their turn, or are refused because they would wait for too
        long."""
        admission = self._admission
        if admission is None or admission.calm(now_ms):
            few = len(arrived) <= FEW and sum([len(operations) for _, operations in arrived]) <= FEW
            if few or self._replica.id == SYSTEM_SHARD:
                return arrived
            admission = self._get_admission()
        admission.wake(now_ms)
        admission.add(arrived, now_ms)
        for stream, operation, retry_after_ms in admission.refuse(now_ms):
            error = Overloaded("too many commands wait to be applied", retry_after_ms=retry_after_ms, bound="wait_ms_max")
            refuse(stream, operation, error, turn)
        return admission.take(now_ms) if admission.ready(self._replica.applied) else NO_ITEMS

    def _get_admission(self) -> Admission:
        proposals = self._get_proposals()
        if proposals.admission is None:
            proposals.admission = Admission(self._shared.shares)
        return proposals.admission

    def _take_waiting(self) -> list[tuple[StreamKey, list[Operation]]]:
        """The commands that wait for their turn. They do so no longer."""
        admission = self._admission
        if admission is None:
            return NO_ITEMS
        self._proposals.admission = None
        return admission.take_all()

    def _refusal(self) -> ClusterError | None:
        """Why no command can be proposed here now; None if one can."""
        replica = self._replica
        if not replica.serves:
            return self._not_leader()
        if self.led_term is None:
            return Unavailable("the new leader is catching up", retry_after_ms=20)
        if replica.health.stalled:
            return CodeMissing(f"shard {replica.id} waits: {replica.health.stalled}", retry_after_ms=100)
        if replica.health.no_room:
            return StorageFull(replica.health.no_room, retry_after_ms=1000)
        if self._proposals.full:
            return Overloaded("too many commands wait to be applied", retry_after_ms=50, bound="commands_waiting_max")
        return None

    def _not_leader(self) -> ClusterError:
        replica = self._replica
        if cause := replica.health.halted or replica.health.failed:
            return Unavailable(f"shard {replica.id} is halted on this node: {cause}", retry_after_ms=500)
        message = f"node {replica.node} does not lead shard {replica.id}"
        return NotLeader(message, leader=replica.leader_node or "", shard=replica.id)

    def _note_proposed(self, proposed: Proposed) -> None:
        self._get_proposals().add(proposed)

    def _get_proposals(self) -> InflightProposals:
        if self._proposals is NOTHING_PROPOSED:
            self._proposals = InflightProposals()
        return self._proposals

    def proposed_at(self, index: LogIndex, term: Term) -> Proposed | None:
        """The proposal that is entry `index`, which is about to be applied; None if it was not proposed here."""
        proposed = self._proposals.at(index)
        assert proposed is None or proposed.term == term, "what this leader proposed is what was committed"
        if proposed is not None:
            self._shared.shares.began_ms = self._shared.shares.clock()
        return proposed

    def applied(self, proposed: Proposed, turn: ReadyBuilder) -> None:
        """An entry that was proposed here is applied, and its commands are answered."""
        self._proposals.applied(proposed)
        self._account_for(proposed.commands)
        self._batcher.forget_creations(proposed.commands)
        self._release_reads(proposed.commands)
        replies = turn.replies.pop(NOBODY, NO_ITEMS)
        if self._creations is not None:
            self._serve_created(replies, turn)
        for leader_task in self.leader_tasks or ():
            leader_task.concluded(proposed.commands)
        if self._reader.connections is not None:
            for stream, watch in self._reader.connections.concluded(proposed.commands, replies, turn):
                self._await_confirmation(stream, watch, turn)  # its document was told about the connection
        if self.cold_storage is not None:
            self._try_again(self.cold_storage.concluded(proposed.commands))

    def _account_for(self, commands: list[LogCommand]) -> None:
        """Charge those who sent the commands that were just applied."""
        shares, admission = self._shared.shares, self._admission
        now_ms = shares.clock()
        took_ms = now_ms - shares.began_ms
        quick = took_ms < QUICK_MS and len(commands) <= FEW and (admission is None or admission.calm(now_ms))
        if not quick and self._replica.id != SYSTEM_SHARD:
            shares.charge(now_ms, took_ms, shares.costs())
            if self._replica.leads:
                self._get_admission().applied(now_ms, took_ms, {command.space for command in commands})
        shares.ran = NO_ITEMS  # its documents may leave memory

    def changed(self, live: LiveDocument, turn: ReadyBuilder) -> None:
        """Commands changed this document."""
        if self.leader_tasks is not None:
            self._note(live, self.leader_tasks, turn)
            if not live.code_revision and live.id in self._fanout.documents:
                self._batcher.cache.touch(live.id)  # it may be thawed, and have missed new code while it was frozen
            if self._asks is not None:
                self._asks.changed(live, self.time_ms, turn)

    def _new_leader_tasks(self) -> LeaderTasks:
        cache = self._batcher.cache
        return LeaderTasks(cache, self._replica.raft.term, Alarms(cache, self._shared.metadata, self._shared.usage))

    def _note(self, live: LiveDocument, leader_tasks: LeaderTasks, turn: ReadyBuilder) -> None:
        """A document was used or changed: see what is to be done for it."""
        leader_tasks.changed(live)
        if live.instance is not None and live.instance.connections is not None:
            self._fanout.end_unheard(live.id, turn)
            self._reader.get_connections().changed(live)

    # -- shelved documents -------------------------------------------------------------------------------------------

    def get_cold_storage(self) -> ColdStorageQueue:
        """What is on its way between this shard and the archive; created on first use. Only for the leader."""
        if self.cold_storage is None:
            self.cold_storage = ColdStorageQueue(self._batcher.cache, self._reader.waiting_watches)
        return self.cold_storage

    def is_used(self, name: tuple[str, str], since_ms: float) -> bool:
        """Whether a document was used since then, by this node's clock, or is watched, followed or compared."""
        cache, live = self._batcher.cache, self._batcher.cache.peek(*name)
        if live is not None and (live.touched_ms > since_ms or live.first_unsaved):
            return True
        return name in cache.held or self._fanout.shows(name)

    def refuse_shelved(self, names: list[tuple[str, str]], error: ClusterError, turn: ReadyBuilder) -> None:
        """The records of these documents do not come back now."""
        if self.cold_storage is not None:
            refuse_all([(stream, [operation]) for stream, operation in self.cold_storage.release(names)], error, turn)

    def use_again(self, name: tuple[str, str]) -> None:
        """Nothing brings this document back now, for example because it is here. Those who wait for it try again."""
        if self.cold_storage is not None:
            self._try_again(self.cold_storage.release([name]))

    def _await_records(self, shelved: list[Waiting], turn: ReadyBuilder) -> None:
        """Operations that met shelved documents wait until these are back."""
        for stream, operation in shelved:
            try:
                if not self._replica.serves:
                    raise self._not_leader()
                if self._replica.archive is None:
                    raise Unavailable(
                        f"{operation.space}/{operation.key} is in the archive, and node {self._replica.node} has none: set "
                        "the same `archive` on all nodes",
                        retry_after_ms=1_000,
                    )
                self.get_cold_storage().wait(stream, operation)
            except ClusterError as error:
                refuse(stream, operation, error, turn)

    def _try_again(self, waited: list[Waiting]) -> None:
        """What these operations waited for has happened. They come before those that have arrived since."""
        again = [(stream, [operation]) for stream, operation in waited]
        if again and self._admission is not None:
            commands = [asked for asked in again if asked[1][0].kind in COMMAND_KINDS]
            self._admission.put_back(commands, self._shared.shares.clock())
            again = [asked for asked in again if asked[1][0].kind not in COMMAND_KINDS]
        if again:
            self._arrived = [*again, *self._arrived]

    # -- splits ------------------------------------------------------------------------------------------------------

    @property
    def splitting(self) -> bool:
        """Whether an entry that splits the shard was proposed here and is not applied yet."""
        return self._proposals.has_split

    def propose_split(self, payload: bytes, now_ms: float, turn: ReadyBuilder) -> bool:
        """Append the entry that splits the shard. Commands wait until it is applied. False when Raft refuses it."""
        ticket = self._replica.handle(Propose([payload]), now_ms, turn).ticket
        if ticket is not None:
            self._note_proposed(Proposed(ticket.first, ticket.term, [], []))
        return ticket is not None

    def propose_time(self, now_ms: float, wall_ms: float, turn: ReadyBuilder) -> None:
        """Append an entry without commands. When it is applied, every replica knows that no command comes that is earlier."""
        if self._refusal() is not None or self._entries_in_flight:
            return  # what is in the log will do, or the next attempt
        payload, origins, commands = self._batcher.entry_of([], self.clock.keep(now_ms, wall_ms))
        ticket = self._replica.handle(Propose([payload]), now_ms, turn).ticket
        if ticket is not None:
            self._note_proposed(Proposed(ticket.first, ticket.term, origins, commands))

    def propose_now(self, command: LogCommand, now_ms: float, turn: ReadyBuilder) -> LogIndex | None:
        """Append a command of the leader itself in an entry of its own, also for a held document. Returns the entry's index;
        None if nothing can be proposed now.
        """
        if self._refusal() is not None or self.splitting:
            return None
        payload, origins, commands = self._batcher.entry_of([command], self.time_ms)
        ticket = self._replica.handle(Propose([payload]), now_ms, turn).ticket
        if ticket is None:
            return None
        self._note_proposed(Proposed(ticket.first, ticket.term, origins, commands))
        return ticket.first

    def split_applied(self, index: LogIndex, turn: ReadyBuilder, *, moved: bool) -> None:
        """The entry that splits the shard is applied.

        moved: this replica leads, and documents have left. Then everybody who waits must ask again, except for commands to
        documents that are still here.
        """
        proposed = self._proposals.at(index)
        if proposed is not None:
            self._proposals.applied(proposed)
        if not moved:
            return
        cache, term = self._batcher.cache, self.led_term
        arrived, self._arrived = [*self._take_waiting(), *self._arrived], NO_ITEMS
        self.answer_all(turn)
        for stream, operations in arrived:
            here = [each for each in operations if not each.key or cache.owns(each.space, each.key)]
            if here:
                self.submit(stream, here)
            gone = [each for each in operations if each.key and not cache.owns(each.space, each.key)]
            refuse_all([(stream, gone)], cache.moved_away("the document"), turn)
        if term is not None:
            self.lead(term)

    # -- reads and watches -------------------------------------------------------------------------------------------

    def ask(self, now_ms: float, turn: ReadyBuilder) -> None:
        """Ask Raft to confirm leadership: once for all reads that wait, or at once for those that a lease may answer."""
        relay = self.leader_tasks.find(OutboxRelay) if self.leader_tasks is not None else None
        if relay is not None and relay.questions:
            questions, relay.questions = relay.questions, []
            for question in questions:
                self._take_read(ITSELF, question, turn, now_ms)
        if self._reads.arrived:
            self._confirm_leadership(now_ms, turn)
        self._tell_outbox_relay(turn, now_ms)

    def _confirm_leadership(self, now_ms: float, turn: ReadyBuilder) -> None:
        """Ask Raft for all reads that arrived."""
        if self._replica.raft.lease_holds(now_ms):
            context = self._reads.begin(by_lease=True)
            if context is not None:
                self._replica.handle(Read(context), now_ms, turn)
        if not self._reads.asked:
            context = self._reads.begin()
            if context is not None:
                self._replica.handle(Read(context, by_lease=False), now_ms, turn)

    def confirm_reads(self, effects: Effects, turn: ReadyBuilder) -> None:
        """Raft says which reads may be answered, and which can no longer be."""
        for context, index in effects.reads_ready:
            self._reads.confirm(context, index)
        for context, index in effects.reads_leased:
            self._reads.confirm(context, index, by_lease=True)
        for context in effects.reads_refused:
            redirect(self._reads.refuse(context), self._replica.leader_node or "", turn)

    def answer_reads(
        self, applied: LogIndex, now_ms: float, turn: ReadyBuilder, expired: Callable[[], bool], clock: Callable[[], float]
    ) -> None:
        """Answer the confirmed reads that need no entry after `applied`, until there are none or `expired()`. After a change of
        leader thousands of viewers come back at once. clock: monotonic milliseconds.
        """
        self._reader.upgrades = self._batcher.upgrades
        unanswered = Unanswered(confirmed=True)
        while reads := self._reads.ready(applied):
            answered = self._answer_some(reads, turn, now_ms, expired, unanswered)
            if answered < len(reads):
                self._reads.put_back(applied, reads[answered:])
                break
            if len(reads) == READS_AT_ONCE and expired():
                break
        self._fanout.end_batch()
        self._keep_waiting(unanswered, turn)
        while leased := self._reads.ready_by_lease(applied):
            self._answer_by_lease(leased, now_ms, turn, expired, clock)
            if len(leased) == READS_AT_ONCE and expired():
                break
        self._tell_outbox_relay(turn, now_ms)

    def _tell_outbox_relay(self, turn: ReadyBuilder, now_ms: float) -> None:
        """Pass on what this leader has asked of itself."""
        relay = self.leader_tasks.find(OutboxRelay) if self.leader_tasks is not None and ITSELF in turn.replies else None
        if relay is not None:
            relay.arrived(turn.replies.pop(ITSELF), now_ms)

    def _answer_some(
        self, reads: list[Waiting], turn: ReadyBuilder, now_ms: float, expired: Callable[[], bool], unanswered: Unanswered
    ) -> int:
        """Answer these reads, or the first of them if documents are so large that the time is over. Returns how many."""
        try:
            return self._answer_until(reads, turn, now_ms, expired, unanswered)
        except Exception:
            self._in_hand = [*self._in_hand, *reads, *unanswered.waiting]
            raise

    def _answer_until(
        self, reads: list[Waiting], turn: ReadyBuilder, now_ms: float, expired: Callable[[], bool], unanswered: Unanswered
    ) -> int:
        reader = self._reader
        for answered, (stream, operation) in enumerate(reads, 1):
            if operation.kind in COMMAND_KINDS:
                refusal = self._batcher.refusal_of(operation)
                if refusal is not None and stream == NOBODY:
                    self._serve_created([refusal], turn)
                elif refusal is not None:
                    turn.reply(stream, refusal)
                else:
                    self.submit(stream, [operation])
                if len(operation.payload) >= SMALL_BYTES and expired():
                    return answered
                continue
            reader.run(stream, operation, turn, now_ms, unanswered)
            if unanswered.met_large:
                unanswered.met_large = False
                if expired():
                    return answered
        return len(reads)

    def _answer_by_lease(
        self, reads: list[Waiting], now_ms: float, turn: ReadyBuilder, expired: Callable[[], bool], clock: Callable[[], float]
    ) -> None:
        """Answer reads if the lease still holds after the answers are computed.

        This process may have been paused since the lease was checked. Meanwhile another leader may have been elected, and may
        have taken writes that the answers lack. So the clock is read again, after the computation.
        """
        computed, unanswered = ReadyBuilder(), Unanswered(confirmed=True)
        answered = self._answer_some(reads, computed, now_ms, expired, unanswered)
        if answered < len(reads):
            self._reads.ask_again(reads[answered:])
            reads = reads[:answered]
        if not self._replica.raft.lease_holds(clock()):
            self._reads.ask_again(reads)
            return
        self._keep_waiting(unanswered, turn)
        for stream, replies in computed.replies.items():
            for reply in replies:
                turn.reply(stream, reply)

    def ask_again(self) -> None:
        """What reads were held for has happened."""
        self._reads.release_all()

    def _release_reads(self, commands: list[LogCommand]) -> None:
        """These commands are applied or refused, and so are the upgrades among them. Run the reads again that waited for their
        documents. No upgrade may come for some others, so a few of them run too, and all when the leader has looked at every
        document that was used.
        """
        held = self._reads.held
        if held and self._batcher.cache.touched:
            upgraded = [(command.space, command.key) for command in commands]
            self._reads.release([*islice(held, TOUCHED_AT_ONCE), *upgraded])
        elif held:
            self._reads.release_all()

    def _keep_waiting(self, unanswered: Unanswered, turn: ReadyBuilder) -> None:
        """Reads wait until an entry with the upgrade of their document is applied, until it is back from the archive, or until
        it is created.
        """
        if unanswered.begun:
            self._reads.go_on(unanswered.begun)
        if unanswered.outdated:
            self._reads.hold(unanswered.outdated)
        self._await_records(unanswered.shelved, turn)
        if unanswered.missing:
            self._create_missing(unanswered.missing, turn)

    def _create_missing(self, missing: list[tuple[StreamKey, Operation, Reply]], turn: ReadyBuilder) -> None:
        """Reads and watches of documents that never existed wait for their creation, if the document's class creates on use.
        All others are answered.
        """
        for stream, operation, reply in missing:
            try:
                if not self._batcher.creates_missing(operation.space, operation.key):
                    turn.reply(stream, reply)
                    continue
                if self._creations is None:
                    self._creations = Creations(self._reader.waiting_watches, self._replica.id)
                creation = self._creations.wait(stream, operation)
            except ClusterError as error:
                turn.reply(stream, Reply(operation.id, 0, 0, b"", failure_of(error)))
                continue
            if creation is not None:
                self.submit(NOBODY, [creation])

    def _serve_created(self, replies: list[Reply], turn: ReadyBuilder) -> None:
        """Queue the reads whose document was created. `replies` are those to commands that the leader itself made."""
        assert self._creations is not None, "only called while something is created"
        for (stream, operation), failure in self._creations.concluded(replies):
            if failure is not None:
                turn.reply(stream, Reply(operation.id, 0, 0, b"", failure))
            elif self._replica.serves:
                self._await_confirmation(stream, operation, turn)
            else:
                refuse(stream, operation, self._not_leader(), turn)

    # -- the end of leadership ---------------------------------------------------------------------------------------

    def refuse_reads(self, turn: ReadyBuilder) -> None:
        """The state here may not be shown any more. Clients find the next leader."""
        redirect(self._take_reads(), "", turn)
        if self._creations is not None:
            redirect(self._creations.refuse_all(), "", turn)
        if self.leader_tasks is not None and self.leader_tasks.find(OutboxRelay) is not None:
            self.leader_tasks.begin(OutboxRelay)  # it had asked something too

    def _take_reads(self) -> list[Waiting]:
        """Take all reads that are not answered, also those that wait for another answer."""
        totals = self._batcher.cache.totals
        return [*self._reads.refuse_all(), *(totals.end() if totals is not None else ())]

    def answer_all(self, turn: ReadyBuilder) -> None:
        """Answer everybody who waits here, because this replica can no longer learn how their operations end."""
        self._batcher.reset()
        self._proposals.lose(turn)
        if self.leader_tasks is not None:
            self.leader_tasks = self._new_leader_tasks()  # it still leads, and may serve again
        if self._asks is not None:
            self._asks.end(failure_of(self._not_leader()), turn)
            self._asks = None
        arrived, self._arrived = [*self._take_waiting(), *self._arrived], NO_ITEMS
        never_taken = [(asker, [asked for asked in operations if asked.kind != Kind.UNWATCH]) for asker, operations in arrived]
        refuse_all(never_taken, self._not_leader(), turn)
        redirect(self._take_reads(), self._replica.leader_node or "", turn)
        self._batcher.cache.totals = None
        if self._creations is not None:
            redirect(self._creations.refuse_all(), self._replica.leader_node or "", turn)
        if self.cold_storage is not None:
            redirect(self.cold_storage.end(), self._replica.leader_node or "", turn)
            self.cold_storage = None
        if self._reader.connections is not None:
            redirect(self._reader.connections.refuse_all(), self._replica.leader_node or "", turn)
            self._reader.connections = None
            if self.led_term is not None:
                self._reader.get_connections()  # it still leads, and begins again when it may serve
        if len(self._fanout):
            self._fanout.end_all(self._not_leader(), turn)

    def _note_in_hand(self, arrived: list[tuple[StreamKey, list[Operation]]]) -> None:
        self._in_hand = [*self._in_hand, *[(stream, operation) for stream, operations in arrived for operation in operations]]

    def abandon(self, turn: ReadyBuilder) -> None:
        """`answer_all` after an unexpected exception. It also answers the operations that the exception has interrupted."""
        self.stop_leading()
        self.answer_all(turn)
        answered = {(stream, reply.id) for stream, replies in turn.replies.items() for reply in replies}
        for stream, operation in self._in_hand:
            if operation.kind != Kind.UNWATCH and (stream, operation.id) not in answered:
                answered.add((stream, operation.id))
                refuse(stream, operation, self._not_leader(), turn)
        self._in_hand = NO_ITEMS


def _without_watches(operations: list[Operation]) -> list[Operation]:
    return [operation for operation in operations if not operation.stays]
