"""Upgrades a document to another code version: carries its fields over, then runs the author's migration hooks.

The state is loaded into a new instance of the new class. The old instance is only read, so a failed upgrade leaves it
unchanged. Records are converted first. The document's hooks then run in version order within one command: upgrading from
version 2 to version 4 runs the hooks for versions 2 and 3.

Invariant: the outcome is a function of the old state, both code versions, the renames, the concessions and the invocation. A
document either has the new code and all writes of the hooks, or is unchanged.
"""

from __future__ import annotations

import copy
import itertools
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from cluster.documents import canonical_json, paced_values
from cluster.documents.api.document import Before, Document
from cluster.documents.declaration.compatibility import flows_changed, handlers_gone, plan_migration, translate_path
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.execution import lost_work
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.handlers.alarms import ASKS_FIELD, NO_WAITS, UNDO_ASKS, waits_of
from cluster.documents.handlers.author_errors import error_id_of
from cluster.documents.handlers.context import Command
from cluster.documents.meter import METER
from cluster.documents.runtime import NO_RENAMES, Code, Concessions, Invocation, Outcome, Renames
from cluster.documents.state import Record
from cluster.documents.state.node import Node, hand_out
from cluster.documents.state.old_state import OldStateTypes
from cluster.documents.state.root import FieldSpec
from cluster.documents.stored_formats.rules import CLAIMS_PER_DEPLOYMENT, PENDING_UNDO_ASKS, RECORD_UPGRADES
from cluster.documents.verdicts import NO_CALLER
from cluster.errors import InvalidRequest, StorageDamaged
from cluster.ids import DocumentId

if TYPE_CHECKING:
    from cluster.documents.execution.program import DocumentProgram

STATE_DIGEST_BYTES = 32
ROW_STEPS = 1_000
"""Steps added to the budget of an upgrade for each record that has a hook."""


class Migration:
    """What the upgrades of all documents between two programs have in common. It refers to neither program.

    renames, narrows: see `plan_migration`.
    old_fields: the result of `_renew_fields`, once it was needed.
    hooks: the document's hooks, in order. One that covers several versions runs once.
    reads_old_state: whether a conversion or a hook receives old values.
    running: the new document and the command, during the one upgrade that uses this object.
    """

    __slots__ = ("hooks", "narrows", "old_fields", "plan", "reads_old_state", "renames", "running")

    def __init__(self, before: DocumentProgram, after: DocumentProgram, renames: Renames, *, narrows: bool) -> None:
        old = before.declaration
        new = after.declaration
        self.renames = renames
        self.narrows = narrows
        self.running: list[Any] = []
        narrows = narrows and old.version not in new.upgrades
        self.plan = plan_migration(old, new, partial(_run_record_hook, self.running), renames, narrows=narrows)
        hooks = [hook for since, hook in sorted(new.upgrades.items()) if since >= old.version]
        self.hooks = [hook for hook, _ in itertools.groupby(hooks)]
        self.reads_old_state = bool(self.plan.conversions) or any(hook.takes_before for hook in self.hooks)
        self.old_fields: dict[str, FieldSpec] | None = None

    def load_old(self, before: DocumentProgram, after: DocumentProgram, document: DocumentId, state: bytes) -> DocumentInstance:
        """Load an old state for the conversions and hooks."""
        if after.semantics < RECORD_UPGRADES:
            return before.load(document, state)
        if self.old_fields is None:
            self.old_fields = _renew_fields(before, after)
        return _with_fields(before, self.old_fields).load(document, state)


def _run_record_hook(running: list[Any], hook: Callable[..., Any], record: type[Record], row: object) -> object:
    """Call a record's hook. Each row adds to the budget, so that documents of any size can be upgraded."""
    METER.grant(ROW_STEPS)
    if isinstance(row, Node):  # the handle marks its contents as the old document's, so they are copied when stored
        hand_out(row, row._moot_reached())
    return hook(*running, Before(row, None, record))


