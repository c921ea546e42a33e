"""What the builtins of author code lack in earlier formats."""

from __future__ import annotations

import builtins
from typing import Any, Final

from cluster.documents.stored_formats.rules import OWN_NOT_IMPLEMENTED, PORTABILITY, PORTABLE_CLASSES, PYTHON_LIBRARY

_ADDED: Final = {"hash": PYTHON_LIBRARY, "type": PYTHON_LIBRARY}
_REPLACED: Final = {
    "chr": PORTABILITY,
    "__build_class__": PORTABLE_CLASSES,
    "callable": PORTABLE_CLASSES,
    "NotImplemented": OWN_NOT_IMPLEMENTED,
}
"""The builtins that are Python's own before a format."""


def builtins_in_format(current: dict[str, Any], semantics: int) -> dict[str, Any]:
    """Return the builtins of a format, given the current ones. Format 1 also has other parameter names (format_1.py)."""
    found = {name: value for name, value in current.items() if _ADDED.get(name, 0) <= semantics}
    return found | {name: getattr(builtins, name) for name, format in _REPLACED.items() if semantics < format}
