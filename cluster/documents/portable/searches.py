"""The error of a search for an item that a sequence does not have.

Before Python 3.14 its text has the `repr` of the item. That calls the author's `__repr__`, and a handler that catches the error
pays for a long text, so the wording decides the steps of a command.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeVar

T = TypeVar("T")

_CONTAINERS: Final = {
    "list.index(x): x not in list": "list",
    "range.index(x): x not in range": "range",
    "deque.index(x): x not in deque": "deque",
    "deque.remove(x): x not in deque": "deque",
}
"""By the texts of Python 3.14."""


def search(find: Callable[..., T], item: Any, /, *bounds: Any) -> T:
    """Call a method such as `items.index`, and word its error as Python 3.13 does."""
    try:
        return find(item, *bounds)
    except ValueError as error:
        text = error.args[0] if error.args else None
        if text.__class__ is not str or text not in _CONTAINERS:
            raise
    raise ValueError(f"{item!r} is not in {_CONTAINERS[text]}")
