"""The operands of the price test, as expressions of author code in a size `n`, and the document that holds its state."""

import re

SOURCE = """
import zoneinfo
from datetime import timedelta
from moot import *

PART = b'--a\\r\\nContent-Disposition: form-data; name="a"\\r\\n\\r\\n\\r\\n'

class Row(Record):
    key: int
    group: int = 0

class Box(Record):
    numbers: list[int]

class Rang(Event):
    numbers: list[int]

class Stage(Document):
    gate = anyone
    title: str = field.public("")
    frozen: tuple[int, ...] = field.public(())
    numbers: list[int] = field.public()
    records: list[Row] = field.public()
    scores: dict[int, int] = field.public()
    tags: OrderedSet[int] = field.public()
    rows: Table[Row] = field.public(key="key", index=("group",))
    notes: Table[Row] = field.public()
    body: Text = field.public()
    likes: Tally = field.public()
    box: Box = field.public(Box([]))

    @on.message
    def go(self, ctx: Command) -> None:
        pass

    @on.message
    def take(self, ctx: Command, numbers: list[int]) -> None:
        pass

    @on.alarm
    def ring(self, ctx: Command, numbers: list[int]) -> None:
        pass

    @read.export
    def shown(self) -> int:
        return 1

    async def wait(self, ctx: Command, numbers: list[int]) -> None:
        await ctx.sleep(timedelta(1))

    @on.answer
    def told(self, ctx: Command, answer: Maybe[str]) -> None:
        pass

def fill(self, n):
    self.numbers, self.tags, self.box = list(range(n)), list(range(n)), Box(list(range(n)))
    self.frozen, self.scores, self.body = tuple(range(n)), {key: key for key in range(n)}, "ab c" * 4 * n
    for key in range(n):
        self.records.append(Row(key))
        self.rows.put(Row(key))
        self.notes.put(Row(key))
    self.rows.find(group=0)  # builds the index, which costs no steps because replicas differ in when they do

def drained(items):
    for _ in items:
        pass
"""

PORTABLE_SOURCE = (
    re.sub(r"import zoneinfo\n| +frozen: .*\n| +async def .*\n.*\n", "", SOURCE)
    .replace(
        "moot import *",
        "cluster import Command, Document, Event, Maybe, OrderedSet, Record, Table, Tally, Text, anyone, field, on, read",
    )
    .replace("self.frozen, self.scores, self.body = tuple(range(n)),", "self.scores, self.body =")
)
"""The same document for every bundle format: without time zones, flows and a tuple in its state."""

SIZED = [
    *[
        "n",
        "'ab c' * 4 * n",
        "[key for key in range(n)]",
        "b'ab c' * 4 * n",
        "dict.fromkeys(range(n), 1)",
        "range(n)",
        "tuple(spies(n))",
    ],
    *["'é' * 16 * n", "list(spies(n))", "[[]] * n", "dict(enumerate(spies(n)))"],
    *["set(range(n))", "frozenset(range(n))", "iter(range(n))", "(key for key in range(n))", "io.StringIO('a\\n' * 8 * n)"],
    *[f"dict.fromkeys(range(n), 1).{view}()" for view in ("keys", "values", "items")],
    *["collections.Counter(range(n))", "collections.deque(range(n))", "collections.defaultdict(int, enumerate(range(n)))"],
    *["collections.OrderedDict.fromkeys(range(n))", "collections.OrderedDict.fromkeys(range(n)).values()"],
    *[
        "OrderedSet(range(n))",
        "Box(list(range(n)))",
        "Blob(b'ab c' * 4 * n)",
        "Request('POST', body=b'[' + b'1,' * 8 * n + b'1]')",
    ],
    "Request('POST', body=b'a=b&' * 4 * n, media_type='application/x-www-form-urlencoded')",
    "Request('POST', body=PART * n + b'--a--', media_type='multipart/form-data')",
    *["[(0, 1, 'a')] * n", "[f'a{key}' for key in range(n)]", "Rang(list(range(n)))"],
    *[f"self.{name}" for name in ("numbers", "records", "scores", "tags", "rows", "notes", "body", "box")],
    *[f"self.scores.{view}()" for view in ("keys", "values", "items")],
]
"""Values that grow with `n`. `spies` gives objects that run uncharged Python when they are compared or hashed, so that a scan
inside the interpreter shows in the counts."""

FIXED = [
    *[
        "spies(1)[0]",
        "double",
        "lambda *given: 0",
        "None",
        "2.5",
        "Decimal(3)",
        "Row(1)",
        "self.records[0]",
        "UTC",
        "timedelta(1)",
        "ctx.now",
    ],
    *["int", "Point", "Point(1, 2)"],
]
"""Arguments without a size."""

