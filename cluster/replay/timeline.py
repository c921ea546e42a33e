"""Time travel: reconstructs earlier states of a document by replaying its history up to a position.

Invariant: for the same code, viewer and verdicts, a position yields the same view as when it was the latest position.
A state that depends on a command whose outcome or writes differ from the log is never returned.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.execution.repairs import check_order, order_of
from cluster.documents.runtime import REPAIR_CHANNEL, Code, Invocation, Outcome
from cluster.documents.state import Changes
from cluster.documents.state.patches.differences import diff
from cluster.documents.state.patches.patch import same, steps_of
from cluster.documents.verdicts import Verdict
from cluster.errors import InvalidRequest, PermissionDenied, PositionMoved, UnknownDocument
from cluster.ids import Position, Principal
from cluster.replay.file import entry_end, epoch_at, position_of
from cluster.replay.redacted_export import NO_SEED, seen_past
from cluster.replay.roles import AssumedRoles
from cluster.replay.verify import Replay, instance_in, reading
from cluster.shard.model.document import LiveDocument

__all__ = [
    "Cause",
    "Step",
    "at",
    "causes",
    "cut",
    "denials",
    "difference",
    "end",
    "repaired",
    "role_names",
    "seen_by",
    "shown",
    "states",
    "steps",
    "views_of",
]

ABSENT: Final = object()
"""A sentinel for a missing value."""


@dataclass(frozen=True, slots=True)
class Step:
    """One replayed command, with its outcome and the resulting document.

    instance: None if the document does not exist after the command.
    verdicts: those that the command read, by `space.policy/key`. One is None if the other document did not respond in time.
    """

    position: Position
    row: dict[str, Any]
    outcome: Outcome
    instance: DocumentInstance | None
    verdicts: dict[str, Verdict | None] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Cause:
    """A command that changed a value in a document's state.

    before, after: the old and new value in JSON form, or `ABSENT`.
    """

    position: Position
    row: dict[str, Any]
    before: Any
    after: Any


def steps(exported: dict[str, Any]) -> Iterator[Step]:
    """Replay a history one command at a time. All steps share one instance, so use it before advancing the iterator.

    Raises InvalidRequest if the history is unreadable or the state before its first command is unknown, and ReplayDiffers
    at the first command whose outcome differs from the log.
    """
    replay = _begin_replay(exported)
    for step in _run(replay, exported):
        replay.check()
        yield step


def states(exported: dict[str, Any]) -> Iterator[tuple[Position, DocumentInstance | None]]:
    """Yield the document before the first command, if it existed, and after each command. Otherwise like `steps`."""
    replay = _begin_replay(exported)
    for state in _unchecked_states(replay, exported):
        replay.check()
        yield state


def _unchecked_states(replay: Replay, exported: dict[str, Any]) -> Iterator[tuple[Position, DocumentInstance | None]]:
    if "record" in exported:
        yield replay.live.position, instance_in(replay.live)
    for step in _run(replay, exported):
        yield step.position, step.instance


def _until(exported: dict[str, Any], epoch: int, index: int) -> dict[str, Any]:
    """Return the history up to an index of an epoch, where index 0 means the end of the epoch.

    Later commands must not run, because a shard recovery starts a new epoch on the same instance. If they share a log entry
    with the last one, a separate replay runs them, to compare the hash chain. That raises like `steps`.
    """
    history = cut(exported, Position(epoch, index or sys.maxsize))
    rows = exported["commands"]
    with reading():
        through = entry_end(rows, len(history["commands"]))
    if through > len(history["commands"]):
        end(exported | {"commands": rows[:through]})
    return history


def _begin_replay(exported: dict[str, Any]) -> Replay:
    with reading():
        replay = Replay(exported)
        replay.begin()
    return replay


def _run(replay: Replay, exported: dict[str, Any]) -> Iterator[Step]:
    """Yield each step. Only the final state is checked, so a caller that uses an earlier one must call `Replay.check`."""
    with replay.checked(), reading():
        for row in exported["commands"]:
            outcome = replay.step(row)
            yield Step(replay.live.position, row, outcome, instance_in(replay.live), replay.traced.read)


def _existing(exported: dict[str, Any], position: Position, instance: DocumentInstance | None) -> DocumentInstance:
    if instance is None:
        raise UnknownDocument(f"{exported['document']} does not exist at {position}")
    return instance


def at(exported: dict[str, Any], index: int, epoch: int = 0) -> tuple[Position, DocumentInstance]:
    """Return the document at an index of an epoch. For epoch 0, see `epoch_at`. Index 0 means the epoch's end.

    Raises UnknownDocument if the position does not exist or the document did not exist there, or any error from `steps`.
    """
    wanted = epoch or _epoch_at(exported, index)
    if "seen" in exported:
        return _seen_at(exported, index, epoch)
    reached: tuple[Position, DocumentInstance | None] | None = None
    history = _until(exported, wanted, index)
    for position, instance in _unchecked_states(_begin_replay(history), history):
        reached = (position, instance)
    if reached is None or reached[0].epoch != wanted or (index and reached[0].index != index):
        raise _no_position(exported, wanted, index)
    return reached[0], _existing(exported, *reached)


def beginning(exported: dict[str, Any]) -> Position | None:
    """Return the position at which a truncated or erased history begins, or None if it begins with the creation."""
    if "record" not in exported:
        return None
    return _begin_replay(exported).live.position


def _no_position(exported: dict[str, Any], epoch: int, index: int) -> UnknownDocument:
    if erasure := exported.get("erased_at"):
        erased_at = Position(erasure["epoch"], erasure["index"])
        if Position(epoch, index) < erased_at:
            missing = "such position" if index else "state to show"
            return UnknownDocument(f"{exported['document']} has no {missing}: its history was erased at {erased_at}")
    start = beginning(exported)
    begins = "" if start is None else f": it begins at {start}"
    return UnknownDocument(f"{exported['document']} has no position {epoch}.{index} in this history{begins}")


def _epoch_at(exported: dict[str, Any], index: int) -> int:
    epochs = [row["position"]["epoch"] for row in exported["commands"]]
    return epoch_at(exported, index, max(epochs)) if epochs else _begin_replay(exported).live.epoch


def _seen_at(exported: dict[str, Any], index: int, epoch: int) -> tuple[Position, DocumentInstance]:
    """Return the document in a redacted export, which has only one position."""
    live = end(exported)
    if (index and index != live.index) or (epoch and epoch != live.epoch):
        raise UnknownDocument(f"the file contains only one principal's view of {exported['document']} at {live.position}")
    assert isinstance(live.instance, DocumentInstance), "only user documents are exported"
    return live.position, live.instance


def cut(exported: dict[str, Any], position: Position) -> dict[str, Any]:
    """Return the history truncated after a position."""
    rows = [row for row in exported["commands"] if position_of(row) <= position]
    shorter = exported | {"commands": rows, "position": {"epoch": position.epoch, "index": position.index}}
    if len(rows) < len(exported["commands"]):
        # An export has the hash chain only for its final position.
        shorter |= {"whole": False, "chain": ""}
    return shorter


def seen_by(exported: dict[str, Any], who: Principal, roles: AssumedRoles | None = None) -> tuple[dict[str, Any], list[str]]:
    """Return a redacted export of the final view of `who`, and the paths of the values that cannot be restored from it.

    Raises UnknownDocument, PermissionDenied, or any error from `steps`.
    """
    live = end(exported)
    instance = _existing(exported, live.position, instance_in(live))
    time_ms = max((row["time_ms"] for row in exported["commands"]), default=0)
    position = {"epoch": live.epoch, "index": live.index}
    past = seen_past(exported, live.code_hash, position, time_ms, who, shown(instance, who, roles=roles))
    replay = _begin_replay(past)
    return past, replay.left_out


def end(exported: dict[str, Any]) -> LiveDocument:
    """Return the document as a node would hold it at the end of a history. Propagates errors from `steps`."""
    replay = _begin_replay(exported)
    for _ in _run(replay, exported):
        pass
    replay.close()
    return replay.live


def repaired(exported: dict[str, Any], order: bytes, who: Principal) -> tuple[Position, list[dict[str, Any]]]:
    """Dry-run a repair at the end of a history. Returns the position and a JSON Patch of the whole state.

    order: the encoded `RepairOrder`.

    Raises UnknownDocument, PositionMoved, or any error from `check_order`, `check_repair` or `steps`.
    """
    live = end(exported)
    instance = _existing(exported, live.position, instance_in(live))
    assert live.program is not None, "a document has code"

    payload = check_order(order, live.program.settings)
    expect = order_of(payload).expect
    if expect is not None and expect != (live.epoch, live.index):
        raise PositionMoved(
            f"{exported['document']} is at position {live.position}, not at the position that the repair expects",
            current=live.position,
        )

    time_ms = max((row["time_ms"] for row in exported["commands"]), default=0)
    invocation = Invocation(REPAIR_CHANNEL, payload, who, time_ms, NO_SEED, live.index + 1)
    before = instance.state()
    instance.check_repair(invocation)
    instance.repair(invocation)
    return live.position, diff(before, instance.state(), ordered=False)


def shown(
    instance: DocumentInstance, who: Principal | None, arguments: bytes = b"", roles: AssumedRoles | None = None
) -> dict[str, Any]:
    """Return the document's view for `who`, or the whole state including private fields if `who` is None.

    arguments: the view arguments.
    roles: the viewer's verdicts. Whatever depends on another verdict is withheld.

    Raises PermissionDenied if the gate does not admit the principal, or InvalidArguments.
    """
    if who is None:
        return instance.state()

    missed: set[str] = set()
    if roles is not None:
        missed = roles.apply(instance, who)
    if not instance.admits(who):
        unknown = ", ".join(sorted(missed))
        why = f", but it depends on {unknown}, and the history has no verdicts of viewers" if unknown else ""
        raise PermissionDenied(f"the document's gate denied access to {who}{why}")
    view: dict[str, Any] = msgspec.json.decode(instance.view(who, instance.arguments(arguments)))
    return view


def _admits(instance: DocumentInstance, who: Principal, roles: AssumedRoles | None) -> bool:
    if roles is not None:
        roles.apply(instance, who)
    return instance.admits(who)


def role_names(exported: dict[str, Any]) -> list[str]:
    """Return the names under which any code in a history uses other documents' policies."""
    with reading():
        programs = list(map(Replay(exported).program, exported["bundles"]))
    declarations = [each.declaration for each in programs if isinstance(each, DocumentProgram)]
    return sorted({role.name for declaration in declarations for role in declaration.remote_policies})


