"""A helper that computes the patch of a state root without any visibility rules."""

from __future__ import annotations

from collections.abc import Iterable

from cluster.documents.state import Changes, StateRoot
from cluster.documents.state.patch import Patch
from cluster.documents.views.interval import Interval


def operations(root: StateRoot, changes: list[Changes], visible: Iterable[str]) -> Patch:
    """The patch for a viewer who has seen the `visible` fields all the time. changes: those that led to the present state."""
    interval = Interval(root, changes)
    return [operation for name in filter(root.is_set, visible) for operation in interval.patch(name, edits=True)]
