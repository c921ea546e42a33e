"""Carries an earlier state of a document over to its current code, through the hooks that have converted its values since."""

from __future__ import annotations

import itertools
from collections.abc import Callable

from cluster.documents.declaration.compatibility import field_source
from cluster.documents.execution.copied_state import disarm
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.execution.upgrades import carry_over
from cluster.documents.runtime import Concessions, Invocation
from cluster.errors import InvalidRequest
from cluster.ids import DocumentId
from cluster.shard.model.code.converted_values import fields_converted, find_mismatches
from cluster.shard.model.code.routes import Route
from cluster.tools.admin.versions import Versions


async def convert_state(
    versions: Versions, document: DocumentId, state: bytes, before: DocumentProgram, after: DocumentProgram, run: Invocation
) -> tuple[bytes, list[str]]:
    """Return a state of the code `before` as one of `after`, and the fields for which it has no value. Raises ClusterError.

    run: the invocation that the hooks receive. Of the work that they begin, only alarms are part of the result.
    """
    await versions.fetch([before.code_hash, after.code_hash])

    def program(code: bytes) -> DocumentProgram:
        found = {before.code_hash: before, after.code_hash: after}.get(code) or versions.program(code)
        assert isinstance(found, DocumentProgram), "the system document is never restored"
        return found

    stops = _stops(versions.route(before.code_hash, after.code_hash), program)
    if not stops:
        return carry_over(after, document, state, before, versions.renames(before.code_hash, after.code_hash))

    held = set(before.declaration.fields)
    for old, new in itertools.pairwise([before, *map(program, stops)]):
        renames = versions.renames(old.code_hash, new.code_hash)
        upgraded, outcome = new.upgrade(document, state, old, run, renames, Concessions(narrows=True))
        if upgraded is None:
            raise InvalidRequest(f"cannot upgrade the state to the current code of {document}: {outcome.error}")
        state = disarm(upgraded.dump(), keep_alarms=True)
        held = {
            name for name in new.declaration.fields if field_source(old.declaration, new.declaration, name, renames) in held
        }
    return state, [name for name in after.declaration.fields if name not in held and not name.startswith("-")]


def _stops(route: Route, program: Callable[[bytes], DocumentProgram]) -> tuple[bytes, ...]:
    """Return the codes to which a state must be upgraded in turn, or none if no hook on its route converts values."""
    line = route.back[::-1]
    if had := fields_converted(line, program):
        if len(route.forward) == 1 or any(find_mismatches(line, program(route.forward[1]), program)):
            raise InvalidRequest(
                f"a hook has converted {', '.join(had)} in that state, but the document's code does not continue from that hook"
            )
        return route.forward[1:]
    if not fields_converted(route.forward, program):
        return ()
    return route.forward if len(line) > 1 else route.forward[1:]
