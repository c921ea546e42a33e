"""Tracks client operations at one replica, from arrival to response.

Commands queue while earlier entries are in flight, are proposed as a batch, and receive their responses from apply. Reads and
watches wait until leadership is confirmed, or are served under a lease.

Invariant: every operation receives exactly one response. An operation that is rejected here was never logged.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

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
from cluster.foundation.empty import NO_ENTRIES, NO_ITEMS
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import COMMAND_KINDS, Consistency, Kind, Operation, Reply, are_commands
from cluster.ids import SYSTEM_SHARD, LogIndex, Name, NodeId, Term
from cluster.raft.effects import Effects
from cluster.raft.events import Propose, Read
from cluster.shard.accounting.traces import Traces
from cluster.shard.apply.applier import Applier
from cluster.shard.messages.ready import ITSELF, NOBODY, ReadyBuilder, StreamKey
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.metadata_cache import MetadataCache, space_deleted
from cluster.shard.model.usage import Usage
from cluster.shard.proposals.admission import RETRY_MS_MAX, Admission, AdmittedBatch
from cluster.shard.proposals.alarms import Alarms
from cluster.shard.proposals.asks import Asks, Progress, QueueName, StalledAsk, asks_a_service
from cluster.shard.proposals.batcher import Batcher
from cluster.shard.proposals.cold_storage import ColdStorageQueue
from cluster.shard.proposals.in_flight import NOTHING_PROPOSED, InflightEntry, InflightProposals
from cluster.shard.proposals.leader_task import PREPARED_AT_ONCE
from cluster.shard.proposals.leader_tasks import LeaderTasks
from cluster.shard.proposals.link_guard import LinkGuard
from cluster.shard.proposals.outbox_relay import OutboxRelay
from cluster.shard.reads.connections import has_connections
from cluster.shard.reads.create_on_use import Creations
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.reader import NO_READS, READS_AT_ONCE, READS_WAITING_MAX, DeferredReads, Reader, WaitingReads
from cluster.shard.reads.totals import SOON
from cluster.shard.reads.waiting_watches import Waiting
from cluster.shard.refusals import redirect, refuse, refuse_all, silent_gateway
from cluster.shard.scheduling.handler_costs import IDLE_MS
from cluster.shard.scheduling.permits import NEXT_ENTRY, Job, Permits, Wait
from cluster.shard.scheduling.read_scheduler import VIEWS
from cluster.shard.scheduling.scheduler import Scheduler
from cluster.shard.slewed_clock import SlewedClock

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

READ_KINDS = frozenset((Kind.READ, Kind.WATCH, Kind.ARGUMENTS, Kind.PRESENT, Kind.LIST, Kind.EXPORT, Kind.QUERY, Kind.UPLOAD))
CONSISTENCIES = frozenset(Consistency)

FEW = 8
"""Up to this many commands are proposed without admission control, unless recent commands were slow."""
UNAPPLIED_MAX = 4
"""A leader stops proposing commands while this many committed entries wait to be applied.

A node with many busy shards commits faster than it applies. The backlog must form before the log, where commands can still be
batched or rejected.
"""
QUICK_MS = 5.0
"""An entry with few commands that is applied within this time is not charged to any sender's fair share."""


@dataclass(frozen=True, slots=True)
class TrackerDependencies:
    """The node-wide services that `RequestTracker` uses, and that it passes to a leader's `Alarms` and `Asks`.

    All replicas of a node share one instance to save memory: each replica stores one reference instead of one per service.
    """

    metadata: MetadataCache
    usage: Usage
    scheduler: Scheduler
    traces: Traces


