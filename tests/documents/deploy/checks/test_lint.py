"""Tests for the deployment linter, which reports all findings together, each with a code, location, reason and replacement."""

from __future__ import annotations

import re
import sys
import textwrap
from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.deploy import bundle
from cluster.documents.deploy.checks.lint_rules import FRAMEWORK_PRIVATE
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import InvalidBundle
from cluster.ids import DocumentId
from tests.documents.conftest import loaded

IMPORTS = "from cluster import Command, Document, Principal, Record, Refused, Table, Text, anyone, field, on, read\n"


def findings(source: str) -> list[tuple[int, str]]:
    """(line, code) of every finding of a module."""
    with pytest.raises(InvalidBundle) as refused:
        loaded(source)
    found = []
    for line in str(refused.value).splitlines():
        path, number, code, _ = line.split(":", 3)
        assert path == "document.py"
        found.append((int(number), code.strip()))
    return found


def in_handler(body: str) -> str:
    source = f"{IMPORTS}\nclass Stage(Document):\n    gate = anyone\n    n: int = 0\n    @on.message\n"
    return source + "    def go(self, ctx: Command) -> None:\n" + textwrap.indent(body, "        ")


def with_top(top: str) -> str:
    return f"{IMPORTS}{top}\nclass Stage(Document):\n    gate = anyone\n"


def codes_of_handler(body: str) -> set[str]:
    return {code for _, code in findings(in_handler(body))}


HANDLERS = {
    "type(self, (), {})": "reflection",
    "kind = type": "reflection",
    "'{0.sender}'.format(ctx)": "reflection",
    "'{0[0]}'.format(['x'])": "reflection",
    "self.__class__ = None": "special-name",
    "self.go.__name__ = 'x'": "special-name",
    "from datetime import datetime\ndatetime.fromtimestamp(0)": "platform",
    "yield 1": "generator",
    "yield from []": "generator",
    "def f():\n    try:\n        yield 1\n    finally:\n        self.n = 1": "generator",
    "open('x')": "input-output",
    "input()": "input-output",
    "eval('1')": "reflection",
    "exec('1')": "reflection",
    "compile('1', '', 'eval')": "reflection",
    "__import__('os')": "special-name",
    "globals()": "reflection",
    "locals()": "reflection",
    "vars()": "reflection",
    "dir(self)": "reflection",
    "getattr(self, 'n')": "reflection",
    "setattr(self, 'n', 1)": "reflection",
    "id(self)": "identity",
    "hash('x')": "hash",
    "memoryview(b'x')": "reflection",
    "bytearray(10**12)": "reflection",
    "complex(1)": "reflection",
    "slice(1)": "reflection",
    "exit()": "reflection",
    "raise KeyboardInterrupt": "builtin",
    "raise MemoryError": "builtin",
    "breakpoint()": "reflection",
    "self.go.__globals__": "special-name",
    "().__class__.__base__.__subclasses__()": "special-name",
    "ctx.__init__.__globals__['__builtins__']": "special-name",
    "(lambda: 0).__code__": "special-name",
    "__builtins__": "special-name",
    "__name__": "special-name",
    "(x for x in []).gi_frame.f_back": "special-name",
    "self.go.func_globals": "special-name",
    "try:\n    [][1]\nexcept Exception as e:\n    e.__traceback__.tb_frame": "special-name",
    "try:\n    [][1]\nexcept Exception as e:\n    e.tb_frame": "special-name",
    "self._moot_root": "private-name",
    "ctx._seed": "private-name",
    "ctx.random._stream": "private-name",
    "'{0.x}'.format_map({})": "platform",
    "match self:\n    case object(__class__=c):\n        pass": "special-name",
    "match ctx:\n    case Command(_seed=s):\n        pass": "private-name",
    "match ValueError():\n    case ValueError(args=a):\n        pass": "pattern",
    "match 'x':\n    case str(join=j):\n        pass": "pattern",
    "match ctx.now:\n    case object(now=clock):\n        pass": "pattern",
    "(n for n in [])._generator": "private-name",
    "{1}._items": "private-name",
    "from decimal import Decimal as int": "shadowing",
    "from os import path": "input-output",
    "import os": "input-output",
    "import time": "ambient-time",
    "import random": "randomness",
    "import re": "regular-expression",
    "import threading": "threads",
    "import numpy": "import",
    "import inspect": "reflection",
    "from math import gamma": "import",
    "from csv import register_dialect": "import",
    "import io\nio.open('x')": "import",
    "from typing import IO": "import",
    "from zoneinfo import reset_tzpath": "import",
    "from datetime import MINYEAR": "import",
    "from functools import singledispatch": "import",
    "from cluster import *": "import",
    "from cluster.ids import NodeId": "import",
    "from datetime import datetime\ndatetime.now()": "ambient-time",
    "from datetime import datetime\ndatetime.utcnow()": "ambient-time",
    "from datetime import date\ndate.today()": "ambient-time",
    "ctx.now.astimezone()": "platform",
    "from datetime import datetime\ndatetime.strptime('x', '%c')": "platform",
    "from datetime import datetime\ndatetime.strptime('x', '%d.%d')": "platform",
    "global n\nn = 1": "global",
    "try:\n    pass\nexcept:\n    pass": "bare-except",
    "try:\n    pass\nexcept BaseException:\n    pass": "reflection",
    "while True:\n    try:\n        pass\n    finally:\n        continue": "finally",
    "try:\n    pass\nfinally:\n    return": "finally",
    "try:\n    pass\nexcept* ValueError:\n    pass": "exception-group",
    "class Inner:\n    pass": "nested-class",
    "1 in [1] in [[1]]": "chained-membership",
    "x = 1j": "complex",
    "x = " + hex(1 << 2048): "long-number",
    "int = float": "shadowing",
    "for str in 'x':\n    pass": "shadowing",
    "self = None": "shadowing",
    "def f(x=[]):\n    return x": "mutable-default",
    "f = lambda x={}: x": "mutable-default",
    "super(Stage, self).go(ctx)": "super",
    "f = property(lambda self: 1)": "property",
    "async def f():\n    pass": "flow",
    "[x async for x in self]": "async",
    "f = lambda: (yield)": "generator",
}


