"""Finds the principals whom an earlier state of a document admits, and its current state denies.

A policy is code, so the check runs it for each principal that either state mentions, and for one that neither does. It cannot
name those who are known only to another document, and it skips the policies of rows and records.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Any, Final

import msgspec

from cluster.documents.api.document import anyone
from cluster.documents.execution import expanded_input
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.state.blob_store import BLOBS_FIELD
from cluster.errors import InvalidName, InvalidRequest, StorageDamaged
from cluster.ids import DocumentId, Principal

STRANGER: Final = Principal("anyone", "anywhere")
"""Stands for the principals that neither state mentions."""
STEPS_AT_ONCE: Final = 50_000
STEPS_MAX: Final = 10_000_000
"""The budget of one check, which takes a few seconds."""
CALL_STEPS: Final = 50
"""What the call of a policy costs in addition to its own steps."""


def restricts_access(program: DocumentProgram) -> bool:
    """Return whether a class has a gate or policy that `Readmissions` runs."""
    declaration = program.declaration
    return declaration.gate not in (None, anyone) or bool(declaration.viewer_policies or _guarded_handlers(program))


def as_restored(state: bytes, current: bytes, kept: Collection[str]) -> bytes:
    """Return the state that a document has after a restore, which keeps its links and these fields."""
    fields = msgspec.msgpack.decode(state, type=dict[str, msgspec.Raw])
    restored = {name: each for name, each in fields.items() if name == BLOBS_FIELD or not (name in kept or name[:1] == "-")}
    return msgspec.msgpack.encode(msgspec.msgpack.decode(current, type=dict[str, msgspec.Raw]) | restored)


class Readmissions:
    """The comparison of two states, each with its code. Raises InvalidRequest or TooLarge if one cannot be loaded.

    admitted: those whom the gate admits again.
    promoted: those whom the gate admits in both states, but who regain a policy or a guarded handler.
    deciders: the documents that decide on access only in the earlier state.
    unchecked: the principals that have yet to be compared. Some remain if the budget runs out.
    """

    def __init__(
        self, document: DocumentId, earlier: tuple[DocumentProgram, bytes], current: tuple[DocumentProgram, bytes]
    ) -> None:
        self._earlier = _Rights(document, *earlier)
        self._current = _Rights(document, *current)
        self._steps = 0
        self.admitted: list[Principal] = []
        self.promoted: list[Principal] = []
        self.deciders = sorted(self._earlier.deciders - self._current.deciders)
        self.unchecked = [*sorted(self._earlier.principals | self._current.principals, key=str, reverse=True), STRANGER]

    @property
    def has_ended(self) -> bool:
        """Whether all principals are compared, or the budget has run out."""
        return not self.unchecked or self._steps >= STEPS_MAX

    def advance(self) -> None:
        """Compare the next principals."""
        until = min(self._steps + STEPS_AT_ONCE, STEPS_MAX)
        while self.unchecked and self._steps < until:
            self._compare(self.unchecked.pop())
            self._steps += self._earlier.take_steps() + self._current.take_steps()

    def _compare(self, who: Principal) -> None:
        if not self._earlier.instance.admits(who):
            return
        if not self._current.instance.admits(who):
            self.admitted.append(who)
        elif self._earlier.granted(who) & (self._current.rights - self._current.granted(who)):
            self.promoted.append(who)


class _Rights:
    """One state of a document, with the names of its policies and guarded handlers (`rights`)."""

    def __init__(self, document: DocumentId, program: DocumentProgram, state: bytes) -> None:
        expanded_input.check_state(program, state)
        try:
            self.instance: DocumentInstance = program.load(document, state)
        except StorageDamaged as error:  # the request is invalid, and this node's storage is fine
            raise InvalidRequest(f"the state cannot be loaded: {error.message}") from None
        self._policies = program.declaration.viewer_policies
        self._handlers = _guarded_handlers(program)
        self.rights = {*self._policies, *self._handlers}

        fields = msgspec.msgpack.decode(state)
        self.principals = set(_principals_in([value for name, value in fields.items() if not name.startswith("-")]))
        self.deciders: set[str] = set()
        if self.instance.roles is not None:
            named = self.instance.roles.named(frozenset(role.prefix for role in program.declaration.roles))
            self.deciders = {source for _, source in named}

    def granted(self, who: Principal) -> set[str]:
        """Return the rights that a principal has."""
        policies = {name for name, policy in self._policies.items() if self.instance.allows(policy, who)}
        return policies | {name for name in self._handlers if self.instance.admits(who, name)}

    def take_steps(self) -> int:
        """Return the cost of the principal that was compared last."""
        return self.instance.steps_read() + CALL_STEPS * (1 + len(self.rights))


def _guarded_handlers(program: DocumentProgram) -> list[str]:
    return [name for name, channel in program.declaration.channels.items() if channel.allow not in (None, anyone)]


def _principals_in(value: Any) -> Iterator[Principal]:
    """Yield each string within a stored value that has the form of a principal."""
    pending = [value]
    while pending:
        match each := pending.pop():
            case dict():
                pending += [*each, *each.values()]
            case list() | tuple():
                pending += each
            case str() if "@" in each:
                with suppress(InvalidName):
                    yield Principal.parse(each)
