"""Tests that documents read enums as Python clients send them, and large floats as JavaScript prints them."""

from __future__ import annotations

import json
from enum import Enum
from pathlib import Path
from typing import Any

import pytest

from cluster.documents.sent_values import encode
from cluster.documents.state import json_coercion
from cluster.documents.state.values.scalars import FloatType
from cluster.errors import InvalidArguments, InvalidPayload
from cluster.simulate.importing import load

SOURCE = """
from decimal import Decimal
from enum import Enum
from moot import Command, Document, Presence, Record, anyone, field, on, read

class Size(Enum):
    HALF = 0.5
    WIDE = (2, 1)

class Cursor(Record):
    x: float

class Shop(Document):
    gate = anyone
    cursors: Presence[Cursor] = field.public()

    @on.message
    def plain(self, ctx: Command, rate: float = 0.0, shape: tuple[int, ...] = (), label: str = "") -> str:
        return f"{rate} {shape} {label}"

    @on.message
    def named(self, ctx: Command, sizes: dict[Size, Size]) -> dict[Size, Size]:
        return sizes

    @read.view
    def half(self, x: float = 0.0, count: int = 0, price: Decimal | None = None) -> float:
        return x / 2
"""


class Size(Enum):
    HALF = 0.5
    WIDE = (2, 1)


@pytest.fixture
def ann(tmp_path: Path) -> Any:
    (tmp_path / "shop.py").write_text(SOURCE)
    return load(tmp_path / "shop.py").simulate().visitor("ann@acme")


def test_a_clients_enum_fits_plain_and_enum_parameters(ann: Any) -> None:
    assert ann.send("plain", json.loads(encode({"rate": Size.HALF, "shape": Size.WIDE}))) == "0.5 (2, 1) "
    sizes = json.loads(encode({Size.HALF: Size.WIDE, Size.WIDE: Size.HALF}))
    assert ann.named(sizes=sizes) == {"HALF": "WIDE", "WIDE": "HALF"}
    with pytest.raises(InvalidPayload, match="expected one of 'HALF', 'WIDE'"):
        ann.named(sizes={"HALF": 0.25})


def test_the_test_kit_sends_the_stored_form_of_an_enum(ann: Any) -> None:
    assert ann.plain(label=Size.WIDE) == "0.0 () WIDE"
    assert ann.named(sizes={Size.HALF: Size.WIDE}) == {"HALF": "WIDE"}


def test_a_large_float_may_lack_an_exponent(ann: Any) -> None:
    assert ann.view({"half": {"x": 10**16}})["half"] == 5e15
    assert json_coercion.read(FloatType("float"), 10**16) == 1e16, "as in the bounds of a query"
    ann.watch().present({"x": -(10**20)})
    for arguments in ({"count": 10**16}, {"price": 10**16 + 1}, {"x": 10**400}):
        with pytest.raises(InvalidArguments):
            ann.view({"half": arguments})