FAILING_NAMES = {
    "import math\nmath.gamma(3)": "import",
    "import functools as f\n@f.singledispatch\ndef g():\n    pass": "import",
    "import collections.abc\ncollections.abc.Missing": "import",
    "sqrt(2)": "undefined-name",
    "def f(x):\n    return x\nx": "undefined-name",
    "[x for x in []]\nx": "undefined-name",
    "lambda x=y: x": "undefined-name",
    "n": "undefined-name",
    "b'a'.decode('cp437')": "encoding",
    "'a'.encode(errors='namereplace')": "encoding",
    "str(b'a', 'utf-7')": "encoding",
    "bytes.decode(b'a', encoding='idna')": "encoding",
}
"""Names that 0.1.0 accepted, and that always failed."""


@pytest.mark.parametrize("body", FAILING_NAMES)
def test_a_name_that_would_fail_when_its_line_runs_is_refused(body: str) -> None:
    assert codes_of_handler(body) == {FAILING_NAMES[body]}
    assert not refused_in_format_1(in_handler(body))


@pytest.mark.parametrize("body", HANDLERS)
def test_a_handler_with_forbidden_operations_is_rejected(body: str) -> None:
    assert codes_of_handler(body) == {HANDLERS[body]}


@pytest.mark.parametrize(
    ("body", "instead"),
    [
        ("Record.__or__", "write the operator, or operator.or_ where a function is needed"),
        ("self.__getitem__", "write the operator, or operator.getitem where a function is needed"),
        ("self.__len__()", "write len(value)"),
        ("self.__dict__", "name the attributes, or use dataclasses.asdict"),
    ],
)
def test_a_rejected_special_method_is_reported_with_an_alternative(body: str, instead: str) -> None:
    with pytest.raises(InvalidBundle, match="special-name") as refused:
        loaded(in_handler(body))
    assert str(refused.value).endswith(f"; {instead}")


@pytest.mark.parametrize(
    ("top", "told"),
    [
        (
            "class Stage(Document):\n    gate = anyone\n    rows: defaultdict[str, Row] = field.public()",
            "annotation: field rows: defaultdict[str, document.Row] cannot be stored; "
            "use dict[K, V], and setdefault(key, ...) where a key may be new",
        ),
        (
            "import document\nx = document.missing",
            "load: AttributeError: module 'document' has no attribute 'missing'; correct it",
        ),
        ("x = {}[Row]", "load: KeyError: <class 'document.Row'>; correct it"),
    ],
)
def test_messages_name_modules_as_the_author_does(top: str, told: str) -> None:
    source = f"{IMPORTS}from collections import defaultdict\nclass Row(Record):\n    n: int\n{top}\n"
    with pytest.raises(InvalidBundle) as refused:
        loaded(source)
    assert str(refused.value).partition(": ")[2] == told


