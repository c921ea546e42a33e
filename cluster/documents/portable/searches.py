"""A version-independent error message for a failed search in a sequence.

Before Python 3.14, the message contains the `repr` of the item. That calls the author's `__repr__`, and a handler that catches
the error is charged for a long message, so the wording affects a command's step count.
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
"""Maps each message of Python 3.14 to the container's name."""


def search(find: Callable[..., T], item: Any, /, *bounds: Any) -> T:
    """Call a method such as `items.index`, and raise its error with the wording of Python 3.13."""
    try:
        return find(item, *bounds)
    except ValueError as error:
        text = error.args[0] if error.args else None
        if text.__class__ is not str or text not in _CONTAINERS:
            raise
    raise ValueError(f"{item!r} is not in {_CONTAINERS[text]}")
