"""Random state types, and the source of the classes that declare them."""

from __future__ import annotations

import ast
import random
from functools import cache
from typing import Final, NamedTuple

SECRET: Final = "classified"
"""The value of every private record field. No generated code reads such a field."""
KEYS: Final = ("int", "str", "int", "str", "date", "datetime", "timedelta", "UUID", "Principal", "Color")
SCALARS: Final = (*KEYS, "float", "bool", "bytes", "Decimal")
ORDERED: Final = ("int", "str", "float", "bytes", "Decimal", "date", "datetime", "timedelta")
MEMBER_NAMES: Final = ("items", "keys", "value", "values", "id", "kind", "size", "data", "hash", "rows", "op", "größe", "get")
"""Names of fields. Most also occur in the runtime's classes or in its JSON."""

ENUMS: Final = (
    "class Color(Enum):\n    RED = 'r'\n    GREEN = 'RED'\n    BLUE = ''",
    "class Color(Enum):\n    RED = auto()\n    GREEN = auto()\n    BLUE = auto()\n    CRIMSON = 1",
    "class Color(Enum):\n    RED = (1, 'a')\n    GREEN = 2.5\n    BLUE = None",
    "class Color(IntEnum):\n    RED = 0\n    GREEN = -1\n    BLUE = 7",
    "class Color(StrEnum):\n    RED = auto()\n    GREEN = 'a/b'\n    BLUE = '1'",
    "class Color(str, Enum):\n    RED = 'a'\n    GREEN = 'b'\n    BLUE = '~'\n    def __str__(self): return 'color'",
)
FROZEN: Final = (
    "@dataclass(frozen=True)\nclass {}:",
    "@dataclass(frozen=True, slots=True)\nclass {}:",
    "@dataclass(frozen=True, order=True, kw_only=True)\nclass {}:",
    "class {}(NamedTuple):",
    "class {}(Struct, frozen=True):",
)
FACT: Final = "class Fact(Record):\n    label: str\n    marks: list[int]\n    spare: list[int]"
"""A record that many programs never change, which deployment then allows in several places."""
RECORD_MEMBERS: Final = """\
    def bump(self, by=1):
        self.n += by
        return self
    @property
    def level(self): return self.n
    @level.setter
    def level(self, n): self.n = n"""
SPECIAL_METHODS: Final = (
    "def __post_init__(self): self.n = self.n % 5 + 1",
    "def __bool__(self): return self.n % 2 == 1",
    "def __len__(self): return self.n % 2",
    "def __lt__(self, other): return self.n < other.n",
    "def __str__(self): return self.name",
    "def __iter__(self): return iter((self.name, self.n))",
    "def __call__(self): return self.n",
    "LIMIT: ClassVar[int] = 3",
)
MISTAKEN_METHODS: Final = (
    "def __eq__(self, other): return True",
    "def __eq__(self, other): return self.bump().n == 3",
    "def __eq__(self, other): raise ValueError()",
    "def __hash__(self): return self.n",
    "def __repr__(self): return self.bump().name",
    "def __bool__(self): raise No(1)",
    "def __len__(self): return self.bump().n",
)


class Type(NamedTuple):
    """A state type, or a pattern whose single capital letters are type variables. `Many[T]` is `tuple[T, ...]`."""

    name: str
    arguments: tuple[Type, ...] = ()

    def __str__(self) -> str:
        inner = ", ".join(map(str, self.arguments))
        if self.name == "Many":
            return f"tuple[{inner}, ...]"
        return f"{'Table' if self.name == 'Log' else self.name}[{inner}]" if inner else self.name


@cache
def parse(text: str) -> Type:
    """The type that an annotation names."""
    node = ast.parse(text, mode="eval").body
    if not isinstance(node, ast.Subscript):
        return Type(text)
    parts = node.slice.elts if isinstance(node.slice, ast.Tuple) else [node.slice]
    return Type(ast.unparse(node.value), tuple(parse(ast.unparse(part)) for part in parts))