TOPS = {
    "from collections import Counter\ncounts = Counter('ab')": "module-mutable",
    "cache = {}\ndef f(n):\n    cache[n] = 1": "module-mutable",
    "cache = []\ndef f(n):\n    cache.append(n)": "module-mutable",
    "kept = {}\ndef keep(f):\n    def g():\n        kept[f] = 1\n    return g\n@keep\ndef f():\n    pass": "module-mutable",
    "kept = {}\ndef keep(n):\n    kept[n] = n\n    return n\n@keep\ndef f():\n    keep(1)": "module-mutable",
    "kept = {}\ndef keep(f):\n    kept.clear()\n    return f\n@keep\ndef f():\n    pass": "load",
    "kept = {}\nfor n in (1, 2):\n    kept[n] = 1": "top-level",
    "class P:\n    count = 0\n    def __init__(self):\n        P.count += 1": "module-mutable",
    "class P:\n    count = 0\ndef f():\n    del P.count": "module-mutable",
    "def f():\n    f.calls = 1": "module-mutable",
    "class P:\n    _items: int = 1\n    def f(self):\n        return self._items": "private-name",
    "def make():\n    kept = []\n    return lambda: kept\nkeep = make()": "module-mutable",
    "def keep(f):\n    kept = []\n    def g(self):\n        kept.append(1)\n        return f(self)\n    return g\n"
    "class P:\n    @keep\n    def go(self):\n        return 1": "module-mutable",
    "keep = 'a b'.split().append": "module-mutable",
    "from functools import partial\ndef f(x):\n    return x\nkeep = partial(f, 'a b'.split())": "module-mutable",
    "from enum import Enum\nclass E(Enum):\n    A = 1\n    def __init__(self, n):\n        self.kept = []": "module-mutable",
    "def f(x='a b'.split()):\n    return x": "module-mutable",
    "lazy = (n for n in (1, 2))": "module-mutable",
    "def f():\n    n = 1\n    def g():\n        nonlocal n\n        n = 2\n    return g\nkeep = f()": "module-mutable",
    "def f():\n    n = 1\n    def g():\n        def h():\n            nonlocal n\n            n = 2\n        return h\n"
    "    return g\nkeep = f()": "module-mutable",
    "class Plain:\n    cache: list[int] = []": "module-mutable",
    "class P:\n    def go(self):\n        self.n = 1\nshared = P()": "module-mutable",
    "class P:\n    def __init__(self):\n        self.n = 1\nshared = P()": "module-mutable",
    "class Own(Record):\n    n: int\n    def __init__(self, n):\n        self.n = n": "construct",
    "class Row(Record):\n    n: int\nshared = Row(1)": "module-mutable",
    "from dataclasses import dataclass\n@dataclass\nclass P:\n    n: int\nshared = P(1)": "module-mutable",
    "for n in range(3):\n    pass": "top-level",
    "while True:\n    pass": "top-level",
    "print('x')": "top-level",
    "n = 1\nn += 1": "top-level",
    "n = [1][2]": "load",
    "n = 10**100000": "load",
    "n = 'x' * 10**12": "load",
    "def down(n):\n    return down(n)\nn = down(1)": "load",
    "class L(list):\n    pass": "base-class",
    "from datetime import datetime as D\nclass P(D):\n    pass": "base-class",
    "import datetime\nclass P(datetime.datetime):\n    pass": "base-class",
    "from decimal import Decimal\nclass P(Decimal):\n    pass": "base-class",
    "class P(str):\n    pass": "base-class",
    "class P:\n    __match_args__ = ('now',)": "special-name",
    "class P:\n    def __index__(self):\n        return 10**12": "special-name",
    "class M(metaclass=None):\n    pass": "base-class",
    "class P:\n    def __del__(self):\n        pass": "special-name",
    "class P:\n    def __getattr__(self, name):\n        pass": "special-name",
    "class P:\n    def __getattr__(self):\n        pass": "special-name",
    "class P:\n    def __hash__(self):\n        print(hash('a'))\n        return hash('a')": "hash",
    "class P:\n    def __hash__(self):\n        return hash('a') % 2": "hash",
    "class P:\n    def __hash__(self):\n        return hash(('a', print(hash('a'))))": "hash",
    "def keep(f):\n    return f\nclass P:\n    @keep\n    def __hash__(self):\n        return hash('a')": "hash",
    "class P:\n    def __new__(self):\n        pass": "special-name",
    "class P:\n    def __init_subclass__(self):\n        pass": "special-name",
    "class P:\n    def __class_getitem__(self, n):\n        pass": "special-name",
    "class P:\n    def __index__(self):\n        pass": "special-name",
    "class P:\n    __eq__ = lambda self, other: True": "special-name",
    "class P:\n    __slots__ = ('__dict__',)": "special-name",
    "x = (": "syntax",
    "a = 1\nx = f'{'a'}'": "syntax",
    "a = 1\nx = f'{\"\\n\"}'": "syntax",
    "a = 1\nx = f'{f'{a}'}'": "syntax",
    "a = 1\nx = f'{a\n}'": "syntax",
    'a = 1\nx = f"""{a # why\n}"""': "syntax",
    "def f[T](x: T) -> T:\n    return x": "syntax",
}


