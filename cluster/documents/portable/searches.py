"""A version-independent error message for a failed search in a sequence.

Before Python 3.14, the message contains the `repr` of the item. That calls the author's `__repr__`, and a handler that catches
the error is charged for a long message, so the wording affects a command's step count. That `repr` is not metered, so from
bundle format 4 on, the message quotes only items that contain no other values.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable
from itertools import islice
from operator import index, indexOf
from types import BuiltinMethodType
from typing import Any, Final

from cluster.documents.meter import METER
from cluster.documents.stored_formats.rules import OBJECTS_IN_ERRORS

_QUOTED: Final = frozenset({str, bytes, int, float, bool, type(None), type})
_CONTAINERS: Final = {
    "list.index(x): x not in list": "list",
    "range.index(x): x not in range": "range",
    "deque.index(x): x not in deque": "deque",
    "deque.remove(x): x not in deque": "deque",
}
"""Maps each message of Python 3.14 to the container's name."""


def search(find: Callable[..., Any], item: Any, /, *bounds: Any) -> Any:
    """Call a method such as `items.index`, and raise its error with the wording of Python 3.13."""
    if type(item) not in _QUOTED and METER.semantics >= OBJECTS_IN_ERRORS and isinstance(find, BuiltinMethodType):
        items = find.__self__
        if find.__name__ == "index" and isinstance(items, list | deque):
            return _index(items, item, *bounds)
        if find.__name__ == "remove" and isinstance(items, deque) and not bounds:
            del items[indexOf(items, item)]
            return None
    try:
        return find(item, *bounds)
    except ValueError as error:
        text = error.args[0] if error.args else None
        if text.__class__ is not str or text not in _CONTAINERS:
            raise
    raise ValueError(f"{item!r} is not in {_CONTAINERS[text]}")


def _index(items: list[Any] | deque[Any], item: Any, start: int = 0, stop: int = sys.maxsize) -> int:
    start, stop, _ = slice(index(start), index(stop)).indices(len(items))
    return start + indexOf(islice(items, start, stop), item)
