"""Recovers the values that a document upgrade dropped, using the document's history.

The state before that upgrade is migrated to the current code, following the renames and hooks of the code in between.
Renamed fields, rows and changed types therefore follow the usual upgrade rules. The result is a patch to the current state.

Invariant: only dropped or misplaced values are written, and only where the document still has the value that the upgrade left,
and no command has written another since.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Set
from typing import Any, Final, NamedTuple

from cluster.documents.declaration.compatibility import find_lost_fields, plan_migration
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.execution.repairs import order_of
from cluster.documents.runtime import Code, Program, Renames
from cluster.documents.state import Record
from cluster.documents.state.conversion import moved_fields
from cluster.documents.state.journal import Changes
from cluster.documents.state.operator_patch import OPERATIONS_MAX
from cluster.documents.state.patches.patch import Patch, pointer, same, steps_of
from cluster.documents.state.values.record import record_type_of
from cluster.errors import InvalidRequest
from cluster.replay.gaps import creates
from cluster.replay.later_writes import Writes
from cluster.replay.migrated_states import LineOf, Migration, directly
from cluster.replay.timeline import value_at
from cluster.replay.verify import Replay
from cluster.shard.apply.upgrades import renames_in
from cluster.shard.model.code.routes import RenamesOf, no_renames

__all__ = ["RecoveredValues", "regained"]

REASON: Final = "values that the upgrade at {} dropped: {}"


class RecoveredValues(NamedTuple):
    """A patch that restores the values that an upgrade dropped from a document.

    patch: the patch to the current state.
    reason: the reason to record in the history.
    left_out: the paths of the lists that the patch skips. These lists have changed since the upgrade, so their current elements
    cannot be matched with the old ones.
    """

    patch: Patch
    reason: str = ""
    left_out: tuple[str, ...] = ()


class _LossyUpgrade(NamedTuple):
    """An upgrade that dropped or misplaced the values of fields that exist in the current code.

    place: the offset of the upgrade command in the history.
    fields: their names in the code `before`.
    misfilled: the fields of the code `after` that may have received the value of another field.
    reason: the reason of the repair that restores them.
    """

    place: int
    before: DocumentProgram
    after: DocumentProgram
    fields: Set[str]
    misfilled: Set[str]
    reason: str


class _Loss(NamedTuple):
    """The lost fields of one upgrade that have passed the same hooks since, in terms of the current code.

    wrong: the fields `lost`, and those that may have received the value of another field.
    wanted: a state that has their values.
    left: the state as the upgrade left it.
    unfilled: the same, but without the hooks that their values skip. Such a hook may have filled a field when it returned.
    """

    lost: set[str]
    wrong: set[str]
    wanted: dict[str, Any]
    left: dict[str, Any]
    unfilled: dict[str, Any]

    def changes(self, now: dict[str, Any], left_out: list[str]) -> Iterator[dict[str, Any]]:
        """Yield the patch operations that restore the values, except where a hook has written others."""
        for change in _changes(self.wrong, (self.wanted, self.left, now), left_out):
            path = steps_of(change["path"])
            if same(value_at(self.left, path), value_at(self.unfilled, path)):
                yield change


def regained(
    exported: dict[str, Any],
    present: Program,
    state: bytes,
    programs: dict[str, Program],
    renames_of: RenamesOf = no_renames,
    line_of: LineOf = directly,
) -> RecoveredValues:
    """Return the patch that restores dropped values in a document with the code `present` and the given state.

    The patch is for the latest upgrade that still has values to restore, so call this again until the patch is empty.

    programs: a cache of loaded code by hash, shared with other documents.

    Raises InvalidRequest if the history is insufficient, or ReplayDiffers.
    """
    assert isinstance(present, DocumentProgram), "only user documents are replayed"
    replay = Replay(exported, programs)
    replay.begin()

    rows = exported["commands"]
    upgrades = list(_lossy_upgrades(rows, replay, present, renames_of))
    if not upgrades:
        if exported["whole"] or any(map(creates, rows)):
            return RecoveredValues([])
        raise InvalidRequest("the document's retained history contains no upgrade that dropped one of its fields")

    done = {_finished_reason(row) for row in rows[upgrades[0].place :]} - {""}
    upgrades = list(itertools.dropwhile(lambda upgrade: upgrade.reason in done, upgrades))
    now = present.load(replay.live.id, state).state()
    left_out: list[str] = []
    superseded: set[str] = set()
    history = _History(rows, replay, upgrades)

    def is_written(pointed: str, since: _LossyUpgrade) -> bool:
        path = steps_of(pointed)
        value = value_at(now, path)
        return any(
            writes.has_written(path, value, present, renames_of(writes.code.code_hash, present.code_hash))
            for writes in history.writes_since(since)
        )

    for upgrade, states in reversed([(each, history.states_around(each)) for each in upgrades]):
        losses = list(_losses(upgrade, states, replay, present, renames_of, line_of))
        if upgrade.reason not in done:
            changes = [change for loss in losses for change in loss.changes(now, left_out)]
            latest = [change for change in changes if change["path"] not in superseded]
            if patch := [change for change in latest if not is_written(change["path"], upgrade)]:
                return RecoveredValues(patch, upgrade.reason, tuple(left_out))
        # An earlier upgrade can only have dropped older values of these fields.
        for loss in losses:
            superseded.update(change["path"] for change in _changes(loss.lost, (loss.wanted, loss.left, loss.left), []))

    reason = upgrades[-1].reason if upgrades else ""
    return RecoveredValues([], reason, tuple(left_out))


def _finished_reason(row: dict[str, Any]) -> str:
    """Return the reason of a repair that finished restoring values, which may have been cleared deliberately since."""
    if row["kind"] != "repair" or row["code"] != Code.OK.name:
        return ""
    order = order_of(row["payload"].encode())
    return order.reason if len(order.patch) < OPERATIONS_MAX else ""


def _upgrades(rows: list[dict[str, Any]], replay: Replay) -> list[tuple[int, str]]:
    """Return the offset of each upgrade of the current document, with the code that it started from."""
    code = replay.live.code_hash.hex() if replay.live.program is not None else ""
    found: list[tuple[int, str]] = []
    for index, row in enumerate(rows):
        if row["code"] != Code.OK.name or row["kind"] not in ("create", "upgrade", "thaw", "fork", "import"):
            continue
        if row["kind"] in ("create", "fork", "import"):  # any earlier document was deleted
            found.clear()
        elif row["kind"] == "upgrade" and code:
            found.append((index, code))
        code = row["code_hash"]
    return found


def _lossy_upgrades(
    rows: list[dict[str, Any]], replay: Replay, present: DocumentProgram, renames_of: RenamesOf
) -> Iterator[_LossyUpgrade]:
    """Yield the upgrades that lost values of fields that exist now, oldest first."""
    for place, code in _upgrades(rows, replay):
        row = rows[place]
        before = replay.program(code)
        after = replay.program(row["code_hash"])
        assert isinstance(before, DocumentProgram), "only user documents are replayed"
        assert isinstance(after, DocumentProgram), "only user documents are replayed"

        logged = renames_in(row["payload"].encode())
        missed = []
        if not logged:  # before log version 8, a rollback undoes no renames
            missed = moved_fields(renames_of(before.code_hash, after.code_hash))
        lost = {
            *find_lost_fields(before.declaration, after.declaration, logged, narrows=True),
            *(old for _, old in missed if old),
        }
        renames = renames_of(before.code_hash, present.code_hash)
        absent = plan_migration(before.declaration, present.declaration, renames=renames, narrows=True).dropped
        if fields := lost - absent.keys():
            reason = REASON.format("{epoch}.{index}".format(**row["position"]), ", ".join(sorted(fields)))
            yield _LossyUpgrade(place, before, after, fields, {new for new, _ in missed}, reason)


class _History:
    """Replays a history as far as it is needed, and records what its commands write. The methods raise ReplayDiffers."""

    def __init__(self, rows: list[dict[str, Any]], replay: Replay, upgrades: list[_LossyUpgrade]) -> None:
        self._rows = rows
        self._replay = replay
        self._reasons = {upgrade.reason for upgrade in upgrades}
        self._places = {upgrade.place for upgrade in upgrades}
        self._replayed = 0
        self._writes: list[tuple[int, Writes]] = []
        """The writes from the first lossy upgrade on, each with the offset of the command that began them."""

    def states_around(self, upgrade: _LossyUpgrade) -> tuple[bytes, bytes]:
        """Return the state before and after an upgrade that has not been replayed yet."""
        return self._state_before(upgrade.place), self._state_before(upgrade.place + 1)

    def writes_since(self, upgrade: _LossyUpgrade) -> list[Writes]:
        """Return the writes after an upgrade, except those that restored dropped values."""
        self._advance(len(self._rows))
        return [writes for place, writes in self._writes if place >= upgrade.place]

    def _state_before(self, place: int) -> bytes:
        assert place >= self._replayed, "a replay only moves forward"
        self._advance(place)
        assert self._replay.live.instance is not None, "only an existing document is upgraded"
        return self._replay.live.instance.dump()

    def _advance(self, end: int) -> None:
        with self._replay.checked():
            for place in range(self._replayed, end):
                self._step(place)
        self._replayed = end

    def _step(self, place: int) -> None:
        row = self._rows[place]
        changes = self._replay.step(row).changes
        code = self._replay.live.program
        if not isinstance(code, DocumentProgram):
            return
        if place in self._places or (self._writes and self._writes[-1][1].code is not code):
            self._writes.append((place, Writes(code)))
        if self._writes and isinstance(changes, Changes) and not self._restores(row):
            self._writes[-1][1].add(changes)

    def _restores(self, row: dict[str, Any]) -> bool:
        return row["kind"] == "repair" and order_of(row["payload"].encode()).reason in self._reasons


def _losses(
    upgrade: _LossyUpgrade,
    states: tuple[bytes, bytes],
    replay: Replay,
    present: DocumentProgram,
    renames_of: RenamesOf,
    line_of: LineOf,
) -> Iterator[_Loss]:
    """Yield what an upgrade has lost, given the states before and after it. Raises InvalidRequest."""
    before, after = states
    index = replay.live.index + 1
    from_before = renames_of(upgrade.before.code_hash, present.code_hash)
    from_after = renames_of(upgrade.after.code_hash, present.code_hash)
    actual = Migration(replay.live.id, upgrade.after, present, renames_of, line_of)
    lossless = Migration(replay.live.id, upgrade.before, present, renames_of, line_of)
    left = actual.migrate(after, actual.hooked, index)

    misfilled = _current_fields(upgrade.misfilled, upgrade.after, present, from_after)
    misfilled -= _current_fields(upgrade.fields, upgrade.before, present, from_before)
    for steps, fields in lossless.by_steps(upgrade.fields).items():
        lost = _current_fields(fields, upgrade.before, present, from_before)
        hooked = {step.new.code_hash for step in steps}
        passed = tuple(step for step in actual.hooked if step.new.code_hash in hooked)
        unfilled = left if passed == actual.hooked else actual.migrate(after, passed, index)
        yield _Loss(lost, lost | misfilled, lossless.migrate(before, steps, index, own_hooks=True), left, unfilled)
        misfilled = set()  # each value is written once


States = tuple[Any, Any, Any]
"""Three versions of a value: as it would be without the loss, as the upgrade left it, and as it is now."""


def _current_fields(fields: Set[str], code: DocumentProgram, present: DocumentProgram, renames: Renames) -> set[str]:
    """Return the current names of some fields of `code`. A record's field is written without its class, as `.cents`."""
    sources = plan_migration(code.declaration, present.declaration, renames=renames, narrows=True).sources
    successors = {old: new for new, old in moved_fields(renames)}
    members = {successors.get(name, name).rpartition(".")[2] for name in fields if "." in name}
    members |= _current_names(present, {name.rpartition(".")[2] for name in fields - successors.keys() if "." in name})
    return {name for name, source in sources.items() if source in fields} | {f".{name}" for name in members}