@pytest.mark.parametrize("top", TOPS)
def test_a_module_with_state_or_side_effects_is_rejected(top: str) -> None:
    assert {code for _, code in findings(with_top(top))} == {TOPS[top]}


@pytest.mark.parametrize("name", ["größe", "GRÖẞE", "\ua641"])
def test_a_name_may_have_every_letter_that_python_accepts(name: str) -> None:
    loaded(in_handler(f"{name} = 3"))


ACCEPTED_SINCE_2 = {
    "type(self)": "reflection",
    "from decimal import Decimal as D": "shadowing",
    "self.__class__": "special-name",
    "ctx.now.strftime('%c')": "platform",
    "ctx.now.timestamp()": "platform",
    "from datetime import datetime\ndatetime.strptime('1.2.2026', '%d.%m.%Y')": "platform",
    "def f():\n    yield 1": "generator",
    "def f():\n    yield from []": "generator",
    "import abc": "reflection",
    "from collections import deque": "import",
    "from functools import wraps": "import",
}
TOPS_ACCEPTED_SINCE_2 = {
    "class Plain:\n    pass\nshared = Plain()": "module-mutable",
    "def f():\n    n = 1\n    def g():\n        nonlocal n\n        n = 2\n    return g": "nonlocal",
    "from heapq import heappush": "import",
    "cache = []": "module-mutable",
    "cache = {}": "module-mutable",
    "cache = {1}": "module-mutable",
    "cache = [x for x in 'a']": "module-mutable",
    "cache = dict()": "module-mutable",
    "pairs = ((1, 2), [])": "module-mutable",
    "class P:\n    _kept = str('x').split()": "module-mutable",
    "class Plain:\n    cache = []": "module-mutable",
    "class P:\n    def _items(self):\n        return 1": "private-name",
    "class P:\n    def f(self):\n        self._n = 1": "private-name",
    "class R(Record):\n    n: int\n    def _clone(self):\n        return self": "private-name",
    "if __name__ == '__main__':\n    print('x')": "top-level",
    "from functools import reduce": "module-mutable",
    "from typing import NamedTuple\nclass P(NamedTuple):\n    n: int = 0": "module-mutable",
    "from enum import Enum\nclass E(Enum):\n    A = 1\n    def __init__(self, n):\n        self.half = n / 2": "load",
}


@pytest.mark.slow
def test_code_for_older_nodes_is_checked_as_they_check_it() -> None:
    """Nodes of 0.1.0 may be in the cluster, and halt at code that they refuse."""
    newer = [*map(with_top, TOPS_ACCEPTED_SINCE_2), *map(in_handler, ACCEPTED_SINCE_2)]
    sources = [*map(with_top, TOPS), *map(in_handler, HANDLERS), *newer]
    accepted = [
        one for one in sources if not refused_in_format_1(one) and not any(known in one for known in ONLY_WHEN_RUN_IN_1)
    ]
    assert accepted == []
    for source in newer:
        loaded(source)


ONLY_WHEN_RUN_IN_1 = ("class Own(Record)", ".count += 1", "del P.count", "f.calls = 1", "'{0.sender}'", "'{0[0]}'")
"""Code that 0.1.0 accepted, and that always failed."""


def refused_in_format_1(source: str) -> bool:
    try:
        loaded(source, format=1)
    except InvalidBundle:
        return True
    return False


