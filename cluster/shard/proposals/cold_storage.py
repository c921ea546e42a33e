"""The leader's side of shelving (`cluster.shard.apply.shelving`): who waits for a shelved document, and the commands that move
documents to the archive and back.

An operation that meets a shelved document waits until its record is back, and then runs as if it had just arrived. The node
fetches the records (`cluster.core.archiving.fetching`). If the archive does not answer in time, those who wait are refused.

Invariant: every operation that waits here is answered once. Those for one document keep their order.
"""

from __future__ import annotations

from typing import Final

from cluster.errors import Overloaded
from cluster.ids import Name
from cluster.session.operations import Kind, Operation
from cluster.shard.apply.shelving import SHELVES
from cluster.shard.messages.ready import StreamKey
from cluster.shard.model.entries import COMMANDS_MAX, ENTRY_BYTES_MAX, CommandKind, LogCommand
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.reads.waiting_watches import Waiting, WaitingWatches

WAITING_MAX: Final = 1_024
"""Operations of a shard that wait for records."""
WAITING_BYTES_MAX: Final = 16 * 1024 * 1024
"""Their payloads."""


class ColdStorageQueue:
    """Exists while this replica leads, once a document was shelved or somebody has asked for a shelved one.

    commands: those that are to be proposed next.
    """

    __slots__ = ("_bytes", "_cache", "_coming", "_count", "_waiting", "_watches", "commands")

    def __init__(self, cache: DocumentCache, watches: WaitingWatches) -> None:
        self._cache = cache
        self._watches = watches
        self._waiting: dict[Name, list[Waiting]] = {}
        self._count = 0
        self._bytes = 0
        self._coming: set[Name] = set()
        """Documents whose records are on their way back through the log."""
        self.commands: list[LogCommand] = []

    def __len__(self) -> int:
        return self._count

    def wait(self, stream: StreamKey, operation: Operation) -> None:
        """Let an operation wait for its document. Raises Overloaded."""
        if self._count >= WAITING_MAX or self._bytes >= WAITING_BYTES_MAX:
            raise Overloaded("too many operations wait for the archive", retry_after_ms=100, bound="shelved_waiting_max")
        name = (operation.space, operation.key)
        self._cache.want(name)
        self._waiting.setdefault(name, []).append((stream, operation))
        self._count += 1
        self._bytes += len(operation.payload)
        if operation.kind == Kind.WATCH:
            self._watches.add(stream, operation)

    def brings(self, name: Name) -> bool:
        """Whether the record of a document is on its way back through the log. Those who wait need no other one."""
        return name in self._coming

    def propose(self, commands: list[LogCommand]) -> None:
        """Have documents shelved, or others brought back. From now on the leader takes no operations for them."""
        self.commands += commands
        names = [(command.space, command.key) for command in commands]
        if commands[0].kind == CommandKind.SHELVE:
            self._cache.shelving = self._cache.shelving | dict.fromkeys(names)
        else:
            self._coming.update(names)

    def take(self) -> list[LogCommand]:
        """The commands of the next entry."""
        size, count = 0, 0
        for command in self.commands[:COMMANDS_MAX]:
            size += len(command.payload)
            if count and size > ENTRY_BYTES_MAX:
                break
            count += 1
        taken, self.commands = self.commands[:count], self.commands[count:]
        return taken

    def concluded(self, commands: list[LogCommand]) -> list[Waiting]:
        """These commands were applied, or refused by Raft. Returns the operations that waited for that: they try again."""
        if not commands or commands[0].kind not in SHELVES:  # an entry that only tells the time has none
            return []
        return self.release(self._forget(commands))

    def withdraw(self) -> list[Name]:
        """Drop the commands that are not proposed yet. Returns their documents, which stay where they are."""
        commands, self.commands = self.commands, []
        return self._forget(commands)

    def _forget(self, commands: list[LogCommand]) -> list[Name]:
        """The documents of these commands are on their way no more. Returns them."""
        names = [(command.space, command.key) for command in commands]
        for name in names:
            self._cache.shelving.pop(name, None)
        self._coming.difference_update(names)
        return names

    def release(self, names: list[Name]) -> list[Waiting]:
        """Take the operations that wait for these documents."""
        waiting = [each for name in names for each in self._waiting.pop(name, ())]
        self._count -= len(waiting)
        self._bytes -= sum(len(operation.payload) for _, operation in waiting)
        return self._watches.take(waiting)

    def end(self) -> list[Waiting]:
        """This replica leads no more, or may not serve. Take all operations."""
        self._cache.shelving = {}
        self._cache.wanted = {}
        return self.release(list(self._waiting))
