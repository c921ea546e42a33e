"""Whole documents on which Pythons disagree by themselves, each with the one outcome that it has under the newest format."""

import json
import textwrap

from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Invocation
from cluster.errors import InvalidBundle
from cluster.ids import DocumentId, Principal

TEMPLATE = """
import dataclasses, enum, functools, operator, statistics, typing
from collections import deque
from datetime import date, datetime, time
from decimal import Decimal
from enum import Flag
from typing import Generic
from uuid import UUID
from moot import Command, Document, Refused, anyone, field, on

{declarations}

class Probe(Document):
    gate = anyone
    words: list[str] = field.public()

    @on.message
    def go(self, ctx: Command) -> str:
        def body():
{body}
        try:
            return repr(body())
        except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError) as error:
            return "raises " + type(error).__name__
"""
MONEY = """
class Money:
    def __radd__(self, other):
        return "added"

    def __repr__(self):
        return "money " * 50

    def differs(self, other):
        return not super().__eq__(other)
"""
RIGHTS = """
class Right(Flag):
    READ = 1
    WRITE = 2
    RUN = 8
"""
ORDER = """
@dataclasses.dataclass(frozen=True, order=True, slots=True, kw_only=True)
class Order:
    count: int = 1
    total: int = dataclasses.field(default=0, init=False)
"""


def missing(items):
    return f"try:\n    {items}\nexcept ValueError:\n    return 'missing'"


