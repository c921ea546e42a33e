"""Migrates an old state of a document to its current code, for the recovery of dropped values.

A dropped value must skip the versions that lack its field, but pass the hooks of those that have it. The state therefore stops
only before and after such hooks, which receive it in the form that they were written for.
"""

from __future__ import annotations

import copy
import itertools
from collections.abc import Callable, Sequence, Set
from typing import Any, NamedTuple

from cluster.documents.declaration.compatibility import plan_migration
from cluster.documents.execution.copied_state import disarm
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import UPGRADE_CHANNEL, Concessions, Invocation
from cluster.errors import InvalidRequest
from cluster.ids import DocumentId, Principal
from cluster.replay.redacted_export import NO_SEED
from cluster.shard.model.code.routes import RenamesOf

LineOf = Callable[[DocumentProgram, DocumentProgram], Sequence[DocumentProgram]]
"""Returns the codes through which a state of the first code advances to the second, including where it sets out."""


def directly(before: DocumentProgram, after: DocumentProgram) -> Sequence[DocumentProgram]:
    """A `LineOf` for callers that do not know the space's deployments."""
    return before, after


class Step(NamedTuple):
    """An upgrade from one code to the next."""

    old: DocumentProgram
    new: DocumentProgram


class Migration:
    """Takes the states that one document had under the code `before` to the code `present`."""

    def __init__(
        self, document: DocumentId, before: DocumentProgram, present: DocumentProgram, renames_of: RenamesOf, line_of: LineOf
    ) -> None:
        self._document = document
        self._before = before
        self._present = present
        self._renames_of = renames_of
        steps = itertools.starmap(Step, itertools.pairwise(line_of(before, present)))
        self.hooked = tuple(filter(_runs_hooks, steps))
        """The steps on the way that run hooks."""

    def by_steps(self, fields: Set[str]) -> dict[tuple[Step, ...], set[str]]:
        """Group fields of the code `before` by the steps in `hooked` that keep them."""
        absent = {step: self._absent_from(step.old) | self._absent_from(step.new) for step in self.hooked}
        groups: dict[tuple[Step, ...], set[str]] = {}
        for name in sorted(fields):
            groups.setdefault(tuple(step for step in self.hooked if name not in absent[step]), set()).add(name)
        return groups

    def migrate(self, state: bytes, steps: Sequence[Step], index: int, *, own_hooks: bool = False) -> dict[str, Any]:
        """Return a state under the current code, after the hooks of `steps` have run at `index`. Raises InvalidRequest.

        own_hooks: whether the first code that the state reaches also runs its hooks for the state's own version.
        """
        invocation = Invocation(UPGRADE_CHANNEL, b"{}", Principal("upgrade", "moot"), 0, NO_SEED, index)
        code = self._before
        since = code.declaration.version if own_hooks else None
        for old, new in steps:
            state = self._skip(state, code, old, invocation, since)
            state = self._upgrade(state, old, new, invocation)
            code = new
            since = None
        state = self._skip(state, code, self._present, invocation, since)
        return self._present.load(self._document, state).state()

    def _absent_from(self, code: DocumentProgram) -> set[str]:
        renames = self._renames_of(self._before.code_hash, code.code_hash)
        return set(plan_migration(self._before.declaration, code.declaration, renames=renames, narrows=True).dropped)

    def _skip(
        self, state: bytes, old: DocumentProgram, new: DocumentProgram, invocation: Invocation, since: int | None
    ) -> bytes:
        """Take a state to other code with only its hooks for version `since`, or with all if it does not fit otherwise."""
        if old.code_hash == new.code_hash:
            return state
        try:
            return self._upgrade(state, old, _with_hooks_for(since, new), invocation)
        except InvalidRequest:
            return self._upgrade(state, old, new, invocation)

    def _upgrade(self, state: bytes, old: DocumentProgram, new: DocumentProgram, invocation: Invocation) -> bytes:
        renames = self._renames_of(old.code_hash, new.code_hash)
        idle = disarm(state)  # later code may lack the handlers of the work that was pending
        upgraded, outcome = new.upgrade(self._document, idle, old, invocation, renames, Concessions(narrows=True))
        if upgraded is None:
            raise InvalidRequest(f"cannot migrate the document's old state to the current code: {outcome.error}")
        return upgraded.dump()


def _runs_hooks(step: Step) -> bool:
    version = step.old.declaration.version
    new = step.new.declaration
    return any(since >= version for since in new.upgrades) or any(since == version for since, _ in new.record_upgrades)


def _with_hooks_for(version: int | None, program: DocumentProgram) -> DocumentProgram:
    """Return a copy of a program that runs only the hooks that were written for the states of one version, if any."""
    limited = copy.copy(program)
    limited.declaration = copy.copy(program.declaration)
    limited.declaration.upgrades = {since: hook for since, hook in program.declaration.upgrades.items() if since == version}
    record_hooks = program.declaration.record_upgrades.items()
    limited.declaration.record_upgrades = {(since, record): hook for (since, record), hook in record_hooks if since == version}
    return limited