CLASSES = {
    "gate = anyone\nword: str = ''\n@on.message\ndef word(self, ctx: Command) -> None:\n    pass": "annotation",
    "n: int = 0": "gate",
    "gate = anyone\n@read.gate\ndef other(self, who: Principal) -> bool:\n    return True": "gate",
    "gate = anyone\nn: object = 0": "annotation",
    "gate = anyone\nn: int = 'x'": "annotation",
    "gate = anyone\nn: Missing = 0": "load",
    "gate = anyone\n@on.message\ndef go(self) -> None:\n    pass": "signature",
    "gate = anyone\n@on.message\ndef go(self, ctx: Command):\n    pass": "annotation",
    "gate = anyone\n@on.message\ndef go(self, ctx: Command, n) -> None:\n    pass": "annotation",
    "gate = anyone\n@on.message\ndef go(self, ctx: Command, n: object) -> None:\n    pass": "annotation",
    "gate = anyone\n@on.message\ndef go(self, ctx: Command, *n: int) -> None:\n    pass": "signature",
    "gate = anyone\n@on.message\ndef go(self, ctx: Command, n: int = 'x') -> None:\n    pass": "default",
    "gate = anyone\n@on.message\ndef _go(self, ctx: Command) -> None:\n    pass": "channel",
    "gate = anyone\n@read.view\ndef on(self) -> int:\n    return 1": "reserved-name",
    "gate = anyone\n@read.view\ndef shown(self, *others: int) -> int:\n    return 1": "signature",
    "gate = anyone\n@read.view\ndef shown(self, rows: int = 'x') -> int:\n    return 1": "default",
    "gate = anyone\n@read.export\ndef shown(self, who: Principal) -> int:\n    return 1": "signature",
    "gate = anyone\n@read.export\ndef shown(self):\n    return 1": "annotation",
    "gate = anyone\nn: int = field.public(0, window=None, index=('x',))": "annotation",
    "gate = anyone\nn: int = field.public(0)\n@read.view\ndef m(self):\n    return 1": "annotation",
    "gate = anyone\nn: int = 0\n@read.view\ndef v(self) -> int:\n    self.n = 1\n    return 1": "write-in-read",
    "gate = anyone\nn: int = 0\n@read.policy\ndef v(self, who: Principal) -> bool:\n    self.n += 1": "write-in-read",
    "gate = anyone\nn: list[int] = []\n@read.view\ndef v(self) -> int:\n    del self.n[0]\n    return 1": "write-in-read",
}


@pytest.mark.parametrize("body", CLASSES)
def test_an_invalid_class_declaration_is_rejected(body: str) -> None:
    source = f"{IMPORTS}class Stage(Document):\n{textwrap.indent(body, '    ')}\n"
    assert {code for _, code in findings(source)} == {CLASSES[body]}


def test_immutable_values_are_allowed_at_module_level() -> None:
    source = f"""{IMPORTS}
from dataclasses import dataclass
from decimal import Decimal
from enum import Enum
from functools import partial
from typing import Final, NewType, TypeVar

T = TypeVar("T")
Cents = NewType("Cents", int)
Number = int | None
Rows = list[int]
PRICES: Final = (("tea", Decimal("1.50")), ("cake", Decimal(2)))
WORDS = frozenset(("a", "b"))
SHOWN = f"{{1}} {{'a'}} {{2:>{{3}}}} \\n" + f'''{{"a"}} {{f"{{1}}"}}
{{(1,
   2)}}'''
SQUARES = tuple(n * n for n in range(10))

class Colour(str, Enum):
    RED = "red"

@dataclass(frozen=True)
class Point:
    x: int = 0

ORIGIN = Point()

def logged(function):
    def wrapper(self, ctx: Command, n: int = 0) -> None:
        print(n)
        function(self, ctx, n)
    return wrapper

def double(n: int) -> int:
    return n * 2

twice = partial(double, 2)

class Stage(Document):
    gate = anyone
    KINDS = ("a", "b")
    LEAST: Final = 1
    MOST: Final[int] = 2
    n: int = 0
    rows: list[int] = []

    @staticmethod
    def helper() -> int:
        return 1

    @property
    def size(self) -> int:
        return self.n

    @on.message
    @logged
    def go(self, ctx: Command, n: int = 0) -> None:
        self.n += n
"""
    assert loaded(source).declaration.cls.__name__ == "Stage"


