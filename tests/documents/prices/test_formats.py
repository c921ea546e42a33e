"""Tests that bundle format 4 charges for operations that were free in earlier formats, whose outcomes stay unchanged."""

import json

import pytest

from cluster.documents.runtime import Code
from tests.documents.state.residency import after_first, code_of, run

FIELDS = """rows: Table[Row] = field.public(key="key")
    numbers: list[int] = field.public()
    scores: dict[int, int] = field.public()
    body: Text = field.public("abc")"""
FILL = "for key in range(400): self.rows.put(Row(str(key))); self.scores = dict.fromkeys(range(400), 1)"
CLASSES = """
import csv, enum, functools, io, typing
from collections.abc import Sized
from typing import TypedDict
from cluster import InvalidName

Numbers = list[int]
LONG_KEY = (1,) * 400
TABLE = dict.fromkeys(range(880))

class Plain:
    size: int = 0

    def __lt__(self, other):
        return False

@dataclasses.dataclass(frozen=True)
class Point:
    x: int
    y: int

class Shape(TypedDict, total=False):
    sides: int

def helper(self, ctx):
    pass
"""


def second(statements, format):
    return run(after_first(code_of(FIELDS, FILL, f"{statements}; return ''", CLASSES, format)), "second")


@pytest.mark.parametrize(
    "statement",
    [
        "self.rows.values()",
        "-1 in self.scores.values()",
        "self.scores.update(self.scores)",
        "typing.Deque(range(800))",
        "Numbers(range(800))",
        "[][:] = range(800)",
        "enum.Enum('Suit', 'HEART')",
        "Shape(self.scores)",
        "InvalidName(self.scores)",
        "self.rows.get(name=LONG_KEY)",
        "self.rows.get(name=(LONG_KEY,))",
    ],
)
def test_only_new_code_pays_for_an_operation_that_was_free(statement):
    old, new = second(statement, 3), second(statement, 4)
    assert (old.code, new.code) == (Code.OK, Code.OK)
    assert old.steps < 20 < 100 < new.steps


@pytest.mark.parametrize(
    "statement",
    [
        "self.numbers.extend(range(400))",
        "self.numbers[:] = [1] * 400",
        "self.numbers.extend(key for key in range(400))",
        "OrderedSet(key for key in range(400))",
        "399 in (key for key in range(400))",
        "local = [1] * 400; local[:] = local[::-1]",
        "self.scores = dict.fromkeys(range(300), 2)",
        "for key in range(20): Shape(sides=key)",
        "for key in range(20): self.scores.get(key, key)",
        "for key in range(20): self.rows.remove(self.rows[str(key)])",
        "for key in range(20): str.maketrans(TABLE)",
        "for key in range(20): csv.writer(io.StringIO()).writerow('ab')",
        "self.rows.find(state=(1, ('a', 2), [3])) or self.rows.count(state=Point(1, 2))",
        "self.rows.where(state='new') and self.scores.clear()",
    ],
)
def test_an_operation_that_had_a_price_keeps_it(statement):
    """A handler that fits its budget still fits when it is deployed again."""
    assert second(statement, 4).steps == second(statement, 3).steps > 50


@pytest.mark.parametrize(
    ("statement", "before", "after"),
    [
        ("self.rows.values()", 400 // 32, 400 // 12),
        ("self.scores.update(self.scores)", 400 * 2, 400 * 8),
        ("self.rows.put(Row('new'))", 2, 4),
        ("self.scores.put(400, 1)", 0, 2),
        ("self.scores.put(0, 2)", 0, 0),
        ("str.maketrans(TABLE)", 1 + 880 // 64, 1 + 880 // 64 + 880 // 4),
    ],
)
def test_only_format_6_with_the_marker_raises_a_price(statement, before, after):
    around = 4  # the handler's other steps
    assert [second(statement, format).steps - around for format in (None, 5, 6)] == [before, before, after]


@pytest.mark.slow
@pytest.mark.parametrize(
    "statement",
    [
        "while len(self.rows.values()) > 100: self.rows.values().pop()",
        "self.numbers.extend(range(1_800_000_000_000))",
    ],
)
def test_a_runaway_over_the_state_uses_up_the_budget(statement):
    assert second(statement, 4).answer == b'{"limit":"steps"}'


@pytest.mark.parametrize(
    "statement",
    [
        "dataclasses.dataclass(Plain)",
        "functools.total_ordering(Plain)",
        "Sized.register(Plain)",
        "on.message(helper)",
    ],
)
def test_a_handler_cannot_change_a_class_or_function(statement):
    assert "that all documents share" in second(statement, 4).error
    assert second(statement, 3).code is Code.OK


def test_csv_writers_that_take_turns_keep_their_own_options():
    writers = "out = io.StringIO(); one, other = csv.writer(out), csv.writer(out, 'unix', delimiter=';')"
    rows = "one.writerow('ab'); other.writerow('cd'); one.writerow('ef')"
    outcome = second(f"{writers}; {rows}; return out.getvalue()", 4)
    assert json.loads(outcome.answer) == 'a,b\r\n"c";"d"\ne,f\r\n'


@pytest.mark.parametrize("format", [3, 4])
def test_the_typed_dict_that_charges_behaves_like_that_of_python(format):
    classes = """
from typing import Generic, TypedDict, TypeVar

T = TypeVar("T")

class Shape(TypedDict):
    sides: int

class Tagged(Shape, Generic[T], total=False):
    tag: T

Point = TypedDict("Point", {"x": int}, total=False)

def is_checked(kind):
    try:
        return isinstance({}, kind)
    except TypeError:
        return None
"""
    made = "Shape(sides=3), Tagged[str]({'sides': 4}, tag='a'), Point([('x', 1)]), Point.__name__, is_checked(Tagged)"
    outcome = run(after_first(code_of(FIELDS, "pass", f"return repr(({made}))", classes, format)), "second")
    assert outcome.answer == b"\"({'sides': 3}, {'sides': 4, 'tag': 'a'}, {'x': 1}, 'Point', None)\"", outcome.error


@pytest.mark.parametrize(
    ("statement", "use", "before"),
    [
        ("import collections.abc", "isinstance([], collections.abc.Sized) and collections.Counter('a')", Code.FAILED),
        ("import urllib.parse", "urllib.parse.quote(' ')", Code.FAILED),
        ("from collections.abc import Sized", "isinstance([], Sized)", Code.OK),
    ],
)
def test_importing_a_module_of_a_package_binds_the_package(statement, use, before):
    for format, code in ((3, before), (4, Code.OK)):
        assert run(after_first(code_of(FIELDS, "pass", f"assert {use}; return ''", statement, format)), "second").code is code


def test_a_module_of_a_package_can_be_imported_under_another_name():
    code = code_of(FIELDS, "pass", "return parse.quote(' ')", "import urllib.parse as parse", 4)
    assert run(after_first(code), "second").answer == b'"%20"'


def test_a_handler_cannot_change_a_text_behind_the_journal():
    assert "AttributeError" in second("self.body._replace(0, 1, 'x')", 4).error


@pytest.mark.parametrize("count", [1, 600, 1500])
def test_a_rollback_restores_a_text_after_any_number_of_splices(count):
    """From some number on, the text is restored as a whole."""
    splices = f"for at in range({count}): self.body.splice(at % 3, 1, 'x' * 20); raise ValueError"
    instance = after_first(code_of(FIELDS, "self.body.append('d')", splices, format=4))
    before = instance.dump(), instance.size_bytes()
    for _ in range(2):
        assert run(instance, "second").code is Code.FAILED
        assert (instance.dump(), instance.size_bytes()) == before
