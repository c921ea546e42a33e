"""Tests that each rule starts exactly at its bundle format, because replay depends on what every released format does.

None stands for statements that the earlier format rejects, or whose result there depends on the interpreter.
"""

import pytest

from cluster.errors import InvalidBundle
from tests.documents.conftest import Stage, loaded
from tests.documents.rule_cases import Cases, error_of, observed, result_of, source_of

RESULTS = {
    "letters, moduli and principals": Cases(
        9,
        [
            ("'STRA\u1e9eE'.lower()", "stra\u1e9ee", "stra\xdfe"),
            ("'STRA\u1e9eE'.casefold()", "stra\u1e9ee", "strasse"),
            ("'\u0221'.isalpha()", "False", "True"),
            ("'\u2066'.isprintable()", "True", "False"),
            ("'\u019b\U00010d70\u018d\uffff\xe9'.upper()", *["\u019b\U00010d70\u018d\uffff\xc9"] * 2),
            ("pow(2, 3, Decimal(7))", "AttributeError", "1"),
            ("pow(2, 3, 7.0)", "AttributeError", "TypeError"),
            ("pow(2, Decimal(3), 7)", "1", "1"),
            ("Principal(5, 'acme')", "5@acme", "TypeError"),
            ("Principal('ann', object())", None, "TypeError"),
            ("replace(ctx.sender, agent=object())", None, "TypeError"),
        ],
        module="from dataclasses import replace; from decimal import Decimal",
    ),
    "builtins": Cases(
        2,
        [
            ("int(5, 10)", "5", "TypeError"),
            ("str(5, 'utf-8')", "AttributeError", "TypeError"),
            ("str(b'a', 'utf-8')", "a", "a"),
            ("bytes([97], 'utf-8')", "b'a'", "TypeError"),
            ("list(zip(iter('a'), iter('bc'), strict=True))", "ValueError", "ValueError"),
            ("list(zip(iter('ab'), iter('c'), strict=True))", "ValueError", "ValueError"),
            ("list(zip(iter('a'), iter('b'), strict=True))", "[('a', 'b')]", "[('a', 'b')]"),
            ("rest = iter([1, 2]); any(rest); list(rest)", "[]", "[2]"),
            ("list(iter([0, 1, 2].pop, 0))", "TypeError", "[2, 1]"),
            ("print(1, 2, sep=None, end=None)", "TypeError", "None"),
            ("isinstance(self.scores, dict | list)", "False", "True"),
            ("bytes('a', 'utf-8', 'strict')", "TypeError", "b'a'"),
            ("list(map(max, [1], [2]))", "[2]", "[2]"),
            ("round(2.675, ndigits=2)", "TypeError", "2.67"),
            ("b'ab'.hex(sep='-')", "TypeError", "61-62"),
            ("list(enumerate(iterable='a'))", "TypeError", "[(0, 'a')]"),
            ("'\xe9'.encode('latin-1')", "ValueError", "b'\\xe9'"),
            ("b'\\xe9'.decode('latin-1')", "ValueError", "\xe9"),
            ("(1).is_integer()", None, "True"),
            ("held = [3]; held[0] *= 2; held", "[6]", "[6]"),
            ("held = [1]; other = held; held += [2]; other", "[1, 2]", "[1, 2]"),
            ("Decimal('\\U00011f51')", None, "InvalidOperation"),
            ("held = {}; held.update(Keys()); held", "{'x': 'y'}", "{'ab': 'xy'}"),
            ("date(2024, 2, 3).timetuple()[7]", "ImportError", "34"),
            ("made = partial(len); made.name = 'a'; made.name", "a", "AttributeError"),
            ("math.perm(4)", "TypeError", "24"),
            ("math.perm(4, 2)", "12", "12"),
            ("list(accumulate([2, 3], max))", "[2, 3]", "[2, 3]"),
            ("list(accumulate([2, 3], None))", "[2, 5]", "[2, 5]"),
            ("[len(list(each)) for _, each in groupby([[0] * 400, [0] * 400, []])]", "[2, 1]", "[2, 1]"),
            ("10 ** -23", "1.0000000000000001e-23", "1e-23"),
            ("Decimal(4) ** Decimal('0.5')", "TypeError", "2.000000000000000000000000000000000"),
            ("pow(Decimal(4), 2, 7)", "16", "2"),
            ("type(1) is int", None, "True"),
            ("2 in iter(range(3))", "True", "True"),
            ("[3, 2, 1] - self.scores.keys()", None, "{3, 2, 1}"),
            ("[3, 2, 1] - {2: 0}.keys()", None, "{3, 1}"),
        ],
        module="""
        import math
        from datetime import date
        from decimal import Decimal
        from functools import partial
        from itertools import accumulate, groupby

        class Keys:
            def keys(self):
                return ["ab"]

            def __getitem__(self, key):
                return ["xy"][0 if key == "ab" else key]
        """,
        fields="scores: dict[str, int] = field.public()",
    ),
    "classes": Cases(
        2,
        [
            ("1 in Kind", None, "True"),
            ("[1] in Kind", None, "False"),
            ("Point(NAN) == Point(NAN)", None, "False"),
            ("Same(1) == Same(2)", "True", "True"),
            ("len({Frozen(1), Frozen(1)})", "1", "1"),
            ("replace(Row('a'), size=2).size", "TypeError", "2"),
            ("raise Cold; 0", "NameError", "Cold"),
            ("Hook().size", "1", "2"),
            ("made = Hook(); made.twice = 8; made.size", "AttributeError", "4"),
            ("replace(Frozen(1), x=2).x", "2", "2"),
            ("Bag().items", "TypeError", "[]"),
        ],
        module="""
        from dataclasses import dataclass, replace
        from enum import Enum

        NAN = float("nan")

        class Kind(Enum):
            ONE = 1

        @dataclass
        class Point:
            x: float

        @dataclass
        class Same:
            x: int

            def __eq__(self, other):
                return True

        @dataclass(frozen=True)
        class Frozen:
            x: int

        @dataclass(frozen=True)
        class Cold(Exception):
            pass

        class Bag(Record):
            items: list[int] = field.public()

        class Hook(Record):
            size: int = 1

            def __post_init__(self):
                self.size = 2

            @property
            def twice(self):
                return 2 * self.size

            @twice.setter
            def twice(self, value):
                self.size = value // 2
        """,
    ),
    "texts": Cases(
        2,
        [
            ("f'{\"\xe9\"!a}'", "\"'\\xe9'\"", "'\\xe9'"),
            ("f'{Own()}'", "str", "format"),
            ("'%s, %r!' % (Own(), 'a')", "str, 'a'!", "str, 'a'!"),
            ("Suit.HEART", "h", "Suit.HEART"),
            ("'%s' % Suit.HEART", "h", "Suit.HEART"),
            ("f'{Named.ONE:>3} {Rank.ONE:03d} {Suit.HEART:>2}'", "  1 001  h", "one 001 Suit.HEART"),
            ("Point(1, 2)", "Point(x=1, y=2)", "Point(x=1)"),
            ("repr(self.body)", "<Text>", "Text('abc')"),
            ("repr('\\U0001fae8')", None, "'\U0001fae8'"),
            ("try: raise KeyError('a'); except KeyError as error: text = str(error); text", "a", "'a'"),
            (
                "try: raise UnicodeEncodeError('ascii', 'a', 0, 1, 'bad'); except ValueError as error: text = str(error); text",
                "('ascii', 'a', 0, 1, 'bad')",
                "'ascii' codec can't encode character '\\x61' in position 0: bad",
            ),
        ],
        module="""
        import dataclasses
        from enum import Enum, IntEnum

        class Suit(str, Enum):
            HEART = "h"

        class Rank(IntEnum):
            ONE = 1

        class Named(IntEnum):
            ONE = 1

            def __str__(self):
                return "one"

        class Own:
            def __format__(self, spec):
                return "format"

            def __str__(self):
                return "str"

        @dataclasses.dataclass
        class Point:
            x: int
            y: int = dataclasses.field(repr=False)
        """,
        fields='body: Text = field.public("abc")',
    ),
    "state": Cases(
        2,
        [
            ("self.scores |= {'a': 1}; self.scores['a']", "TypeError", "1"),
            ("held = self.scores; held |= {'a': 1}; len(self.scores)", "TypeError", "1"),
            ("held = self.votes; held += 2; self.votes.value", "TypeError", "2"),
            ("self.numbers <= [1, 2]", "TypeError", "True"),
            ("self.numbers > [1]", "TypeError", "True"),
            ("self.numbers >= [1]", "TypeError", "True"),
            ("self.numbers + (3,)", "[1, 2, 3]", "TypeError"),
            ("self.votes += 2; self.votes.value", "TypeError", "2"),
            ("self.votes + 2", "TypeError", "2"),
            ("self.votes - 2", "TypeError", "-2"),
            ("2 - self.votes", "TypeError", "2"),
            ("self.body += 'd'; self.body", "TypeError", "abcd"),
            ("self.body += 1; self.body", "TypeError", "TypeError"),
            ("held = [1]; self.numbers = held; held.append(2); self.numbers", "[1]", "[1, 2]"),
            ("row = Row('a'); self.rows.put(row); row.size = 3; self.rows['a'].size", "0", "3"),
            ("row = self.rows.put(Row('a')); self.rows.pop('a') is row", "False", "True"),
            ("self.listed.append(Row('a')); row = self.listed[0]; self.listed.pop() is row", "False", "True"),
            ("self.named['a'] = Row('a'); row = self.named['a']; self.named.pop('a') is row", "False", "True"),
            ("self.seats[ctx.sender] = 1; self.seats['ann@local'] = 2; len(self.seats)", "TypeError", "1"),
            ("self.places.put(Seat(ctx.sender)); self.places.remove('ann@local'); len(self.places)", "KeyError", "0"),
            ("self.at = ctx.now + timedelta(microseconds=1); self.at.microsecond", "ValueError", "0"),
            ("self.listed = [Row('a')]; row = self.listed[0]; self.listed.clear(); row.size = 1; row.size", "StaleHandle", "1"),
            (
                "self.grid = [[1]]; line = self.grid[0]; self.grid.clear(); line.extend([2, 3]); line",
                "StaleHandle",
                "[1, 2, 3]",
            ),
            ("self.grid = [[1, 2]]; line = self.grid[0]; self.grid.clear(); line.reverse(); line", "StaleHandle", "[2, 1]"),
            ("self.rows.put(Row('a')); row = Row('a', 1); self.rows.put(row); row.size = 2; 0", "0", "StaleHandle"),
            ("self.cards.count(kind='a')", "0", "TypeError"),
            ("self.flag = True; self.flag", "1", "True"),
            ("self.pair = Pair(0, 1); self.pair = Pair(0, 2); self.pair.note", "1", "2"),
        ],
        module="""
        import dataclasses
        from datetime import datetime, timedelta
        from enum import Enum
        from typing import Literal

        class Kind(Enum):
            A = "a"

        class Card(Record):
            kind: Kind

        class Seat(Record):
            who: Principal

        @dataclasses.dataclass(frozen=True)
        class Pair:
            x: int
            note: int = dataclasses.field(compare=False)
        """,
        fields="""
        numbers: list[int] = field.public([1, 2])
        scores: dict[str, int] = field.public()
        body: Text = field.public("abc")
        rows: Table[Row] = field.public(key="key", index=("size",))
        votes: Tally = field.public(0)
        listed: list[Row] = []
        named: dict[str, Row] = {}
        grid: list[list[int]] = []
        seats: dict[Principal, int] = {}
        places: Table[Seat] = field.public(key="who")
        cards: Table[Card] = field.public()
        at: datetime | None = None
        flag: Literal[1, True] = 1
        pair: Pair | None = None
        """,
    ),
    "nesting": Cases(
        3,
        [
            ("error = ValueError(1); for _ in range(100): error = ValueError(error); error", "1", "BudgetExceeded"),
            ("box = 0; for _ in range(12): box = Box([[[[[[[[[[box]]]]]]]]]]); len(repr(box))", "241", "BudgetExceeded"),
            ("len(deepcopy(Bag([])).rows)", "AssertionError", "TypeError"),
            ("held = deque([[1]]); deepcopy(held)[0].append(2); held", "deque([[1]])", "deque([[1]])"),
            ("part = (1, [2]); made = deepcopy([part, part]); made[0][1] is made[1][1]", "True", "True"),
            ("textwrap.dedent('  \\ta\\n   b')", "\ta\n b", "\ta\n b"),
            ("datetime.strptime('+01:30:15', '%z').utcoffset().seconds", "5415", "5415"),
            ("datetime.strptime('-0130', '%z').isoformat()", "1900-01-01T00:00:00-01:30", "1900-01-01T00:00:00-01:30"),
            ("out = io.StringIO(); print(1, 2, file=out); out.getvalue()", "1 2\n", "1 2\n"),
            ("list(reversed(Box('ab')))", "['b', 'a']", "['b', 'a']"),
        ],
        module="""
        import io, textwrap
        from collections import deque
        from copy import deepcopy
        from datetime import datetime

        class Bag(Record):
            rows: Table[Row]

        class Box:
            def __init__(self, item):
                self.item = item

            def __repr__(self):
                return repr(self.item)

            def __reversed__(self):
                return iter(self.item[::-1])
        """,
    ),
    "portability": Cases(
        4,
        [
            ("isinstance(self.scores, Optional[dict])", None, "True"),
            ("chr(1 << 40)", None, "ValueError"),
            ("Optional[int].__name__", None, "AttributeError"),
            ("type(Optional[int]).__name__", None, "UnionType"),
            ("builtin_method.__name__", "builtin_method", "builtin_method"),
            ("Annotated", None, "<_SpecialForm>"),
            ("type(int | str)", None, "<_SpecialForm>"),
            ("date.replace(datetime(2024, 2, 3, 4), day=1)", "2024-02-01 04:00:00", "2024-02-01 04:00:00"),
            ("date.replace(date(2024, 2, 3), day=1)", "2024-02-01", "2024-02-01"),
            ("date.replace(5, day=1)", "TypeError", "TypeError"),
            ("str(date.replace)", "<method_descriptor>", "<function>"),
            ("type(date.replace).__name__", "method_descriptor", "TypeError"),
            ("date.replace.__name__", "replace", "_replace_in_date"),
            ("'a\\u200d'.isidentifier()", None, "True"),
            ("(-1).to_bytes(0, signed=True)", None, "OverflowError"),
            ("'a\\nb'.splitlines(None)", None, "['a', 'b']"),
            ("{}[1:2]", None, "TypeError"),
            ("cached_property(Optional[int]) and 0", None, "AttributeError"),
            ("replace(Late(), x=1)", None, "TypeError"),
            ("statistics.stdev([1.0, float('inf')])", None, "ValueError"),
            ("statistics.median([3.0, float('nan'), 1.0, 2.0, 0.0])", None, "nan"),
            ("statistics.median([3, 1, 2])", "2", "2"),
            ("Counter(a=1.0, b=float('nan'), c=3.0, d=2.0).most_common(2)", None, "[('a', 1.0), ('b', nan)]"),
            ("raise Odd; 0", None, "a       b"),
            ("len({Hashed(1), Hashed(1)})", "1", "1"),
            ("statistics.stdev([1, 3]) > 1", "True", "True"),
            ("replace(Row('a'), size=1).size", None, "1"),
            ("2 in (number for number in range(3))", "True", "True"),
            ("5 in (number for number in range(3))", "False", "False"),
            ("held = {}; for _ in range(70): held = (held or 0,); len(OrderedSet([held]))", "1", "BudgetExceeded"),
        ],
        module="""
        import statistics
        from collections import Counter
        from dataclasses import dataclass, field as option, replace
        from datetime import date, datetime
        from functools import cached_property
        from typing import Annotated, Optional

        class builtin_method:
            pass

        class Odd(Refused):
            "a\\tb"

        @dataclass(frozen=True)
        class Hashed:
            x: int

            def __hash__(self):
                return len([])

        @dataclass
        class Late:
            x: int = option(default=0, init=False)
        """,
        fields="scores: dict[str, int] = field.public()",
    ),
    "constants and copies": Cases(
        4,
        [
            ("operator.attrgetter('append')(list)(LIMITS, 2)", "None", "TypeError"),
            ("list.append(LIMITS, 2)", "None", "TypeError"),
            ("best = [0, 0]; best[max(*[0, 1])] = 5; best", "TypeError", "[0, 5]"),
            ("Both().size", "1", "2"),
            ("one = Loose(1); deepcopy(one) is one", "TypeError", "False"),
            ("self.numbers.extend(map(abs, [-3])); self.numbers", "[1, 2, 3]", "[1, 2, 3]"),
            ("self.numbers = [1, 2, 3, 4]; heapq.heappop(self.numbers); self.numbers", "[2, 4, 3]", "[2, 4, 3]"),
        ],
        module="""
        import heapq, operator
        from copy import deepcopy
        from msgspec import Struct

        LIMITS = [1]

        class Loose(Struct):
            x: int

        class Base(Record):
            size: int = 1

        class Left(Base):
            pass

        class Right(Base):
            size: int = 2

        class Both(Left, Right):
            pass
        """,
        fields="numbers: list[int] = field.public([1, 2])",
    ),
    "unions and slots": Cases(
        5,
        [
            ("callable(Optional[int])", None, "False"),
            ("(int | str) is (int | str)", None, "True"),
            ("one = [1]; other = [1]; one is other", "False", "False"),
            ("Slotted().name()", None, "base"),
        ],
        module="""
        from dataclasses import dataclass
        from typing import Optional

        class Base:
            def name(self):
                return "base"

        @dataclass(slots=True)
        class Slotted(Base):
            def name(self):
                return super().name()
        """,
    ),
}
ERRORS = {
    "hints": Cases(
        2,
        [
            ("self.rows.remove(Row('a')); 0", "KeyError: None", "KeyError: 'this Row is in no table: name the row'"),
            (
                "table = self.rows; [table][0].append(Row('a')); 0",
                "AttributeError: 'Table' object has no attribute 'append'",
                "AttributeError: 'Table' object has no attribute 'append': write put(row)",
            ),
            (
                "self.numbers = (n for n in [1]); 0",
                "TypeError: numbers: expected list[int], got iterator",
                "TypeError: numbers: expected list[int], got iterator: write list(items)",
            ),
            (
                "self.rows.put(Row('a', 1.5)); 0",
                "TypeError: Row.size: expected int, got float",
                "TypeError: Row.size: expected int, got float: write round(number), or divide with //",
            ),
            ("Row(1)", "TypeError: Row.key: expected str, got int", "TypeError: Row.key: expected str, got int"),
            (
                "self.rows.find(colour=1)",
                "TypeError: Row declares no field 'colour'",
                "TypeError: Row declares no field 'colour'",
            ),
            (
                "Bag()",
                "TypeError: Bag: 'items' is missing",
                "TypeError: Bag: 'items' is missing: give it, or declare that it begins empty, such as `= field.public()`",
            ),
            ("pow(None, 2, Decimal(7))", None, "TypeError: unsupported operand types for pow()"),
            ("Early()", None, "AttributeError: Early: call super().__init__() before you set 'size'"),
        ],
        module="""
        from decimal import Decimal

        class Bag(Record):
            items: list[int]

        class Early(Record):
            size: int = 1

            def __init__(self):
                self.size = 2
                super().__init__()
        """,
        fields="""
        numbers: list[int] = field.public([1, 2])
        rows: Table[Row] = field.public(key="key", index=("size",))
        """,
    ),
    "quoted values": Cases(
        4,
        [
            ("UUID('\\U00011f51' * 32).int", None, "ValueError: badly formed hexadecimal UUID string"),
            ("assert_never(iter([]))", None, "AssertionError: Expected code to be unreachable, but got: <list_iterator>"),
            ("'a'.encode(1)", None, "TypeError: the encoding and the error handler must be strings"),
            ("len('%d' % Decimal('1e6000'))", None, "ValueError: cannot format an integer with more than 4300 digits"),
            ("self.rows.order_by((1,) * 10_001)", None, "TypeError: Row declares no field '<a large tuple>'"),
        ],
        module="""
        from decimal import Decimal
        from typing import assert_never
        from uuid import UUID
        """,
        fields='rows: Table[Row] = field.public(key="key", index=("size",))',
    ),
}


