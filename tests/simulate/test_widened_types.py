"""Generated rollbacks over a widened type: exactly the documents whose values fit the earlier type revert, and none changes."""

from __future__ import annotations

from contextlib import suppress
from random import Random
from typing import NamedTuple

import pytest

from cluster.errors import DocumentSuspended
from tests.seeds import first_seed
from tests.simulate.conftest import Define


class Widening(NamedTuple):
    """Two types, with the source of values of the wider one that the other has, and that it lacks."""

    narrow: str
    wide: str
    fitting: list[str]
    misfits: list[str]


UUID = "0a1b2c3d-0000-4000-8000-00000000000f"
WIDENINGS = [
    Widening("int", "int | None", ["0", "7"], ["None"]),
    Widening("Literal['a']", "Literal['a', 'b']", ["'a'"], ["'b'"]),
    Widening("Literal['a']", "Literal['a', 'b'] | None", ["'a'"], ["'b'", "None"]),
    Widening("Literal[0, 1]", "int", ["0", "1"], ["2"]),
    Widening("State", "str", ["'open'"], ["'OPEN'", "''"]),
    Widening("int", "Decimal", ["Decimal(0)", "Decimal(-5)"], ["Decimal('0.5')", "Decimal('5.00')", "Decimal(2**63)"]),
    Widening("UUID", "str", [repr(UUID)], [repr(UUID.upper()), "'x'"]),
    Widening("date", "str", ["'2024-02-29'"], ["'2023-02-29'", "'20240229'"]),
    Widening("Principal", "str", ["'ann@acme'"], ["'ann'"]),
    Widening("OrderedSet[int]", "list[int]", ["[]", "[2, 1]"], ["[1, 2, 1]"]),
    Widening("Pair", "Triple", ["Triple(1, 2)"], ["Triple(1, 2, 3)"]),
]
PLACES = [("{}", "{}"), ("list[{}]", "[{}]"), ("dict[str, {}]", "{{'k': {}}}"), ("tuple[int, {}]", "(1, {})")]
"""The containers of a value, each as its type and as its source."""
SOURCE = """import enum
from datetime import date
from decimal import Decimal
from typing import Literal, NamedTuple
from uuid import UUID
from moot import Command, Document, OrderedSet, Principal, Record, anyone, field, on

class State(enum.Enum):
    OPEN = "open"

class Pair(NamedTuple):
    x: int
    y: int

class Triple(NamedTuple):
    x: int
    y: int
    z: int = 0

class Row(Record):
    value: {kind} = field.public()

class Sheet(Document, version={version}):
    gate = anyone
    rows: list[Row] = field.public()
"""
ADD = """
    @on.message
    def add_{number}(self, ctx: Command) -> None:
        self.rows.append(Row({value}))
"""


@pytest.mark.parametrize("widening", WIDENINGS, ids=lambda each: f"{each.narrow} to {each.wide}")
def test_exactly_the_documents_whose_values_fit_revert_and_none_loses_a_value(define: Define, widening: Widening) -> None:
    random = Random(f"{first_seed()} {widening}")
    kind, source = random.choice(PLACES)
    values = [*widening.fitting, *widening.misfits]
    handlers = "".join(ADD.format(number=number, value=source.format(value)) for number, value in enumerate(values))
    wide = SOURCE.format(kind=kind.format(widening.wide), version=2) + handlers
    earlier = define(SOURCE.format(kind=kind.format(widening.narrow), version=1)).Sheet

    space = earlier.simulate()
    sheets = [space.beside(earlier, key=f"key{number}") for number in range(len(values))]
    code = space.node.core.metadata.space(space.space).code_hash
    later = define(wide).Sheet
    for sheet in (space, *sheets):
        sheet.deploy(later)
    for number, sheet in enumerate(sheets):
        for added in random.sample([number, random.randrange(len(widening.fitting))], 2):
            getattr(sheet.visitor("ann@acme"), f"add_{added}")()
    views = [sheet.visitor("ann@acme").view() for sheet in sheets]

    effects = space.rollback()
    assert (effects.returns, effects.fields_dropped, effects.fields_reset) == (True, (), ())
    assert effects.warnings[0].startswith("documents that hold ")
    for value, sheet in zip(values, sheets, strict=True):
        with suppress(DocumentSuspended):
            sheet.visitor("ann@acme").view()
        assert (sheet.node.document(sheet.document).code_hash == code) == (value in widening.fitting), value

    space.deploy(define(wide.replace("version=2", "version=3")).Sheet)
    assert [sheet.visitor("ann@acme").view() for sheet in sheets] == views
    assert all(sheet.replay().equal for sheet in sheets)
