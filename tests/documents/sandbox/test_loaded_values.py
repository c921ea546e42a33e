"""Tests that document code cannot distinguish a value that it has just stored from the same value after a reload."""

from __future__ import annotations

import pytest

from cluster.documents.runtime import Code, Outcome
from tests.documents.state.residency import agreed, code_of


@pytest.mark.filterwarnings("ignore::SyntaxWarning")
@pytest.mark.parametrize("format", [2, 3])
@pytest.mark.parametrize(
    ("kind", "value"), [("str", "'open'"), ("bytes", "b'open'"), ("int", "1000"), ("float", "0.5"), ("bool", "True")]
)
def test_a_stored_value_is_identical_to_an_equal_literal(kind: str, value: str, format: int) -> None:
    """The result of `is` must not change when the document is reloaded."""
    second = f"return str([self.value is {value}, {value} is not self.value])"
    code = code_of(f"value: {kind} | None = field.public(None)", f"self.value = {value}", second, format=format)
    assert agreed(code).answer == b'"[True, False]"'


@pytest.mark.parametrize("format", [2, 3])
def test_equal_blobs_are_identical(format: int) -> None:
    """A blob in two places becomes two objects after a reload."""
    first = "cover = Blob(b'x'); self.pictures = [cover, cover, Blob(b'y')]"
    second = "return str([self.pictures[0] is each for each in self.pictures])"
    assert (
        agreed(code_of("pictures: list[Blob] = field.public()", first, second, format=format)).answer
        == b'"[True, True, False]"'
    )


@pytest.mark.parametrize(("format", "ends"), [(2, Code.FAILED), (3, Code.OK)])
def test_frozen_values_without_fields_are_identical(format: int, ends: Code) -> None:
    mark = "@dataclasses.dataclass(frozen=True)\nclass Nothing:\n    pass"
    second = "assert self.marks[0] is self.marks[1]; return ''"
    code = code_of("marks: list[Nothing] = field.public()", "self.marks = [Nothing()] * 2", second, mark, format)
    assert agreed(code).code is ends


@pytest.mark.parametrize("format", [1, 2, 3])
@pytest.mark.parametrize("used", ["f'{self.price:.2f}'", "str(self.price * self.price)"])
def test_a_decimal_costs_the_same_however_it_was_computed(used: str, format: int) -> None:
    """Its size in memory may include room for digits that were rounded away."""
    first = "self.price = Decimal(0.1) * Decimal(0.3)"
    code = code_of("price: Decimal = field.public(0)", first, f"return {used}", "from decimal import Decimal", format)
    assert agreed(code).code is Code.OK


PRICES = """
import copy
from decimal import Decimal
from functools import cached_property
from typing import NamedTuple

{head}
    amounts: tuple[Decimal, ...]

    @cached_property
    def first(self):
        return str(self.amounts[0])

class Holder:
    def __init__(self, held):
        self.held = held
"""
HEADS = ["@dataclasses.dataclass(frozen=True)\nclass Prices:", "class Prices(NamedTuple):"]


def prices(head: str, first: str, second: str, format: int) -> Outcome:
    return agreed(code_of("prices: list[Prices] = field.public()", first, second, PRICES.format(head=head), format))


@pytest.mark.parametrize("head", HEADS)
@pytest.mark.parametrize("stored", ["[Prices(amounts)] * 2", "[Prices(amounts), Prices(amounts)]"])
@pytest.mark.parametrize(
    ("used", "format"),
    [
        *((used, format) for used in ("copy.deepcopy(self.prices)", "copy.deepcopy(Holder(self.prices))") for format in (2, 3)),
        ("[each.first for each in self.prices]", 3),
    ],
)
def test_a_value_in_two_places_costs_what_two_values_cost(used: str, stored: str, head: str, format: int) -> None:
    """It is two values after a load."""
    first = f"amounts = (Decimal(1),) * 80; self.prices = {stored}"
    assert prices(head, first, f"{used}; return ''", format).code is Code.OK


@pytest.mark.parametrize("head", HEADS)
def test_values_that_are_equal_and_not_the_same_have_their_own_cached_properties(head: str) -> None:
    first = "self.prices = [Prices((Decimal(text),)) for text in ('1.0', '1.00', '1.0')]"
    assert prices(head, first, "return ' '.join(each.first for each in self.prices)", 3).answer == b'"1.0 1.00 1.0"'


@pytest.mark.parametrize(("format", "answer"), [(2, b'"1"'), (3, b'"set"')])
def test_equal_values_share_a_cached_property_from_format_3_on(format: int, answer: bytes) -> None:
    second = "one, other = Prices((1,)), Prices((1,)); one.first = 'set'; return other.first"
    assert prices(HEADS[1], "pass", second, format).answer == answer


RANKED = """
import functools, heapq
from msgspec import Struct
from typing import NamedTuple

@dataclasses.dataclass(frozen=True, order=True)
class Ranked:
    ranks: tuple[int, ...] = (0,) * 80

class Packed(Struct, frozen=True):
    rank: int = 0

    @functools.cached_property
    def doubled(self):
        return 2 * self.rank

class Loose(NamedTuple):
    rank: int = 0

    def __eq__(self, other):
        return self.rank == other.rank
"""


@pytest.mark.parametrize(
    ("kind", "used"),
    [
        ("Ranked", "heapq.heappop(self.values)"),
        ("float", "heapq.heappop(self.values)"),
        ("Packed", "[each.doubled for each in self.values]"),
        ("Loose", "self.values.count(self.values[0])"),
    ],
)
def test_one_value_in_many_places_has_the_steps_and_writes_of_many_values(kind: str, used: str) -> None:
    code = code_of(f"values: list[{kind}] = field.public()", f"self.values = [{kind}()] * 7", f"{used}; return ''", RANKED, 4)
    assert agreed(code).code is Code.OK
