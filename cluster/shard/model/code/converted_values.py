"""Keeps code from reading values whose meaning an upgrade hook has changed, unless that code continues from the hook.

Documents that have withdrawn code reach the next deployment directly, while the others reach it from the code of the rollback.
Earlier code that is deployed again is reached from later versions.

Invariant: every document that reaches a deployment has had the same conversions, and has had each of them once.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from cluster.documents.declaration.compatibility import Change, hooks_needed
from cluster.documents.declaration.renames import continued_fields
from cluster.documents.deploy.checks.conversions import Conversion, find_conversions
from cluster.documents.deploy.version_check import fields_dropped, handlers_lost, misfit_values, reject, undo_lost
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import Program
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.code.routes import codes_of, route_between

ProgramOf = Callable[[bytes], Program]
"""Looks up code by hash."""


def fields_converted(line: Sequence[bytes], program: ProgramOf) -> list[str]:
    """Return the fields that the upgrades from each of these codes to the next may convert."""
    steps = itertools.pairwise(map(program, line))
    return sorted({each.field for before, after in steps for each in find_conversions(before, after)})


def check_conversions(space: Space, after: Program, program: ProgramOf) -> None:
    """Raise InvalidBundle if documents could not reach new code, or would reach it with the wrong conversions."""
    if not isinstance(after, DocumentProgram):
        return
    codes = codes_of(space.all_deployments)
    end = after.code_hash if space.lists(after.code_hash) else space.code_hash
    changes = list(_restored_source(space, after, program))
    predecessors = space.predecessors(after.code_hash)
    stuck = [code for code in may_be_stuck(space, program) if code not in predecessors]
    for code in [*predecessors, *stuck]:
        changes += find_mismatches(route_between(codes, code, end).back[::-1], after, program)
    if not space.lists(after.code_hash):
        for code in predecessors:
            changes += _confused_fields(route_between(codes, code, end).back[::-1], after, program)
        for code in stuck:
            changes += _still_stuck(space, code, after, program)
    reject(changes, after)


def find_mismatches(line: Sequence[bytes], after: DocumentProgram, program: ProgramOf) -> Iterator[Change]:
    """Compare the conversions that a document has had with those that `after` has for the same versions.

    line: the codes that the document has passed since it left the ancestors of `after`, beginning with the last of those.
    """
    if len(line) < 2:
        return
    last = program(line[-1])
    own = _version(last)
    # The hook of a record runs for a single version, so it can treat these documents differently from the others.
    has_record_hook = any(since == own for since, _ in after.declaration.record_upgrades)
    settled = {each.field for each in find_conversions(last, after) if has_record_hook and "." in each.field}

    for before, passed in itertools.pairwise(map(program, line)):
        had = find_conversions(before, passed)
        expected = {each for each in find_conversions(before, after) if each.since < _version(passed)}
        ignored = settled.union(fields_dropped(before, after))
        yield from [_lacks(each, own) for each in sorted(had - expected) if each.field not in ignored]
        yield from [_skips(each, own) for each in sorted(expected - had) if each.field not in ignored]


def _confused_fields(line: Sequence[bytes], after: DocumentProgram, program: ProgramOf) -> Iterator[Change]:
    """Yield the fields that would get another field's value, because the renames of withdrawn code are not undone.

    line: see `find_mismatches`.
    """
    passed = [each.declaration for each in map(program, line) if isinstance(each, DocumentProgram)]
    if len(passed) < 2:
        return
    new = after.declaration
    own = passed[-1].version
    if own in new.upgrades or any(since == own for since, _ in new.record_upgrades):
        return

    sources = continued_fields(passed[-1], new)
    for before, following in reversed(list(itertools.pairwise(passed))):
        old_names = continued_fields(before, following)
        sources = {name: old_names[source] for name, source in sources.items() if source in old_names}
    for name, source in continued_fields(passed[0], new).items():
        if sources.get(name, source) != source:
            reason = f"documents that have kept version {own} would get {name} from another field"
            yield Change(name, "upgrade", reason, f"write a hook: @on.upgrade(since={own})")


def may_be_stuck(space: Space, program: ProgramOf) -> Iterator[bytes]:
    """Yield the later versions from which some documents may have failed to revert. Those skip to the next deployment."""
    deployments = space.all_deployments
    later = [each.code_hash for each in deployments if each.withdrawn and each.version > deployments[-1].version]
    for code in dict.fromkeys(later):
        blocking = undo_lost if space.cancels_work(code) else handlers_lost
        if _has_misfits(space, code, program) or blocking(program(code), program(space.code_hash)):
            yield code


def _has_misfits(space: Space, code: bytes, program: ProgramOf) -> bool:
    """Whether documents with withdrawn code may hold values that the deployed code cannot store."""
    route = route_between(codes_of(space.all_deployments), code, space.code_hash)
    return bool(misfit_values(program(code), program(space.code_hash), route.renames(program)))


def _still_stuck(space: Space, code: bytes, after: DocumentProgram, program: ProgramOf) -> Iterator[Change]:
    """Yield the fields in which new code cannot store the values that have kept documents from reverting from `code`."""
    withdrawn = program(code)
    assert isinstance(withdrawn, DocumentProgram), "only user documents have versions"
    own = _version(withdrawn)
    if _version(after) < own:
        return  # a node accepts a lower version only for the deployed code in a newer format

    if not _has_misfits(space, code, program):
        return

    # The upgrade would drop a renamed field whose type does not fit, so those renames count too.
    route = route_between([*codes_of(space.all_deployments), after.code_hash], code, after.code_hash)
    renames = route.all_renames(lambda each: after if each == after.code_hash else program(each))
    raise_version = f"write version={own + 1}, and " if _version(after) == own else ""
    for change in hooks_needed(withdrawn.declaration, after.declaration, renames):
        reason = f"documents may have kept version {own}: {change.reason}"
        remedy = f"{raise_version}keep the type of version {own}, or {change.replacement}"
        yield replace(change, reason=reason, replacement=remedy)


def _restored_source(space: Space, after: DocumentProgram, program: ProgramOf) -> Iterator[Change]:
    """Yield the conversions of the deployed version that new code ignores, if that is the source of the version before."""
    newest = program(space.code_hash)
    if not isinstance(newest, DocumentProgram) or not (newest.declaration.upgrades or newest.declaration.record_upgrades):
        return
    own = _version(newest)
    earlier = [each for each in space.all_deployments if not each.withdrawn and each.version < own]
    if not earlier or space.lists(after.code_hash):
        return

    previous = program(earlier[-1].code_hash)
    if not (had := find_conversions(previous, newest)) or find_conversions(newest, after):
        return
    has_same_rules = not previous.changed_by(after) and not after.changed_by(previous)
    if has_same_rules and newest.changed_by(after):
        yield from [_ignores(each, own) for each in sorted(had)]


def _version(program: Program) -> int:
    assert isinstance(program, DocumentProgram), "only user documents have upgrade hooks"
    return program.declaration.version


def _lacks(conversion: Conversion, own: int) -> Change:
    since, field = conversion
    reason = (
        f"documents of version {own} have {field} as the hook for version {since} converted it, but this code has no such hook"
    )
    return Change(field, "upgrade", reason, f"keep that hook, and to undo it, write a hook: @on.upgrade(since={own})")


def _skips(conversion: Conversion, own: int) -> Change:
    since, field = conversion
    reason = f"documents that have kept version {own} would skip the hook for version {since}, which converts {field}"
    return Change(field, "upgrade", reason, f"to convert it in all documents, write a hook: @on.upgrade(since={own})")


def _ignores(conversion: Conversion, own: int) -> Change:
    since, field = conversion
    reason = f"this is the code from before version {own}, whose hook for version {since} has converted {field}"
    return Change(field, "upgrade", reason, f"to convert it back, write a hook: @on.upgrade(since={own})")