EXPRESSIONS = {
    "datetime.fromisoformat('2023-02-03T12:00:00.+01:00')": "raises ValueError",
    "datetime.fromisoformat('2023-02-03T12:00:00+00:00:00.5').isoformat()": "'2023-02-03T12:00:00+00:00:00.500000'",
    "datetime.fromisoformat('2023-02-03T24:00:00')": "raises ValueError",
    "datetime.fromisoformat('2023-02-03 12:00:00 +01:00').isoformat()": "'2023-02-03T12:00:00+01:00'",
    "time.fromisoformat('12:30.5').isoformat()": "'12:30:00.500000'",
    "date.min.fromisoformat('2023-W05-5').isoformat()": "'2023-02-03'",
    "f'{Decimal(12345):_f} {Decimal(-1234):+012,.2f} {Decimal(-0.001):*^z#6.0f}'": "'12_345 -0,001,234.00 **0.**'",
    "format(Decimal(1), '007.03f')": "raises ValueError",
    "(-1).to_bytes(0, signed=True)": "raises OverflowError",
    "float.from_number(1)": "raises AttributeError",
    "Decimal.from_number(1)": "raises AttributeError",
    "operator.methodcaller('from_number', 1)(2.5)": "raises AttributeError",
    "operator.attrgetter('from_number')(float)": "raises AttributeError",
    "bytes.fromhex(b'ab')": "raises TypeError",
    "UUID(int=0, version=7)": "raises ValueError",
    "UUID('01890a5d-ac96-774b-bcce-b302099a8057').time": "525703541789624925",
    "(bool(NotImplemented), not NotImplemented, NotImplemented or 1, [1 for one in [NotImplemented] if one])": (
        "(True, False, NotImplemented, [1])"
    ),
    "operator.truth(NotImplemented)": "True",
    "str(int | str)": "'<UnionType>'",
    "[callable(each) for each in (typing.Optional[int], int | None, int, len)]": "[False, False, True, True]",
    "[typing.Union[int, str] is each for each in (typing.Union[int, str], typing.Union[str, int], int | None, int)]": (
        "[True, True, False, False]"
    ),
    "isinstance(self.words, typing.Optional[list])": "True",
    "sorted('ab', reverse=None) + 'a\\nb'.splitlines(None)": "['a', 'b', 'a', 'b']",
    "{'a': 1}[1:]": "raises TypeError",
    "chr(2**31)": "raises ValueError",
    "statistics.stdev([1.0, float('nan')])": "raises ValueError",
    "('\\u019b'.upper() == '\\u019b', '\\u4e24'.isnumeric(), 'a\\u30fb'.isidentifier())": "(True, False, False)",
    "dataclasses.field(doc='')": "raises TypeError",
    "'\\N{SHAKING FACE}'": "refused: syntax",
    "f'\\N{SHAKING FACE} {1}'": "refused: syntax",
    "len(r'\\N{SHAKING FACE}' '\\\\N{SHAKING FACE}' '\\N{SNOWMAN}')": "33",
}
PROGRAMS = {
    **{expression: ("", f"return {expression}", expected) for expression, expected in EXPRESSIONS.items()},
    "a name with a letter of Unicode 15": ("\U0001e4d0 = 1", "return 1", "refused: syntax"),
    "a name with a letter of Unicode 14": ("\U0001e290 = 1", "return \U0001e290", "1"),
    "a forward reference": ("class Early:\n    later: Late\nclass Late:\n    pass", "return 1", "refused: load"),
    "an annotation above a method of its name": (
        "@dataclasses.dataclass\nclass Box:\n    items: list[int]\n    def list(self):\n        return self.items",
        "return Box([1]).list()",
        "[1]",
    ),
    "a docstring with a tab": (
        'class Closed(Refused):\n    """It is\\tclosed."""',
        "return str(Closed())",
        "'It is   closed.'",
    ),
    "a docstring with a lone surrogate": ('def odd():\n    """\\ud800"""', "return odd()", "None"),
    "a partial in a class": ("class Scale:\n    twice = functools.partial(operator.mul, 2)", "return Scale().twice(4)", "8"),
    "a partial in an Enum": (
        "class Step(enum.Enum):\n    UP = functools.partial(operator.add, 1)\n    STAY = 0",
        "return [each.name for each in Step], Step.UP.value(2)",
        "(['UP', 'STAY'], 3)",
    ),
    **{
        f"super() in a {kind} of a dataclass with slots": (
            "class Item:\n    @classmethod\n    def price(cls):\n        return 1\n"
            f"@dataclasses.dataclass(slots=True, frozen=True)\nclass Gift(Item):\n    {decorator}\n"
            "    def total(self):\n        return super().price() + 1",
            f"return Gift().{use}",
            "2",
        )
        for kind, decorator, use in (
            ("method", "", "total()"),
            ("class method", "@classmethod", "total()"),
            ("cached method", "@functools.cache", "total()"),
            ("property", "@property", "total"),
        )
    },
    "an unknown attribute of a frozen dataclass with slots": (ORDER, "Order().other = 1", "raises FrozenInstanceError"),
    "a slice as a key": ("", "found = {}\nfound[1:2] = 3", "raises TypeError"),
    "a pattern with an attribute of a later Python": (
        "class Own:\n    from_number = 1",
        "found = []\nfor value in (2.5, Own()):\n    match value:\n        case float(from_number=_) | Own(from_number=1):\n"
        "            found.append(type(value).__name__)\nreturn found",
        "['Own']",
    ),
    "own attributes that a later Python has too": (
        "@dataclasses.dataclass\nclass Own:\n    doc: int\n    time: int\n    def __call__(self):\n        pass",
        "return Own(1, 2).doc + Own(1, 2).time",
        "3",
    ),
    "a decimal and an object": (MONEY, "return Decimal(1) + Money()", "'added'"),
    "the truth of an inherited comparison": (MONEY, "return Money().differs(1)", "False"),
    "an item that a list lacks": (MONEY, missing("[1].index(Money())"), "'missing'"),
    "an item that a deque lacks": (MONEY, missing("deque([1]).remove(Money())"), "'missing'"),
    "an item that the state lacks": ("", missing("self.words.index('word' * 100)"), "'missing'"),
    "a sort by a comparison": (
        "",
        "return sorted([3, 3, 2, 1, 1, 0, 5], key=functools.cmp_to_key(lambda a, b: a - b))",
        "[0, 1, 1, 2, 3, 3, 5]",
    ),
    "a sort of the state": (
        "",
        "self.words = list('ccbaad')\nself.words.sort(key=functools.cmp_to_key(lambda a, b: ord(a) - ord(b)), reverse=None)\n"
        "return ''.join(self.words)",
        "'aabccd'",
    ),
    "a sort with nan": ("", "return sorted([3, 3, 2, float('nan'), 1, 1, 0])", "[2, 3, 3, nan, 0, 1, 1]"),
    "flags": (
        RIGHTS,
        "return ~Right.READ, Right(3) is Right(3), list(Right(9))[1].name",
        "(<Right.WRITE|RUN: 10>, True, 'RUN')",
    ),
    "a field that cannot be replaced": (ORDER, "return dataclasses.replace(Order(), total=1)", "raises TypeError"),
    "options of a dataclass": (ORDER, "return max(Order(), dataclasses.replace(Order(), count=2))", "Order(count=2, total=0)"),
    "types that are made by a call": (
        "T = typing.TypeVar('T')\nName = typing.NewType('Name', str)\nColour = enum.Enum('Colour', 'RED GREEN')\n"
        "class Box(Generic[T]):\n    pass",
        "return Name('a'), Colour(2), Box[Colour]()",
        "('a', <Colour.GREEN: 2>, <Box>)",
    ),
    "decorators of classes": (
        "@typing.final\n@functools.total_ordering\nclass Rank:\n    def __lt__(self, other):\n        return NotImplemented",
        "return Rank() >= Rank()",
        "raises TypeError",
    ),
}
"""By name: declarations, the body of a function in a handler, and its result as text."""

