"""The imports, helper functions and helper classes that generated code may use."""

from __future__ import annotations

import re
from typing import Final

IMPORTS: Final = {
    "": "bisect copy dataclasses functools heapq itertools math operator statistics",
    "collections": "Counter OrderedDict defaultdict deque namedtuple",
    "collections.abc": "Mapping Sequence",
    "contextlib": "nullcontext suppress",
    "dataclasses": "dataclass",
    "datetime": "UTC date datetime timedelta timezone",
    "decimal": "Decimal",
    "enum": "Enum Flag IntEnum StrEnum auto",
    "functools": "cached_property",
    "io": "StringIO",
    "msgspec": "Struct",
    "typing": "Annotated ClassVar Final NamedTuple Optional",
    "uuid": "UUID",
    "zoneinfo": "ZoneInfo",
    "moot": "Before Blob Cancelled Command Document Event Maybe OrderedSet Principal Record Refused Table Tally Text "
    "anyone field latest on read",
}

HELPERS: Final = """\
def same(value): return value

def key(items, at): return list(items)[at]

def some(value):
    if value is None: raise LookupError()
    return value

def each(items): yield from list(items)

def broken(items):
    yield from items
    raise ValueError()

def throw(error): raise error

def endless(n): return sorted([n], key=endless)

@functools.cache
def fibonacci(n): return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)

def logged(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        print('called')
        return function(*args, **kwargs)
    return wrapper

def nested(wrap, depth):
    value = ()
    for _ in range(depth): value = wrap(value)
    return value

def doubled(wrap, depth):
    value = ()
    for _ in range(depth): value = wrap((value, value))
    return value

def cyclic(wrap):
    value = []
    value.append(wrap(value))
    return value[0]

class No(Refused):
    def __init__(self, why): self.why = why

class Unprintable(Refused):
    def __str__(self): return self.args[0]

class Mishap(Exception): pass

class Tree(Record):
    kids: 'list[Tree]'

class Scope:
    def __init__(self, swallows): self.swallows = swallows
    def __enter__(self): return self
    def __exit__(self, kind, error, trace):
        print('raised', repr(error))
        return self.swallows

@dataclass(order=True)
class Cell:
    value: object

@dataclass(frozen=True)
class Frozen:
    value: object

@dataclass(frozen=True)
class Stamp:
    at: datetime

class Pair(NamedTuple):
    value: object

class Packed(Struct, frozen=True):
    value: object

class Shown:
    def __init__(self, value): self.value = value
    def __repr__(self): return repr([[[self.value]]])

class Fickle:
    def __init__(self, act): self.act = act
    def __eq__(self, other): return self.act() or True
    def __lt__(self, other): return self.act()
    def __hash__(self): return 1
    def __bool__(self): return not self.act()
    def __len__(self): return self.act() or 0
    def __getitem__(self, at): return self.act()
    def __repr__(self): return self.act()
    def __enter__(self): return self
    def __exit__(self, kind, error, trace): return self.act() or True"""


def defined_in(source: str) -> list[str]:
    """The names of a module's functions and classes."""
    return re.findall(r"^(?:def|class) (\w+)", source, re.MULTILINE)


def helpers_for(source: str) -> str:
    """The helpers that the source mentions. Deploying all of them would take longer than most runs."""
    words = set(re.findall(r"\w+", source))
    return "\n".join(helper for helper in HELPERS.split("\n\n") if defined_in(helper)[0] in words)


def with_imports(source: str) -> str:
    """The source, preceded by the imports that it needs."""
    words, lines = set(re.findall(r"\w+", source)), []
    for module, names in IMPORTS.items():
        if used := ", ".join(name for name in names.split() if name in words):
            lines.append(f"from {module} import {used}" if module else f"import {used}")
    return "\n".join([*lines, source, ""])