def upgrade(
    program: DocumentProgram,
    document: DocumentId,
    state: bytes,
    before: DocumentProgram,
    invocation: Invocation,
    renames: Renames,
    concessions: Concessions,
) -> tuple[DocumentInstance | None, Outcome]:
    """See runtime.Program.upgrade."""
    migration = program.migrations.pop(before, None)  # this upgrade may pause, and another one start
    if migration is None or migration.renames != renames or migration.narrows != concessions.narrows:
        migration = Migration(before, program, renames, narrows=concessions.narrows)
    try:
        return _migrate(migration, program, document, state, before, invocation, cancels=concessions.cancels)
    finally:
        migration.running.clear()
        program.migrations[before] = migration


def _migrate(
    migration: Migration,
    program: DocumentProgram,
    document: DocumentId,
    state: bytes,
    before: DocumentProgram,
    invocation: Invocation,
    *,
    cancels: bool,
) -> tuple[DocumentInstance | None, Outcome]:
    old = before.declaration
    new = program.declaration
    taken = migration.plan
    if taken.changes and old.version not in new.upgrades:
        return None, _refuse_upgrade(invocation, "; ".join(change.reason for change in taken.changes))

    if cancels:
        remaining = _without_lost_work(before, document, state, new, invocation)
        if isinstance(remaining, Outcome):
            return None, remaining
        state = remaining

    previous: Any = None
    if migration.reads_old_state or waits_of(state) is not NO_WAITS:
        previous = migration.load_old(before, program, document, state)
    instance = DocumentInstance(program, document, is_new=False)
    try:
        instance.take_over(state, {name: source for name, source in taken.sources.items() if name not in taken.conversions})
    except StorageDamaged as error:  # the old code has just dumped this state, so it is intact but incompatible
        return None, _refuse_upgrade(invocation, error.message)
    if new.semantics >= CLAIMS_PER_DEPLOYMENT:
        instance.forget_claims()

    if previous is not None and (why := _explain_stranded(previous.pending_handlers(), old, new)):
        return None, _refuse_upgrade(invocation, why)

    def run_all(document: Document, ctx: Command) -> None:
        migration.running[:] = document, ctx
        if taken.conversions:
            instance.take((name, convert(previous.raw(taken.sources[name]))) for name, convert in taken.conversions.items())
        if instance.pending is not None and instance.pending.flows is not None:
            instance.pending.flows.take_over(
                lambda path: translate_path(path, old, new, taken.sources, migration.renames), invocation.now_ms
            )
        if instance.pending is not None and old.zones.rules:
            instance.pending.adopt_zone_rules(old.zones)
        for path, hook in enumerate(migration.hooks):
            if hook.takes_before:
                hook.function(document, ctx, Before(previous.document, document if path else None))
            else:
                hook.function(document, ctx)

    outcome = instance.run_channel(program.upgrade_channel(run_all), invocation, NO_CALLER)
    if outcome.code is Code.FAILED:
        return None, outcome
    if outcome.code is not Code.OK:
        return None, _refuse_upgrade(invocation, _explain_failure(outcome), outcome.steps)

    # Carried-over fields are not tracked writes, but replicas must agree on them, so the chain gets a digest of the state.
    outcome.writes = paced_values.blake2b(instance.dump(), STATE_DIGEST_BYTES)
    outcome.changes = None
    outcome.change_bytes = 0
    return instance, outcome


def _explain_stranded(pending: frozenset[str], old: Declaration, new: Declaration) -> str:
    """Explain why the new code cannot take over the pending work of these handlers, or return "" if it can."""
    if max(old.semantics, new.semantics) < PENDING_UNDO_ASKS:
        pending -= {UNDO_ASKS}
    gone = handlers_gone(pending, new)
    if old.flows:  # `deploy` does not check documents that revert to earlier code
        gone += [change for name, change in flows_changed(old, new).items() if name in pending]
    return "; ".join(change.reason for change in gone)


