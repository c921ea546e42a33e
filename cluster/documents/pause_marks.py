"""The marks that say below which functions a fiber may pause (fibers.py). They cost nothing per call.

They have their own module because clients import marked code, but do not depend on greenlet.
"""

from __future__ import annotations

from collections.abc import Callable
from types import FrameType
from typing import Any, Final, TypeVar

F = TypeVar("F", bound=Callable[..., Any])

_PAUSES_BELOW: Final[dict[int, bool]] = {}
"""Whether each marked function is pausable, by the ID of its code."""


def pausable(function: F) -> F:
    """Mark a function that touches only one document."""
    _PAUSES_BELOW[id(function.__code__)] = True
    return function


def unpausable(function: F) -> F:
    """Mark a function that leaves state which documents share inconsistent while it runs."""
    _PAUSES_BELOW[id(function.__code__)] = False
    return function


def is_pausable(frame: FrameType | None) -> bool:
    """Return whether the innermost marked function of a stack is pausable."""
    while frame is not None and id(frame.f_code) not in _PAUSES_BELOW:
        if frame.f_code.co_name == "__repr__":  # that of a dataclass guards against cycles with a set that fibers share
            return False
        frame = frame.f_back
    return frame is not None and _PAUSES_BELOW[id(frame.f_code)]
