"""The queue of reads that wait for leadership to be confirmed.

A linearizable read uses ReadIndex (Raft paper section 8, thesis 6.4). It waits until the leader has confirmed its leadership
after the read arrived, and until everything committed by then is applied. All waiting reads share one confirmation. With leader
leases most reads need no confirmation, because no other replica can be the leader yet (thesis 6.4.1).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from cluster.errors.obstacles import Obstacle
from cluster.foundation.empty import NO_ENTRIES, NO_ITEMS
from cluster.foundation.session.operations import COMMAND_KINDS, Kind, Operation
from cluster.ids import Name
from cluster.shard.messages.ready import StreamKey
from cluster.shard.model.entries import SUBSCRIBER
from cluster.shard.scheduling.read_scheduler import OPENINGS, VIEWS
from cluster.shard.waiting.table import WaitingOperations, WaitingTable
from cluster.shard.waiting.watches import Waiting

READS_WAITING_MAX = 65_536
READS_AT_ONCE = 64
"""The number of reads served between clock checks, unless one of them reads a large document or runs code."""


def code_of(operation: Operation) -> str:
    """Return the kind of code that a read runs. A new subscription must not wait behind its document's slow views."""
    return OPENINGS if operation.principal == SUBSCRIBER else VIEWS


def _is_leased(operation: Operation) -> bool:
    """Return whether a leader lease suffices to serve this operation.

    It does not for operations that cannot be undone: opening or changing a watch (which run in arrival order), queries that may
    become live queries, the start of an upload, and rejections of commands.
    """
    return not (operation.stays or operation.kind in _UNLEASED)


_UNLEASED = COMMAND_KINDS | {Kind.ARGUMENTS, Kind.UPLOAD}


