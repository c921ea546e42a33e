"""Builds the commands of small messages that follow a validated message for the same handler, without repeating its checks.

Nothing is applied during a step, so what holds for a space, its code and a handler holds for the whole step. A message in a
series therefore needs only the checks of what differs: its payload, and perhaps its sender or its document.

Invariant: a series only accepts, and builds the commands that `CommandBuilder.build` would. It ends before any other message.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import astuple

from cluster.documents.canonical_json import SMALL_BYTES
from cluster.documents.execution.expanded_input import small_bytes
from cluster.documents.runtime import (
    ADDED_CHANNEL,
    ADOPT_CHANNEL,
    HTTP_CHANNEL,
    Program,
)
from cluster.documents.state.values.blob import uploads_in
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import Name
from cluster.shard.accounting.fair_shares import FairShareAccounting
from cluster.shard.apply.drafts import NO_PARAMETERS
from cluster.shard.faults.suspension import is_impaired
from cluster.shard.messages.ready import StreamKey
from cluster.shard.model.entries import LogCommand, is_document
from cluster.shard.proposals.batching.builder import CommandBuilder
from cluster.shard.proposals.batching.dependencies import BatcherDependencies
from cluster.shard.proposals.batching.open_entry import OpenEntry
from cluster.shard.proposals.batching.recognizer import Recognizer, recognizer_of
from cluster.shard.proposals.remote_policies.commands import CommandWithVerdicts
from cluster.shard.scheduling.clearances import is_in_any
from cluster.shard.scheduling.handler_costs import HandlerCost

_SEND = Kind.SEND.value
_OF_TOKENS = (ADOPT_CHANNEL, IDENTIFY_CHANNEL)
"""The channels whose payloads a gateway writes from a token."""
_id = attrgetter("id")


class _Handler(Struct, gc=False):
    """What the messages for one handler share.

    cost: None if the shard has no clearances.
    spreads: whether the checks of one sender and document also hold for others, unless an obstacle has registered them.
    """

    code_hash: bytes
    program: Program
    small_bytes: int
    recognize: Recognizer
    cost: HandlerCost | None
    spreads: bool


class Series:
    """The handlers whose messages have passed all checks in one step.

    shares: None unless entries must end after `ENTRY_MS`.
    """

    __slots__ = ("_builder", "_handlers", "_last", "_obstacles", "_shared", "_shares")

    def __init__(self, builder: CommandBuilder, shared: BatcherDependencies, shares: FairShareAccounting | None) -> None:
        self._builder = builder
        self._shared = shared
        self._shares = shares
        self._handlers: dict[tuple[str, str], _Handler] = {}
        self._last: Operation | None = None
        """The latest operation, if it is a message of a series. Its sender and its document need no further check."""
        self._obstacles: list[Collection[Name]] | None = None
        """See `Clearances.obstacles`. They are fetched again after an `interrupt`."""

    def interrupt(self) -> None:
        """Record that an operation takes the general path, which may register documents."""
        self._last = None
        self._obstacles = None

    def begin(self, operation: Operation, command: LogCommand, cost: HandlerCost | None) -> None:
        """Start a series with a command that has passed all checks, if it can have one. See `Clearances.start` for `cost`.

        A space with an exhausted balance accepts only duplicates, so each of its messages must be checked. So must the guest
        of each adoption, each user's claims, the verdicts of each message, and the links of each request whose payload selects
        the handler.
        """
        builder = self._builder
        if command.kind != _SEND or command.channel in _OF_TOKENS or isinstance(command, CommandWithVerdicts):
            return
        if (cost is None and builder.clearances is not None) or self._shared.usage.closed(command.space):
            return
        program = self._shared.programs.get(command.code_hash)
        if command.channel in (HTTP_CHANNEL, ADDED_CHANNEL) and (program.link_uses.access or program.has_remote_policies):
            return

        live = builder.cache.documents.get((command.space, command.key))
        is_plain = live is not None and live.code_hash == command.code_hash and builder.has_plain_code(live)
        spreads = is_plain and (cost is None or not cost.known)
        channel = command.channel
        self._handlers[command.space, channel] = _Handler(
            command.code_hash, program, small_bytes(program, channel), recognizer_of(program, channel), cost, spreads
        )
        self._last = operation

    def extend(self, entry: OpenEntry, streams: list[StreamKey], operations: list[Operation], start: int, room: int) -> int:
        """Add at most `room` operations from `start` on to an entry, as far as they continue a series. Return their number.

        streams: the stream of each operation.
        """
        first = operations[start]
        handler = self._handlers.get((first.space, first.channel))
        if handler is None:
            return 0
        cost = handler.cost
        if cost is not None:
            room = min(room, cost.window - cost.in_flight)
        if room <= 0:
            return 0

        commands: list[LogCommand] = []
        try:  # noqa: SIM105 - `suppress` costs as much as a command
            self._build(handler, operations[start : start + room], entry, commands)
        except Exception:
            pass  # the general path raises it again, and knows what to do
        if not commands:
            return 0

        taken = operations[start : start + len(commands)]
        self._last = taken[-1]
        entry.extend(commands, zip(streams[start : start + len(taken)], map(_id, taken), strict=True))
        builder = self._builder
        if cost is not None and builder.clearances is not None:
            builder.clearances.repeat(cost, len(taken))
        if builder.payloads.validations.paused:
            for operation in taken:
                builder.payloads.validations.cancel(operation)  # under older code, it may have needed a fiber
        return len(taken)

    def _build(self, handler: _Handler, operations: list[Operation], entry: OpenEntry, commands: list[LogCommand]) -> None:
        """Append the command of each operation, until one raises or needs the general path."""
        code_hash, program, bytes_max, recognize, _, spreads = astuple(handler)
        space = operations[0].space
        channel = operations[0].channel
        key = principal = session_bytes = None
        last = self._last
        if last is not None and last.channel == channel and last.space == space:
            key = last.key
            principal = last.principal
        each_ms = 0.0
        spare_ms = math.inf if self._shares is None else entry.spare_ms(self._shares)

        for operation in operations:
            payload = operation.payload or NO_PARAMETERS
            if operation.kind != _SEND or operation.channel != channel or operation.space != space or len(payload) >= bytes_max:
                return
            session = operation.session
            sequence = operation.sequence
            acked = operation.acked_through
            if operation.principal != principal or len(session) != session_bytes or sequence < 0 or acked < 0:
                if is_document(operation.principal):
                    return
                self._builder.check_sender(operation)
                session_bytes = len(session)
                if self._shares is not None:
                    each_ms = self._shares.measured_ms(space, operation.principal)
                if operation.principal != principal:
                    principal = operation.principal
                    key = None
            if operation.key != key:
                key = operation.key
                if not spreads or spare_ms <= 0 or not self._is_ready(operation, code_hash):
                    return

            payload = recognize(payload) or program.check_sent(channel, payload)
            if len(payload) >= SMALL_BYTES or uploads_in(payload):
                return
            if operation.pin:
                entry.pins[len(entry.commands) + len(commands)] = (operation.pin, bool(operation.pin_is_exact))
            commands.append(LogCommand(_SEND, space, key, channel, payload, principal, session, sequence, acked, code_hash))
            spare_ms -= each_ms

    def _is_ready(self, operation: Operation, code_hash: bytes) -> bool:
        """Return whether a message's document is in memory with this code, and unimpaired. Raises if the message must wait."""
        builder = self._builder
        name = (operation.space, operation.key)
        if name not in builder.cache.documents:
            return False
        live = builder.cache.find(operation.space, operation.key)
        if live is None or live.instance is None or live.code_hash != code_hash or is_impaired(live):
            return False
        if live.code_revision != self._shared.programs.compilations.revision:
            return False

        if (clearances := builder.clearances) is not None:
            if self._obstacles is None:
                self._obstacles = clearances.obstacles()
            if self._obstacles and is_in_any(name, self._obstacles):
                clearances.check_obstacles(name, operation.principal)
        builder.check_unblocked(name, _SEND, operation)
        return True
