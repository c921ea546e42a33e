"""The edge values of the differential test, as expressions of author code, and the declarations that they use."""

DECLARATIONS = """
import abc, bisect, collections, contextlib, copy, csv, dataclasses, decimal, enum, functools, heapq, html, io
import itertools, math, msgspec, operator, statistics, string, textwrap, typing, urllib, uuid
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import UUID

class Colour(enum.Enum):
    RED = 1
    GREEN = "g"

class Level(enum.IntEnum):
    LOW = 1
    HIGH = 2

class Suit(enum.StrEnum):
    HEARTS = enum.auto()

class Right(enum.Flag):
    READ = 1
    WRITE = 2
    BOTH = 3
    RUN = 8

class Bits(enum.IntFlag):
    ONE = 1
    FOUR = 4

class Pair(typing.NamedTuple):
    left: int
    right: str = "r"

class Shape(typing.TypedDict):
    sides: int

@dataclasses.dataclass(frozen=True, order=True)
class Point:
    x: float = 0
    y: float = dataclasses.field(default=0, metadata={"unit": "m"})

class Sample(msgspec.Struct):
    size: int = 0

class Plain:
    def method(self):
        return 1

class Trouble(Exception):
    pass

@functools.total_ordering
class Ranked:
    def __init__(self, rank):
        self.rank = rank

    def __lt__(self, other):
        return self.rank < other.rank

    def __eq__(self, other):
        return self.rank == other.rank

    def __hash__(self):
        return hash(self.rank)

    def __repr__(self):
        return f"<{self.rank}>"

def double(value):
    return value * 2

def counted():
    yield 1
    yield 2

def caught(function):
    try:
        function()
    except Exception as error:
        return error
"""