def test_author_methods_named_decode_accept_any_string() -> None:
    stage = "from morse import Morse\n" + in_handler("Morse().decode('... --- ...')")
    morse = "class Morse:\n    def decode(self, text):\n        return text\n"
    files = (("morse.py", morse.encode()), ("stage.py", stage.encode()))
    assert BundleLoader().load(bundle.Bundle("stage", files).encode()).declaration.cls.__name__ == "Stage"


def test_all_findings_are_listed_with_their_lines() -> None:
    source = (
        "import time\n"
        "from cluster import Command, Document, on\n"
        "cache = (n for n in 'a')\n"
        "class Stage(Document):\n"
        "    @on.message\n"
        "    def go(self, ctx: Command) -> None:\n"
        "        id(self)\n"
    )
    assert findings(source) == [(1, "ambient-time"), (3, "module-mutable"), (7, "identity")]


def test_findings_of_the_source_and_of_the_declarations_are_shown_at_once() -> None:
    source = (
        "import random\n"
        "from cluster import Command, Document, Record, anyone, field, on, read\n"
        "class Card(Record):\n"
        "    seen: set[str]\n"
        "class Stage(Document):\n"
        "    cards: list[Card] = field.public()\n"
        "    @on.message\n"
        "    def draw(self, ctx: Command) -> int:\n"
        "        return random.randint(1, 6)\n"
        "    @read.view\n"
        "    async def total(self) -> int:\n"
        "        return 1\n"
    )
    assert findings(source) == [(1, "randomness"), (4, "annotation"), (5, "gate"), (11, "flow")]


@pytest.mark.parametrize("change", ["self.n += 1", "self.seen.put('a', 1)"])
def test_a_record_in_two_places_is_reported_with_the_other_findings(change: str) -> None:
    body = "now = self.rows[0]\nself.best = now\nsqrt(2)"
    source = in_handler(body).replace("n: int = 0", "rows: list[Row]\n    best: Row | None = None")
    row = f"class Row(Record):\n    n: int = 0\n    seen: dict[str, int] = {{}}\n    def up(self):\n        {change}\n"
    source = source.replace("class Stage", f"{row}class Stage")
    assert [code for _, code in findings(source)] == ["stored-twice", "undefined-name"]


def test_an_authors_own_table_has_the_methods_that_it_declares() -> None:
    own = "class Table(Record):\n    cards: int = 0\n    def add(self) -> None:\n        self.cards += 1\n\n\n"
    source = in_handler("self.table.add()").replace("    n: int = 0", "    table: Table | None = None")
    source = source.replace("Table, ", "").replace("class Stage", f"{own}class Stage")
    assert "go" in loaded(source).declaration.channels


def test_bound_names_are_accepted() -> None:
    body = """
    import collections.abc, math as m
    total = later(m.pi, 1) if (half := 5) else half
    for place, (first, second) in enumerate([(1, 2)]):
        total += place + first + second
    try:
        total += [last := each for each in (1, 2)][0] + last
    except ValueError as error:
        print(error)
    match {"a": [1, 2]}:
        case {"a": [head, *tail], **others} as whole:
            print(head, tail, others, whole)
    def inner(one, *many, three=total, **four):
        print(one, many, three, four, inner, SIZE, isinstance(one, collections.abc.Mapping))
        return lambda x, /, *, y=SIZE: (x, y, Stage.LIMIT)
    """
    source = in_handler(textwrap.dedent(body)).replace(
        "    n: int = 0", "    LIMIT = 3\n    n: int = LIMIT\n    m: list[int] = [LIMIT]"
    )
    source += "\n\ndef later(a, b):\n    return a + b\n\n\nSIZE = 3\nif __name__ == '__main__':\n    missing()\n"
    assert "go" in loaded(source).declaration.channels


@pytest.mark.parametrize(
    ("body", "replacement"),
    [
        ("math.pi", "write `import math`"),
        ("timedelta(1)", "write `from datetime import timedelta`"),
        ("selv.n", "define it, or correct its spelling"),
        ("import json", "use typed parameters and results, which Moot encodes; in an HTTP handler, use request.json"),
        ("ZoneInfo('UTC')", "write `from zoneinfo import ZoneInfo`"),
    ],
)
def test_a_finding_about_a_name_says_where_it_is(body: str, replacement: str) -> None:
    with pytest.raises(InvalidBundle) as refused:
        loaded(in_handler(body))
    assert str(refused.value).endswith(f"; {replacement}")


