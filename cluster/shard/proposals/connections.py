"""Connection tracking: the leader notifies documents of their viewers (`@on.connect`, `@on.disconnect`).

It reconciles the connections in a document's state with the open watches:

- A new watch waits until its connect command is applied. If the command is refused, so is the watch.
- When a watch is closed, a disconnect command is proposed immediately, unless the client has resumed it at another gateway.
- A watch is lost if its gateway's node is down or partitioned, or if it was opened on a previous leader. The viewer can then
  reconnect within `GRACE_MS`, under the same name and without a command. After that, it is disconnected.
- A new leader waits for the grace period, and then sweeps all documents with connections. The on-disk index lists those whose
  checkpoints are written.

Connect and disconnect commands are idempotent, so errors here are harmless: two leaders can propose the same command, and a
leader with incomplete knowledge is merely late.

Invariant: while this replica leads, every connection in a document's state has an open watch, is marked as lost or closed, has
a command in flight, or belongs to a document that has not been swept yet.
"""

from __future__ import annotations

import enum
import math
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from types import MappingProxyType
from typing import TYPE_CHECKING, Final

from cluster.documents.handlers.connections import connection_of, connection_payload
from cluster.documents.runtime import CONNECT_CHANNEL, DISCONNECT_CHANNEL, Instance
from cluster.errors import ApplyHalted, ClusterError, ConnectionUnchanged, Overloaded, StorageDamaged, Unavailable
from cluster.errors.obstacles import DocumentNotReady
from cluster.foundation.empty import NO_ENTRIES, NO_ITEMS
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure, Operation, Reply
from cluster.ids import Name, Principal
from cluster.shard.messages.ready import ReadyBuilder, StreamKey
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.damage import Damage
from cluster.shard.proposals.leader_task import PREPARED_AT_ONCE, LeaderTask, Occasion
from cluster.shard.proposals.pending_work import PendingWorkScanner, names_any
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.presence import connection_name
from cluster.shard.reads.viewers import Viewer
from cluster.shard.scheduling.clearances import Job
from cluster.shard.waiting.watches import Waiting, WaitingWatches

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

GRACE_MS = 5_000
"""The grace period in which a lost watch can be reopened before it is disconnected, by the leader's clock."""
CONNECTING_MAX: Final = 4096
"""The maximum number of watches per shard that wait for their connect command."""

SWEEP_PAUSE_MS: Final = 10
"""The pause between two batches of the sweep, so that it does not delay other work."""

LATER_MS: Final = 250
"""The retry delay for a document whose code is missing or that is being compared with other replicas."""

_NEVER: Final = math.inf
_CONNECT = CommandKind.CONNECT.value
_DISCONNECT = CommandKind.DISCONNECT.value

Key = tuple[str, str, str]
"""(space, key, connection)."""


class _Stage(enum.Enum):
    """The progress of a watch's connect command."""

    BEHIND = enum.auto()
    """The watch's previous connection must be disconnected first."""
    UNSENT = enum.auto()
    SENT = enum.auto()
    KNOWN = enum.auto()
    """The connect command was applied, so the watch can be opened."""


@dataclass(slots=True)
class _PendingConnect:
    """A watch whose connect command is pending.

    number: the ID of the reply to the connect command.
    operation: the operation that opens the watch, or None if the watch is already open. An open watch needs a connect command
    if the document's previous code did not track connections.
    viewer: the viewer of such an open watch.
    """

    number: int
    stream: StreamKey
    watch: int
    operation: Operation | None
    who: Principal
    code_hash: bytes
    stage: _Stage
    viewer: Viewer | None = None


def _key_of(stream: StreamKey, watch: Operation) -> Key:
    return watch.space, watch.key, connection_name(Principal.parse(watch.principal), stream, watch.id, watch.session)


def _connected_unsaved(cache: DocumentCache) -> list[Name]:
    return [name for name, live in cache.unsaved.items() if live.waiting.connected]


