"""Shared empty containers, which save memory in objects that are numerous and whose containers are usually empty.

A field is initialized to one of these, and code must replace it with a new container before adding to it:

    if not self.waiting:
        self.waiting = []
    self.waiting.append(read)

Reading, removing and clearing work as with any other container.

Invariant: the shared containers stay empty. An attempt to add to one raises TypeError.
"""

from __future__ import annotations

from typing import Any, Final, NoReturn


class _NoItems(list[Any]):
    """An empty list that rejects insertions, so that it can be shared."""

    __slots__ = ()

    def _refuse(self, *_: object) -> NoReturn:
        raise TypeError("this empty list is shared: create a new list before adding to it")

    append = extend = insert = __setitem__ = __iadd__ = __imul__ = _refuse


class _NoEntries(dict[Any, Any]):
    """An empty dictionary that rejects insertions, so that it can be shared."""

    __slots__ = ()

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        raise TypeError("this empty dictionary is shared: create a new dictionary before adding to it")

    update = setdefault = __setitem__ = __ior__ = _refuse


NO_ITEMS: Final[list[Any]] = _NoItems()
NO_ENTRIES: Final[dict[Any, Any]] = _NoEntries()
