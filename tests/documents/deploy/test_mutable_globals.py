"""Tests that a class cannot hold a mutable object in its defaults, class variables or special methods."""

from __future__ import annotations

import pytest

from cluster.errors import InvalidBundle
from tests.documents.conftest import handler_source, loaded

IMPORTS = """
import dataclasses
from collections import Counter, namedtuple
from typing import ClassVar, NamedTuple
from msgspec import Struct
"""
HOLDERS = (
    "class Holder(Record):\n    held: ClassVar[object] = {}",
    "class Holder(NamedTuple):\n    held: object = {}",
    "class Holder(Struct):\n    other: list[int] = []\n    held: object = {}",
    "Holder = namedtuple('Holder', 'held', defaults=[{}])",
    "@dataclasses.dataclass(slots=True)\nclass Holder:\n    held: object = dataclasses.field(default={})",
    "@dataclasses.dataclass\nclass Holder:\n    held: object = dataclasses.field(default_factory=lambda held={}: held)",
    "class Holder:\n    def __call__(self, held={}): return held",
)


@pytest.mark.parametrize("holder", HOLDERS)
def test_a_class_may_hold_only_constants(holder: str) -> None:
    loaded(handler_source("pass", IMPORTS + holder.format("(1, 2)")))
    mutable = handler_source("pass", IMPORTS + holder.format("iter((1, 2))"))
    loaded(mutable, format=3)
    with pytest.raises(InvalidBundle, match="module-mutable: Holder"):
        loaded(mutable)


def test_ordinary_factories_are_constants() -> None:
    factories = ("list", "dict", "set", "str", "int", "Counter", "OrderedSet", "lambda: [0]")
    fields = "".join(f"    f{at}: object = dataclasses.field(default_factory={each})\n" for at, each in enumerate(factories))
    loaded(handler_source("pass", f"{IMPORTS}@dataclasses.dataclass\nclass Holder:\n{fields}"))
