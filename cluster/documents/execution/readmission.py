"""Finds the principals whom an earlier state of a document admits, and its current state denies.

A policy is code, so the check runs it for each principal that either state mentions, and for one that neither does. It cannot
name those who are known only to another document, and it skips the policies of records.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from types import FunctionType
from typing import Any, Final

import msgspec

from cluster.documents.api.document import anyone
from cluster.documents.declaration.compatibility import names_in
from cluster.documents.declaration.reachability import Reachability
from cluster.documents.execution import expanded_input
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.quarantine import ReadAborted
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
    has_policies = declaration.viewer_policies or _guarded_handlers(program) or _row_policies(program)
    return declaration.gate not in (None, anyone) or bool(has_policies)


def as_restored(state: bytes, current: bytes, kept: Collection[str]) -> bytes:
    """Return the state that a document has after a restore, which keeps its links and these fields."""
    fields = msgspec.msgpack.decode(state, type=dict[str, msgspec.Raw])
    restored = {name: each for name, each in fields.items() if name == BLOBS_FIELD or not (name in kept or name[:1] == "-")}
    return msgspec.msgpack.encode(msgspec.msgpack.decode(current, type=dict[str, msgspec.Raw]) | restored)


class Readmissions:
    """The comparison of two states, each with its code. Raises InvalidRequest or TooLarge if one cannot be loaded.

    admitted: those whom the gate admits again.
    promoted: those whom the gate admits in both states, but who regain a policy, a guarded handler or a row.
    deciders: the documents that decide on access only in the earlier state.
    unchecked: the principals that have yet to be compared. Some remain if the budget runs out.
    """

    def __init__(
        self, document: DocumentId, earlier: tuple[DocumentProgram, bytes], current: tuple[DocumentProgram, bytes]
    ) -> None:
        self._earlier = _Rights(document, *earlier)
        self._current = _Rights(document, *current)
        self._rows = list(_rows_to_compare(self._earlier, self._current))
        self._comparisons = self._compare_all()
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
            next(self._comparisons)
            self._steps += self._earlier.take_steps() + self._current.take_steps()

    def _compare_all(self) -> Iterator[None]:
        while self.unchecked:
            yield from self._compare(self.unchecked[-1])
            self.unchecked.pop()
            yield

    def _compare(self, who: Principal) -> Iterator[None]:
        """Compare one principal, with a pause after each row."""
        earlier = self._earlier
        current = self._current
        if not earlier.admits(who):
            return
        if not current.admits(who):
            self.admitted.append(who)
            return
        if earlier.granted(who) & (current.rights - current.granted(who)):
            self.promoted.append(who)
            return

        for table, name in self._rows:
            if earlier.shows_row(table, name, who) and not current.shows_row(table, name, who):
                self.promoted.append(who)
                return
            yield


class _Rights:
    """One state of a document, with the names of its policies and guarded handlers (`rights`)."""

    def __init__(self, document: DocumentId, program: DocumentProgram, state: bytes) -> None:
        expanded_input.check_state(program, state)
        try:
            self.instance: DocumentInstance = program.load(document, state)
        except StorageDamaged as error:  # the request is invalid, and this node's storage is fine
            raise InvalidRequest(f"the state cannot be loaded: {error.message}") from None
        self.program = program
        self.row_policies = _row_policies(program)
        self._calls = 0
        self._policies = program.declaration.viewer_policies
        self._handlers = _guarded_handlers(program)
        self.rights = {*self._policies, *self._handlers}

        self.fields = {name: value for name, value in msgspec.msgpack.decode(state).items() if not name.startswith("-")}
        self.principals = set(_principals_in(list(self.fields.values())))
        self.deciders: set[str] = set()
        if self.instance.remote_policies is not None:
            named = self.instance.remote_policies.named(
                frozenset(remote.prefix for remote in program.declaration.remote_policies)
            )
            self.deciders = {source for _, source in named}

    def admits(self, who: Principal) -> bool:
        """Return whether the gate admits a principal."""
        self._calls += 1
        return self.instance.admits(who)

    def granted(self, who: Principal) -> set[str]:
        """Return the rights that a principal has."""
        self._calls += len(self.rights)
        policies = {name for name, policy in self._policies.items() if self.instance.allows(policy, who)}
        return policies | {name for name in self._handlers if self.instance.admits(who, name)}

    def shows_row(self, table: str, name: Any, who: Principal) -> bool:
        """Return whether a principal may see a row. An aborted policy denies it, as in a view."""
        self._calls += 1
        try:
            return self.instance.allows_row(self.row_policies[table], self.instance.rows(table)[name], who)
        except ReadAborted:
            return False

    def take_steps(self) -> int:
        """Return the cost since the last call."""
        steps = self.instance.steps_read() + CALL_STEPS * self._calls
        self._calls = 0
        return steps

    def fields_read_by(self, policy: Callable[..., bool]) -> set[str]:
        """Return the fields that a policy may read."""
        declaration = self.program.declaration
        reached = [each for each in Reachability(declaration).of([policy]) if isinstance(each, FunctionType)]
        return names_in(reached, declaration.cls) & declaration.fields.keys()


def _rows_to_compare(earlier: _Rights, current: _Rights) -> Iterator[tuple[str, Any]]:
    """Yield the table and name of each row that both states have, unless its policy has the same inputs in both."""
    for table, policy in earlier.row_policies.items():
        if table not in current.row_policies:
            continue
        has_other_inputs = any(earlier.fields.get(name) != current.fields.get(name) for name in earlier.fields_read_by(policy))
        rows = current.instance.rows(table)
        for name, row in earlier.instance.rows(table).items():
            if name in rows and (has_other_inputs or row != rows[name]):  # the rows of other code never compare equal
                yield table, name


def _row_policies(program: DocumentProgram) -> dict[str, Callable[..., bool]]:
    return {each.name: each.policy for each in program.declaration.guarded if each.by_row}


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
