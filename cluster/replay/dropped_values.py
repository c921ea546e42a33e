"""Recovers the values that a document upgrade dropped, using the document's history.

The state before that upgrade is migrated directly to the current code, as if the code in between had never been deployed.
Renamed fields, rows and changed types therefore follow the usual upgrade rules. The result is a patch to the current state.

Invariant: only dropped fields are written, and only where the document still has the value that the upgrade left.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from cluster.documents.declaration.compatibility import find_lost_fields, plan_migration
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.execution.repairs import order_of
from cluster.documents.runtime import UPGRADE_CHANNEL, Code, Invocation, Program
from cluster.documents.state import Record
from cluster.documents.state.operator_patch import OPERATIONS_MAX
from cluster.documents.state.patches.patch import Patch, pointer, same
from cluster.documents.state.values.record import record_type_of
from cluster.errors import InvalidRequest
from cluster.ids import Principal
from cluster.replay.gaps import creates
from cluster.replay.redacted_export import NO_SEED
from cluster.replay.verify import Replay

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
    """An upgrade that dropped fields that exist again in the current code.

    place: the offset of the upgrade command in the history.
    """

    place: int
    before: DocumentProgram
    after: DocumentProgram
    fields: frozenset[str]


def regained(exported: dict[str, Any], present: Program, state: bytes, programs: dict[str, Program]) -> RecoveredValues:
    """Return the patch that restores dropped values in a document with the code `present` and the given state.

    programs: a cache of loaded code by hash, shared with other documents.

    Raises InvalidRequest if the history is insufficient, or ReplayDiffers.
    """
    assert isinstance(present, DocumentProgram), "only user documents are replayed"
    replay = Replay(exported, programs)
    replay.begin()

    upgrade = _newest_drop(exported, replay, present)
    if upgrade is None:
        if exported["whole"] or any(map(creates, exported["commands"])):
            return RecoveredValues([])
        raise InvalidRequest("the document's retained history contains no upgrade that dropped one of its fields")

    rows = exported["commands"]
    at = "{epoch}.{index}".format(**rows[upgrade.place]["position"])
    reason = REASON.format(at, ", ".join(sorted(upgrade.fields)))
    if any(_is_done(row, reason) for row in rows[upgrade.place :]):
        return RecoveredValues([], reason)

    with replay.checked():
        for row in rows[: upgrade.place]:
            replay.step(row)
    wanted = _taken_over(replay, upgrade.before, present)
    replay.step(rows[upgrade.place])
    replay.check()
    left = _taken_over(replay, upgrade.after, present)

    now = present.load(replay.live.id, state).state()
    left_out: list[str] = []
    patch = list(_changes(upgrade, present, (wanted, left, now), left_out))
    return RecoveredValues(patch, reason, tuple(left_out))


def _is_done(row: dict[str, Any], reason: str) -> bool:
    """Return whether this command finished restoring the values, which may have been cleared deliberately since."""
    if row["kind"] != "repair" or row["code"] != Code.OK.name:
        return False
    order = order_of(row["payload"].encode())
    return order.reason == reason and len(order.patch) < OPERATIONS_MAX


def _newest_drop(exported: dict[str, Any], replay: Replay, present: DocumentProgram) -> _LossyUpgrade | None:
    code = replay.live.code_hash.hex() if replay.live.program is not None else ""
    found = None
    for index, row in enumerate(exported["commands"]):
        if row["kind"] in ("create", "fork", "import") and row["code"] == Code.OK.name:  # any earlier document was deleted
            code, found = "", None
        if row["code"] != Code.OK.name or row["kind"] not in ("create", "upgrade", "thaw", "fork", "import"):
            continue

        if row["kind"] == "upgrade" and code:
            before, after = replay.program(code), replay.program(row["code_hash"])
            assert isinstance(before, DocumentProgram), "only user documents are replayed"
            assert isinstance(after, DocumentProgram), "only user documents are replayed"
            ended = find_lost_fields(before.declaration, after.declaration).keys()
            fields = frozenset(ended - plan_migration(before.declaration, present.declaration).dropped.keys())
            found = _LossyUpgrade(index, before, after, fields) if fields else found
        code = row["code_hash"]
    return found


def _taken_over(replay: Replay, before: DocumentProgram, present: DocumentProgram) -> dict[str, Any]:
    """Return the replayed document's state after migrating it to the current code. Raises InvalidRequest."""
    instance = replay.live.instance
    assert instance is not None, "only an existing document is upgraded"
    if before.code_hash == present.code_hash:
        return present.load(replay.live.id, instance.dump()).state()
    invocation = Invocation(UPGRADE_CHANNEL, b"{}", Principal("upgrade", "moot"), 0, NO_SEED, replay.live.index + 1)
    upgraded, outcome = present.upgrade(replay.live.id, instance.dump(), before, invocation)
    if upgraded is None:
        raise InvalidRequest(f"cannot migrate the document's old state to the current code: {outcome.error}")
    return upgraded.state()


States = tuple[Any, Any, Any]
"""Three versions of a value: as it would be without the loss, as the upgrade left it, and as it is now."""


def _changes(found: _LossyUpgrade, present: DocumentProgram, states: States, left_out: list[str]) -> Iterator[dict[str, Any]]:
    sources = plan_migration(found.before.declaration, present.declaration).sources
    members = {name.rpartition(".")[2] for name in found.fields if "." in name}
    members |= _current_names(present, members)
    for name, source in sources.items():
        if any(name not in state for state in states) or name.startswith("-"):
            continue
        values = states[0][name], states[1][name], states[2][name]
        if source in found.fields:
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
