"""Checks that every replica runs the same command at the same log location, and that deduplicated commands run only once.

After a crash, a replica replays the commands that it had not checkpointed, at the same locations. A command has run twice only
if the same (document, session or idempotency key, sequence number) runs at two different locations.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from cluster.foundation.session.identity import is_gateway_session
from cluster.ids import ShardId
from cluster.shard.model.entries import LogCommand

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

LogLocation = tuple[int, int, int]
"""(shard, entry index, offset)."""


class Commands(Checker):
    """A checker that verifies that replicas run identical commands, and that each session's commands run exactly once and in
    order.

    ran_at: the log location at which each command with a session or idempotency key ran.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.ran_at: dict[tuple[str, str, bytes, int], LogLocation] = {}
        self._at: dict[LogLocation, LogCommand] = {}
        self._last: dict[tuple[str, str, bytes], tuple[LogLocation, int]] = {}
        """For each session at a document: its last command, as (where, sequence)."""
        self._thawed: dict[tuple[str, str], LogLocation] = {}
        """Where each document was last thawed."""
        self._users: dict[tuple[str, str], set[bytes]] = {}
        """For each document: the sessions and idempotency keys that have used it."""
        self._crowded: set[tuple[str, str]] = set()

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        where = (shard, index, offset)
        if index not in self.world.consensus.committed.get(ShardId(shard), ()):
            raise Violation("state machine safety", f"{node.name} applied the uncommitted entry {index} of shard {shard}")
        first = self._at.setdefault(where, command)
        if first is not command and first != command:
            raise Violation(
                "state machine safety",
                f"{node.name} applied a different command than other replicas at (shard, entry, offset) {where}",
            )
        if not command.session or first is not command:
            return
        name = (command.space, command.key, command.session, command.sequence)
        if where < self._thawed.get(name[:2], where):
            return  # only a replica that is not frozen runs the command, and the thaw undoes it
        users = self._users.setdefault(name[:2], set())
        is_of_gateway = is_gateway_session(command.session)
        if not is_of_gateway:
            users.add(command.session)
        if len(users) > self.world.settings.sessions_max:
            self._crowded.add(name[:2])
        if self.ran_at.setdefault(name, where) != where:
            raise Violation(
                "exactly once",
                f"{node.name} applied {command.channel or command.kind} {command.payload.decode()} of "
                f"{command.space}/{command.key} (sequence {command.sequence}) twice: at {where}, "
                f"and earlier at {self.ran_at[name]}",
            )
        if command.sequence and not is_of_gateway:
            self._in_order(command, where)

    def forget(self, document: tuple[str, str], where: LogLocation, remembered: set[bytes]) -> None:
        """Record a thaw from one replica's checkpoint. Commands that the checkpoint does not contain count as not run."""
        self._thawed[document] = where
        gone = [name for name in self.ran_at if name[:2] == document and name[2] not in remembered]
        for name in gone:
            del self.ran_at[name]

    def crowded(self, document: tuple[str, str]) -> bool:
        """Whether more sessions and idempotency keys have used a document than its session table could hold at the time."""
        return document in self._crowded

    def _in_order(self, command: LogCommand, where: LogLocation) -> None:
        """Check that a command that runs for the first time is the next one of its session at this document."""
        session = (command.space, command.key, command.session)
        last_where, last = self._last.get(session, ((0, 0, 0), 0))
        if where > last_where:
            if command.sequence != last + 1:
                raise Violation(
                    "order", f"sequence {command.sequence} of a session at {command.space}/{command.key} ran after {last}"
                )
            self._last[session] = (where, command.sequence)