@pytest.mark.parametrize("cases", RESULTS.values(), ids=RESULTS)
def test_a_result_changes_only_with_the_format_of_its_rule(cases):
    assert observed(cases, result_of) == cases.rows


@pytest.mark.parametrize("cases", ERRORS.values(), ids=ERRORS)
def test_an_error_message_changes_only_with_the_format_of_its_rule(cases):
    assert observed(cases, error_of) == cases.rows


def test_format_2_accepts_declarations_that_format_1_rejects():
    module = """
        import dataclasses
        from datetime import datetime
        from decimal import Decimal
        from enum import Enum
        from typing import Literal, NamedTuple, NewType

        Id = NewType("Id", int)

        class Ratio(Enum):
            HALF = 0.5

        class Price(Record):
            amount: Decimal
    """
    fields = """
        id: Id = 0
        ratio: Ratio = Ratio.HALF
        by_letter: dict[Literal["a"], int] = {}
        by_path: dict[tuple[int, ...], int] = {}
        pair: tuple[int, str] = (0, "")
        made: list[int] = dataclasses.field(default_factory=list)
        prices: Table[Price] = field.public(index=("amount",))
    """
    newer = """
        Amount = Decimal | None
        Count = int

        class Point(NamedTuple):
            x: int

        class Size(Enum):
            ONE = 1

            def __init__(self, value):
                self.twice = 2 * value
    """
    assert (
        loaded(
            source_of(module + newer, fields + "    point: Point | None = None; amount: Amount = None; count: Count = 0"),
            format=2,
        ).semantics
        == 2
    )
    with pytest.raises(InvalidBundle) as rejected:
        loaded(source_of(module.replace("NamedTuple, ", ""), fields), format=1)
    names = [line.partition(":")[0] for line in fields.split() if line.endswith(":")]
    assert [name for name in names if f"field {name}: " in rejected.value.message] == names