VALUES = {
    "int": ["2", "0", "1", "-1", "7", "24", "32", "255", "-256", "2024", "10000", "2**31", "2**63", "-(2**64)", "10**400"],
    "str": [
        *["'ab cd'", "''", "' '", "'a'", "','", "'12'", "'-1_0.5e1'", "'big'", "'utf-8'", "'nan'", "'>10'", "'0aF9'"],
        *["'a\\tb\\r\\nc\\x1c\\x85'", "'\\0'", "'%s {}'", "'Éß ǅ İ ΑΣ'", "'\\U0001fae8\\u0cf3\\U0001e4f0'", "'\\ud800'", "'٣'"],
        *["'2024-02-29'", "'12:30:15.5+01:00'", "'minutes'", "'ROUND_UP'", "'12345678-1234-5678-1234-567812345678'"],
    ],
    "float": [
        "2.5",
        "0.0",
        "-0.0",
        "1.0",
        "-1.5",
        "0.1",
        "1e-7",
        "1e16",
        "1e308",
        "5e-324",
        "math.inf",
        "-math.inf",
        "math.nan",
    ],
    "bytes": ["b'ab cd'", "b''", "b'a'", "b'0aF9'", "b'\\xff\\xfe\\0'", "b'12'", "bytes(range(16))", "bytes(range(256))"],
    "list": [
        *["[3, 1, 2]", "[]", "['b', 'a']", "[0.1, 0.2, 1e16, -1e16]", "[1, 'a', None]", "[[1, 2], [3, 4]]", "[math.nan, 1.0]"],
        *["[math.inf, 1.0]", "[Decimal('1.5'), Decimal(2)]", "[1, 2.5]", "[True, False]", "[1e308, 1e308]", "[7]", "[b'a']"],
        *["['a,\"b', 'c\\r\\n', '']", "[Decimal('NaN'), Decimal(1)]", "[Level.LOW, Level.HIGH]", "[10**400, 1]"],
        *["[Ranked(n * n % 7) for n in range(9, 0, -1)]", "[3, 3, 2, math.nan, 1, 1, 0, 5]", "[{1}, {2}, {1}, set(), {1, 2}]"],
    ],
    "none": ["None"],
    "bool": ["True", "False"],
    "decimal": [
        *["Decimal('1234.50')", "Decimal(0)", "Decimal('-0')", "Decimal(1)", "Decimal('-2.5')", "Decimal('101')"],
        *["Decimal('1e-30')", "Decimal('9e6144')", "Decimal('NaN')", "Decimal('sNaN')", "Decimal('-Inf')"],
    ],
    "function": ["double", "len", "lambda *given: given", "Plain().method", "'a'.upper", "[].append", "str.upper", "dict.keys"],
    "dict": ["{'a': 1, 'b': 2}", "{}", "{1: 'x', (2, 3): None}", "{'a': 3, 'b': 3, 'c': 2, 'd': math.nan, 'e': 2, 'f': 4}"],
    "tuple": ["(1, 2)", "()", "('a', 'b')", "(0, (1, 2), -1)", "(1, 2, 3, 4, 5, 6)"],
    "zone": ["UTC", "timezone(timedelta(hours=-5, seconds=1), 'X')", "timezone(timedelta(microseconds=5))", "timezone.max"],
    "date": ["date(2024, 2, 29)", "date.min", "date.max", "date(999, 1, 3)"],
    "datetime": [
        "datetime(2024, 2, 29, 12, 30, 15, 999999, UTC)",
        "datetime.min",
        "datetime.max",
        "datetime(1969, 12, 31, fold=1)",
    ],
    "time": ["time(12, 30, 15, 5, UTC)", "time.min", "time.max"],
    "timedelta": ["timedelta(1, 2, 3)", "timedelta(0)", "timedelta(microseconds=-1)", "timedelta.max", "timedelta.min"],
    "set": ["{1, 2}", "frozenset('a')"],
    "range": ["range(5)", "range(0)", "range(9, -9, -4)", "range(2**64, 2**64 + 2)"],
    "uuid": ["UUID(int=2**127 + 5)", "UUID(int=0)", "UUID('01890a5d-ac96-774b-bcce-b302099a8057')"],
    "member": [
        "Colour.RED",
        "Level.LOW",
        "Suit.HEARTS",
        "Right.READ",
        "Right.BOTH",
        "Right(0)",
        "Right(9)",
        "Bits(7)",
        "~Bits.ONE",
    ],
    "object": ["Point(1, 2)", "Point(math.nan)", "Pair(1)", "Sample()", "Plain()", "Ranked(1)", "object()", "..."],
    "class": [
        *["int", "str", "bytes", "float", "bool", "list", "dict", "tuple", "set", "frozenset", "range", "object", "Decimal"],
        *["Colour", "Level", "Suit", "Right", "Bits", "Pair", "Shape", "Point", "Sample", "Plain", "Trouble", "KeyError"],
    ],
    "collection": [
        *["collections.Counter('aab')", "collections.OrderedDict(a=1)", "collections.defaultdict(list)"],
        *["collections.deque([1, 2], 3)", "{'a': 1}.keys()", "{'a': 1}.values()", "{'a': 1}.items()", "Colour.__members__"],
        *[
            "collections.OrderedDict(a=1).keys()",
            "collections.OrderedDict(a=1).values()",
            "collections.OrderedDict(a=1).items()",
        ],
    ],
    "iterator": ["iter([1, 2])", "counted()", "(one for one in 'ab')", "enumerate('ab')", "zip('ab', 'c')", "reversed((1, 2))"],
    "error": [
        *["ValueError('a', 1)", "Trouble()", "PermissionError(13, 'no')", "caught(lambda: {}[1])", "caught(lambda: 1 / 0)"],
        *["caught(lambda: None.absent)", "caught(lambda: b'\\xff'.decode())", "caught(lambda: 'é'.encode('ascii'))"],
        *["caught(lambda: next(iter(())))", "caught(lambda: Decimal('x'))", "caught(lambda: absent)"],
    ],
    "other": [
        *["io.StringIO('a,b\\n1,2\\n')", "csv.reader(['a,b'])", "csv.DictReader(['a,b', '1,2'])", "csv.writer(io.StringIO())"],
        *["csv.DictWriter(io.StringIO(), 'ab')", "functools.partial(double, 1)", "functools.cmp_to_key(operator.sub)"],
        *["dataclasses.fields(Point)[1]", "date.min.isocalendar()", "date.min.timetuple()", "Decimal(5).as_tuple()"],
        *["enum.auto()", "(2).real", "UUID(int=0).is_safe", "contextlib.suppress(KeyError)", "dataclasses.field().default"],
        *["staticmethod(double)", "classmethod(double)", "property(double)", "math"],
    ],
}
"""Expressions by kind. The first of a kind stands for the others while the test looks for arguments that a function accepts."""

ANNOTATIONS = [
    *["int | None", "list[int]", "typing.Optional[Plain]", "typing.Union[Plain, Point]", "Plain | Point", "typing.Any"],
    *["typing.List[Plain]", "typing.Literal[1]", "typing.Annotated[Plain, 1]", "typing.TypeVar('T')", "typing.Final[Plain]"],
    *["typing.NewType('N', Plain)", "typing.Callable[[Plain], Plain]", "collections.abc.Callable[[Plain], Plain]"],
]
"""Type expressions. They are shown, tested with `isinstance` and asked for attributes, and are operands from format 9 on."""
FORMS = [
    *[f"typing.{name}" for name in ("Annotated", "Callable", "ClassVar", "Final", "Generator", "Generic", "Hashable", "List")],
    *[f"typing.{name}" for name in ("Literal", "Optional", "Protocol", "Self", "Tuple", "Union")],
    *["typing.Optional[typing.TypeVar('T')]", "typing.Annotated[typing.TypeVar('T'), 1]", "typing.Annotated[Plain, []]"],
]
"""Further operands from format 9 on: types that still take arguments, and one without a hash."""