RECEIVERS = [
    "Decimal(1)",
    "ctx",
    "ctx.random",
    "ctx.sender",
    "self.likes",
    "Maybe(1, True)",
    "Response('a')",
    "Refused()",
    "zoneinfo.ZoneInfo('CET')",
]
"""Receivers without a size. The edge values of the differential test add those of Python's other types."""

GENERIC = ["list[int]", "dict[int, int]", "tuple[int, ...]", "set[int]", "typing.Deque[int]", "collections.deque[int]"]
"""Generic aliases, which call their classes and have their methods."""

CORE = [*SIZED[:3], *FIXED[1:3]]
"""The values that are tried in every combination, to find the arguments that a function takes."""

COMMON = [*SIZED[:3], FIXED[0], "set(range(n))", "self.tags", "self.scores"]
"""The operands that are tried beside every other."""

HUGE = {
    "n": ["10**12", "-(10**12)", "2**2040"],
    "range(n)": ["range(10**12)"],
    "Decimal(3)": ["Decimal('1e999999')", "Decimal('1e-999999')"],
}
"""Compact values that stand for a huge amount of work, by the value whose place they take."""

STATEMENTS = {
    1: [
        *["first, *rest = a", "[*a[::2]]", "del a[::2]", "del a[:]", "del a[0]", "(lambda **named: 0)(**a)", "f'{a:>9}'"],
        *["'%s' % (a,)", "'%d' % a", "'%f' % a", "'%x' % a", "f'{a:f}'", "{a}", "raise ValueError(a)", "assert not a, a"],
        *["match a:\n        case [_, *rest] | {0: _, **rest}: pass", "match a:\n        case {0: _} | [_]: pass"],
        *[f"self.{name} = a" for name in ("title", "frozen", "numbers", "records", "scores", "tags", "rows", "body", "box")],
        *["self.box.numbers = a", "Box(a)", "self.rows.where(key=a)", "self.rows.find(group=a)", "self.rows.count(key=a)"],
    ],
    2: [
        *(f"a {sign}= b" for sign in ("+", "-", "*", "//", "%", "**", "&", "|", "^")),
        *["a[b] = 1", "a[0] = b", "a[:0] = b", "a[::2] = b", "del a[b]", "a != b", "a <= b", "a >= b", "a > b"],
    ],
}
"""Syntax beside the expressions of the differential test, by the number of operands."""

TEXT, NUMBERS = SIZED[1:3]
RECIPES = {
    "UnicodeDecodeError": ["'ascii'", "b'a'", "0", "1", TEXT],
    "UnicodeEncodeError": ["'ascii'", TEXT, "0", "1", TEXT],
    "isinstance|issubclass": ["int", "int"],
    "Identity": [TEXT, "()", "None", "None"],
    "ord": ["'a'"],
    "acos|asin": ["0.5"],
    "namedtuple": ["'Made'", "'a b'"],
    "Enum|Flag|IntEnum|IntFlag|StrEnum": ["'Made'", "[f'a{key}' for key in range(n)]"],
    "unique": ["Colour"],
    r"Colour|Level": ["1"],
    "Suit": ["'hearts'"],
    "UUID": ["'0' * 32"],
    "timezone": ["timedelta(0)"],
    "DictWriter": ["io.StringIO()", NUMBERS],
    r"DictWriter\.writerow": ["{}"],
    r"DictWriter\.writerows": ["[{}] * n"],
    "shorten": [TEXT, "20"],
    "fromhex": ["'ab' * n"],
    "from_bytes": ["b'\\1'"],
    r"bytes\.(maketrans|replace)": ["b'a'", "b'b'"],
    r"(list|range|deque|set|MutableSe\w+|OrderedSet|Table|Pair|IsoCalendarDate|struct_time)\.(index|remove)|move_to_end": ["1"],
    r"DecimalTuple\.index": ["0"],
    r"Suit\.r?index": ["'h'"],
    r"Pair\._make": ["[1, 'a']"],
    r"logical_(and|or|xor)": ["1"],
    "link": ["Stage.shown", "key=double"],
    "links": ["Stage.shown", "keys=double"],
    r"date(time)?\.fromisoformat": ["'2024-02-29'"],
    r"time\.fromisoformat": ["'12:30'"],
    "fromtimestamp": ["0", "UTC"],
    r"MutableMapping\.pop": ["1", "1"],
    "combine": ["date.min", "time.min"],
    r"Principal\.parse": ["'ann@acme'"],
    "name_of": ["self.rows[1]"],
    "order_by": ["'key'"],
    r"Table\.setdefault": ["1", "Row(1)"],
    r"Text\.append": [TEXT],
    r"Text\.edit": ["[(0, 1, 'a')] * n", "base=2"],
    "after|every": ["timedelta(1)", "self.ring", NUMBERS],
    r"Command\.at": ["ctx.now", "self.ring", NUMBERS],
    "cron": ["'0 9 * * *'", "self.ring", NUMBERS],
    "ZoneInfo": ["'CET'"],
    r"ZoneInfo\.fromutc": ["datetime(2030, 1, 1, tzinfo=zoneinfo.ZoneInfo('CET'))"],
    "ask": ["ctx.sender", "Box(list(range(n)))", "self.told", "timedelta(1)"],
    "emit": ["Rang(list(range(n)))"],
    r"Command\.send": ["Stage.take", "'other'", NUMBERS],
    "start": ["self.wait", NUMBERS],
}
"""Arguments for the functions whose arguments the search does not find, by a pattern for the end of their names."""