def views_of(
    exported: dict[str, Any], who: Principal, roles: AssumedRoles | None = None
) -> dict[Position, dict[str, Any] | None]:
    """Return the view of `who` at each position, or None where the gate denies access or the document does not exist.

    Propagates errors from `steps`.
    """
    views: dict[Position, dict[str, Any] | None] = {}
    for position, instance in states(exported):
        if instance is not None and _admits(instance, who, roles):
            views[position] = shown(instance, who)
        else:
            views[position] = None
    return views


def difference(
    exported: dict[str, Any], first: int, last: int, who: Principal | None, epoch: int = 0, roles: AssumedRoles | None = None
) -> tuple[Position, Position, list[dict[str, Any]]]:
    """Return the changes between two indexes as a JSON Patch of the view for `who`. Raises like `at` and `shown`."""
    old: tuple[Position, dict[str, Any]] | None = None
    reached: tuple[Position, DocumentInstance | None] | None = None
    start = Position(epoch or _epoch_at(exported, first), first)
    wanted = epoch or _epoch_at(exported, last)
    history = _until(exported, wanted, last)
    replay = _begin_replay(history)

    for reached in _unchecked_states(replay, history):
        position, instance = reached
        if position == start and instance is not None:
            replay.check()
            old = (position, shown(instance, who, roles=roles))

    if old is None:
        raise _no_position(exported, start.epoch, first)
    if reached is None or (last and reached[0].index != last):
        raise _no_position(exported, wanted, last)
    return old[0], reached[0], diff(old[1], shown(_existing(exported, *reached), who, roles=roles), ordered=False)