def _without_lost_work(
    before: DocumentProgram, document: DocumentId, state: bytes, new: Declaration, invocation: Invocation
) -> bytes | Outcome:
    """Return an old state without the pending work that the new code cannot take over, or else the upgrade's outcome."""
    if invocation.withdrawals is not None:  # a kept failure is pending work too
        invocation.withdrawals.handlers |= before.declaration.handlers - new.handlers

    instance = before.load(document, state)
    lost = lost_work.find_lost(instance.pending_handlers(), before.declaration, new)
    if not lost:
        return state

    channel = before.upgrade_channel(lambda *_: lost_work.cancel(instance, lost, invocation.now_ms))
    outcome = instance.run_channel(channel, invocation, NO_CALLER)
    if outcome.code is not Code.OK:
        return _refuse_upgrade(invocation, f"the pending work cannot be cancelled: {outcome.error}")
    if instance.pending is not None and instance.pending.asked and ASKS_FIELD not in new.fields:
        return _refuse_upgrade(invocation, "workers must be asked to undo their answers to a flow, but the code has no asks")
    return instance.dump()


def carry_over(
    program: DocumentProgram, document: DocumentId, state: bytes, before: DocumentProgram, renames: Renames = NO_RENAMES
) -> tuple[bytes, list[str]]:
    """Convert a state to other code like an upgrade, but without running hooks. Raises InvalidRequest if one is needed.

    Returns the converted state, and the fields for which the old state has no value.
    """

    def refuse(why: str) -> InvalidRequest:
        return InvalidRequest(f"the state does not fit the current code of {document}: {why}; roll back the code first")

    def run(hook: Callable[..., Any], record: type[Record], row: object) -> object:
        raise refuse(f"the rows of {record.__name__} need an upgrade hook")

    taken = plan_migration(before.declaration, program.declaration, run, renames)
    if taken.changes:
        raise refuse("; ".join(change.reason for change in taken.changes))
    instance = DocumentInstance(program, document)
    try:
        previous = _with_fields(before, _renew_fields(before, program)).load(document, state)
        instance.take_over(state, {name: source for name, source in taken.sources.items() if name not in taken.conversions})
        instance.take((name, convert(previous.raw(taken.sources[name]))) for name, convert in taken.conversions.items())
    except (StorageDamaged, TypeError, ValueError) as error:
        raise refuse(str(error)) from None
    return instance.dump(), [name for name in program.declaration.fields if name not in taken.sources and name[0] != "-"]


def _renew_fields(before: DocumentProgram, after: DocumentProgram) -> dict[str, FieldSpec]:
    """Return the old fields, adapted to load values as instances of the new code's classes where they are compatible."""
    old = before.declaration
    hooked = {record for since, record in after.declaration.record_upgrades if since == old.version}
    return OldStateTypes(after.classes, hooked, after.declaration.semantics).fields(old.fields)


def _with_fields(before: DocumentProgram, fields: dict[str, FieldSpec]) -> DocumentProgram:
    """Return a copy of a program with other fields."""
    declaration = copy.copy(before.declaration)
    declaration.fields = fields
    renewed = copy.copy(before)
    renewed.declaration = declaration
    return renewed


def _explain_failure(outcome: Outcome) -> str:
    """Explain to operators why the hooks did not succeed."""
    answer = canonical_json.decode(outcome.answer)
    if outcome.code is Code.BUDGET:
        return f"the hook exceeded its budget of {answer.get('limit', 'steps')}\n{outcome.error}"
    return f"the hook refused: {answer.get('name', '')} {answer.get('message', '')}"


def _refuse_upgrade(invocation: Invocation, why: str, steps: int = 0) -> Outcome:
    """Return the outcome of an upgrade that cannot be performed. The document is unchanged.

    A missing hook normally causes the deployment to be rejected, unless the old version had already been forgotten.
    """
    error_id = error_id_of(invocation)
    answer = canonical_json.encode({"error_id": error_id})
    return Outcome(Code.FAILED, answer, steps=steps, error=f"UpgradeFailed: {why}", error_id=error_id)
