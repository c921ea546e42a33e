"""The leader's side of cold storage (`cluster.shard.apply.cold_storage`): queues operations for cold documents, and the
commands that offload documents to the archive and reload them.

An operation on a cold document waits until the checkpoint is reloaded, and then runs as if it had just arrived. The node
fetches the checkpoints (`cluster.node.core.archiving.pack_fetcher`). If the archive does not respond in time, the waiting
operations are rejected.

Invariant: every queued operation receives exactly one reply. Operations on the same document keep their order.

Invariant: no command that would change a document is logged between its offload and its reload, because the stub would reject
it and a restored cluster would run it. `RequestTracker` proposes these commands last in their batch, and starts no other batch
until they are applied. From then on, the batcher and the leader's tasks see the stub.
"""

from __future__ import annotations

from typing import Final

from cluster.errors import Overloaded
from cluster.foundation.session.operations import Operation
from cluster.ids import Name
from cluster.shard.apply.cold_storage import COLD_STORAGE_KINDS
from cluster.shard.messages.ready import StreamKey
from cluster.shard.model.entries import COMMANDS_MAX, ENTRY_BYTES_MAX, CommandKind, LogCommand
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.proposals.waiting_operations import WaitingOperations
from cluster.shard.reads.waiting_watches import Waiting, WaitingWatches

WAITING_MAX: Final = 1_024
"""The maximum number of operations per shard that wait for cold documents."""


class ColdStorageQueue:
    """A leader's queue of operations that wait for cold documents, and of commands that offload or reload documents.

    It is created when a document is first offloaded or a cold document is first requested, and it is dropped when leadership
    ends.

    commands: the commands to propose next.
    """

    __slots__ = ("_cache", "_coming", "_waiting", "commands")

    def __init__(self, cache: DocumentCache, watches: WaitingWatches) -> None:
        self._cache = cache
        self._waiting = WaitingOperations(watches, WAITING_MAX)
        self._coming: set[Name] = set()
        """Documents whose reload command is in flight."""
        self.commands: list[LogCommand] = []

    def __len__(self) -> int:
        return len(self._waiting)

    def wait(self, stream: StreamKey, operation: Operation) -> None:
        """Queue an operation until its document is loaded. Raises Overloaded."""
        if self._waiting.full:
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
            self._cache.offloading = self._cache.offloading | dict.fromkeys(names)
        else:
            self._coming.update(names)

    def take(self) -> list[LogCommand]:
        """Dequeue the commands for the next entry."""
        size, count = 0, 0
        for command in self.commands[:COMMANDS_MAX]:
            size += len(command.payload)
            if count and size > ENTRY_BYTES_MAX:
                break
            count += 1
        taken, self.commands = self.commands[:count], self.commands[count:]
        return taken

    def concluded(self, commands: list[LogCommand]) -> list[Waiting]:
        """Handle commands that were applied or that Raft rejected. Returns the waiting operations, which must be retried."""
        if not commands or commands[0].kind not in COLD_STORAGE_KINDS:  # an entry that only advances the time has no commands
            return []
        return self.release(self._forget(commands))

    def withdraw(self) -> list[Name]:
        """Drop the commands that are not yet proposed, and return their documents, which stay where they are."""
        commands, self.commands = self.commands, []
        return self._forget(commands)

    def _forget(self, commands: list[LogCommand]) -> list[Name]:
        """Mark the documents of these commands as no longer in flight, and return them."""
        names = [(command.space, command.key) for command in commands]
        for name in names:
            self._cache.offloading.pop(name, None)
        self._coming.difference_update(names)
        return names

    def release(self, names: list[Name]) -> list[Waiting]:
        """Remove and return the operations that wait for these documents."""
        return self._waiting.release(names)

    def end(self) -> list[Waiting]:
        """Remove and return all operations, because this replica is no longer the leader or may not serve."""
        self._cache.offloading = {}
        self._cache.wanted = {}
        return self._waiting.release_all()