PARTIAL = "{'UP': functools.partial(abs)}"
SIZE = """
def logged(method):
    return lambda *given: [method(*given)].pop()

class Size:
    def __eq__(self, other):
        return NotImplemented if (same := super().__eq__(other)) is NotImplemented else same

    @logged
    def __add__(self, other):
        return NotImplemented if isinstance(other, Money) else "sized"

    def __contains__(self, item):
        return NotImplemented

    __radd__ = __call__ = __add__
"""
NEWEST_EXPRESSIONS = {
    "(any([NotImplemented]), list(filter(None, [NotImplemented])), sorted('ab', reverse=NotImplemented))": (
        "(True, [NotImplemented], ['b', 'a'])"
    ),
    "type(NotImplemented)() is NotImplemented": "True",
    "typing.Optional[[]]": "raises TypeError",
    "typing.Optional[1:]": "raises TypeError",
    "operator.getitem(typing.Optional, typing.Generic)": "raises TypeError",
    "operator.itemgetter(None)(typing.Generator)": "<_GenericAlias>",
    "[typing.Optional[int] | each for each in [2]]": "raises TypeError",
    "typing.Optional[int] | 2": "raises TypeError",
    "int | None | 'Later'": "raises TypeError",
    "typing.Optional[int] | 'Later'": "raises TypeError",
    "typing.Annotated[int, []] | None": "raises TypeError",
    "typing.ClassVar[typing.Final[int]]": "raises TypeError",
    "typing.Generator[int] == typing.Generator[int, None, None]": "True",
    "typing.TypeVar('T', default=int)": "raises TypeError",
    "typing.TypeVar(1)": "raises TypeError",
    "type(typing.Union)": "raises TypeError",
    "type(int | None)": "raises TypeError",
    "isinstance(1, typing.Annotated)": "raises TypeError",
    "isinstance(typing.Optional[int], typing.Callable)": "False",
    "isinstance(Decimal(1), typing.Optional[UUID] | Decimal)": "True",
    "typing.cast(typing.Callable[[typing.Tuple[int, ...]], typing.Annotated[int, {}]], 1)": "1",
}
NEWEST_PROGRAMS = {
    **{expression: ("", f"return {expression}", expected) for expression, expected in NEWEST_EXPRESSIONS.items()},
    "a partial in a call of Enum": (f"Step = enum.Enum('Step', {PARTIAL})", "return len(Step)", "refused: load"),
    "a partial in a call of an alias of Enum": ("make = enum.Enum", f"return make('Step', {PARTIAL})", "raises TypeError"),
    "operators that return NotImplemented": (
        MONEY + SIZE,
        "return Size() == Size(), Size() + Money(), 1 + Size(), Size()(Money()) is NotImplemented, 1 in Size()",
        "(False, 'added', 'sized', True, True)",
    ),
    **{
        f"an operator of {base}": (
            f"from typing import NamedTuple\nfrom moot import Record\n{MONEY}\n{header}\n    {member}\n"
            "    def __add__(self, other):\n        return NotImplemented if isinstance(other, Money) else 'own'",
            f"return {value} + Money(), {value} + 1",
            "('added', 'own')",
        )
        for base, header, member, value in (
            ("an Enum", "class Size(enum.Enum):", "ONE = 1", "Size.ONE"),
            ("a named tuple", "class Size(NamedTuple):", "count: int", "Size(1)"),
            ("a record", "class Size(Record):", "count: int", "Size(1)"),
            ("a dataclass with slots", "@dataclasses.dataclass(slots=True)\nclass Size:", "count: int", "Size(1)"),
        )
    },
    **{
        f"a dataclass with {options} in {expression}": (
            f"@dataclasses.dataclass({options})\nclass Size:\n    count: int\n"
            "class Limit:\n    def __gt__(self, other):\n        return 'reflected'",
            f"return {expression}",
            expected,
        )
        for options in ("order=True", "order=True, frozen=True, slots=True")
        for expression, expected in {
            **{f"Size(1) {sign} 3": "raises TypeError" for sign in ("<", "<=", ">", ">=")},
            "sorted([Size(1), None])": "raises TypeError",
            "Size(1) < Limit(), Size(1) == 1, Size(1) != 1": "('reflected', False, True)",
            "Size(1) < Size(2), Size(1) >= Size(2)": "(True, False)",
        }.items()
    },
    "state in the decorator of an operator": (
        "def counted(method):\n    calls = iter('ab')\n    return lambda *given: next(calls)\n"
        "class Size:\n    @counted\n    def __add__(self, other):\n        return NotImplemented",
        "return Size() + 1",
        "refused: module-mutable",
    ),
    "an annotation in a command": ("", "def each() -> typing.Generator[int]:\n    yield 1\nreturn list(each())", "[1]"),
    "an annotation that only later Pythons accept": (
        "class Box:\n    size: typing.ClassVar[typing.Final[int]] = 1",
        "return Box.size",
        "refused: load",
    ),
    "a form from an annotation": (
        "@dataclasses.dataclass\nclass Box:\n    item: typing.Generator",
        "return dataclasses.fields(Box)[0].type[None]",
        "<_GenericAlias>",
    ),
    "a type with a hash that takes steps": (
        "class Unit:\n    def __hash__(self):\n        return 1",
        "return typing.Annotated[int, Unit()]",
        "raises TypeError",
    ),
    "such a type in a field": (
        "from moot import Record\nclass Unit:\n    def __hash__(self):\n        return 1\n"
        "class Box(Record):\n    size: 'typing.Annotated[int, Unit()]' = 1",
        "return Box().size",
        "1",
    ),
    "a member that hides a type": (
        "@dataclasses.dataclass\nclass Box:\n    date: typing.Optional[date] = dataclasses.field(default=None)",
        "return Box()",
        "Box(date=None)",
    ),
    "a protocol": (
        "from typing import Protocol\nT = typing.TypeVar('T')\n"
        "class Named(Protocol):\n    pass\nclass Holds(Protocol[T]):\n    pass\nclass Box(Named, Holds[int]):\n    pass",
        "return Box()",
        "<Box>",
    ),
}
"""Like `PROGRAMS`, but with a single outcome only from bundle format 9 on."""


def outcome(declarations, body, format):
    """What a program comes to under the rules of a format, and in how many steps."""
    source = TEMPLATE.format(declarations=declarations, body=textwrap.indent(body, " " * 12))
    source = source if format >= 3 else source.replace("from moot", "from cluster")
    packed = bundle.from_source(source, name="probe")
    try:
        program = BundleLoader().load(bundle.Bundle(packed.entry, packed.files, format).encode())
    except InvalidBundle as refusal:
        return f"refused: {refusal.details['first']}", 0
    document = program.new(DocumentId("probe", "one"))
    for index, channel in enumerate(("", "go"), 1):
        done = document.run(Invocation(channel, b"{}", Principal("ann", "acme"), 1_700_000_000_000, bytes(32), index))
    return json.loads(done.answer) if done.code.name == "OK" else done.code.name, done.steps
