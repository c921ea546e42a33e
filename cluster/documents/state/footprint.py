"""Estimates the memory that values take in addition to their serialized size.

A table row of 20 bytes takes 400 in memory, and one emoji makes Python store a whole string with four bytes per character. The
serialized size of a state is known exactly, so only this overhead is estimated, from a sample of each large container.

The result depends on the Python version, so it must never affect the outcome of a command.
"""

from __future__ import annotations

import enum
import gc
from collections import deque
from collections.abc import Collection
from itertools import islice, repeat
from sys import getsizeof
from typing import Any, Final

from cluster.documents.state.journal import Lifetime
from cluster.documents.state.node import Node
from cluster.documents.state.types import StateType
from cluster.documents.state.values.index import Indexes
from cluster.documents.state.values.lists import List
from cluster.documents.state.values.record import Record
from cluster.documents.state.values.text import Text

SAMPLES: Final = 32
"""The number of elements that are measured in a container. Nested containers share this number."""
SAMPLES_MIN: Final = 2
INDEXED_ROW_BYTES: Final = 150
"""One row's share of one index. Indexes count before they are built, because any read may build them."""
FIELDS_BYTES: Final = 64
FIELD_BYTES: Final = 20
"""An instance's `__dict__`, and each field in it. `getsizeof` would depend on how many instances the process has created."""
_SHARED: Final = (type(None), bool, type, enum.Enum, StateType, Lifetime, Indexes)
"""Objects that do not belong to the value that refers to them."""


def overhead(value: Any, samples: int = SAMPLES) -> int:
    """Return the approximate memory of a state value or a JSON value, excluding the length of its strings and bytes."""
    kind = type(value)
    if kind is str and not value.isascii():  # once it has been serialized, it also keeps its UTF-8 form
        encoded = value.encode(errors="replace")
        return getsizeof(encoded.decode()) + len(encoded) - len(value)
    if kind is str or kind is bytes:
        return getsizeof(value) - len(value)
    if kind is int or kind is float:
        return getsizeof(value)
    if kind is List:
        return getsizeof(value) + overhead(value._items, samples)
    if kind is list or kind is tuple or kind is deque:
        return getsizeof(value) + _estimate_overhead(value, samples)
    if isinstance(value, _SHARED):
        return 0
    if kind is dict:
        return getsizeof(value) + _estimate_overhead(value, samples) + _estimate_overhead(value.values(), samples)

    if isinstance(value, Record) or (not isinstance(value, Node) and hasattr(value, "__dict__")):
        parts = list(value.__dict__.values())  # the field names are shared
        own = FIELDS_BYTES + FIELD_BYTES * len(parts)
    elif isinstance(value, Node):
        parts = [part for part in gc.get_referents(value) if part is not value._parent and part is not value._slot]
        indexes = value._indexes
        own = 0 if indexes is None else INDEXED_ROW_BYTES * len(indexes.fields) * len(value._moot_parts())
        if isinstance(value, Text):  # it keeps a joined copy of its chunks
            own += value._length
    else:
        parts = gc.get_referents(value)
        own = 0

    return getsizeof(value) + own + sum([overhead(part, samples) for part in parts])


def _estimate_overhead(values: Collection[Any], samples: int) -> int:
    """Return the overhead of all values, extrapolated from evenly spaced ones."""
    if not values:
        return 0
    chosen = list(islice(values, 0, None, len(values) // samples | 1))  # an odd stride samples alternating values evenly
    left = max(SAMPLES_MIN, samples // len(chosen))
    return sum(map(overhead, chosen, repeat(left))) * len(values) // len(chosen)
