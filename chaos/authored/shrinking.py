"""Delta debugging (Zeller and Hildebrandt, 2002): finds the few items of a list that a failure needs."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

Item = TypeVar("Item")


def shrink_list(items: Sequence[Item], fails: Callable[[Sequence[Item]], bool]) -> None:
    """Try to leave out parts of a list, from all of it down to single items. The last list that `fails` is the shortest."""
    if items and fails(()):
        return
    parts = 2
    while len(items) >= 2:
        length = max(1, len(items) // parts)
        for start in range(0, len(items), length):
            kept = [*items[:start], *items[start + length :]]
            if fails(kept):
                items = kept
                parts = max(parts - 1, 2)
                break
        else:
            if length == 1:
                return
            parts = min(len(items), parts * 2)
