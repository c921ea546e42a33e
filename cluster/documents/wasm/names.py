"""Validates the names in a manifest. They become Python names, but other languages allow keywords such as `pass` or `from`."""

from __future__ import annotations

import keyword
import unicodedata
from inspect import Parameter
from typing import Any, Final

WORDS: Final = frozenset(word for word in keyword.kwlist if word.islower())
"""The Python keywords that are nevertheless allowed as names of fields, functions and arguments."""


def check_name(name: str) -> None:
    """Raise ValueError unless `name` is a public Python identifier."""
    is_itself = unicodedata.normalize("NFKC", name) == name  # Python normalizes identifiers to NFKC
    if not name.isidentifier() or not is_itself or name.startswith("_"):
        raise ValueError(f"{name!r} is not a valid name: start with a letter, and use letters, digits and _")
    if keyword.iskeyword(name):
        raise ValueError(f"{name!r} is a Python keyword: choose another name")


def check_member(name: str) -> None:
    """Like `check_name`, but allows keywords, because members can be accessed by string."""
    if name not in WORDS:
        check_name(name)


class Argument(Parameter):
    """An `inspect.Parameter` whose name may be a Python keyword."""

    __slots__ = ("_called",)

    def __init__(self, name: str, kind: Any, **options: Any) -> None:
        super().__init__("argument", kind, **options)
        self._called = name

    @property
    def name(self) -> str:
        """The name as written in the manifest."""
        return self._called
