"""The log entry that the batcher is filling."""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter

from cluster.documents.verdicts import Verdicts
from cluster.foundation.session.operations import Cause, Operation
from cluster.shard.accounting.fair_shares import FairShareAccounting, count_by_payer
from cluster.shard.apply.answers import Origin
from cluster.shard.model.entries import LogCommand, Pin
from cluster.shard.proposals.remote_policies.commands import CommandWithVerdicts

ENTRY_MS = 15.0
"""The expected time after which an entry takes no commands of another document. Apply can yield only between entries, or
during a long run of one document's commands.
"""

BYTES_OF_HEADER = 128
"""The typical size of a command without its payload."""

_payload = attrgetter("payload")


class OpenEntry:
    """The entry that is being filled."""

    __slots__ = ("_estimated", "_expected_ms", "causes", "commands", "origins", "pins", "size", "verdicts")

    def __init__(self) -> None:
        self.commands: list[LogCommand] = []
        self.origins: list[Origin] = []
        self.causes: list[Cause] = []
        self.pins: dict[int, Pin] = {}
        self.verdicts: dict[int, Verdicts] = {}
        self.size = 0
        self._expected_ms = 0.0
        self._estimated = 0
        """The number of commands that `_expected_ms` includes."""

    def add(self, command: LogCommand, origin: Origin) -> None:
        if isinstance(command, CommandWithVerdicts):
            self.verdicts[len(self.commands)] = command.verdicts
            self.size += sum(len(source.encode()) for source in command.verdicts)
            command = command.command
        self.commands.append(command)
        self.origins.append(origin)
        self.size += len(command.payload) + BYTES_OF_HEADER

    def extend(self, commands: list[LogCommand], origins: Iterable[Origin]) -> None:
        """Like `add`, for commands without verdicts."""
        self.commands += commands
        self.origins += origins
        self.size += sum(map(len, map(_payload, commands))) + BYTES_OF_HEADER * len(commands)

    def ends_before(self, operation: Operation, shares: FairShareAccounting) -> bool:
        """Return whether the commands are expected to take `ENTRY_MS`, and the operation is for another document."""
        if not self.commands or (self.commands[-1].key == operation.key and self.commands[-1].space == operation.space):
            return False
        return self.spare_ms(shares) <= 0

    def spare_ms(self, shares: FairShareAccounting) -> float:
        """Return what the commands are expected to leave of `ENTRY_MS`."""
        for payer, count in count_by_payer(self.commands[self._estimated :]):
            self._expected_ms += shares.measured_ms(*payer) * count
        self._estimated = len(self.commands)
        return ENTRY_MS - self._expected_ms