PATTERN = """
from enum import StrEnum
from typing import NamedTuple
class Kind(StrEnum):
    A = "a"
    title: str
class Due(NamedTuple):
    title: str
    count: int = 1
class Later(Due):
    pass
class Stage(Document):
    gate = anyone
    @on.message
    def go(self, ctx: Command) -> None:
        match ctx:
            case {pattern}:
                pass
"""


@pytest.mark.parametrize("pattern", ["Due(title=t, count=c)", "Later(title=t)", "[Due(count=1)]"])
def test_a_pattern_may_take_fields_that_are_named_like_built_in_methods(pattern: str) -> None:
    program = loaded(IMPORTS + PATTERN.replace("{pattern}", pattern))
    assert "go" in program.declaration.channels


@pytest.mark.parametrize("pattern", ["Kind(title=t)", "Due(upper=u)", "str(title=t)", "[Unknown.Due2(title=t)]"])
def test_a_pattern_may_not_take_a_built_in_method(pattern: str) -> None:
    told = findings(IMPORTS + PATTERN.replace("{pattern}", pattern).replace("Unknown", "ctx"))
    assert told == [((IMPORTS + PATTERN).partition("{pattern}")[0].count("\n") + 1, "pattern")]


def test_a_type_statement_names_a_type_on_every_python(stage: Callable[..., Any]) -> None:
    shop = stage('''
    from decimal import Decimal
    from cluster import Command, Document, anyone, field, on
    type Price = Decimal
    type Prices = dict[Price, int]; LIMIT = 5
    class Shop(Document):
        gate = anyone
        book: Prices = field.public()
        @on.message
        def add(self, ctx: Command, price: Price, type: str = """
    type Price = int""") -> str:
            self.book[price] = self.book.get(price, 0) + 1
            return type
    ''')
    assert [shop.answer("add", price=price) for price in ("99.50", "99.5", "100")] == ["\ntype Price = int"] * 3
    assert shop.view() == {"book": {"99.5": 2, "100": 1}}
    assert shop.program.load(DocumentId("stage", "one"), shop.instance.dump()).dump() == shop.instance.dump()


@pytest.mark.parametrize("kind", ["set", "set[int]", "frozenset[int]", "list[set[int]]"])
def test_a_set_in_the_state_is_refused_with_its_replacement(kind: str) -> None:
    with pytest.raises(InvalidBundle, match=r": field n: (frozen)?set(\[int\])? cannot be stored; use OrderedSet\[T\]"):
        loaded(in_handler("pass").replace("n: int = 0", f"n: {kind}"))


def test_a_refusal_whose_constructor_takes_no_fields_is_refused() -> None:
    source = f"{IMPORTS}class Late(Refused):\n    code: int = 4\n    days: int\nclass Stage(Document):\n    gate = anyone\n"
    with pytest.raises(InvalidBundle, match=r":4: annotation: .* does not take days; write @dataclass above class Late"):
        loaded(source)


@pytest.mark.parametrize("parameter", ["stage: Game", "**details"])
def test_a_refusal_with_an_argument_that_cannot_be_sent_is_rejected(parameter: str) -> None:
    source = f"{IMPORTS}class Game:\n    pass\nclass Late(Refused):\n    code = 4\n"
    source += f"    def __init__(self, {parameter}):\n        pass\n"
    with pytest.raises(InvalidBundle, match=r":6: annotation: Late cannot serialize the parameter"):
        loaded(f"{source}class Stage(Document):\n    gate = anyone\n")


def test_a_finding_about_a_record_has_the_line_of_the_field() -> None:
    fields = ["a: object", "b: int = 'x'", "c: int = field.public(0, key='n')"]
    for place, field in enumerate(fields):
        others = "".join(f"    {name}: int = 0\n" for name in "xyz"[:place])
        source = f"from cluster import Document, Record, anyone, field\nclass R(Record):\n{others}    {field}\n"
        assert findings(f"{source}class Stage(Document):\n    gate = anyone\n") == [(3 + place, "annotation")]


def stage(*handlers: str) -> str:
    """A document with handlers of one line each: a mark, the signature, and what is returned."""
    lines = ["from cluster import Command, Document, anyone, on, read", "class Stage(Document):", "    gate = anyone"]
    for handler in handlers:
        mark, signature, result = handler.split(" | ")
        lines += [f"    @{mark}", f"    def {signature}:", f"        return {result}"]
    return "\n".join(lines)


