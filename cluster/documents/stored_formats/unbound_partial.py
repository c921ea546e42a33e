"""The `functools.partial` of formats 1 to 8 on Python 3.14, which later formats extend."""

from __future__ import annotations

import functools
from typing import Any


class UnboundPartial(functools.partial[Any]):
    """A `functools.partial` that behaves as before Python 3.14: as a class attribute, it does not bind `self`."""

    __module__ = "functools"
    __slots__ = ()

    def __get__(self, instance: object, owner: type | None = None) -> UnboundPartial:
        return self


UnboundPartial.__name__ = UnboundPartial.__qualname__ = "partial"
