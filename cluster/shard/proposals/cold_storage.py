"""The leader's side of cold storage (`cluster.shard.apply.cold_storage`): queues operations for cold documents, and the
commands that offload documents to the archive and reload them.

An operation on a cold document waits until the checkpoint is reloaded, and then runs as if it had just arrived. The node
fetches the checkpoints (`cluster.node.core.archiving.pack_fetcher`). If the archive does not respond in time, the waiting
operations are rejected.

Invariant: every queued operation receives exactly one reply. Operations on the same document keep their order.

Invariant: no command that would change a document is logged between its offload and its reload, because the stub would reject
it and a restored cluster would run it. `Proposer` proposes these commands last in their batch, and starts no other batch
until they are applied. An earlier command cancels the offload. Afterward, the batcher and the leader's tasks see the stub.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.errors import ClusterError, Overloaded, Unavailable
from cluster.errors.obstacles import Obstacle
from cluster.foundation.session.operations import Operation, Reply
from cluster.ids import Name
from cluster.shard.apply.cold_storage import COLD_STORAGE_KINDS
from cluster.shard.messages.ready import ReadyBuilder, StreamKey
from cluster.shard.model.entries import COMMANDS_MAX, ENTRY_BYTES_MAX, CommandKind, LogCommand
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.damage import Damage
from cluster.shard.proposals.leader_task import LeaderTask
from cluster.shard.refusals import not_leader, refuse, refuse_all
from cluster.shard.waiting.table import WaitingTable
from cluster.shard.waiting.watches import Waiting

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

WAITING_MAX: Final = 1_024
"""The maximum number of operations per shard that wait for cold documents."""


class ColdStorageQueue(LeaderTask):
    """A leader's queue of operations that wait for cold documents, and of commands that offload or reload documents.

    It is created when a document is first offloaded or a cold document is first requested, and it is dropped when leadership
    ends.

    retry: requeues operations whose wait is over.
    commands: the commands to propose next.
    """

    __slots__ = ("_coming", "_retry", "_waiting", "commands")

    def __init__(
        self, cache: DocumentCache, damage: Damage, waiting: WaitingTable, retry: Callable[[list[Waiting]], None]
    ) -> None:
        super().__init__(cache, damage)
        self._retry = retry
        self._waiting = waiting.row(Obstacle.COLD)
        self._coming: set[Name] = set()
        """Documents whose reload command is in flight."""
        self.commands: list[LogCommand] = []

    @classmethod
    def begin(cls, replica: ShardReplica) -> ColdStorageQueue:
        """See LeaderTask."""
        return cls(replica.cache, replica.damage, replica.read_server.reader.waiting, replica.request_tracker.retry)

    @property
    def urgent(self) -> bool:
        """See LeaderTask."""
        return bool(self.commands)

    @property
    def awaited(self) -> bool:
        """See LeaderTask."""
        return bool(self._waiting)

    def wait(self, stream: StreamKey, operation: Operation) -> None:
        """Queue an operation until its document is loaded. Raises Overloaded."""
        if self._waiting.is_full(WAITING_MAX):
            raise Overloaded(
                "too many operations are waiting for cold documents", retry_after_ms=100, bound="shelved_waiting_max"
            )
        self._cache.want((operation.space, operation.key))
        self._waiting.add(stream, operation)

    def brings(self, name: Name) -> bool:
        """Return whether a reload of this document is in flight, so that its checkpoint need not be fetched again."""
        return name in self._coming

    def propose(self, commands: list[LogCommand]) -> None:
        """Queue either offload or reload commands. From now on, the leader accepts no operations for their documents."""
        self.commands += commands
        names = [(command.space, command.key) for command in commands]
        if commands[0].kind == CommandKind.SHELVE:
            self._cache.begin_offload(names)
        else:
            self._coming.update(names)

    def take_barrier(self) -> list[LogCommand]:
        """Dequeue the commands for the next entry."""
        size = 0
        count = 0
        for command in self.commands[:COMMANDS_MAX]:
            size += len(command.payload)
            if count and size > ENTRY_BYTES_MAX:
                break
            count += 1
        taken = self.commands[:count]
        self.commands = self.commands[count:]
        return taken

    def on_concluded(self, commands: list[LogCommand], replies: list[Reply], turn: ReadyBuilder) -> None:
        """Retry the operations that waited for these commands, which were applied or which Raft rejected."""
        if commands and commands[0].kind in COLD_STORAGE_KINDS:  # an entry that only advances the time has no commands
            self.retry(self._forget(commands))

    def withdraw(self) -> list[Name]:
        """Drop the commands that are not yet proposed, and return their documents, which stay where they are."""
        commands = self.commands
        self.commands = []
        return self._forget(commands)

    def _forget(self, commands: list[LogCommand]) -> list[Name]:
        """Mark the documents of these commands as no longer in flight, and return them."""
        names = [(command.space, command.key) for command in commands]
        self._cache.end_offload(names)
        self._coming.difference_update(names)
        return names

    def retry(self, names: list[Name]) -> None:
        """Retry the operations that wait for these documents, for which no reload is pending."""
        self._retry(self._waiting.release(names))

    def fail(self, names: list[Name], error: ClusterError, turn: ReadyBuilder) -> None:
        """Fail the operations that wait for these documents, which cannot be reloaded now."""
        refuse_all([(stream, [operation]) for stream, operation in self._waiting.release(names)], error, turn)

    def end(self, error: ClusterError, leader: str, turn: ReadyBuilder) -> list[Waiting]:
        """Remove and return all operations, because this replica is no longer the leader or may not serve."""
        self._cache.end_offload(self._cache.offloading)
        self._cache.take_wanted()
        return self._waiting.release_all()


def await_reloads(replica: ShardReplica, cold: list[Waiting], turn: ReadyBuilder) -> None:
    """Queue operations on cold documents until the documents are loaded from the archive."""
    for stream, operation in cold:
        try:
            if not replica.serves:
                raise not_leader(replica)
            if replica.archive is None:
                raise Unavailable(
                    f"{operation.space}/{operation.key} is in the archive, but node {replica.node} has no archive; "
                    "set the same `archive` on all nodes",
                    retry_after_ms=1_000,
                )
            replica.leader_tasks.get(ColdStorageQueue).wait(stream, operation)
        except ClusterError as error:
            refuse(stream, operation, error, turn)


def is_used(replica: ShardReplica, name: Name, since_ms: float) -> bool:
    """Whether a document is watched, subscribed to or occupied, awaits a job or an upgrade, or was used after `since_ms`."""
    cache = replica.cache
    live = replica.cache.peek_metadata(*name)
    if live is not None and (live.touched_ms > since_ms or live.first_unsaved):
        return True
    totals = replica.reader.totals
    if totals is not None and totals.awaits_upgrade(*name):
        return True
    clearances = replica.proposer.proposals.clearances
    return cache.unready.is_occupied(name) or replica.fanout.shows(name) or (clearances is not None and name in clearances.jobs)
