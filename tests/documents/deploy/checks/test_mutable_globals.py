"""Tests that a class cannot hold a mutable object in its defaults, class variables or special methods."""

from __future__ import annotations

import pytest

from cluster.documents.runtime import Code
from cluster.errors import InvalidBundle
from tests.documents.conftest import Stage, handler_source, loaded

IMPORTS = """
import dataclasses, functools
from collections import Counter, defaultdict, deque, namedtuple
from typing import ClassVar, NamedTuple
from msgspec import Struct
class Box:
    def __init__(self): self.items = [1]
    def reset(self): self.items = []
class Row(Record):
    items: list[int] = [1]
class Bag(Struct):
    items: list[int]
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


VARIABLE = "class Holder(Record):\n    held: 'ClassVar[object]' = {}"
FACTORY = "@dataclasses.dataclass\nclass Holder:\n    held: object = dataclasses.field(default_factory={})"
HARMLESS = (
    *((holder.format("Box()"), "x.items") for holder in HOLDERS),
    *((holder.format("[1]"), "x") for holder in (VARIABLE, HOLDERS[0], HOLDERS[1], HOLDERS[3])),
    *((VARIABLE.format(value), "x.items") for value in ("Row()", "Bag([1])")),
    *((VARIABLE.format(value), "x") for value in ("Counter([1])", "deque([1])", "OrderedSet([1])", "{1}", "{1: []}")),
    *((FACTORY.format(factory), "x") for factory in ("[1].copy", "functools.partial(list, [1])", "lambda: [1]")),
    (VARIABLE.format("defaultdict(list, a=[1])"), "x['a']"),
    (VARIABLE.format("{'a': Row()}"), "x['a'].items"),
    ("class Holder(Record):\n    held: Row = Row()", "x.items"),
)


@pytest.mark.parametrize(("holder", "items"), HARMLESS)
def test_a_value_that_older_formats_accept_is_readable_and_keeps_no_change(holder: str, items: str) -> None:
    body = f"""
    x = Holder(){"()" if "__call__" in holder else ".held"}
    assert list({items}) == [1]
    try: {items}.clear()
    except TypeError: pass
    try: {items} = []
    except TypeError: pass
    """
    source = handler_source(body, IMPORTS + holder)
    loaded(source, format=3)
    stage = Stage(source)
    stage.create()
    first, second = stage.run("go"), stage.run("go")
    assert (first.code, second.code) == (Code.OK, Code.OK), first.error + second.error


def test_a_copied_variable_may_share_only_constants() -> None:
    for value in ("deque([iter(())])", "Counter([Box()])", "defaultdict([1].pop)"):
        with pytest.raises(InvalidBundle, match="module-mutable: Holder"):
            loaded(handler_source("pass", IMPORTS + VARIABLE.format(value)))


def test_a_document_reads_its_class_variables() -> None:
    source = handler_source("assert self.TILES['a'] == 2 and Stage.TILES is self.TILES and self.START.items == [1]", IMPORTS)
    stage = Stage(f"{source}    TILES: ClassVar[Counter[str]] = Counter('aab')\n    START: ClassVar[Row] = Row()\n")
    stage.create()
    assert stage.run("go").code is Code.OK