class RequestTracker:
    """Tracks the client operations at one replica, from arrival to response.

    led_term: the term in which this replica leads, set once it has applied an entry of that term. Commands are rejected while
    it is None.
    clock: the source of proposal timestamps. It may be ahead of the applied entries, so the code that applies entries must
    never use it.
    leader_tasks: the background tasks that this leader runs for its documents. Exists while `led_term` is set.
    cold_storage: exists once this leader has started to offload documents to the archive or load them from it.
    """

    __slots__ = (
        "_answered",
        "_applier",
        "_arrived",
        "_asks",
        "_batcher",
        "_creations",
        "_ended",
        "_fanout",
        "_in_hand",
        "_link_guard",
        "_moved_at",
        "_only_commands",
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
        """Exists while this replica is the leader, once a worker has connected."""
        self._batcher = batcher
        self._applier = applier
        self._reader = reader
        self._fanout = fanout
        self._arrived: list[tuple[StreamKey, list[Operation]]] = NO_ITEMS
        self._only_commands = True
        """Whether `_arrived` is known to hold nothing else. Waiting commands then need no scan in each turn."""
        self._ended: dict[StreamKey, None] = NO_ENTRIES
        """Closed streams that may still have operations in `_arrived`. Their watches are not opened."""
        self._in_hand: list[Waiting] = NO_ITEMS
        """The operations that were being processed, and so were in no queue, when an unexpected exception was raised."""
        self._answered: list[InflightEntry] = NO_ITEMS
        """The entries applied in this turn, if the shard has viewers."""
        self._proposals = NOTHING_PROPOSED
        self._moved_at = 0
        """The index of this leader's last entry that offloads or reloads documents. It outlasts `answer_all` and a
        replay, after which the replica can lead again in the same term.
        """
        self._reads = NO_READS
        self._creations: Creations | None = None
        self._link_guard: LinkGuard | None = None
        self.clock = clock
        self.leader_tasks: LeaderTasks | None = None
        self.led_term: Term | None = None
        self.cold_storage: ColdStorageQueue | None = None

    # -- status for the node core ------------------------------------------------------------------------------------

    @property
    def at_rest(self) -> bool:
        """Whether no operation or viewer is waiting, so that nothing happens until input, apply or an alarm.

        This is the fast path: it holds for most replicas after most events, and the node core then skips the checks below.
        """
        idle = not (self._arrived or self._reads or self._creations)
        return idle and self._fanout.at_rest and self._fanout.reads.at_rest and self._proposes_nothing

    @property
    def _proposes_nothing(self) -> bool:
        """Whether this leader has nothing to propose other than incoming commands and alarms."""
        admission, leader_tasks = self._proposals.admission, self.leader_tasks
        return (
            (leader_tasks is None or leader_tasks.at_rest)
            and (admission is None or admission.at_rest)
            and not self._batcher.cache.touched
            and self._batcher.cache.freshness is None
            and self._asks is None
            and self.cold_storage is None
            and self._reader.connections is None
        )

    @property
    def time_ms(self) -> int:
        """The shard's time, which is the lower bound for the timestamp of any later proposal."""
        return max(self.clock.last_ms, self._applier.now_ms)

    @property
    def due_ms(self) -> float:
        """The Unix time in milliseconds at which the next alarm or ask is due. Infinite while nothing can be proposed."""
        if self.leader_tasks is None:
            return math.inf
        due_ms = self.leader_tasks.alarms.due_ms
        if self._asks is not None:
            due_ms = min(due_ms, self._asks.due_ms)
        return math.inf if due_ms == math.inf or self._entries_in_flight or not self._may_propose else due_ms

    @property
    def deadline_ms(self) -> float:
        """The next deadline of connection tracking, the leader's tasks or admission control, on this node's clock.

        While nothing can be proposed, only the deadline of link freshness counts.
        """
        deadline_ms = self._reader.connections.deadline_ms if self._reader.connections is not None else math.inf
        if self.leader_tasks is not None:
            deadline_ms = min(deadline_ms, self.leader_tasks.deadline_ms)
        if self._admission is not None:
            deadline_ms = min(deadline_ms, self._admission.deadline_ms)
        if deadline_ms != math.inf and (self._entries_in_flight or not self._may_propose):
            deadline_ms = math.inf
        guard = self._get_link_guard()
        return deadline_ms if guard is None else min(deadline_ms, guard.deadline_ms)

    @property
    def watched(self) -> bool:
        """Whether there are open or pending watches, or live queries that are waiting for a change."""
        if self._arrived:
            return True  # a watch whose document was just loaded from the archive may be queued behind entries in flight
        creating = self._creations is not None and len(self._creations)
        connecting = self._reader.connections is not None and self._reader.connections.awaited
        totals = self._batcher.cache.totals
        asked = totals is not None and totals.stands
        asked = asked or self.awaits_links
        return bool(len(self._fanout) or len(self._reads) or creating or connecting or asked or self.cold_storage)

    @property
    def needs_step(self) -> bool:
        """Whether queued commands, or reads whose lease had expired, can proceed now."""
        waits = self._arrived or self._upgrades_wait or self._index_unread or self.has_connection_news or self._has_news
        waits = waits or self._cold_storage_waits or self._has_turn
        guard = self._get_link_guard()
        return bool(waits and not self._entries_in_flight) or self._reads.unasked or (guard is not None and guard.urgent)

    @property
    def has_connection_news(self) -> bool:
        """Whether documents must be notified of connection changes now."""
        return self._reader.connections is not None and self._reader.connections.urgent and self._may_propose

    @property
    def _has_news(self) -> bool:
        """Whether a leader task must exchange updates with other documents now."""
        return self.leader_tasks is not None and self.leader_tasks.urgent and self._may_propose

    @property
    def _cold_storage_waits(self) -> bool:
        """Whether commands that offload or reload cold documents can be proposed now."""
        return self.cold_storage is not None and bool(self.cold_storage.commands) and self._may_propose

    @property
    def reads_wait(self) -> bool:
        """Whether a read is waiting for more entries to be applied."""
        return self._reads.waits

    def answerable(self, applied: LogIndex) -> bool:
        """Whether `answer_reads` has work."""
        return self._fanout.unserved or self._reads.answerable(applied) or self._fanout.reads.runnable

    @property
    def _index_unread(self) -> bool:
        """Whether the leader has yet to read the index of due alarms."""
        return self.leader_tasks is not None and self.leader_tasks.alarms.unread and self._may_propose

    @property
    def _admission(self) -> Admission | None:
        """The admission controller, if one is active."""
        return self._proposals.admission

    @property
    def _has_turn(self) -> bool:
        """Whether commands that admission control has queued can be proposed now."""
        return self._admission is not None and self._admission.ready(self._replica.applied)

    @property
    def _upgrades_wait(self) -> bool:
        """Whether documents must be checked for newer code."""
        return bool(self._batcher.cache.touched) and self._may_propose

    @property
    def _may_propose(self) -> bool:
        """Whether this replica accepts proposals. Otherwise it rejects clients' commands, and makes none of its own."""
        return self._replica.serves and self._refusal() is None  # a follower builds no error

    @property
    def _entries_in_flight(self) -> bool:
        """Whether new commands must wait: entries are uncommitted, apply lags, or a split or offload is unapplied."""
        replica = self._replica
        # A blocked apply does not count, because it may be waiting for a later entry.
        lags = replica.raft.commit_index - replica.applied >= UNAPPLIED_MAX and replica.apply_waits
        if (lags or replica.applied < self._moved_at) and self._may_propose:
            return True
        uncommitted = replica.raft.commit_index < replica.raft.last_index
        # A leader whose Raft has stopped never learns of a commit, so it must reject commands instead of queueing them.
        return (uncommitted and replica.leads and replica.health.may_vote) or self._proposals.has_split

    # -- leadership --------------------------------------------------------------------------------------------------

    def lead(self, term: Term) -> None:
        """Start serving as the leader, after this replica has applied an entry of its term."""
        self.led_term = self._reader.term = term
        self._moved_at = min(self._moved_at, self._replica.raft.last_index)  # another leader may have truncated the log
        self.leader_tasks = self._new_leader_tasks()

    def stop_leading(self) -> None:
        """Reject commands until the next call to `lead`, because leadership has ended or a new term has started."""
        self.led_term = None
        self._reader.term = 0
        self.leader_tasks = self._batcher.cache.freshness = None

    # -- arrival -----------------------------------------------------------------------------------------------------

    def submit(self, stream: StreamKey, operations: list[Operation]) -> None:
        """Queue operations for the next `take`."""
        if not self._arrived:
            self._arrived = []
        self._arrived.append((stream, operations))
        if not operations or not are_commands(operations):
            self._only_commands = False

    def close_stream(self, stream: StreamKey, *, lost: bool = False) -> None:
        """End the open and pending watches of a closed client stream. `lost` means that the stream may reconnect."""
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
        """Close the streams of a node's gateway that are numbered below `before`. They may reconnect."""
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
        """Move the live queries whose results may have changed to the read queue, where they can be cancelled.

        They need no leadership confirmation, because this replica's applied state is no older than their clients' results.
        """
        totals = self._batcher.cache.totals
        if totals is not None and totals.due:
            due, totals.due = totals.due, []
            self._get_reads().add_confirmed(due)

    def node_silent(self, node: NodeId, turn: ReadyBuilder) -> None:
        """Reject the pending watches of an unresponsive gateway, which would otherwise become viewers after it is gone."""
        self._fanout.node_silent(node, turn)
        for stream, operation in self._reader.waiting_watches.cancel_watches_of(node):
            self._cancelled(stream, operation)
            refuse(stream, operation, silent_gateway(), turn)
        for place, (stream, asked) in enumerate(self._arrived):
            if stream[0] == node:
                refuse_all([(stream, [each for each in asked if each.kind == Kind.WATCH])], silent_gateway(), turn)
                self._arrived[place] = (stream, [each for each in asked if each.kind != Kind.WATCH])

    def take(self, now_ms: float, wall_ms: int, turn: ReadyBuilder) -> None:
        """Process new operations and due timers: propose commands if possible, and queue reads."""
        time_ms = self.clock.read(now_ms, wall_ms)
        something_due = False
        if not self._proposes_nothing:
            if (guard := self._get_link_guard()) is not None:
                self._try_again(guard.step(now_ms, turn))
            if self._admission is not None:
                self._admission.wake(now_ms)
            if self._asks is not None and self._asks.due_ms <= time_ms:
                self._asks.tick(time_ms, turn)
            something_due = (
                self.due_ms <= time_ms or self._index_unread or self.deadline_ms <= now_ms or self._cold_storage_waits
            )
            something_due = something_due or self._has_turn or self._upgrades_wait
        elif self.leader_tasks is not None and self.leader_tasks.alarms.may_be_due(time_ms):
            something_due = self.due_ms <= time_ms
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
        commands = arrived if self._only_commands else self._take_others(arrived, now_ms, time_ms, turn)
        if not commands and not something_due and not self._upgrades_wait:
            return
        if self._entries_in_flight:
            self._arrived = commands + self._arrived  # they are proposed later, as one batch
        else:
            self._propose(commands, now_ms, wall_ms, turn)
            if self._creations is not None and NOBODY in turn.replies:
                self._serve_created(turn.replies.pop(NOBODY), turn)

    def _take_others(
        self, arrived: list[tuple[StreamKey, list[Operation]]], now_ms: float, time_ms: int, turn: ReadyBuilder
    ) -> list[tuple[StreamKey, list[Operation]]]:
        """Handle the operations that are not commands, and return the commands."""
        self._only_commands = True
        commands: list[tuple[StreamKey, list[Operation]]] = []
        for stream, operations in arrived:
            wanted = [operation for operation in operations if operation.kind in COMMAND_KINDS]
            if wanted:
                commands.append((stream, wanted))
            for operation in operations if len(wanted) < len(operations) else ():
                if operation.kind == Kind.WORK:
                    self._take_work(stream, operation, turn, time_ms)
                elif operation.kind not in COMMAND_KINDS:
                    if operation.kind == Kind.UPLOAD:
                        operation.arrived_ms = time_ms
                    self._take_read(stream, operation, turn, now_ms)
        return commands

    def _cancelled(self, stream: StreamKey, watch: Operation) -> None:
        """Clean up after a watch that ended before it opened. Its document may already have been notified of the connection."""
        if self._reader.connections is not None and watch.kind == Kind.WATCH:
            self._reader.connections.cancel(stream, watch)

    def _take_work(self, stream: StreamKey, operation: Operation, turn: ReadyBuilder, time_ms: int) -> None:
        if operation.space in self._shared.metadata.deleted:
            refuse(stream, operation, space_deleted(operation.space), turn)
            return
        refusal = self._refusal()
        if refusal is not None:
            refuse(stream, operation, refusal, turn)
            if self._asks is not None and self._replica.serves:
                self._asks.refused(stream, operation, time_ms, turn)
            return
        self._dispatcher().run(stream, operation, time_ms, turn)

    def _dispatcher(self) -> Asks:
        if self._asks is None:
            shared, batcher = self._shared, self._batcher
            self._asks = Asks(batcher.cache, shared.metadata, shared.usage, shared.traces, batcher.admits_recipient)
        return self._asks

    def stalled_asks(self, wall_ms: float) -> list[StalledAsk]:
        """See `Asks.stalled`."""
        return [] if self._asks is None else list(self._asks.stalled(max(wall_ms, self.time_ms)))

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
            error = InvalidRequest(f"unsupported operation: kind {operation.kind} with consistency {operation.consistency}")
            refuse(stream, operation, error, turn)
        elif operation.kind == Kind.READ and operation.consistency != Consistency.LINEARIZABLE:
            is_member = self._replica.is_member
            if self._replica.serves and (self._lacks(operation) or not is_member):
                self._await_confirmation(stream, operation, turn)
            elif not is_member:
                refuse(stream, operation, self._not_leader(), turn)
            elif self._replica.health.may_read:
                unanswered = DeferredReads()
                self._reader.run(stream, operation, turn, now_ms, unanswered)
                self._keep_waiting(unanswered, turn)
            else:
                refuse(stream, operation, Unavailable("this replica's state is damaged", retry_after_ms=100), turn)
        elif not self._replica.serves:
            refuse(stream, operation, self._not_leader(), turn)
        elif operation.kind == Kind.PRESENT or (operation.kind == Kind.UPLOAD and operation.offset >= 0):
            unanswered = DeferredReads()
            self._reader.run(stream, operation, turn, now_ms, unanswered)
            self._keep_waiting(unanswered, turn)
        elif operation.kind == Kind.QUERY and operation.waits and 0 < operation.known_term == self.led_term:
            operation.last_change = SOON  # the client's result is from this term, so the response cannot be older
            self._get_reads().add_confirmed([(stream, operation)])
        else:
            self._await_confirmation(stream, operation, turn)

    def _lacks(self, operation: Operation) -> bool:
        """Whether a read requires a position of a document that this replica does not have.

        Once leadership is confirmed, such a document is known not to exist.
        """
        if operation.consistency != Consistency.AT_LEAST:
            return False
        try:
            return not self._batcher.cache.has_living(operation.space, operation.key)
        except StorageDamaged:
            return False  # the read will report the corruption

    def _await_confirmation(self, stream: StreamKey, operation: Operation, turn: ReadyBuilder) -> None:
        """Queue a read, or the rejection of a command, until leadership is confirmed."""
        if not self._get_reads().add(stream, operation):
            refuse(stream, operation, Overloaded("too many reads are queued", retry_after_ms=50), turn)

    # -- commands ----------------------------------------------------------------------------------------------------

    def _propose(
        self, arrived: list[tuple[StreamKey, list[Operation]]], now_ms: float, wall_ms: int, turn: ReadyBuilder
    ) -> None:
        """Propose the new client commands together with the leader's own commands that are due."""
        refusal = self._refusal()
        if refusal is not None:
            self._refuse_waiting(refusal, now_ms, turn)
            refuse_all(arrived, refusal, turn)
            self._reads.release_all()
            return
        time_ms = self.clock.keep(now_ms, wall_ms)
        jobs, admitted = self._admit(self._new_jobs(now_ms, time_ms, turn), arrived, now_ms, turn)
        try:
            self._propose_admitted(jobs, admitted, now_ms, time_ms, turn)
        except Exception:
            self._note_in_hand(admitted)
            raise

    def _new_jobs(self, now_ms: float, time_ms: int, turn: ReadyBuilder) -> list[Job]:
        """Collect the background commands that are due."""
        cache, leader_tasks = self._batcher.cache, self.leader_tasks
        assert leader_tasks is not None, "only a leader proposes"
        if self._index_unread:
            if has_connections(cache):
                self._reader.get_connections()
            leader_tasks.begin_waiting()
        for name in cache.next_touched if cache.touched else ():
            if (live := cache.peek(*name)) is not None:
                self._note(live, leader_tasks, turn)
        is_idle = leader_tasks.at_rest and not leader_tasks.alarms.may_be_due(time_ms)
        jobs = [] if is_idle else leader_tasks.take(now_ms, time_ms)
        if self._reader.connections is not None:
            jobs += [Job(command, number) for command, number in self._reader.connections.take(now_ms, PREPARED_AT_ONCE)]
        if cache.touched:
            checked = cache.next_touched
            jobs = self._batcher.upgrade_jobs() + jobs
            self._release_reads(checked)
        if jobs and (permits := self._get_permits()) is not None:
            for job in jobs:
                permits.made(job.command, now_ms)
        return jobs

    def _propose_admitted(
        self, jobs: list[Job], arrived: list[tuple[StreamKey, list[Operation]]], now_ms: float, time_ms: int, turn: ReadyBuilder
    ) -> None:
        permits = self._get_permits() if jobs or arrived else None  # an idle leader allocates none
        grant = None if permits is None else permits.begin(now_ms)
        offloading = self.cold_storage.take() if self.cold_storage is not None else NO_ITEMS
        made = self._batcher.make_entries(arrived, time_ms, turn, jobs, permits)
        entries = made.entries
        if offloading:  # last, so that a command for one of its documents cancels the offload instead of meeting the stub
            entries.append(self._batcher.entry_of(offloading, time_ms))
        self._await_records(made.cold, turn)
        self._await_links(made.unconfirmed, turn)
        admission = self._get_admission() if made.waiting or made.jobs_left else self._admission
        if admission is not None and (made.left or made.waiting or made.jobs_left or jobs):
            admission.put_back(made.left, now_ms, made.jobs_left)
            admission.postpone(made.waiting, now_ms)
        elif made.left:
            self._arrived = made.left + self._arrived
        for asker, wrong in made.refused:
            self._await_confirmation(asker, wrong, turn)
        if jobs:
            self._release_reads([(job.command.space, job.command.key) for job in jobs])
        if not entries:
            self._release_reads(NO_ITEMS)
            return
        effects = self._replica.handle(Propose([payload for payload, _, _ in entries]), now_ms, turn)
        ticket = effects.ticket
        if ticket is None:
            if permits is not None and grant is not None:
                permits.finish(grant, applied=False)
            refusal = effects.refusal or self._not_leader()
            failure = failure_of(refusal)
            for _, origins, commands in entries:
                self._tell_refused(commands, now_ms, turn)
                for stream, operation in origins:
                    turn.reply(stream, Reply(operation, 0, 0, b"", failure))
            self._refuse_waiting(refusal, now_ms, turn)
            return
        for index, (payload, origins, commands) in enumerate(entries, ticket.first):
            returned = grant if index == ticket.last else None
            self._get_proposals().add(InflightEntry(LogIndex(index), ticket.term, origins, commands, returned, len(payload)))
        if offloading:
            self._moved_at = ticket.last
        if self._admission is not None:
            self._admission.proposed(ticket.last)
        traces = self._shared.traces
        if traces.encoded:
            places = self._replica.raft.configuration.places
            traces.proposed(self._replica.id, ticket, [commands for _, _, commands in entries], [node for _, node in places])

    def _refuse_waiting(self, error: ClusterError, now_ms: float, turn: ReadyBuilder) -> None:
        """Empty the admission queue, because nothing can be proposed for now."""
        jobs, waiting = self._take_waiting()
        self._withdraw([job.command for job in jobs], now_ms, turn)
        refuse_all(waiting, error, turn)

    def _withdraw(self, commands: list[LogCommand], now_ms: float, turn: ReadyBuilder) -> None:
        """Return queued background commands to the tasks that made them."""
        if (permits := self._proposals.permits) is not None:
            for command in commands:
                permits.dequeued(command)
        if commands:
            self._tell_refused(commands, now_ms, turn)

    def _tell_refused(self, commands: list[LogCommand], now_ms: float, turn: ReadyBuilder) -> None:
        """Notify everything that waits for these commands that they will not be logged."""
        self._batcher.refused(commands)
        self._release_reads([(command.space, command.key) for command in commands])
        for leader_task in self.leader_tasks or ():
            leader_task.refused(commands, now_ms)
        if self._reader.connections is not None:
            self._reader.connections.refused(commands, now_ms, turn)
        if self.cold_storage is not None:
            self._try_again(self.cold_storage.concluded(commands))

    def _admit(
        self, jobs: list[Job], arrived: list[tuple[StreamKey, list[Operation]]], now_ms: float, turn: ReadyBuilder
    ) -> AdmittedBatch:
        """Return the commands to propose now. The others are queued, or rejected if they would wait too long."""
        admission = self._admission
        if admission is None or admission.calm(now_ms):
            few = len(arrived) <= FEW and len(jobs) + sum([len(operations) for _, operations in arrived]) <= FEW
            if few or self._replica.id == SYSTEM_SHARD:
                return AdmittedBatch(jobs, arrived)
            admission = self._get_admission()
        if admission.lets_through(arrived, self._replica.applied):
            return AdmittedBatch(jobs, arrived)
        admission.add(arrived, now_ms, jobs)
        for stream, operation, retry_after_ms in admission.refuse(now_ms):
            error = Overloaded("too many commands are queued", retry_after_ms=retry_after_ms, bound="wait_ms_max")
            refuse(stream, operation, error, turn)
        if not admission.ready(self._replica.applied):
            return AdmittedBatch(NO_ITEMS, NO_ITEMS)
        jobs, arrived = admission.take(now_ms)
        if jobs and (stale := self._stale(jobs)):
            self._withdraw([job.command for job in stale], now_ms, turn)
            jobs = [job for job in jobs if job not in stale]
        return AdmittedBatch(jobs, arrived)

    def _stale(self, jobs: list[Job]) -> dict[Job, None]:
        """Return the queued background commands that would no longer be made."""
        held, alarms = self._batcher.cache.held, None if self.leader_tasks is None else self.leader_tasks.find(Alarms)
        assert alarms is not None, "a leader always runs this task"
        return {job: None for job in jobs if (job.command.space, job.command.key) in held or alarms.is_stale(job.command)}

    def _get_admission(self) -> Admission:
        proposals = self._get_proposals()
        if proposals.admission is None:
            proposals.admission = Admission(self._shared.scheduler, self._replica.id)
        return proposals.admission

    def _get_permits(self) -> Permits | None:
        """Return the shard's permits, creating them on first use. The system shard runs no author code, and has none."""
        if self._proposals.permits is None and self._replica.id != SYSTEM_SHARD:
            self._get_proposals().permits = Permits(self._shared.scheduler, self._replica.id, self._viewers_wait)
        return self._proposals.permits

    def _backlog(self, space: str) -> int:
        """See `Alarms`."""
        return 0 if self._proposals.permits is None else self._proposals.permits.backlog[space]

    def _viewers_wait(self, name: Name) -> Wait | None:
        """Return what a document's next commands must wait for, so that they do not interrupt a deferred round of deltas."""
        if name not in self._fanout.documents:
            return None
        if self._fanout.lags(name):
            return Wait(name)
        if self._fanout.is_slow(name) and self._proposals.has_commands(name):
            return Wait(NEXT_ENTRY, self._shared.scheduler.clock() + IDLE_MS)
        return None

    def _take_waiting(self) -> AdmittedBatch:
        """Remove and return the commands that admission control has queued."""
        admission = self._admission
        if admission is None:
            return AdmittedBatch(NO_ITEMS, NO_ITEMS)
        self._proposals.admission = None
        return admission.take_all()

    def end_backoffs(self) -> bool:
        """Retry the commands and views that are backing off, after a deployment. Return whether any may be waiting."""
        if self._admission is not None:
            self._admission.end_backoffs()
        return self._fanout.reads.end_backoffs() or self._has_turn

    def _refusal(self) -> ClusterError | None:
        """Return the error that prevents this replica from proposing now, or None if it can propose."""
        replica = self._replica
        if not replica.serves:
            return self._not_leader()
        if self.led_term is None:
            return Unavailable("the new leader is catching up", retry_after_ms=20)
        if replica.health.stalled:
            return CodeMissing(f"shard {replica.id} is stalled: {replica.health.stalled}", retry_after_ms=100)
        if replica.health.no_room:
            return StorageFull(replica.health.no_room, retry_after_ms=1000)
        if self._proposals.full:
            return Overloaded("too many commands are queued", retry_after_ms=50, bound="commands_waiting_max")
        return replica.raft.transfer_refusal

    def _not_leader(self) -> ClusterError:
        replica = self._replica
        if cause := replica.health.halted or replica.health.failed:
            return Unavailable(f"shard {replica.id} is halted on this node: {cause}", retry_after_ms=500)
        message = f"node {replica.node} is not the leader of shard {replica.id}"
        return NotLeader(message, leader=replica.leader_node or "", shard=replica.id)

    def _get_reads(self) -> WaitingReads:
        if self._reads is NO_READS:
            self._reads = WaitingReads(self._reader.waiting_watches)
        return self._reads

    def _get_proposals(self) -> InflightProposals:
        if self._proposals is NOTHING_PROPOSED:
            self._proposals = InflightProposals()
        return self._proposals

    def proposed_at(self, index: LogIndex, term: Term) -> InflightEntry | None:
        """Return the proposal for entry `index`, which is about to be applied, or None if this replica did not propose it."""
        proposed = self._proposals.at(index)
        assert proposed is None or proposed.term == term, "the committed entry must be the one that this leader proposed"
        if proposed is not None:
            shares = self._shared.scheduler.shares
            shares.began_ms = shares.clock()
        return proposed

    def applied(self, proposed: InflightEntry, turn: ReadyBuilder) -> None:
        """Finish a local proposal after its entry has been applied and its responses have been produced."""
        self._proposals.applied(proposed)
        self._account_for(proposed.commands)
        self._batcher.forget_creations(proposed.commands)
        if self._reads.held:
            self._release_reads([(command.space, command.key) for command in proposed.commands])
        if self._fanout.documents:
            self._answered = [*self._answered, proposed]
        replies = turn.replies.pop(NOBODY, NO_ITEMS)
        if replies and self._creations is not None:
            self._serve_created(replies, turn)
        for leader_task in self.leader_tasks or ():
            leader_task.concluded(proposed.commands)
        if self._reader.connections is not None:
            for stream, watch in self._reader.connections.concluded(proposed.commands, replies, turn):
                self._await_confirmation(stream, watch, turn)  # its document has been notified of the connection
        if self.cold_storage is not None:
            self._try_again(self.cold_storage.concluded(proposed.commands))

    def _account_for(self, commands: list[LogCommand]) -> None:
        """Charge the time spent on the applied commands to their senders."""
        shares, admission = self._shared.scheduler.shares, self._admission
        now_ms = shares.clock()
        took_ms = now_ms - shares.began_ms
        quick = took_ms < QUICK_MS and len(commands) <= FEW and (admission is None or admission.calm(now_ms))
        if not quick and self._replica.id != SYSTEM_SHARD:
            shares.charge(now_ms, took_ms, shares.costs())
            if self._replica.leads:
                self._get_admission().applied(now_ms, took_ms, {command.space for command in commands})
        shares.ran = NO_ITEMS  # allow the documents to be evicted

    def changed(self, live: LiveDocument, turn: ReadyBuilder) -> None:
        """Notify the leader's tasks that commands have changed this document."""
        if self.leader_tasks is not None:
            self._note(live, self.leader_tasks, turn)
            if not live.code_revision and live.id in self._fanout.documents:
                self._batcher.cache.touch_watched([live.id])  # it may have been thawed after missing a deployment
            if self._asks is not None or asks_a_service(live):
                self._dispatcher().changed(live, self.time_ms, turn)

    def _new_leader_tasks(self) -> LeaderTasks:
        cache, upgrades = self._batcher.cache, self._batcher.upgrades
        shared = self._shared
        alarms = Alarms(cache, shared.metadata, self._batcher.programs, shared.usage, self._fanout, upgrades, self._backlog)
        return LeaderTasks(cache, self._replica.raft.term, shared.metadata, alarms)

    def _note(self, live: LiveDocument, leader_tasks: LeaderTasks, turn: ReadyBuilder) -> None:
        """Schedule any background work for a document that was used or changed."""
        leader_tasks.changed(live)
        if live.instance is not None and live.instance.connections is not None:
            self._fanout.end_unheard(live.id, turn)
            self._reader.get_connections().changed(live)

    # -- links -------------------------------------------------------------------------------------------------------

    @property
    def awaits_links(self) -> bool:
        """Whether operations are waiting for their documents' links."""
        return self._link_guard is not None and len(self._link_guard.waiting) > 0

    def _get_link_guard(self) -> LinkGuard | None:
        """Return the guard of this leader's links, creating it once a document's links have been used."""
        cache = self._batcher.cache
        if cache.freshness is None or self.leader_tasks is None:
            return None
        if self._link_guard is None:
            self._link_guard = LinkGuard(cache, self._fanout, self.leader_tasks, self._reader.waiting_watches)
        return self._link_guard

    def _await_links(self, unconfirmed: list[Waiting], turn: ReadyBuilder) -> None:
        """Queue operations until their documents' links are confirmed."""
        for stream, operation in unconfirmed:
            try:
                if not self._replica.serves or (guard := self._get_link_guard()) is None:
                    raise self._refusal() or self._not_leader()
                guard.wait(stream, operation)
            except ClusterError as error:
                refuse(stream, operation, error, turn)

    # -- cold documents ----------------------------------------------------------------------------------------------

    def get_cold_storage(self) -> ColdStorageQueue:
        """Return the queue of documents moving to or from the archive, creating it on first use. Only the leader calls this."""
        if self.cold_storage is None:
            self.cold_storage = ColdStorageQueue(self._batcher.cache, self._reader.waiting_watches)
        return self.cold_storage

    def is_used(self, name: tuple[str, str], since_ms: float) -> bool:
        """Whether a document is watched, subscribed to or held, has queued jobs, or was used after `since_ms`."""
        cache, live = self._batcher.cache, self._batcher.cache.peek(*name)
        if live is not None and (live.touched_ms > since_ms or live.first_unsaved):
            return True
        permits = self._proposals.permits
        return name in cache.held or self._fanout.shows(name) or (permits is not None and name in permits.jobs)

    def refuse_cold(self, names: list[tuple[str, str]], error: ClusterError, turn: ReadyBuilder) -> None:
        """Fail the operations that are waiting for these cold documents, which cannot be loaded now."""
        if self.cold_storage is not None:
            refuse_all([(stream, [operation]) for stream, operation in self.cold_storage.release(names)], error, turn)

    def use_again(self, name: tuple[str, str]) -> None:
        """Retry the operations waiting for a document that no load is pending for, for example because it is no longer cold."""
        if self.cold_storage is not None:
            self._try_again(self.cold_storage.release([name]))

    def _await_records(self, cold: list[Waiting], turn: ReadyBuilder) -> None:
        """Queue operations on cold documents until the documents are loaded from the archive."""
        for stream, operation in cold:
            try:
                if not self._replica.serves:
                    raise self._not_leader()
                if self._replica.archive is None:
                    raise Unavailable(
                        f"{operation.space}/{operation.key} is in the archive, but node {self._replica.node} has no archive; "
                        "set the same `archive` on all nodes",
                        retry_after_ms=1_000,
                    )
                self.get_cold_storage().wait(stream, operation)
            except ClusterError as error:
                refuse(stream, operation, error, turn)

    def _try_again(self, waited: list[Waiting]) -> None:
        """Requeue operations whose wait is over, ahead of those that have arrived since."""
        again = [(stream, [operation]) for stream, operation in waited]
        if again and self._admission is not None:
            commands = [asked for asked in again if asked[1][0].kind in COMMAND_KINDS]
            self._admission.put_back(commands, self._shared.scheduler.shares.clock())
            again = [asked for asked in again if asked[1][0].kind not in COMMAND_KINDS]
        if again:
            self._arrived, self._only_commands = [*again, *self._arrived], False

    # -- splits ------------------------------------------------------------------------------------------------------

    @property
    def splitting(self) -> bool:
        """Whether this replica has proposed a split that has not been applied yet."""
        return self._proposals.has_split

    def propose_split(self, payload: bytes, now_ms: float, turn: ReadyBuilder) -> bool:
        """Propose the entry that splits the shard. Commands wait until it is applied. Return False if Raft rejects it."""
        ticket = self._replica.handle(Propose([payload]), now_ms, turn).ticket
        if ticket is not None:
            self._get_proposals().add(InflightEntry(ticket.first, ticket.term, [], []))
        return ticket is not None

    def propose_time(self, now_ms: float, wall_ms: float, turn: ReadyBuilder) -> None:
        """Propose an empty entry to advance the shard's time. Once it is applied, no later command has an earlier timestamp."""
        if not self._may_propose or self._entries_in_flight:
            return  # the entries in flight or the next attempt will advance it
        payload, origins, commands = self._batcher.entry_of([], self.clock.keep(now_ms, wall_ms))
        ticket = self._replica.handle(Propose([payload]), now_ms, turn).ticket
        if ticket is not None:
            self._get_proposals().add(InflightEntry(ticket.first, ticket.term, origins, commands))

    def propose_now(self, commands: list[LogCommand], now_ms: float, turn: ReadyBuilder) -> LogIndex | None:
        """Propose the leader's own commands in a separate entry, even for a held document.

        Return the entry's index, or None if nothing can be proposed now.
        """
        if not self._may_propose or self.splitting:
            return None
        payload, origins, commands = self._batcher.entry_of(commands, self.time_ms)
        ticket = self._replica.handle(Propose([payload]), now_ms, turn).ticket
        if ticket is None:
            return None
        self._get_proposals().add(InflightEntry(ticket.first, ticket.term, origins, commands))
        return ticket.first

    def split_applied(self, index: LogIndex, turn: ReadyBuilder, *, moved: bool) -> None:
        """Finish the proposal of a split after its entry has been applied.

        moved: whether this replica is the leader and documents have moved to the child shard. All waiting operations must then
        be retried, except queued commands for documents that remain in this shard.
        """
        proposed = self._proposals.at(index)
        if proposed is not None:
            self._proposals.applied(proposed)
        if not moved:
            return
        cache, term = self._batcher.cache, self.led_term
        arrived, self._arrived = [*self._take_waiting().arrived, *self._arrived], NO_ITEMS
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
        """Ask Raft to confirm leadership: in one round for all waiting reads, or immediately for those that a lease covers."""
        relay = self.leader_tasks.find(OutboxRelay) if self.leader_tasks is not None else None
        if relay is not None and relay.questions:
            questions, relay.questions = relay.questions, []
            for question in questions:
                self._take_read(ITSELF, question, turn, now_ms)
        if self._reads.arrived:
            self._confirm_leadership(now_ms, turn)
        self._tell_outbox_relay(turn, now_ms)

    def _confirm_leadership(self, now_ms: float, turn: ReadyBuilder) -> None:
        """Submit the newly arrived reads to Raft."""
        if self._replica.raft.lease_holds(now_ms):
            context = self._reads.begin(by_lease=True)
            if context is not None:
                self._replica.handle(Read(context), now_ms, turn)
        if not self._reads.asked:
            context = self._reads.begin()
            if context is not None:
                self._replica.handle(Read(context, by_lease=False), now_ms, turn)

    def confirm_reads(self, effects: Effects, turn: ReadyBuilder) -> None:
        """Release the reads that Raft has confirmed, and redirect those that it has rejected."""
        for context, index in effects.reads_ready:
            self._reads.confirm(context, index)
        for context, index in effects.reads_leased:
            self._reads.confirm(context, index, by_lease=True)
        for context in effects.reads_refused:
            redirect(self._reads.refuse(context), self._replica.leader_node or "", turn)

    def answer_reads(
        self, applied: LogIndex, now_ms: float, turn: ReadyBuilder, expired: Callable[[], bool], clock: Callable[[], float]
    ) -> None:
        """Answer the confirmed reads that need no entry after `applied`, until none remain or `expired()` is true.

        The work is time-sliced because thousands of viewers reconnect simultaneously after a leader change.

        clock: monotonic milliseconds.
        """
        self._reader.upgrades = self._batcher.upgrades
        if self._reads.answerable(applied):
            self._answer_confirmed(applied, now_ms, turn, expired)
        self._fanout.end_batch()
        while leased := self._reads.ready_by_lease(applied):
            self._answer_by_lease(leased, now_ms, turn, expired, clock)
            if len(leased) == READS_AT_ONCE and expired():
                break
        self._tell_outbox_relay(turn, now_ms)

    def _answer_confirmed(self, applied: LogIndex, now_ms: float, turn: ReadyBuilder, expired: Callable[[], bool]) -> None:
        """Answer the reads for which a quorum has confirmed leadership, until the time slice expires."""
        unanswered = DeferredReads(confirmed=True)
        while reads := self._reads.ready(applied):
            answered = self._answer_some(reads, turn, now_ms, expired, unanswered)
            if answered < len(reads):
                self._get_reads().put_back(applied, reads[answered:])
                break
            if len(reads) == READS_AT_ONCE and expired():
                break
        self._keep_waiting(unanswered, turn)

    def _tell_outbox_relay(self, turn: ReadyBuilder, now_ms: float) -> None:
        """Pass the responses to this leader's queries of its own shard back to the outbox relay."""
        relay = self.leader_tasks.find(OutboxRelay) if self.leader_tasks is not None and ITSELF in turn.replies else None
        if relay is not None:
            relay.arrived(turn.replies.pop(ITSELF), now_ms)

    def _answer_some(
        self, reads: list[Waiting], turn: ReadyBuilder, now_ms: float, expired: Callable[[], bool], unanswered: DeferredReads
    ) -> int:
        """Answer these reads in order, and return how many were answered. Large documents may use up the time slice early."""
        try:
            return self._answer_until(reads, turn, now_ms, expired, unanswered)
        except Exception:
            self._in_hand = [*self._in_hand, *reads, *unanswered.waiting]
            raise

    def _answer_until(
        self, reads: list[Waiting], turn: ReadyBuilder, now_ms: float, expired: Callable[[], bool], unanswered: DeferredReads
    ) -> int:
        reader = self._reader
        for answered, (stream, operation) in enumerate(reads, 1):
            if operation.kind in COMMAND_KINDS:
                self._reject(stream, operation, turn, unanswered)
            else:
                reader.run(stream, operation, turn, now_ms, unanswered)
            if unanswered.met_large:
                unanswered.met_large = False
                if expired():
                    return answered
        return len(reads)

    def _reject(self, stream: StreamKey, operation: Operation, turn: ReadyBuilder, unanswered: DeferredReads) -> None:
        """Reject an invalid command, or resubmit it if it has become valid. The reply depends on the document's gate."""
        name, reads, unanswered.met_large = (operation.space, operation.key), self._fanout.reads, True
        if not reads.start(name):
            unanswered.deferred.append((stream, operation))
            return
        refusal = self._batcher.refusal_of(operation)
        reads.stop(name, operation.principal)
        if refusal is not None and stream == NOBODY:
            self._serve_created([refusal], turn)
        elif refusal is not None:
            turn.reply(stream, refusal)
        else:
            self.submit(stream, [operation])

    def _defer_reads(self, reads: list[Waiting], turn: ReadyBuilder) -> None:
        """Queue reads as a task of their document. Reject those that would wait too long."""
        for stream, operation in reads:
            name = (operation.space, operation.key)
            ahead = self._reads.deferred_of(name)
            wait_ms = ahead * self._shared.scheduler.expected_read_ms(name, VIEWS)
            if wait_ms > RETRY_MS_MAX or ahead >= READS_WAITING_MAX // 2 or len(self._reads) >= READS_WAITING_MAX:
                self._cancelled(stream, operation)
                error = Overloaded("too many reads of this document are queued", retry_after_ms=1_000, bound="read_wait_ms_max")
                refuse(stream, operation, error, turn)
            else:
                self._get_reads().defer((stream, operation))
                self._fanout.reads.defer(name, self._answer_deferred)

    def _answer_deferred(self, name: Name, turn: ReadyBuilder) -> bool:
        """Answer a document's oldest deferred read. See `read_scheduler.Task`."""
        reads, unanswered = self._reads.next_deferred(name), DeferredReads()
        if self._replica.health.may_read:
            self._answer_some(reads, turn, self._shared.scheduler.clock(), lambda: False, unanswered)
            self._fanout.end_batch()
            self._keep_waiting(unanswered, turn)
        else:
            redirect(reads, "", turn)
        return self._reads.deferred_of(name) > 0

    def order_replies(self, turn: ReadyBuilder) -> None:
        """Keep this turn's replies from overtaking deltas: send the deltas now, or else hold the replies back."""
        fanout = self._fanout
        if fanout.owes:
            fanout.serve_answered(turn)
        if fanout.deferred:
            waiting: dict[tuple[Name, StreamKey], set[int]] = {}
            commands = [
                ((command.space, command.key), *origin)
                for proposed in self._answered
                for command, origin in zip(proposed.commands, proposed.origins, strict=True)
            ]
            for name, stream, operation in (*commands, *self._reader.answered):
                if name in fanout.deferred:
                    waiting.setdefault((name, stream), set()).add(operation)
            for (name, stream), operations in waiting.items():
                fanout.withhold(name, stream, operations, turn)
        self._answered = self._reader.answered = NO_ITEMS

    def run_deferred(self, turn: ReadyBuilder) -> None:
        """Give the read-only code that the scheduler has queued one time slice."""
        fanout = self._fanout
        fanout.reads.run(turn, caught_up=not self._reads.answerable(self._replica.applied))
        caught_up, fanout.caught_up = fanout.caught_up, NO_ITEMS
        if caught_up and self._admission is not None:
            for name in caught_up:
                self._admission.viewers_served(name)

    def _answer_by_lease(
        self, reads: list[Waiting], now_ms: float, turn: ReadyBuilder, expired: Callable[[], bool], clock: Callable[[], float]
    ) -> None:
        """Answer reads, provided that the lease still holds after the responses have been computed.

        The process may have been paused since the lease was checked, and a new leader may have accepted writes that the
        responses do not reflect. The clock is therefore read again after the computation.
        """
        computed, unanswered = ReadyBuilder(), DeferredReads(confirmed=True)
        answered = self._answer_some(reads, computed, now_ms, expired, unanswered)
        if answered < len(reads):
            self._get_reads().ask_again(reads[answered:])
            reads = reads[:answered]
        if not self._replica.raft.lease_holds(clock()):
            self._get_reads().ask_again(reads)
            return
        self._keep_waiting(unanswered, turn)
        for stream, replies in computed.replies.items():
            for reply in replies:
                turn.reply(stream, reply)

    def ask_again(self) -> None:
        """Rerun all held reads, because the condition that they were waiting for has been met."""
        self._reads.release_all()

    def _release_reads(self, names: Iterable[Name]) -> None:
        """Rerun the held reads of these documents, unless their upgrade is still to come. Rerun all once none is pending."""
        if self._reads.held and self._batcher.upgrades_pending:
            self._reads.release([name for name in names if not self._batcher.is_upgrading(name)])
        elif self._reads.held:
            self._reads.release_all()

    def _keep_waiting(self, unanswered: DeferredReads, turn: ReadyBuilder) -> None:
        """Queue the reads that must wait for the scheduler, or for their document to be upgraded, loaded or created."""
        self._defer_reads(unanswered.deferred, turn)
        if unanswered.outdated:
            self._get_reads().hold(unanswered.outdated)
        self._await_records(unanswered.cold, turn)
        self._await_links(unanswered.unconfirmed, turn)
        if unanswered.missing:
            self._create_missing(unanswered.missing, turn)

    def _create_missing(self, missing: list[tuple[StreamKey, Operation, Reply]], turn: ReadyBuilder) -> None:
        """Create missing documents whose class is created on first use, and queue their reads and watches. Fail the others."""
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
        """Queue the reads whose document has been created. `replies` are the responses to the leader's own commands."""
        assert self._creations is not None, "a creation is in progress"
        for (stream, operation), failure in self._creations.concluded(replies):
            if failure is not None:
                turn.reply(stream, Reply(operation.id, 0, 0, b"", failure))
            elif self._replica.serves:
                self._await_confirmation(stream, operation, turn)
            else:
                refuse(stream, operation, self._not_leader(), turn)

    # -- the end of leadership ---------------------------------------------------------------------------------------

    def refuse_reads(self, turn: ReadyBuilder) -> None:
        """Redirect all reads to the next leader, because this replica's state may no longer be served."""
        redirect(self._take_reads(), "", turn)
        if self._creations is not None:
            redirect(self._creations.refuse_all(), "", turn)
        if self.leader_tasks is not None and self.leader_tasks.find(OutboxRelay) is not None:
            self.leader_tasks.begin(OutboxRelay)  # restart it, because its queries were dropped too

    def _take_reads(self) -> list[Waiting]:
        """Remove and return all unanswered reads, including live queries that are waiting for a change."""
        totals = self._batcher.cache.totals
        return [*self._reads.refuse_all(), *(totals.end() if totals is not None else ())]

    def answer_all(self, turn: ReadyBuilder) -> None:
        """Fail all waiting operations, because this replica can no longer learn their outcomes."""
        self._batcher.reset()
        self._proposals.lose(turn)
        self._proposals.permits = None
        if self._link_guard is not None:
            redirect(self._link_guard.close(), self._replica.leader_node or "", turn)
        self._link_guard = self._batcher.cache.freshness = None
        if self.leader_tasks is not None:
            self.leader_tasks = self._new_leader_tasks()  # it is still the leader, and may serve again
        if self._asks is not None:
            self._asks.end(failure_of(self._not_leader()), turn)
            self._asks = None
        arrived, self._arrived = [*self._take_waiting().arrived, *self._arrived], NO_ITEMS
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
                self._reader.get_connections()  # it is still the leader, and resumes when it may serve
        if len(self._fanout) or self._fanout.deferred:
            self._fanout.end_all(self._not_leader(), turn)

    def _note_in_hand(self, arrived: list[tuple[StreamKey, list[Operation]]]) -> None:
        self._in_hand = [*self._in_hand, *[(stream, operation) for stream, operations in arrived for operation in operations]]

    def abandon(self, turn: ReadyBuilder) -> None:
        """Fail all waiting operations after an unexpected exception, including those that the exception interrupted."""
        self.stop_leading()
        self.answer_all(turn)
        self._fanout.reads.clear()
        answered = {(stream, reply.id) for stream, replies in turn.replies.items() for reply in replies}
        for stream, operation in self._in_hand:
            if operation.kind != Kind.UNWATCH and (stream, operation.id) not in answered:
                answered.add((stream, operation.id))
                refuse(stream, operation, self._not_leader(), turn)
        self._in_hand = NO_ITEMS


def _without_watches(operations: list[Operation]) -> list[Operation]:
    return [operation for operation in operations if not operation.stays]