class Schema:
    """The classes and fields of one program. `Table[R]` has a key, and `Log[R]` is a table without one.

    is_exact: whether the program must behave as in CPython.
    members: the fields of each record and immutable class.
    """

    def __init__(self, chance: random.Random, *, is_exact: bool) -> None:
        self.chance = chance
        self.is_exact = is_exact
        self.members = {"Fact": {"label": Type("str"), "marks": parse("list[int]"), "spare": parse("list[int]")}}
        self.frozen: list[Type] = []
        self.records: list[Type] = []
        self.classes = [chance.choice(ENUMS), FACT]
        # With few types, values often fit several places.
        self._scalars = chance.sample(SCALARS, 3)
        self._drawn: list[Type] = []
        for name in ("Point", "Span")[: chance.randint(1, 2)]:
            self._declare_frozen(name)
        for name in ("Row", "Box")[: chance.randint(1, 2)]:
            self._declare_record(name)
        row = self.draw("R")
        special = [Type(name, (row,)) for name in ("Table", "Table", "Log", "list", "Optional")]
        special += [Type("dict", (self.draw("K"), row)), Type("OrderedSet", (self.draw("K"),)), Type("Text"), Type("Tally")]
        special.append(Type("list", (self.draw("F"),)))
        types = [self.draw("T") for _ in range(3)] + chance.sample(special, 3) + [Type("int")]
        self.fields = {f"f{number}": each for number, each in enumerate(types)}

    def draw(self, variable: str, depth: int = 2) -> Type:
        """A random type for a type variable. See `fits`."""
        chance = self.chance
        if variable in "RFO":
            return chance.choice({"R": self.records, "F": self.frozen, "O": list(map(Type, ORDERED))}[variable])
        if variable == "K":
            if depth and chance.random() < 0.15:
                return Type("tuple", (self.draw("K", 0), self.draw("K", 0)))
            return Type(chance.choice(KEYS if self.is_exact else (*KEYS, "Decimal", "Decimal")))
        if variable == "I":
            shape = chance.choice(["", "", "", "F", "Many[I]", "tuple[I, I]", "Optional[O]"]) if depth else ""
        elif depth and self._drawn and chance.random() < 0.3:
            return chance.choice(self._drawn)
        elif not self.is_exact and chance.random() < 0.06:
            return Type("Blob")
        else:
            shape = chance.choice(
                ["I", "I", "R", "R", "Fact", *["list[T]", "list[T]", "dict[K, T]", "OrderedSet[K]"] * 2 * (depth > 0)]
            )
        if not shape or (shape == "R" and not self.records) or (shape == "F" and not self.frozen):
            return Type(chance.choice(self._scalars))
        if len(shape) == 1:
            return self.draw(shape, 1)
        pattern = parse(shape)
        self._drawn.append(Type(pattern.name, tuple(self.draw(each.name, depth - 1) for each in pattern.arguments)))
        return self._drawn[-1]

    def fits(self, variable: str, kind: Type) -> bool:
        """Whether a type is a record (R), an immutable class (F), ordered (O), a key (K), immutable (I), or any value."""
        match variable:
            case "R":
                return kind in self.records
            case "F":
                return kind in self.frozen
            case "O":
                return kind.name in ORDERED
            case "K":
                return kind.name in (*KEYS, "Decimal", "tuple") and all(self.fits("K", each) for each in kind.arguments)
            case "I":
                is_value = kind.name in (*SCALARS, "tuple", "Many", "Optional") or kind in self.frozen
                return is_value and all(self.fits("I", each) for each in kind.arguments)
        return kind.name not in ("Table", "Log", "Text", "Tally", "object")

    def is_sendable(self, kind: Type) -> bool:
        """Whether the JSON form of a stored value is a valid argument."""
        parts = (*kind.arguments, *(each for name, each in self.members.get(kind.name, {}).items() if name != "kids"))
        return self.fits("T", kind) and kind.name != "Blob" and all(map(self.is_sendable, parts))

    def _declare_frozen(self, name: str) -> None:
        members = {member: self.draw("I", 1) for member in self.chance.sample(MEMBER_NAMES, self.chance.randint(0, 3))}
        head = self.chance.choice(FROZEN)
        decorator = "cached_property" if "dataclass" in head and "slots" not in head else "property"
        lines = [head.format(name), *(f"    {member}: {kind}" for member, kind in members.items())]
        self.classes.append("\n".join([*lines, f"    @{decorator}", "    def total(self): return sum(range(9))"]))
        self.members[name] = members
        self.frozen.append(Type(name))

    def _declare_record(self, name: str) -> None:
        chance = self.chance
        members = {"name": Type("str"), "n": Type("int"), "tag": self.draw("I", 1)}
        members |= {member: self.draw("T", 1) for member in chance.sample(MEMBER_NAMES, chance.randint(0, 2))}
        if not self.is_exact and chance.random() < 0.3:
            members["part"] = chance.choice([Type("Text"), *(Type("Log", (each,)) for each in self.records)])
        lines = [f"    {member}: {kind}" for member, kind in members.items()]
        if chance.random() < 0.3:
            members["kids"] = Type("list", (Type(name),))
            lines.append(f"    kids: 'list[{name}]' = {chance.choice(['[]', 'field.public()'])}")
        if chance.random() < 0.4:
            lines.append(f"    secret: str = field.private({SECRET!r})")
        lines.append(RECORD_MEMBERS)
        methods = SPECIAL_METHODS if self.is_exact else SPECIAL_METHODS + MISTAKEN_METHODS
        lines += [f"    {method}" for method in chance.sample(methods, chance.randint(0, 1))]
        diamond = f"class {name}Left({name}Base): pass\nclass {name}Right({name}Base): pass\n"
        heir = chance.choice(["", "", f"class {name}({name}Base):", f"{diamond}class {name}({name}Left, {name}Right):"])
        if heir:
            lines.insert(chance.randrange(1, len(lines)), heir)
        self.classes.append("\n".join([f"class {name}{'Base' if heir else ''}(Record):", *lines]))
        self.members[name] = members
        self.records.append(Type(name))
