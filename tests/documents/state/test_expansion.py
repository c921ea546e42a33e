"""Tests that the measured expansion of an input is what validation really adds to it."""

import random
from enum import Enum

import pytest

from cluster.documents.canonical_json import conversion_steps, decode, encode
from cluster.documents.state import expansion
from cluster.documents.state.expansion import Expansion, exceeds, safe_bytes
from cluster.documents.state.values.annotations import state_type
from tests.documents.conftest import loaded
from tests.documents.state.sparse_records import HEAD, Sheets
from tests.seeds import seeds

ANY = 1 << 60


def parameter(source):
    program = loaded(source)
    return program, program.channel("load").parameters[0].type


def taking(annotation, top=""):
    handler = f"    @on.message\n    def load(self, ctx: Command, rows: {annotation}) -> None:\n        pass\n"
    return parameter(f"{HEAD}{top}\nclass Sheet(Document):\n    gate = anyone\n{handler}")


def thinned(value, chance):
    """Omit random members of a row, and of the records in it."""
    if not isinstance(value, dict):
        return value
    return {name: thinned(each, chance) for name, each in value.items() if chance.random() < 0.5}


@pytest.mark.parametrize("seed", seeds(range(10)))
def test_the_measure_is_the_growth_of_the_canonical_payload(seed):
    sheets, chance = Sheets(seed, 3, 12), random.Random(seed)
    program, kind = parameter(sheets.source)
    row = next(each for each in program.classes.values() if each.__name__ == "Row")._record_type
    full = row.to_json(row.from_json({}))
    given = {"rows": sheets.hold([thinned(full, chance) for _ in range(20)])}
    canonical = program.check("load", encode(given))
    steps = conversion_steps(decode(canonical)) - conversion_steps(given)
    commas = canonical.count(b",") - encode(given).count(b",")
    size = len(canonical) - len(encode(given))

    values = [(kind, given["rows"])]
    assert not exceeds(values, Expansion(steps, size)), "an input is never rejected for more than it adds"
    assert exceeds(values, Expansion(steps - 1, ANY))
    assert exceeds(values, Expansion(ANY, size - commas - 1))
    assert safe_bytes([kind], Expansion(steps - 1, ANY)) <= len(encode(given)), "such an input is measured"


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        ("list[Point]", [[]] * 100),
        ("tuple[Style, ...]", [{}] * 100),
        ("tuple[int, tuple[Style, ...]]", [1, [{}] * 100]),
        ("dict[tuple[Point, ...], int]", {encode([[]] * 100).decode(): 1}),
    ],
)
def test_defaults_count_in_immutable_values_and_keys(annotation, value):
    _, kind = taking(annotation)
    assert exceeds([(kind, value)], Expansion(199, ANY))
    assert safe_bytes([kind], Expansion(199, ANY)) < len(encode(value))


def test_the_long_name_that_replaces_the_value_of_an_enum_counts():
    name = "A" * 1_000
    _, kind = taking("list[Size]", f"from enum import Enum\nclass Size(Enum):\n    {name} = 1.5\n")
    assert exceeds([(kind, [1.5] * 100)], Expansion(ANY, 90_000))
    assert not exceeds([(kind, [name] * 100)], Expansion(0, 0))


def test_a_recursive_type_is_measured():
    _, kind = taking("Tree", 'class Tree(Record):\n    size: int = 0\n    parts: "list[Tree]" = field.public()\n')
    values = [(kind, {"parts": [{}, {"parts": [{}]}]})]
    assert (exceeds(values, Expansion(11, ANY)), exceeds(values, Expansion(12, ANY))) == (True, False)


def test_input_of_a_type_without_defaults_is_never_measured():
    _, kind = taking("dict[str, list[int]]")
    assert safe_bytes([kind], Expansion(1, 1)) > ANY


LONG_NAME = "N" * 40
Ratio = Enum("Ratio", {LONG_NAME: 0.5})


def test_a_name_that_replaces_an_enum_value_counts_beyond_32_characters():
    kind = state_type(Ratio, owner=Ratio)
    assert not expansion.exceeds([(kind, 0.5)], expansion.Expansion(0, 8))
    assert expansion.exceeds([(kind, 0.5)], expansion.Expansion(0, 7))
    assert expansion.safe_bytes([kind], expansion.Expansion(0, 80)) == 10 * 2


def test_surplus_items_of_a_tuple_add_nothing():
    assert not expansion.exceeds([(state_type(tuple[int], owner=Ratio), [1, 2])], expansion.NOTHING)