class WaitingReads:
    """A queue of reads and command rejections that wait for leadership to be confirmed.

    Leadership is confirmed for a batch of them at a time. Each batch has a unique number, its `context`.

    A leader lease confirms leadership in advance. Batches that rely on the lease are kept separately, because their replies
    must be discarded if the lease expires before the replies are computed. Operations that cannot be undone, such as opening a
    watch, therefore never rely on the lease, and always wait for a round of heartbeats.
    """

    __slots__ = (
        "_arrived",
        "_asked",
        "_confirmed",
        "_context",
        "_count",
        "_held",
        "_leased",
        "_required",
        "_table",
        "_watches",
    )

    def __init__(self, table: WaitingTable) -> None:
        self._arrived: list[Waiting] = NO_ITEMS
        self._required = 0
        """The index that must be applied before the next batch is served, whatever its read index."""
        self._asked: dict[int, tuple[int, list[Waiting]]] = NO_ENTRIES
        self._confirmed: list[tuple[int, list[Waiting]]] = NO_ITEMS
        self._leased: list[tuple[int, list[Waiting]]] = NO_ITEMS
        self._table = table
        self._held = table.row(Obstacle.UPGRADE)
        self._context = 0
        self._count = 0
        """The number of reads here, and of those that this queue has put into the table.

        It includes cancelled watches, which use memory until they leave their batch.
        """
        self._watches = table.watches

    def __len__(self) -> int:
        return self._count

    @property
    def asked(self) -> bool:
        """Whether a confirmation is in progress."""
        return bool(self._asked)

    @property
    def arrived(self) -> bool:
        """Whether there are reads for which no confirmation has been requested yet."""
        return bool(self._arrived)

    @property
    def held(self) -> Collection[tuple[str, str]]:
        """The documents that held reads are waiting for, oldest first."""
        return self._held.documents

    def require(self, index: int) -> None:
        """Serve the next batch that relies on no lease only once `index` is applied."""
        assert self is not NO_READS, "`ReadServer` replaces the shared queue before it adds anything"
        self._required = index

    def add(self, stream: StreamKey, operation: Operation) -> bool:
        """Queue a read. Returns False if the queue is full."""
        if self._count >= READS_WAITING_MAX:
            return False
        self._count += 1
        if not self._arrived:
            self._arrived = []
        self._arrived.append((stream, operation))
        if operation.stays:
            self._watches.add(stream, operation)
        return True

    def add_confirmed(self, reads: list[Waiting]) -> None:
        """Queue reads that need no confirmation and can be served from the current applied state."""
        self._await(reads)
        self._confirmed = [*self._confirmed, (0, reads)]

    def begin(self, *, by_lease: bool = False) -> int | None:
        """Start a batch with all new reads, or with only those that a lease may serve.

        Returns its context, or None if empty.
        """
        if not self._arrived:
            return None
        if by_lease:
            batch = [read for read in self._arrived if _is_leased(read[1])]
            self._arrived = [read for read in self._arrived if not _is_leased(read[1])]
            required = 0
        else:
            batch = self._arrived
            self._arrived = NO_ITEMS
            required = self._required
            self._required = 0
        if not batch:
            return None
        self._context += 1
        if not self._asked:
            self._asked = {}
        self._asked[self._context] = (required, batch)
        return self._context

    def confirm(self, context: int, index: int, *, by_lease: bool = False) -> None:
        """Record that leadership is confirmed for a batch, which can be served once `index` is applied.

        The batch may no longer exist if its reads were rejected because this replica stopped serving.
        """
        if context not in self._asked:
            return
        required, batch = self._asked.pop(context)
        if by_lease:
            self._leased = [*self._leased, (index, batch)]
        else:
            self._confirmed = [*self._confirmed, (max(index, required), batch)]

    @property
    def waits(self) -> bool:
        """Whether a read is waiting for more entries to be applied."""
        return bool(self._confirmed or self._leased)

    def answerable(self, applied: int) -> bool:
        """Whether `ready` would return anything."""
        if not (self._confirmed or self._leased):
            return False
        return any(index <= applied for index, _ in (*self._confirmed, *self._leased))

    def ready(self, applied: int) -> list[Waiting]:
        """Remove and return up to `READS_AT_ONCE` reads that can be served at the applied index."""
        if not self._confirmed:
            return []
        ready, self._confirmed = _split(self._confirmed, applied, READS_AT_ONCE)
        self._count -= len(ready)
        return self._watches.take(ready)

    def put_back(self, applied: int, reads: list[Waiting]) -> None:
        """Requeue, at the front, reads that `ready` just returned but that did not fit into the time slice."""
        self._await(reads)
        self._confirmed = [(applied, reads), *self._confirmed]

    def _await(self, reads: list[Waiting]) -> None:
        """Account for reads that reenter the queue."""
        self._count += len(reads)
        for stream, operation in reads:
            if operation.stays:
                self._watches.add(stream, operation)

    def ready_by_lease(self, applied: int) -> list[Waiting]:
        """Like `ready`, for reads under a lease. If the lease expires before they are served, pass them to `ask_again`."""
        if not self._leased:
            return []
        ready, self._leased = _split(self._leased, applied, READS_AT_ONCE)
        self._count -= len(ready)
        return ready

    def ask_again(self, reads: list[Waiting]) -> None:
        """Requeue reads whose lease expired before they were served. They now wait for a round of heartbeats."""
        assert self is not NO_READS, "`ReadServer` replaces the shared queue before it adds anything"
        self._arrived = reads + self._arrived
        self._count += len(reads)

    def deferred_of(self, document: tuple[str, str], what: str = VIEWS) -> int:
        """Return the number of a document's reads that wait for the scheduler to run one kind of code."""
        return self._deferred(what).count_of(document)

    def _deferred(self, what: str) -> WaitingOperations[Name]:
        return self._table.row(Obstacle.TURN if what == VIEWS else Obstacle.OPENING)

    def defer(self, read: Waiting, *, first: bool = False) -> None:
        """Queue a read that needs no further confirmation, until the scheduler lets its document's code run."""
        assert self is not NO_READS, "`ReadServer` replaces the shared queue before it adds anything"
        stream, operation = read
        self._deferred(code_of(operation)).add(stream, operation, first=first)
        self._count += 1

    def next_deferred(self, document: tuple[str, str], what: str = VIEWS) -> list[Waiting]:
        """Remove and return a document's oldest deferred read of one kind of code, if it has one."""
        deferred = self._deferred(what)
        before = len(deferred)
        found = deferred.release_next(document)
        self._count -= before - len(deferred)
        return found

    def hold(self, reads: list[Waiting]) -> None:
        """Hold reads from `ready` or `ready_by_lease` until their documents are upgraded."""
        assert self is not NO_READS, "`ReadServer` replaces the shared queue before it adds anything"
        for stream, operation in reads:
            self._held.add(stream, operation)
        self._count += len(reads)

    def release(self, documents: Iterable[tuple[str, str]]) -> None:
        """Retry the held reads of these documents. A read is held again if its document is still not upgraded."""
        released = self._held.move_out(documents)
        if released:
            self._arrived = released + self._arrived

    def release_all(self) -> None:
        """Retry all held reads."""
        self.release(list(self.held))

    def refuse(self, context: int) -> list[Waiting]:
        """Remove and return a batch that cannot be confirmed."""
        _, reads = self._asked.pop(context, (0, NO_ITEMS))
        self._count -= len(reads)
        return self._watches.take(reads)

    def refuse_all(self) -> list[Waiting]:
        """Remove and return all reads, because this replica is no longer the leader or may not serve."""
        reads = [read for _, batch in self._asked.values() for read in batch] + self._arrived
        for row in (self._held, self._deferred(VIEWS), self._deferred(OPENINGS)):
            reads += row.move_out(list(row.documents))
        reads += [read for _, batch in self._confirmed + self._leased for read in batch]
        self._asked = NO_ENTRIES
        self._arrived = NO_ITEMS
        self._confirmed = NO_ITEMS
        self._leased = NO_ITEMS
        self._count = 0
        self._required = 0
        return self._watches.take(reads)


NO_READS = WaitingReads(WaitingTable())
"""An empty queue shared by all replicas that have served no read. Nothing may be added to it."""


def _split(
    confirmed: list[tuple[int, list[Waiting]]], applied: int, count: int
) -> tuple[list[Waiting], list[tuple[int, list[Waiting]]]]:
    """Return the first `count` reads that can be served at the applied index, and the batches that must keep waiting."""
    ready: list[Waiting] = []
    later = []
    for index, reads in confirmed:
        taken = count - len(ready) if index <= applied else 0
        ready += reads[:taken]
        if taken < len(reads):
            later.append((index, reads[taken:]))
    return ready, later
