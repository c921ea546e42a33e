"""The unbound `date.replace` of formats 1 to 3. Its errors, name and type are Python's own, as replay requires."""

from __future__ import annotations

from datetime import date, datetime
from types import MethodDescriptorType
from typing import Any, Final


class _Replace:
    __slots__ = ()
    __name__ = "replace"
    __class__ = MethodDescriptorType  # type: ignore[assignment]

    def __call__(self, /, *given: Any, **named: Any) -> Any:
        if given and isinstance(given[0], datetime):  # Python 3.11's own version would read uninitialized memory
            return given[0].replace(*given[1:], **named)
        return date.replace(*given, **named)


_Replace.__name__ = "method_descriptor"
UNBOUND_REPLACE: Final = _Replace()