def _changes(fields: set[str], states: States, left_out: list[str]) -> Iterator[dict[str, Any]]:
    """Yield the patch operations that restore `fields`, which are written as by `_current_fields`."""
    members = {name[1:] for name in fields if name.startswith(".")}
    for name in states[0]:
        if any(name not in state for state in states) or name.startswith("-"):
            continue
        values = states[0][name], states[1][name], states[2][name]
        if name in fields:
            yield from _replace_operations([name], values)
        elif members:
            yield from _inside([name], values, members, left_out)


def _current_names(present: DocumentProgram, members: set[str]) -> set[str]:
    """Return the current names of the `Record` fields that were renamed from these names."""
    records = [record_type_of(each) for each in present.classes.values() if issubclass(each, Record) and each is not Record]
    return {name for record in records for name, options in record.options.items() if options.was in members}


def _replace_operations(path: list[str], values: States) -> Iterator[dict[str, Any]]:
    wanted, left, now = values
    if same(left, now) and not same(wanted, now):
        yield {"op": "replace", "path": pointer(path), "value": wanted}


def _inside(path: list[str], values: States, members: set[str], left_out: list[str]) -> Iterator[dict[str, Any]]:
    """Yield the patch operations that restore the fields `members` in records nested inside a value."""
    wanted, left, now = values
    if same(wanted, left):
        return

    if isinstance(wanted, dict) and isinstance(left, dict) and isinstance(now, dict):
        for name in wanted.keys() & left.keys() & now.keys():
            below = wanted[name], left[name], now[name]
            if name in members:
                yield from _replace_operations([*path, name], below)
            else:
                yield from _inside([*path, name], below, members, left_out)
    elif isinstance(wanted, list) and isinstance(left, list):
        if not same(left, now) or len(wanted) != len(left):
            left_out.append(pointer(path))
            return
        for index, below in enumerate(zip(wanted, left, now, strict=True)):
            yield from _inside([*path, str(index)], below, members, left_out)