class Connections(LeaderTask):
    """Proposes the connect and disconnect commands that keep one shard's documents in sync with their open watches.

    resume: queues a watch again, once its document has been notified of the connection.
    """

    __slots__ = (
        "_busy",
        "_coming",
        "_fanout",
        "_frozen",
        "_gone",
        "_grace_ms",
        "_last",
        "_lost",
        "_newly_lost",
        "_open",
        "_resume",
        "_seen",
        "_sweep",
        "_unsent",
        "_watches",
    )

    occasion = Occasion.USED
    restarts = True
    features = MappingProxyType({"instance.connections": None})

    def __init__(
        self,
        cache: DocumentCache,
        damage: Damage,
        fanout: Fanout,
        watches: WaitingWatches,
        grace_ms: int,
        resume: Callable[[StreamKey, Operation, ReadyBuilder], None],
    ) -> None:
        super().__init__(cache, damage)
        self._grace_ms = grace_ms
        self._resume = resume
        self._fanout = fanout
        self._watches = watches
        self._open: dict[Key, None] = NO_ENTRIES
        self._coming: dict[Key, _PendingConnect] = NO_ENTRIES
        # The next three become OrderedDicts when filled: a plain dict scans all deleted slots to find its first entry.
        self._unsent: dict[Key, None] = NO_ENTRIES
        """The keys of `_coming` in stage UNSENT. Some may have changed stage since."""
        self._gone: dict[Key, None] = NO_ENTRIES
        """Connections whose watch was closed. The next entry disconnects them."""
        self._lost: dict[Key, float] = NO_ENTRIES
        """Connections whose watch was lost, each with the end of its grace period."""
        self._busy: dict[Key, int] = NO_ENTRIES
        """Connections with a command in flight, each with the command's kind."""
        self._newly_lost: dict[Key, None] = NO_ENTRIES
        self._seen: dict[tuple[str, str], tuple[int, int]] = NO_ENTRIES
        """Documents with open watches, each with the epoch and upgrade at which its watches were last reconciled."""
        self._frozen: dict[tuple[str, str], None] = NO_ENTRIES
        """Frozen documents with connections that must be disconnected when they are thawed."""
        self._last = 0
        self._sweep: PendingWorkScanner | None = None
        """Scans the documents that had connections before this replica became leader. None until it is scheduled."""
        fanout.departed = NO_ITEMS

    @classmethod
    def begin(cls, replica: ShardReplica) -> Connections:
        """See LeaderTask."""
        reader = replica.read_server.reader
        resume = replica.read_server.await_confirmation
        return cls(replica.cache, replica.damage, replica.fanout, reader.waiting.watches, reader.connection_grace_ms, resume)

    @staticmethod
    def concerns(live: LiveDocument) -> bool:
        """See LeaderTask."""
        return live.instance is not None and live.instance.connections is not None

    @staticmethod
    def waits(cache: DocumentCache) -> bool:
        """See LeaderTask."""
        return any(live.waiting.connected for live in cache.unsaved.values()) or names_any(cache.list_connected)

    # -- watches -----------------------------------------------------------------------------------------------------

    def lets_in(self, live: LiveDocument, stream: StreamKey, operation: Operation, who: Principal) -> bool:
        """Return whether this watch may be opened now. Raises Overloaded or Unavailable.

        If not, the watch waits until its connect command is applied, and `on_concluded` then resumes it.
        """
        assert live.instance is not None
        self._take_departures()
        key = _key_of(stream, operation)
        connected = key[2] in (live.instance.connections or ())
        leaves = self._busy.get(key) == _DISCONNECT or (connected and key in self._gone)
        if connected and not leaves:
            return True

        if not leaves:
            self._gone.pop(key, None)
        known = self._coming.get(key)
        if known is not None and known.stage is not _Stage.KNOWN:
            if known.stream != stream:
                raise Unavailable("the watch is still being opened through its previous gateway", retry_after_ms=20)
            known.operation = operation  # the gateway resent it, because a message may have been lost
            self._watches.add(stream, operation)
            return False

        if len(self._coming) >= CONNECTING_MAX:
            raise Overloaded(
                "too many watches are waiting for their connect handlers", retry_after_ms=50, bound="connecting_max"
            )
        self._come(key, stream, operation.id, operation, who, live.code_hash, behind=leaves)
        self._watches.add(stream, operation)
        return False

    def _come(
        self,
        key: Key,
        stream: StreamKey,
        watch: int,
        operation: Operation | None,
        who: Principal,
        code_hash: bytes,
        *,
        behind: bool = False,
    ) -> None:
        if not self._coming:
            self._coming = {}
            self._unsent = OrderedDict()
        self._last += 1
        stage = _Stage.BEHIND if behind else _Stage.UNSENT
        self._coming[key] = _PendingConnect(-self._last, stream, watch, operation, who, code_hash, stage)
        if not behind:
            self._unsent[key] = None

    def on_watch_opened(self, live: LiveDocument, stream: StreamKey, operation: Operation) -> None:
        self._take_departures()
        key = _key_of(stream, operation)
        self._coming.pop(key, None)
        self._record_open(key, live)

    def _record_open(self, key: Key, live: LiveDocument) -> None:
        if not self._open:
            self._open = {}
            self._seen = {}
        self._open[key] = None
        self._seen[key[:2]] = (live.epoch, live.upgraded_index)
        self._newly_lost.pop(key, None)
        self._lost.pop(key, None)

    def not_opened(self, live: LiveDocument, stream: StreamKey, operation: Operation) -> None:
        """Handle a watch that failed to open, disconnecting it if its connect command was already applied."""
        key = _key_of(stream, operation)
        coming = self._coming.get(key)
        if coming is None or coming.stage is _Stage.KNOWN:
            self._coming.pop(key, None)
            if key not in self._open and live.instance is not None and key[2] in (live.instance.connections or ()):
                self._note_gone(key)

    def cancel(self, stream: StreamKey, operation: Operation) -> None:
        """Drop a watch that was cancelled while it was waiting."""
        key = _key_of(stream, operation)
        coming = self._coming.get(key)
        if coming is not None and coming.stream == stream:
            self._cancel(key, coming)

    def _cancel(self, key: Key, coming: _PendingConnect) -> None:
        del self._coming[key]
        if coming.stage is _Stage.UNSENT:
            del self._unsent[key]
        elif coming.stage is not _Stage.BEHIND:
            self._note_gone(key)

    def _note_gone(self, key: Key) -> None:
        if not self._gone:
            self._gone = OrderedDict()
        self._gone[key] = None

    def _note_lost(self, key: Key) -> None:
        if not self._newly_lost:
            self._newly_lost = {}
        self._newly_lost[key] = None

    def _take_departures(self) -> None:
        """Process the watches that the fanout has closed."""
        departed = self._fanout.departed
        if not departed:
            return

        self._fanout.departed = NO_ITEMS
        for name, connection, lost in departed:
            key = (*name, connection)
            if key not in self._open:
                continue
            del self._open[key]
            coming = self._coming.get(key)
            if coming is not None and coming.operation is None:
                self._cancel(key, coming)
            if not self._fanout.viewers(name):
                self._seen.pop(name, None)
            if lost:
                self._note_lost(key)
            else:
                self._note_gone(key)

    @property
    def awaited(self) -> bool:
        """Whether any watch is waiting for its connect command."""
        return bool(self._coming)

    # -- time --------------------------------------------------------------------------------------------------------

    @property
    def _swept(self) -> bool:
        """Whether all documents that had connections before this replica became leader have been swept."""
        return self._sweep is not None and self._sweep.due_ms == _NEVER

    @property
    def urgent(self) -> bool:
        """Whether `take_jobs` has work to do now."""
        return bool(self._unsent or self._gone or self._newly_lost or self._fanout.departed)

    @property
    def deadline_ms(self) -> float:
        """The next known time at which `take_jobs` has work to do, by the leader's own clock."""
        if self.urgent:
            return -_NEVER
        sweep_ms = -_NEVER if self._sweep is None else self._sweep.due_ms
        return min(next(iter(self._lost.values())), sweep_ms) if self._lost else sweep_ms

    # -- making commands ---------------------------------------------------------------------------------------------

    def take_jobs(self, now_ms: float, time_ms: int) -> list[Job]:
        """Return the connect and disconnect commands that are due, each with the ID of its reply.

        Call this before the turn writes anything, so that the on-disk index covers every saved document.
        """
        if self._sweep is None:
            cache = self._cache
            due_ms = now_ms + self._grace_ms if self.waits(cache) else _NEVER
            connected = partial(_connected_unsaved, cache)
            self._sweep = PendingWorkScanner(cache, self._damage, cache.list_connected, connected, due_ms)

        if self.deadline_ms > now_ms:
            return []

        self._take_departures()
        if self._newly_lost:
            if not self._lost:
                self._lost = OrderedDict()
            for key in self._newly_lost:
                self._lost.pop(key, None)  # keeps `_lost` ordered by time
                self._lost[key] = now_ms + self._grace_ms
            self._newly_lost = NO_ENTRIES

        if not self._gone:
            for live in self._sweep.take(now_ms, SWEEP_PAUSE_MS):
                if live.instance is not None:
                    self._miss(live, live.instance)

        jobs: list[Job] = []
        budget = self._cache.begin_slice()
        while self._gone and len(jobs) < PREPARED_AT_ONCE and budget.take_row():
            key = next(iter(self._gone))
            del self._gone[key]
            jobs += self._disconnect(key, now_ms)

        while self._lost and len(jobs) < PREPARED_AT_ONCE and budget.take_row():
            key, until_ms = next(iter(self._lost.items()))
            if until_ms > now_ms:
                break
            del self._lost[key]
            jobs += self._disconnect(key, now_ms)

        while self._unsent and not self._gone and len(jobs) < PREPARED_AT_ONCE:
            key = next(iter(self._unsent))
            del self._unsent[key]
            coming = self._coming.get(key)
            if coming is None or coming.stage is not _Stage.UNSENT:
                continue  # the watch was closed and reopened meanwhile, and an earlier connect sufficed
            coming.stage = _Stage.SENT
            jobs.append(Job(self._command(_CONNECT, key, coming.who, coming.code_hash), coming.number))
        return jobs

    def _command(self, kind: int, key: Key, who: Principal, code_hash: bytes) -> LogCommand:
        if not self._busy:
            self._busy = {}
        self._busy[key] = kind
        channel = CONNECT_CHANNEL if kind == _CONNECT else DISCONNECT_CHANNEL
        return LogCommand(kind, key[0], key[1], channel, connection_payload(key[2]), str(who), b"", 0, 0, code_hash)

    def _disconnect(self, key: Key, now_ms: float) -> list[Job]:
        """Return a list with the disconnect command for a connection, or an empty list if none is needed."""
        live = self._find(key[:2])
        if live is None or key[:2] in self._cache.unready.held:
            if not self._damage.unreadable:
                self._look_later(key, now_ms)
            return []

        coming = self._coming.get(key)
        if coming is not None and coming.stage is _Stage.KNOWN:
            del self._coming[key]  # its watch was not opened in time
        if key in self._open or key in self._busy:
            return []

        if live.frozen:
            if not self._frozen:
                self._frozen = {}
            self._frozen[key[:2]] = None
        who = (live.instance.connections or {}).get(key[2]) if live.instance is not None and not live.frozen else None
        if who is None or live.instance is None:
            if coming is not None and coming.stage is _Stage.BEHIND:
                coming.stage = _Stage.UNSENT  # nothing to disconnect; the connect will surface any other problem
                self._unsent[key] = None
            return []

        self._cache.read(live)  # triggers a code upgrade if one is needed
        return [Job(self._command(_DISCONNECT, key, who, live.code_hash))]

    def _look_later(self, key: Key, now_ms: float) -> None:
        """Schedule a retry of this disconnect at the end of `_lost`, which is ordered by time."""
        if not self._lost:
            self._lost = OrderedDict()
        last_ms = next(reversed(self._lost.values()), 0.0)
        self._lost[key] = max(now_ms + LATER_MS, last_ms)

    def _find(self, name: tuple[str, str]) -> LiveDocument | None:
        """Return a document, or None if it cannot be loaded now."""
        try:
            return self._cache.get(*name)
        except DocumentNotReady:
            return None
        except ApplyHalted as error:
            self._damage.unfit = error.message
            return None
        except StorageDamaged as error:
            self._damage.unreadable = error.message
            return None

    # -- connections from before this replica led --------------------------------------------------------------------

    def _miss(self, live: LiveDocument, instance: Instance) -> None:
        """Disconnect every connection of this document that has no watch and is not already being handled."""
        for connection in instance.connections or ():
            key = (live.id.space, live.id.key, connection)
            known = key in self._open or key in self._coming or key in self._busy
            if not known and key not in self._lost and key not in self._newly_lost:
                self._note_gone(key)

    def on_change(self, live: LiveDocument, turn: ReadyBuilder) -> None:
        """Handle a change to a document that tracks connections.

        If the document was recreated or upgraded, it receives connect commands for the watches that are already open.
        """
        instance = live.instance
        if instance is None or instance.connections is None:
            return

        name = live.id
        self._fanout.end_unheard(name, turn)
        seen = self._seen.get(name)
        if seen == (live.epoch, live.upgraded_index) and name not in self._frozen:
            return
        if not live.frozen and (seen is not None or self._swept):  # otherwise the sweep will reach it
            self._frozen.pop(name, None)
            self._miss(live, instance)

        self._take_departures()
        for viewer in self._fanout.viewers(name):
            key = (*name, viewer.connection)
            self._record_open(key, live)
            if key[2] not in (instance.connections or ()) and key not in self._busy and key not in self._coming:
                self._come(key, viewer.stream, viewer.watch, None, viewer.who, live.code_hash)
                self._coming[key].viewer = viewer

    # -- results of the commands -------------------------------------------------------------------------------------

    def on_concluded(self, commands: list[LogCommand], replies: list[Reply], turn: ReadyBuilder) -> None:
        """Handle applied commands: reply to the refused watches, and resume those that may now be opened."""
        if not self._busy:
            return

        failures = {reply.id: reply.failure for reply in replies if reply.id < 0}
        ready: list[tuple[StreamKey, Operation]] = []
        for command in commands:
            if command.kind != _CONNECT and command.kind != _DISCONNECT:
                continue
            key = (command.space, command.key, connection_of(command.payload))
            if self._busy.pop(key, None) is None:
                continue
            live = self._cache.peek(command.space, command.key)
            connected = live is not None and live.instance is not None and key[2] in (live.instance.connections or ())
            coming = self._coming.get(key)
            if coming is None:
                if connected and key not in self._open:
                    self._note_gone(key)
            elif coming.operation is None:
                del self._coming[key]
                self._on_late_connect_result(key, coming, failures.get(coming.number), turn)
            elif command.kind == _DISCONNECT:
                del self._coming[key]
                ready.append((coming.stream, coming.operation))
            else:
                ready += self._on_connect_result(key, coming, failures.get(coming.number), turn)

        for stream, watch in self._watches.take(ready):
            self._resume(stream, watch, turn)

    def _on_connect_result(
        self, key: Key, coming: _PendingConnect, failure: Failure | None, turn: ReadyBuilder
    ) -> list[tuple[StreamKey, Operation]]:
        """Handle the connect result for a waiting watch: return it if it may be opened, or else reply with the failure."""
        assert coming.operation is not None, "a waiting watch has an operation"
        if failure is not None and failure.reason != ConnectionUnchanged.reason:
            del self._coming[key]
            self._watches.cancel(coming.stream, coming.watch)
            turn.reply(coming.stream, Reply(coming.operation.id, 0, 0, b"", failure))
            return []
        coming.stage = _Stage.KNOWN
        self._note_lost(key)  # disconnects it if the watch is not opened within the grace period
        return [(coming.stream, coming.operation)]

    def _on_late_connect_result(self, key: Key, coming: _PendingConnect, failure: Failure | None, turn: ReadyBuilder) -> None:
        """Handle the connect result for a watch that is already open, closing the watch if the document refused it."""
        if key in self._open and failure is not None and failure.reason != ConnectionUnchanged.reason:
            del self._open[key]
            assert coming.viewer is not None, "the watch was open"
            self._fanout.end_connection(key[:2], coming.viewer, failure, turn)

    def on_rejected(self, commands: list[LogCommand], now_ms: float, turn: ReadyBuilder) -> None:
        """Handle commands that Raft rejected. Clients must resend the waiting watches; everything else is retried later."""
        failure = failure_of(Unavailable("the shard is temporarily not accepting commands", retry_after_ms=20))
        for command in commands:
            if command.kind != _CONNECT and command.kind != _DISCONNECT:
                continue
            key = (command.space, command.key, connection_of(command.payload))
            if self._busy.pop(key, None) is None:
                continue
            coming = self._coming.pop(key, None)
            if coming is not None and coming.operation is not None:
                self._watches.cancel(coming.stream, coming.watch)
                turn.reply(coming.stream, Reply(coming.operation.id, 0, 0, b"", failure))
            elif coming is not None:
                self._seen.pop(key[:2], None)
                self._cache.touch(key[:2])  # reconciles it again even if it does not change
            if command.kind == _DISCONNECT:
                self._look_later(key, now_ms)

    def end(self, error: ClusterError, leader: str, turn: ReadyBuilder) -> list[Waiting]:
        """Remove and return all waiting watches, because leadership ended."""
        waiting = [(coming.stream, coming.operation) for coming in self._coming.values()]
        self._coming = NO_ENTRIES
        self._unsent = NO_ENTRIES
        return self._watches.take([(stream, operation) for stream, operation in waiting if operation is not None])
