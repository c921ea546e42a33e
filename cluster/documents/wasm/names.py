"""Names in a manifest. Its classes are made in Python, but its author may write another language, and say `pass` or `from`."""

from __future__ import annotations

import keyword
import unicodedata
from inspect import Parameter
from typing import Any, Final

WORDS: Final = frozenset(word for word in keyword.kwlist if word.islower())
"""Those that Python has for itself, and that fields, functions and arguments may be called all the same."""


def check_name(name: str) -> None:
    """Raise ValueError unless source in Python can have this name."""
    is_itself = unicodedata.normalize("NFKC", name) == name  # Python reads some letters as others
    if not name.isidentifier() or not is_itself or name.startswith("_"):
        raise ValueError(f"{name!r} is no name: begin with a letter, and use letters, digits and _")
    if keyword.iskeyword(name):
        raise ValueError(f"{name!r} is no name here, because Python has this word for itself: choose another one")


def check_member(name: str, semantics: int) -> None:
    """The same for names that Python can also give as texts. semantics: the format of the bundle."""
    if name not in WORDS or semantics < 3:
        check_name(name)


class Argument(Parameter):
    """A parameter of a signature, which may be called like one of WORDS."""

    __slots__ = ("_called",)

    def __init__(self, name: str, kind: Any, **options: Any) -> None:
        super().__init__("argument", kind, **options)
        self._called = name

    @property
    def name(self) -> str:
        """As the manifest has it."""
        return self._called
