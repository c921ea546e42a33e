"""Runs the turns of the pump, and carries out their outputs: writes, syncs, frames to peers, deliveries to clients.

Everything that arrives within one iteration of the event loop is handled in one turn, so batches form without timers, and each
has one sync for all shards (group commit). A sync within the event loop is faster while the disk is fast, because no thread is
needed; with a slow disk everything would wait for it. `auto` measures and chooses.

A failed write or sync ends the node: what is durable is then unknown, and only a restart finds out.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from cluster.core.alone import run_alone
from cluster.core.lanes import Lane
from cluster.core.node_core import NodeCore
from cluster.core.outbox import Ready
from cluster.errors import IdentityFenced, Overloaded, StorageError, StorageFull, TooLarge, Unavailable
from cluster.ids import NodeId
from cluster.logs import log_event
from cluster.node.call_times import CallTimes
from cluster.node.disk_space import DiskSpace
from cluster.node.guard import Guard
from cluster.node.long_turns import LongTurns
from cluster.node.stall_heartbeats import StallHeartbeater
from cluster.raft.effects import Loss
from cluster.session.failures import failure_of
from cluster.session.operations import Delta, Operation, Reply
from cluster.shard.messages.divergence import Remedy
from cluster.shard.messages.ready import StreamKey
from cluster.storage.engine import Batch, Engine
from cluster.transport.peer import PeerTransport

INLINE_SYNC_MS_MAX = 4.0
"""`auto` syncs inline while the smoothed time of inline syncs is below this. The event loop is blocked for that time."""

INLINE_PROBE_EVERY = 64
"""While `auto` syncs in the thread, one of this many syncs is inline, to measure whether the disk is fast again. The time of a
sync in the thread does not tell, because it includes waiting for the interpreter lock.
"""

STALL_RETRY_MS = 5
STALL_RETRIES_MAX = 1000
"""A stall of the storage engine longer than this ends the node."""

YOUNG_COLLECTION_EVERY_TURNS = 32
"""A young collection looks once at each object that was made since the last one. It has to come often: after 512 turns that
create hundreds of documents each, there are half a million objects, and looking at them took most of a second.
"""
FULL_COLLECTION_EVERY_TURNS = 20_000
LEADER_CHANGES_LOGGED_MAX = 8
"""With more changes of leaders in one turn only their numbers are logged. After a failure thousands of shards change
leaders.
"""
STALL_MS_MIN = 100.0
"""A longer turn is reported to `on_stall` and to the pump. Answers that came meanwhile were not late because of the nodes that
sent them.
"""
ITERATIONS_TO_CATCH_UP = 2
"""After a long turn, sockets are read and finished syncs reported before the next turn judges who was silent. asyncio runs what
is ready before what it finds on sockets, and reports a future that another thread has set one iteration later.
"""
ITERATIONS_TO_ANSWER = 1
"""A turn that has something for clients is followed by the next one only when their streams have written it, which they do one
iteration later. The next turn may wait for the disk.
"""
CHAIN_MS = 10.0
"""A node without peers goes on for so long with what commands cause, before it syncs and others have their turn."""
IDLE_MS = 20.0
"""If nothing is due for this long, there is time for a full collection."""
TIMER_LATE_MS = 2
"""Added to timers. The event loop counts in whole milliseconds and may fire too early; the turn would then find nothing due."""
_log = logging.getLogger(__name__)
Result = TypeVar("Result")


_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def monotonic_ms() -> float:
    """Never falls, and goes on while the machine sleeps, so that a leader does not believe in an old lease or quorum after
    that.
    """
    return time.clock_gettime(_CLOCK) * 1000


def _wall_ms() -> int:
    return time.time_ns() // 1_000_000


class NodeLoop:
    """fsync_mode: auto, inline or thread. fatal: called once when the node cannot go on."""

    def __init__(
        self,
        core: NodeCore,
        engine: Engine,
        transport: PeerTransport,
        fsync_mode: str,
        disk: DiskSpace,
        fatal: Callable[[BaseException], None],
        stall_heartbeats: StallHeartbeater,
        guard: Guard,
        *,
        on_metadata: Callable[[], None] = lambda: None,
        on_heartbeats: Callable[[], None] = lambda: None,
        on_stall: Callable[[float], None] = lambda duration_ms: None,
    ) -> None:
        self.core = core
        self.stall_heartbeats = stall_heartbeats
        self._long_turns = LongTurns()
        stall_heartbeats.on_look = self._long_turns.look
        self.syncs = 0
        self.sync_ms = 0.2
        """Of inline syncs, smoothed: see INLINE_PROBE_EVERY."""
        self.sync_times = CallTimes()
        """Of all syncs, for operators."""
        self.turns = 0
        self.lag_ms = 0.0
        """How late timers fire, smoothed."""
        self._timer_due_ms = 0.0
        self._engine = engine
        self._transport = transport
        self._guard = guard
        self._fsync_mode = fsync_mode
        self._fatal = fatal
        self._loop = asyncio.get_running_loop()
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="sync")
        self._syncing = False
        self._sync_missed = False
        """Whether the last sync in the thread met a write that did not fit on the disk."""
        self._scheduled = False
        self._catching_up = 0
        """Iterations of the event loop until the next turn may run."""
        self._delivered = False
        """Whether this turn has something for clients."""
        self._sync_first = False
        """Whether the last turn was long. The pump counts the wait for the disk from when a step began, so it would now take a
        write that was only just handed out for a disk that hangs, and give up all leaderships.
        """
        self._awake_ms = monotonic_ms()
        """Until when the pump knows what arrived, or that this node stood still."""
        self._timer: asyncio.TimerHandle | None = None
        self._deliver: dict[int, Callable[[list[Reply | Delta]], None]] = {}
        self._stopped = False
        self._collected_at_turn = 0
        self.on_control: Callable[[StreamKey, Operation], None] = self._refuse_control
        """Gets operators' calls that other nodes pass on. Set by `LeaderCalls`."""
        self._disk = disk
        self.on_turn: list[Callable[[], None]] = []
        """Called after each turn."""
        self._metadata_version = -1
        self._on_metadata = on_metadata
        """Called after a turn in which this node got new decisions of the cluster."""
        self._on_heartbeats = on_heartbeats
        """Called when a round of heartbeats was sent."""
        self._on_stall = on_stall
        """Called with the duration of a turn that blocked the event loop for long."""

    # -- inputs ------------------------------------------------------------------------------------------------------

    def wake(self) -> None:
        """Run a turn after the event loop has handled everything that is ready now."""
        if not self._scheduled and not self._stopped:
            self._scheduled = True
            self._loop.call_soon(self._turn)

    def on_frame(self, node: NodeId, lane: Lane, frame: bytes) -> None:
        """Give the pump a frame, and run a turn if the pump says so."""
        if self._stopped:
            return
        try:
            self.core.on_frame(node, lane, frame, monotonic_ms())
        except Exception as error:
            self._fail(error)
        if not self._scheduled and self.core.calls_for_turn:
            self.wake()

    def on_connected(self, node: NodeId, boot_generation: int) -> None:
        _log.info(
            "connected to %(peer)s (boot %(boot)d)",
            log_event("peer_connected", peer=node, boot=boot_generation),
        )
        self._handle(lambda: self.core.on_connected(node, monotonic_ms()))

    def on_disconnected(self, node: NodeId, refused: bool) -> None:
        why = "its process is gone" if refused else "connection broke"
        level = logging.WARNING if node in self.core.connected else logging.INFO  # at the start, others may not run yet
        _log.log(level, "lost %(peer)s (%(why)s)", log_event("peer_lost", peer=node, gone=refused, why=why))
        self._handle(lambda: self.core.on_disconnected(node, refused, monotonic_ms()))

    def on_analysed(self, code_hash: bytes) -> None:
        """The pump's loader can compile this code now."""
        self._handle(lambda: self.run_long(lambda: self.core.on_analysed(code_hash, monotonic_ms())))

    def on_stored(self, answer: Callable[[float], None]) -> None:
        """The archive's store took an object, gave one, or did not. answer: tells the pump, given the time."""
        self._handle(lambda: answer(monotonic_ms()))

    def on_client(self, event: Callable[[], None]) -> None:
        """Give the pump what a client has sent, and run a turn. The pump may read the disk for it. A storage engine that fails
        ends the node, as in a turn. Any other error is the caller's.
        """
        try:
            event()
        except StorageError as error:
            self._fail(error)
        self.wake()

    def open_stream(self, deliver: Callable[[list[Reply | Delta]], None]) -> int:
        stream = self.core.streams.open()
        self._deliver[stream] = deliver
        return stream

    def close_stream(self, stream: int) -> None:
        if self._deliver.pop(stream, None) is not None:
            self.core.close_stream(stream)
            self.wake()

    def answer_control(self, stream: StreamKey, reply: Reply) -> None:
        """Answer a call that `on_control` got."""
        self.core.control.answer(stream, reply)
        self.wake()

    def _refuse_control(self, stream: StreamKey, operation: Operation) -> None:
        error = Unavailable("this node is just starting", retry_after_ms=100)
        self.answer_control(stream, Reply(operation.id, failure=failure_of(error)))

    def make_durable(self) -> None:
        """Have all on disk that the pump knows now. It takes a turn, so no turn may call this. Raises what ends the node."""
        if self._stopped:
            raise Unavailable("this node stops")
        try:
            self._run_turn()
            self._sync()
        except Exception as error:
            self._fail(error)
            raise

    def stop(self) -> None:
        self._stopped = True
        self.stall_heartbeats.stop()
        if self._timer is not None:
            self._timer.cancel()
        self._thread.shutdown(wait=True)

    def _handle(self, event: Callable[[], None]) -> None:
        """Give the pump an event and run a turn."""
        if self._stopped:
            return
        try:
            event()
        except Exception as error:
            self._fail(error)
        self.wake()

    # -- the turn ----------------------------------------------------------------------------------------------------

    def _turn(self) -> None:
        if self._catching_up:
            self._catching_up -= 1
            self._loop.call_soon(self._turn)
            return
        self._scheduled = False
        if self._stopped:
            return
        try:
            self._run_turn()
        except Exception as error:
            self._fail(error)

    def _run_turn(self) -> None:
        core = self.core
        now_ms = self._awake_ms = monotonic_ms()
        self.core.work.begin_turn()
        self._long_turns.begin(now_ms)
        round_before = core.liveness.round
        self.turns += 1
        self._delivered = False
        if self._disk.is_due(now_ms):
            self.look_at_disk(now_ms)
        if self._sync_first:
            self._sync_first = False
            if core.needs_sync and not self._syncing:
                self._sync_now()
        if core.has_unwritten:
            self._carry_out(self._compute(core.flush))
        if not core.peers and not self._syncing and self._sync_inline:
            self._run_alone(now_ms + CHAIN_MS)
        else:
            self._carry_out(self._compute(lambda now_ms: core.step(now_ms, _wall_ms())))
            if core.needs_sync and not self._syncing:
                if self._sync_inline or monotonic_ms() - now_ms > STALL_MS_MIN:
                    self._sync_now()
                else:
                    self._sync_in_thread()
            self._carry_out(self._compute(core.apply))
        if core.control:
            for stream, operation in core.control.take():
                self.on_control(stream, operation)
        if core.leader_changes:
            self._log_leaders()
        if core.aborts.news:
            self._log_parked()
        if core.divergences.reports.news:
            self._log_divergences()
        if core.metadata.current.version != self._metadata_version:
            self._metadata_version = core.metadata.current.version
            self._on_metadata()
        if core.fenced:
            raise IdentityFenced(core.fenced)
        if self.turns % YOUNG_COLLECTION_EVERY_TURNS == 0:
            self._collect_young()
        if core.liveness.round != round_before:
            self._on_heartbeats()
        for begin in self.on_turn:
            begin()
        self._schedule()
        self._end_turn(now_ms)

    def _run_alone(self, ends_ms: float) -> None:
        """See `cluster.core.alone`."""
        held, needs_sync = run_alone(self.core, self._compute, _wall_ms, self.write, lambda: monotonic_ms() >= ends_ms)
        if needs_sync:
            self._sync()
        self._carry_out(held)

    def look_at_disk(self, now_ms: float) -> None:
        """Tell the pump what the disk has room for. It must know that before it gets the first frame, which may be large."""
        disk, core = self._disk, self.core
        before = disk.refusal
        disk.look(now_ms)
        if bool(disk.refusal) != bool(before):
            _log.warning(
                "%(told)s",
                log_event("disk_room", full=bool(disk.refusal), told=disk.refusal or "the disk has room for commands again"),
            )
        core.routes.storage_full = disk.refusal
        core.routes.full_nodes = core.placement.controller.full_nodes()
        core.set_room(disk.exhausted, now_ms)
        core.take_entries(disk.entries_bytes, now_ms)
        core.short_of_room = disk.may_tidy

    def run_long(self, work: Callable[[], Result]) -> Result:
        """Do something outside of a turn that may take long, such as compiling code. Heartbeats go on, as in a turn."""
        began_ms = self._awake_ms = monotonic_ms()
        self._long_turns.begin(began_ms)
        try:
            return self._compute(lambda _: work())
        finally:
            self._end_turn(began_ms)

    def _end_turn(self, began_ms: float) -> None:
        """Tell everybody who judges others by their silence if this node has just stood still."""
        ended_ms = monotonic_ms()
        self._long_turns.end(ended_ms)
        self.core.work.turned((ended_ms - began_ms) / 1000)
        if ended_ms - began_ms > STALL_MS_MIN:
            self._note_standstill(ended_ms)
            self._catching_up = ITERATIONS_TO_CATCH_UP
            self._sync_first = True
            self._on_stall(ended_ms - began_ms)

    def _compute(self, step: Callable[[float], Result]) -> Result:
        """Run a step. If it takes long, another thread sends heartbeats meanwhile."""
        began_ms = monotonic_ms()
        self.stall_heartbeats.begin(began_ms, self.core.liveness.repeatable)
        self._guard.begin_step()
        try:
            return step(began_ms)
        finally:
            self._guard.end_step()
            self.stall_heartbeats.end()
            self._note_standstill(monotonic_ms())

    def _note_standstill(self, now_ms: float) -> None:
        if now_ms - self._awake_ms > STALL_MS_MIN:
            self.core.stood_still(self._awake_ms, now_ms)
            self._awake_ms = now_ms

    def _log_leaders(self) -> None:
        changes, self.core.leader_changes = self.core.leader_changes, []
        if len(changes) > LEADER_CHANGES_LOGGED_MAX:
            counts = Counter((leader, loss) for _, _, leader, loss in changes)
            for (leader, loss), count in counts.items():
                self._log_leader("%(shards)d shards", leader, loss, shards=count)
            return
        for shard, term, leader, loss in changes:
            self._log_leader("shard %(shard)d, term %(term)d", leader, loss, shard=shard, term=term)

    def _log_leader(self, where: str, leader: NodeId | None, loss: Loss, **about: int) -> None:
        """Log who leads now, and why it is somebody else. where: names fields of `about`."""
        why = {"why": loss.name.lower(), "loss": loss.value}
        if leader is None:
            level = logging.INFO if loss is Loss.HANDED_OVER else logging.WARNING
            _log.log(level, f"{where}: no leader is known: %(loss)s", log_event("leader_lost", **about, **why))
        else:
            _log.info(f"{where}: %(leader)s leads: %(loss)s", log_event("leader_changed", leader=leader, **about, **why))

    def _log_parked(self) -> None:
        news, self.core.aborts.news = self.core.aborts.news, []
        for shard, parked in news:
            about = {"shard": shard, "entry": parked.command.entry, "document": str(parked.id), "limit": parked.cause.limit}
            _log.warning(
                "%(document)s is parked: entry %(entry)d of shard %(shard)d hit the limit of %(limit)s at %(where)s",
                log_event("document_parked", **about, where=parked.cause.where or "an unknown line"),
            )

    def _log_divergences(self) -> None:
        """Log documents whose replicas differ: once when found, and how it ended.

        Invariant: a line names a field as its class declares it, and nothing below it. Keys of a private table are values too.
        """
        reports = self.core.divergences.reports
        news, reports.news = reports.news, []
        for report in news:
            _log.log(
                logging.WARNING if report.remedy is Remedy.HEALED else logging.ERROR,
                "%(told)s",
                log_event("replicas_differ", told=report.told()),
            )

    @property
    def _sync_inline(self) -> bool:
        if self._fsync_mode != "auto":
            return self._fsync_mode == "inline"
        return self.sync_ms < INLINE_SYNC_MS_MAX or self.syncs % INLINE_PROBE_EVERY == 0

    def _sync_now(self) -> None:
        write = self.core.written
        self._sync()
        self._carry_out(self._compute(lambda now_ms: self.core.persisted(write, now_ms)))

    def _sync(self) -> None:
        """Sync the disk within the event loop."""
        took_ms = self._timed_sync()
        self.sync_ms += (took_ms - self.sync_ms) * 0.1
        self._count_sync(took_ms)

    def _timed_sync(self) -> float:
        started_ms = monotonic_ms()
        self._engine.sync()
        return monotonic_ms() - started_ms

    def _count_sync(self, took_ms: float) -> None:
        self.syncs += 1
        self.sync_times.note(took_ms, 1, monotonic_ms())

    def _sync_in_thread(self) -> None:
        self._syncing = True
        write = self.core.written
        future = self._loop.run_in_executor(self._thread, self._timed_sync)
        future.add_done_callback(lambda done: self._on_thread_synced(done, write))

    def _on_thread_synced(self, done: asyncio.Future[float], write: int) -> None:
        self._syncing = False
        if self._stopped:
            return
        self._awake_ms = monotonic_ms()
        error = done.exception()
        if isinstance(error, StorageFull) and not self._sync_missed:
            self._sync_missed = True
            self.wake()  # the engine has recovered since then, and the next turn syncs again
            return
        self._sync_missed = False
        if error is not None:
            self._fail(error)
            return
        try:
            self._count_sync(done.result())
            self._carry_out(self._compute(lambda now_ms: self.core.persisted(write, now_ms)))
        except Exception as failure:
            self._fail(failure)
        self.wake()

    def _carry_out(self, output: Ready) -> None:
        """Send frames, write the batch, deliver to clients, in this order.

        Followers get entries before this node writes them (Raft thesis 10.2.1). What must wait for this node's disk is not in
        these frames: it comes out of `persisted`. After a refused frame its lane gets none of the others, though a smaller one
        may fit: the peer must hear of the loss first.
        """
        if output.frames:
            refused: set[tuple[NodeId, Lane]] = set()
            for node, lane, frame in output.frames:
                if (node, lane) not in refused and not self._send(node, lane, frame):
                    refused.add((node, lane))
                    self.core.on_frame_lost(node, lane, monotonic_ms())
            self._transport.flush()
        if output.write and output.batch:
            self.write(output.batch)
            now_ms = monotonic_ms()
            if self._disk.is_due(now_ms):
                self.look_at_disk(now_ms)  # frames may arrive before the next turn, with many entries
        for stream, events in output.deliveries:
            deliver = self._deliver.get(stream)
            if deliver is not None:
                try:
                    deliver(events)
                except Exception as error:
                    self.core.streams.fail(stream, error, events)
                    self.wake()
                self._delivered = True

    def _send(self, node: NodeId, lane: Lane, frame: bytes) -> bool:
        """Whether the transport accepted the frame. One that is too large is lost, so that no document can end its nodes."""
        try:
            return self._transport.send(node, lane, frame)
        except TooLarge as error:
            _log.error(
                "cannot send to %(peer)s (%(lane)s): %(why)s",
                log_event("frame_too_large", peer=node, lane=lane.name, why=error),
            )
            return False

    def write(self, batch: Batch) -> None:
        """Write the batch. While the storage engine stalls, the whole node waits: nothing that follows may be sent before."""
        self._disk.wrote(batch.bytes)
        for _ in range(STALL_RETRIES_MAX):
            try:
                self._engine.write(batch)
                return
            except Overloaded:
                time.sleep(STALL_RETRY_MS / 1000)
        self._engine.write(batch)

    def _schedule(self) -> None:
        """Run the next turn at once if there is work, else when something is due."""
        if self.core.busy or (self.core.needs_sync and not self._syncing):
            if self._delivered:
                self._catching_up = ITERATIONS_TO_ANSWER
            self.wake()
            return
        now_ms = monotonic_ms()
        delay_ms = max(0.0, self.core.deadline_ms - now_ms)
        self._collect_when_idle(delay_ms)
        if self._timer is not None:
            self._timer.cancel()
        late_ms = TIMER_LATE_MS if delay_ms else 0
        timer_ms = int(min(delay_ms, 60_000.0)) + late_ms
        self._timer_due_ms = now_ms + timer_ms
        self._timer = self._loop.call_later(timer_ms / 1000, self._on_timer)

    def _collect_young(self) -> None:
        """A function of its own, so that the log can name it."""
        gc.collect(1)

    def _collect_when_idle(self, delay_ms: float) -> None:
        """Run a full garbage collection now and then, when nothing waits for the event loop."""
        if delay_ms > IDLE_MS and self.turns - self._collected_at_turn > FULL_COLLECTION_EVERY_TURNS:
            self._collected_at_turn = self.turns
            gc.collect()

    def _on_timer(self) -> None:
        self._timer = None
        self.lag_ms += (max(0.0, monotonic_ms() - self._timer_due_ms) - self.lag_ms) * 0.1
        self.wake()  # not a turn by itself: a frame of the same round of heartbeats often asks for one at the same time

    def _fail(self, error: BaseException) -> None:
        if self._stopped:
            return
        self._stopped = True
        if isinstance(error, StorageFull | Overloaded):
            _log.critical("the disk takes no more writes: %(why)s", log_event("disk_takes_nothing", why=error))
        self._fatal(error)