NEVER_SUCCEEDS = "|".join(
    [
        r"(collections\.abc|typing)\.[A-Z]\w*|Table|Command",  # abstract classes and annotations
        r"typing\.assert_never|StringIO\.(detach|fileno)|Counter\.fromkeys",  # as in Python
        r"typing\.(FrozenSet|Set|Generator)\.\w+|enum\.Int\w+\.from_bytes",  # authors have no such values
        r"Document\.simulate|Text\._replace|date(time)?\.(utc)?timetuple",  # refused; the last only through the class
        r"Command\.(sleep|until)",  # an await becomes other code
        r"dataclasses\.dataclass|functools\.total_ordering|_On\.\w+|_Read\.\w+",  # only while modules load
    ]
)
"""The names that need no recipe. The calls that fail are counted all the same."""

ONCE_UNCHARGED = [
    ("return a.values()", "self.rows"),
    ("return a in b", "self.records[0]", "self.rows"),
    *[("return a in b", "spies(1)[0]", each) for each in ("self.scores.values()", "iter(range(n))")],
    *[("return a.extend(b)", each, "range(n)") for each in ("self.numbers", "Box([]).numbers")],
    ("return a in b.numbers", "spies(1)[0]", "Box(list(range(n)))"),
    *[
        ("return a.update(b)", "self.scores", "dict.fromkeys(range(n), 1)"),
        ("return a.update(b)", "self.tags", "iter(range(n))"),
    ],
    *[("a[:0] = b", each, "range(n)") for each in (NUMBERS, "self.numbers")],
    *[("return a.isdisjoint(b)", each, "range(n)") for each in ("{-1}", "{-1: 1}.keys()")],
    *[(f"return {each}(a)", "range(n)") for each in ("typing.Deque", "list[int]", "typing.Dict.fromkeys", "{}.fromkeys")],
    *[(f"return {each}(a)", "range(n)") for each in ("Level.from_bytes", "Pair._make", "typing.NewType", "ctx.random.choices")],
    ("return collections.abc.MutableSequence.extend([], a)", "range(n)"),
    *[("return a * b", "n", "collections.deque([1, 2])"), ("a += b", "collections.Counter()", "self.scores")],
    ("return a.count(b)", "range(n)", "spies(1)[0]"),
    *[("return a & b", "range(n)", "{1}"), ("return a | b", "range(n)", "self.tags"), ("a ^= b", "{1}", "self.tags")],
    *[("a += b", "collections.deque()", "range(n)"), ("a |= b", "{}", "self.scores")],
    ("return a <= b", "collections.Counter()", "collections.Counter(range(n))"),
    ("match a:\n        case [_, *rest]: pass", "self.records"),
    *[("return '%d' % a", "Decimal(3)"), ("return pow(a, 3, 3)", "Decimal(3)")],
    *[("return ctx.random.bytes(a)", "n"), ("return ctx.random.choices('a', k=a)", "n")],
    *[("return Shape(a)", "dict.fromkeys(range(n), 1)"), ("return InvalidName(a)", "self.rows")],
    *[("return InvalidName(name=a)", "self.rows"), ("return collections.abc.MutableSequence.clear(a)", "self.numbers")],
    ("return csv.DictWriter(io.StringIO(), 'ab').writerow(a)", "range(n)"),
    *[
        (f"return {each}", "tuple(spies(n))")
        for each in (
            *["self.rows.where(group=a)", "self.rows.find(group=a)", "self.rows.count(group=a)", "self.rows.get(name=a)"],
            *["self.rows.order_by('key', group=a)", "Table.find(self.rows, group=a)", "OrderedSet.add(OrderedSet(), a)"],
            *["collections.abc.Mapping.get({}, a)", "typing.Dict.get({}, a)", "Shape.get({}, a)", "'a'.encode(a)"],
        )
    ],
    ("return Table.get(a, b)", "self.rows", "tuple(spies(n))"),
]
"""Calls that formats before 4 charge too little for, as a statement and its operands. They are in every sample."""

PLANTED = {"bytes": ("return copy_for_free(a)", "set(range(n))"), "lines": ("return hash_for_free(a)", "tuple(spies(n))")}
"""By the count that must find it: a call of a function that only this test has, and that charges nothing."""
