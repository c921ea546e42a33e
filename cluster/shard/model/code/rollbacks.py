"""Predicts what a rollback does to the documents of a space.

Invariant: the prediction covers every listed code whose documents the rollback redirects, whether or not any document has it.
No document reverts to code from before a hook that may have converted its values.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Set
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.documents.deploy.version_check import (
    audiences_grown,
    fields_dropped,
    fields_reset,
    goes_back,
    handlers_changed,
    handlers_lost,
    misfit_values,
    policies_withdrawn,
    undo_lost,
)
from cluster.documents.runtime import Renames
from cluster.documents.state.conversion import moved_fields
from cluster.errors import InvalidRequest
from cluster.shard.model.code.converted_values import ProgramOf, fields_converted
from cluster.shard.model.code.deployments import Deployment, Space
from cluster.shard.model.code.routes import codes_of, route_between

_STRANDS = (
    "documents that have the withdrawn code cannot revert, and its access rules or handlers differ, so they are suspended "
    "wholly or in part until you deploy a higher version"
)
_CONVERTED = (
    "an upgrade hook may have converted {}, so documents that have the withdrawn code keep it; the next version must keep "
    "that hook"
)
_STUCK = "documents that {} cannot revert, and are suspended until you deploy a version that has it"
_TOO_WIDE = "documents that hold {} cannot revert, and may be suspended until you deploy a version that allows it"
_MISFITS = "pending calls of {} fail if the earlier code rejects their arguments"
_RETYPED = "flows suspended at {} keep their arguments, whose types are different in the earlier code"


@dataclass(frozen=True, slots=True)
class RollbackEffects:
    """What a rollback does to documents. A field of a record is written as `Bid.cents`.

    returns: whether documents with the latest code revert. If that needs a hook, or if a hook has converted their values, they
    keep it until a later deployment.
    fields_dropped: the fields whose values documents lose, by their names in the code that the documents leave.
    fields_reset: the fields of the earlier code that start again from their defaults, or get the value of another field.
    wider_access: a description of each field that more viewers may see.
    breakages: a description of each policy that is no longer shared, and of each reason why documents keep the withdrawn code.
    work_cancelled: the handlers and awaits that the earlier code lacks, and whose pending alarms, asks and flows are cancelled.
    """

    returns: bool
    fields_dropped: tuple[str, ...] = ()
    fields_reset: tuple[str, ...] = ()
    wider_access: tuple[str, ...] = ()
    breakages: tuple[str, ...] = ()
    work_cancelled: tuple[str, ...] = ()

    @property
    def warnings(self) -> tuple[str, ...]:
        """The descriptions of wider access and of breakages."""
        return (*self.wider_access, *self.breakages)

    def command(self, space: Space) -> dict[str, object]:
        """Return the message to the system document that has these effects."""
        message: dict[str, object] = {"space": space.name, "returns": self.returns, "expected": space.deployments}
        if self.work_cancelled:
            message["cancels"] = True
        return message


def rollback_target(space: Space) -> Deployment:
    """Return the deployment that a rollback returns to. Raises InvalidRequest if there is none."""
    target = space.behind()
    if target is None:
        raise InvalidRequest(f"space {space.name} has no earlier deployment to roll back to")
    return target


class Rollback:
    """The rollback of a space that would happen now. Raises InvalidRequest, and the errors of `program`.

    is_eased: whether the cluster can cancel pending work, and can revert the documents that hold no value of a wider type.
    """

    def __init__(self, space: Space, program: ProgramOf, *, is_eased: bool = True) -> None:
        self._space = space
        self._program = program
        self._is_eased = is_eased
        self._target = rollback_target(space).code_hash
        self._codes = codes_of(space.all_deployments)

        # Documents of all withdrawn codes revert or none, because the timeline has one flag for them.
        withdrawn = _withdrawn_codes(space)
        lines = [route_between(self._codes, code, self._target).back[::-1] for code in withdrawn]
        self._converted = _distinct(name for line in lines for name in fields_converted(line, program))
        self._returns = not self._converted and self._fits(space.code_hash)
        redirected = withdrawn if self._returns else []
        self._reverting = [code for code in redirected if self._fits(code)]

        target = program(self._target)
        self._lost = frozenset[str]().union(*(handlers_lost(program(code), target) for code in self._reverting))
        self._changed = frozenset[str]().union(*(handlers_changed(program(code), target) for code in self._reverting))

    @property
    def handlers_at_risk(self) -> frozenset[str]:
        """The names that the earlier code lacks or has changed. Search the documents for them before calling `effects`."""
        return self._lost | self._changed

    def effects(self, pending: Set[str] = frozenset(), *, keeps_pending: bool = False) -> RollbackEffects:
        """Return the effects of the rollback.

        pending: the `handlers_at_risk` that the pending work of some document needs.
        keeps_pending: whether such documents keep the withdrawn code, instead of losing that work.
        """
        program = self._program
        target = program(self._target)
        dropped: list[str] = []
        widened: list[str] = []
        for before, after in [*((code, self._target) for code in self._reverting), *_skipped_upgrades(self._space)]:
            renames = self._renames(before, after)
            dropped += fields_dropped(program(before), program(after), renames, narrows=after == self._target)
            widened += audiences_grown(program(before), program(after), renames)

        reset = [name for code in self._reverting for name in fields_reset(program(code), target, self._renames_back(code))]
        missed = [each for code in self._reverting for each in self._not_undone(code)]
        dropped += [old for _, old in missed if old]
        reset += [new for new, _ in missed]

        broken = [*policies_withdrawn(program(self._space.code_hash), target), *self._obstacles()]
        lost = tuple(sorted(self._lost & pending))
        cancelled = lost if self._is_eased and not keeps_pending else ()
        if lost and not cancelled:
            broken.append(_STUCK.format(f"wait for {' or '.join(lost)}"))
        holding = {name for code in self._reverting for name in undo_lost(program(code), target) if name in cancelled}
        if holding:
            broken.append(_STUCK.format(f"hold an answer to undo at {' or '.join(sorted(holding))}"))
        broken += [
            (_RETYPED if "." in name else _MISFITS).format(name) for name in sorted((self._changed - self._lost) & pending)
        ]
        return RollbackEffects(self._returns, *map(_distinct, (dropped, reset, widened, broken, cancelled)))

    def _obstacles(self) -> Iterator[str]:
        """Describe what in their state keeps documents from reverting."""
        target = self._program(self._target)
        if self._converted:
            yield _CONVERTED.format(", ".join(self._converted))
        if not self._returns and self._program(self._space.code_hash).changed_by(target):
            yield _STRANDS
        for code in self._reverting:
            if values := misfit_values(self._program(code), target, self._renames_back(code)):
                yield _TOO_WIDE.format(" or ".join(_distinct(values)))

    def _fits(self, code: bytes) -> bool:
        return goes_back(self._program(code), self._program(self._target), self._renames_back(code), narrows=self._is_eased)

    def _renames(self, before: bytes, after: bytes) -> Renames:
        return route_between(self._codes, before, after).renames(self._program, narrows=self._is_eased)

    def _renames_back(self, code: bytes) -> Renames:
        return self._renames(code, self._target)

    def _not_undone(self, code: bytes) -> list[tuple[str, str]]:
        """Return the renames that a document with this code cannot undo, as `moved_fields` does."""
        undone = moved_fields(self._renames_back(code))
        renames = route_between(self._codes, code, self._target).all_renames(self._program)
        return [each for each in moved_fields(renames) if each not in undone]


def _withdrawn_codes(space: Space) -> list[bytes]:
    """Return the codes that documents leave because of the rollback, newest first, including those of earlier rollbacks."""
    after = space.rolled_back("", 0, returns=True)
    codes = dict.fromkeys(each.code_hash for each in reversed(space.all_deployments))
    leaving = [code for code in codes if after.has_withdrawn(code) and after.next_code("", code) == after.code_hash]
    return [code for code in leaving if not space.has_withdrawn(code) or space.next_code("", code) != after.code_hash]


def _skipped_upgrades(space: Space) -> Iterator[tuple[bytes, bytes]]:
    """Return the upgrades of the documents that were outside the plan of the code to which all documents now return."""
    after = space.rolled_back("", 0, returns=True)
    before_rollback = replace(after, timeline=after.timeline[:-1])
    return itertools.pairwise(reversed(before_rollback.served_codes))


def _distinct(names: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(names))
