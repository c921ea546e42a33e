"""A helper that computes the patch of a state root without any visibility rules."""

from __future__ import annotations

from collections.abc import Iterable

from cluster.documents.state import Changes, StateRoot
from cluster.documents.state.patches.patch import Patch, encode
from cluster.documents.views.interval import Interval


def operations(root: StateRoot, changes: list[Changes], visible: Iterable[str]) -> Patch:
    """The patch for a viewer who has seen the `visible` fields all the time. changes: those that led to the present state."""
    interval = Interval(root, changes)
    patch: Patch = []
    for name in filter(root.is_set, visible):
        traced = interval.trace(name).patch((name,), root.type_of(name), root.raw(name), edits=True)
        assert encode(interval.patch(name, edits=True)) == encode(traced), "the fast path for assignments differs"
        patch += traced
    return patch
