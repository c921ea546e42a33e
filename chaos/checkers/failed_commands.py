"""Checks that a failed alarm is listed until it is resolved or withdrawn, and that only a repeat before then runs it, once."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final

import msgspec

from chaos.checkers.violation import Violation
from cluster.ids import DocumentId
from cluster.shard.persistence import failing_documents

if TYPE_CHECKING:
    from chaos.sim.world import World

CHECKER: Final = "failed commands"
SPACE: Final = "fuse"
_ALL: Final = 1_000

Listed = dict[int, tuple[int, int]]
"""The positions of a document's failed alarms, by their numbers."""
COUNTED: Final = -1
"""The number under which the count of a deleted document's failures is listed."""


def find_listed(world: World, key: str) -> Listed | None:
    """Return the failures that a leader would list for a document, or None while its shard has no leader."""
    for node in world.running():
        replica = node.core.replicas.get(world.splits.shard_map.shard_of(SPACE, key))
        if replica is not None and replica.serves:
            cache = replica.cache
            if SPACE not in failing_documents.spaces(cache, _ALL) or key not in failing_documents.keys(cache, SPACE, "", _ALL):
                return {}
            failed = failing_documents.record(cache, DocumentId(SPACE, key))
            if not failed:
                raise Violation(CHECKER, f"{node.name} reports {key}, which has no failed commands")
            listed = {msgspec.json.decode(each.call.arguments)["number"]: each.position for each in failed.kept}
            if failed.dropped is not None:
                listed[COUNTED] = failed.dropped.position
            return listed
    return None


def check_accounted(key: str, view: Mapping[str, list[int]], repeated: Sequence[int]) -> None:
    """Raise Violation unless exactly the repeated alarms have run, once each, and none after it was withdrawn."""
    if view["revived"]:
        raise Violation(CHECKER, f"the alarms {view['revived']} of {key} have run after they were withdrawn")
    if view["rung"] != list(repeated):
        raise Violation(CHECKER, f"the alarms {list(repeated)} of {key} were repeated, but {view['rung']} have run")
