"""Pagination for windowed tables: computes the window arguments for the next or previous page."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

NAMED: Final = 8
"""The number of row IDs in a cursor. The page keeps its place as long as one of these rows still exists."""


def page_before(window: Mapping[str, Any], count: int | None = None) -> dict[str, Any] | None:
    """Return the arguments that move a table's window to the previous page of rows: `watch.show({"lines":
    page_before(watch.view["lines"])})`.

    count: the number of rows, or None for the window's default size.

    Returns None if there are no older rows.
    """
    names = list(window["rows"])
    if not _older(window):
        return None
    return {"before": names[:NAMED]} | ({} if count is None else {"latest": count})


def page_after(window: Mapping[str, Any], count: int | None = None) -> dict[str, Any] | None:
    """Return the arguments that move a table's window to the next page of rows. Use it like `page_before`. Returns None if
    there are no newer rows.
    """
    names = list(window["rows"])
    if window["total"] == _older(window) + len(names):
        return None
    return {"after": names[: -NAMED - 1 : -1]} | ({} if count is None else {"first": count})


def _older(window: Mapping[str, Any]) -> int:
    """Return the number of rows before the window. A window without `older` shows the newest rows."""
    older: int = window.get("older", window["total"] - len(window["rows"]))
    return older