@pytest.mark.parametrize(
    ("source", "said"),
    [
        ("import time", "document.py:1: ambient-time: module time reads the clock; use ctx.now"),
        ("import hmac", "in every log; verify signatures in a proxy"),
        (stage("on.message | go(self, ctx: Command) -> str | str(ctx.now())"), "write ctx.now without parentheses"),
        (stage("on.message | go(self, ctx) -> None | None"), "annotate ctx"),
        (stage("read.view | go(self) -> str | str(ctx.now)"), "only @on handlers receive it"),
        (stage("read.view | go(self, ctx: Command) -> int | 1"), "only write handlers have a Command"),
        (
            stage("read.view | go(self) -> int | 1", "on.message | go(self, ctx: Command) -> None | None"),
            "document.py:5: handler: go is redefined on line 8",
        ),
    ],
)
def test_a_finding_says_the_reason_and_what_to_write_instead(source: str, said: str) -> None:
    with pytest.raises(InvalidBundle, match=re.escape(said)):
        loaded(source)


def test_a_file_of_the_package_is_imported_with_a_dot() -> None:
    files = (("duel/__init__.py", b"from words import X\n"), ("duel/words.py", b"X = 1\n"))
    with pytest.raises(InvalidBundle, match=r"write `from \.words import"):
        BundleLoader().load(bundle.Bundle("duel", files).encode())


@pytest.mark.parametrize("text", ["while True: pass", "return self.nothing"])
def test_a_failing_module_is_rejected_even_if_str_of_its_error_raises(text: str) -> None:
    odd = f"class Odd(Exception):\n    def __str__(self) -> str:\n        {text}\n"
    make = "def make() -> int:\n    raise Odd()\n"
    assert findings(f"{IMPORTS}{odd}{make}N = make()\n") == [(6, "load")]


def test_a_bundle_needs_exactly_one_document_class_or_names_it() -> None:
    two = f"{IMPORTS}class A(Document):\n    gate = anyone\nclass B(Document):\n    gate = anyone\n"
    assert findings(two) == [(1, "entry")]
    program = loaded(two, entry="document:B")
    assert program.declaration.cls.__name__ == "B"
    assert findings("from cluster import Document\n") == [(1, "entry")]


def test_a_refused_bundle_leaves_nothing_registered() -> None:
    before = set(sys.modules)
    findings(f"{IMPORTS}n = [1][2]\n")
    findings(f"{IMPORTS}class A(Document):\n    n: int\n")
    assert set(sys.modules) <= before


@pytest.mark.parametrize("names", ['["Board"]', '("Board",)', "[]"])
def test_a_module_may_list_its_exports(names: str) -> None:
    source = f"{IMPORTS}__all__ = {names}\nclass Board(Document):\n    gate = anyone\n"
    assert loaded(source).declaration.cls.__name__ == "Board"


@pytest.mark.parametrize("line", ["__all__ = [anyone]", "__all__ = __import__ = ['Board']", "__all__ = ['a']\nB = __all__"])
def test_an_export_list_contains_only_strings_and_is_never_read(line: str) -> None:
    assert "special-name" in {code for _, code in findings(f"{IMPORTS}{line}\nclass Board(Document):\n    gate = anyone\n")}


TAKEN_NAMES = (
    "_MISSING _MutableMapping__marker _abc_impl _arm _armed _asks _assign _carried _charge _check_live "
    "_check_range _chunks _clone _content _cursor _cursor_start _date _declared _default _delete _depth "
    "_draw_id _fill _floor _from_iterable _generator _hand_out_all _hash _ids _indexed _indexes _insert "
    "_is_protocol _items _joined _journal _key_field _later _length _lifetime _locate _made _matching "
    "_moot_reached "
    "_moot_replace _moot_root _name _next _now_ms _of _order _overwrite _parent _path _place _position _put _random "
    "_record_type _replace _replace_all _reset _restore_order _retained _seed _seek _sequences _set _slot "
    "_specs _splice _start _stream _type _undo_assign _undo_delete _undo_insert _undo_reset _undo_splice "
    "_undo_write _value _values _write _writing "
)


def test_no_additional_private_name_is_reserved() -> None:
    """A bundle that defines one of these names is refused, also one that was deployed before. So the private attributes of
    classes that authors hold must not be renamed to names outside of this list."""
    assert frozenset(TAKEN_NAMES.split()) >= FRAMEWORK_PRIVATE