def test_constants_named_tuples_and_sent_tuples_follow_the_rules_of_format_2():
    module = """
        from typing import NamedTuple

        LIMITS = [1]

        class Point(NamedTuple):
            x: int
    """
    handlers = """
    @on.message
    def grow(self, ctx: Command) -> None:
        [LIMITS][0].append(2)

    @on.message
    def move(self, ctx: Command) -> None:
        Point(1)._replace(y=2)

    @on.message
    def pair(self, ctx: Command) -> tuple[list[int], int]:
        return [1], 2
    """
    stage = Stage(source_of(module, "") + handlers, format=2)
    stage.create()
    assert [result_of(stage.run(name)) for name in ("grow", "move", "pair")] == ["TypeError", "TypeError", [[1], 2]]


def test_a_table_in_a_record_may_begin_empty_from_format_4_on():
    source = source_of("class Bag(Record):;     rows: Table[Row] = field.public()", "bag: Bag | None = None")
    assert loaded(source, format=4).semantics == 4
    with pytest.raises(InvalidBundle, match=r"field Bag\.rows"):
        loaded(source, format=3)


@pytest.mark.parametrize(
    ("module", "fields", "reason"),
    [
        ("", "size: int = field.public(0, was=1)", "was=1 is invalid"),
        ("class Card(Record):;     pin = field.private(0)", "", "Card.pin has no type"),
        (
            "from dataclasses import dataclass; @dataclass(frozen=True, eq=False); class Point:;     x: int",
            "point: Point | None = None",
            "Point has eq=False",
        ),
    ],
)
def test_format_2_rejects_declarations_that_format_1_accepts(module, fields, reason):
    assert loaded(source_of(module, fields), format=1).semantics == 1
    with pytest.raises(InvalidBundle, match=reason):
        loaded(source_of(module, fields), format=2)


@pytest.mark.parametrize(
    ("format", "module", "fields", "reason"),
    [
        (2, "class Plain:;     pass", "plain: Plain | None = None", "derive it from Record, or make it a frozen dataclass"),
        (
            2,
            "from cluster import latest",
            "sizes: list[int] = field.public(window=latest(5))",
            "only a Table can have a window",
        ),
        (
            4,
            "from typing import ClassVar; class Card(Record):;     pin: ClassVar[int] = field.private(0)",
            "",
            "this visibility marker would be ignored",
        ),
        (4, "PINS = (field.private(0),)[1:]", "", "this visibility marker would be ignored"),
    ],
)
def test_a_rejected_declaration_is_explained(format, module, fields, reason):
    with pytest.raises(InvalidBundle, match=reason):
        loaded(source_of(module, fields), format=format)