def causes(exported: dict[str, Any], pointer: str) -> list[Cause]:
    """Return the commands that changed the value at a JSON pointer into the state, oldest first.

    Raises InvalidRequest if `pointer` is not a JSON pointer, or any error from `steps`.
    """
    if not pointer.startswith("/") or pointer == "/":
        raise InvalidRequest(f"{pointer!r} is not a valid path into the state: write /field, or /field/name/...")
    path = steps_of(pointer)
    found: list[Cause] = []
    begun = next(states(exported))[1] if "record" in exported else None
    before: Any = ABSENT if begun is None else value_at(begun.state(), path)
    for step in steps(exported):
        if not _touches(step, path[0]):
            continue
        after = ABSENT if step.instance is None else value_at(step.instance.state(), path)
        if (before is ABSENT) != (after is ABSENT) or (after is not ABSENT and not same(before, after)):
            found.append(Cause(step.position, step.row, before, after))
        before = after
    return found


def denials(exported: dict[str, Any]) -> Iterator[Step]:
    """Yield the commands that were denied, or did not succeed after they read a verdict. Otherwise like `steps`."""
    for step in steps(exported):
        if step.outcome.code is Code.DENIED or (step.outcome.code is not Code.OK and step.verdicts):
            yield step


def _touches(step: Step, name: str) -> bool:
    """Return whether a command may have changed a field. Creations, deletions and upgrades can change any field."""
    if step.row["kind"] != "send":
        return True
    changes = step.outcome.changes
    return step.outcome.code is Code.OK and isinstance(changes, Changes) and name in changes.fields


def value_at(state: Any, path: Iterable[str]) -> Any:
    """Return the part of a JSON value at this path, or `ABSENT`."""
    for name in path:
        if isinstance(state, dict) and name in state:
            state = state[name]
        elif isinstance(state, list) and name.isdecimal() and int(name) < len(state):
            state = state[int(name)]
        else:
            return ABSENT
    return state
