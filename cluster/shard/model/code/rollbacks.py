"""Predicts what a rollback does to the documents of a space, from its code alone.

Invariant: the prediction covers every listed code whose documents the rollback redirects, whether or not any document has it.
"""

from __future__ import annotations

import functools
import itertools
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.documents.deploy.version_check import audiences_grown, fields_dropped, fields_reset, goes_back, policies_withdrawn
from cluster.documents.runtime import Program, Renames
from cluster.documents.state.conversion import moved_fields
from cluster.errors import InvalidRequest
from cluster.shard.model.code.deployments import Deployment, Space
from cluster.shard.model.code.routes import codes_of, route_between

_STRANDS = (
    "documents that have the withdrawn code cannot revert, and its access rules or handlers differ, so they are suspended "
    "wholly or in part until you deploy a higher version"
)


@dataclass(frozen=True, slots=True)
class RollbackEffects:
    """What a rollback does to documents. A field of a record is written as `Bid.cents`.

    returns: whether documents with the latest code revert. If that needs a hook, they keep it until a later deployment.
    fields_dropped: the fields whose values documents lose, by their names in the code that the documents leave.
    fields_reset: the fields of the earlier code that start again from their defaults, or get the value of another field.
    warnings: a warning for each field that more viewers may see, for each policy that is no longer shared, and if
    documents are suspended.
    """

    returns: bool
    fields_dropped: tuple[str, ...] = ()
    fields_reset: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


def rollback_target(space: Space) -> Deployment:
    """Return the deployment that a rollback returns to. Raises InvalidRequest if there is none."""
    target = space.behind()
    if target is None:
        raise InvalidRequest(f"space {space.name} has no earlier deployment to roll back to")
    return target


def predict_rollback(space: Space, program: Callable[[bytes], Program]) -> RollbackEffects:
    """Return the effects of rolling a space back now. Raises InvalidRequest, and the errors of `program`.

    program: looks up code by hash.
    """
    target = rollback_target(space).code_hash
    codes = codes_of(space.all_deployments)

    @functools.cache
    def renames_of(before: bytes, after: bytes) -> Renames:
        return route_between(codes, before, after).renames(program)

    def reverts(code: bytes) -> bool:
        return goes_back(program(code), program(target), renames_of(code, target))

    returns = reverts(space.code_hash)
    reverting = []
    if returns:
        reverting = [code for code in _withdrawn_codes(space) if reverts(code)]
    upgrades = [*((code, target) for code in reverting), *_skipped_upgrades(space)]

    def not_undone(code: bytes) -> list[tuple[str, str]]:
        undone = moved_fields(renames_of(code, target))
        renames = route_between(codes, code, target).all_renames(program)
        return [each for each in moved_fields(renames) if each not in undone]

    missed = [each for code in reverting for each in not_undone(code)]
    renamed = [old for _, old in missed if old]

    dropped: list[str] = []
    warnings = policies_withdrawn(program(space.code_hash), program(target))
    if not returns and program(space.code_hash).changed_by(program(target)):
        warnings.append(_STRANDS)
    for before, after in upgrades:
        dropped += fields_dropped(program(before), program(after), renames_of(before, after))
        warnings += audiences_grown(program(before), program(after), renames_of(before, after))
    reset = [name for code in reverting for name in fields_reset(program(code), program(target), renames_of(code, target))]
    reset += [new for new, _ in missed]

    return RollbackEffects(returns, _distinct([*dropped, *renamed]), _distinct(reset), _distinct(warnings))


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
