"""Tests for encoding values that only Python has. Small classes implement the protocols of NumPy and pandas."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from enum import Enum, Flag
from fractions import Fraction
from math import nan
from typing import Any

import msgspec
import pytest

from cluster.client.handle import payload_of
from cluster.documents.sent_values import encode
from cluster.errors import InvalidPayload
from cluster.ids import Principal

BOB = Principal("bob", "acme")
CYCLE: list[Any] = []
CYCLE.append(CYCLE)


@dataclass
class Box:
    item: Any


class Renamed(msgspec.Struct, frozen=True, rename="upper"):
    item: Any


class Sparse(msgspec.Struct, omit_defaults=True):
    items: tuple[int, ...] = (1,)


def instance(base: type, *arguments: Any, **methods: Any) -> Any:
    """Return an instance of a new subclass."""
    return type("Foreign", (base,), methods)(*arguments)


@pytest.mark.parametrize(
    ("value", "sent"),
    [
        (instance(object, __index__=lambda _: 7), 7),
        (instance(object, tolist=lambda _: [[0.5]]), [[0.5]]),
        (instance(object, model_dump=lambda _: {"by": BOB}), {"by": "bob@acme"}),
        (instance(float, 2.5), 2.5),
        (instance(str, "tea"), "tea"),
        (instance(timedelta, 0, 90), "PT90S"),
        (instance(datetime, 2030, 1, 31, 0, 0, 0, 0, UTC), "2030-01-31T00:00:00Z"),
        (datetime(2030, 1, 31, tzinfo=timezone(timedelta(seconds=-20))), "2030-01-31T00:00:20Z"),
        (Enum("Size", {"SMALL": (1, 2)}).SMALL, [1, 2]),
        (Enum("Marker", {"END": object()}).END, "END"),
        (Sparse(), {}),
        (Box.__new__(Box), {}),
        (Flag("Access", "READ WRITE")(3), 3),
        (Fraction(1, 2), 0.5),
        (Box(Renamed(BOB)), {"item": {"ITEM": "bob@acme"}}),
        ({BOB: 1, (3, 4): 2, 5: 3}, {"bob@acme": 1, "[3,4]": 2, "5": 3}),
    ],
)
def test_values_are_converted(value: Any, sent: Any) -> None:
    assert json.loads(encode({"given": value})) == {"given": sent}


@pytest.mark.parametrize(
    ("value", "error", "message"),
    [
        ([Box(Renamed({"a b": nan}))], InvalidPayload, r"\[0\].item.item\['a b'\]: nan is not a finite number"),
        (instance(object, tolist=lambda _: [1.0, nan]), InvalidPayload, r"\[1\]: nan"),
        (instance(datetime, 1, 1, 1, __ne__=lambda *_: True), InvalidPayload, ": .* not a valid time"),
        (Fraction(1, 3), InvalidPayload, ": 1/3 is not exactly a float"),
        (["\ud800"], InvalidPayload, r"\[0\]: .* lone surrogate"),
        (CYCLE, InvalidPayload, ".* contains itself"),
        ({None: 1}, TypeError, ": None cannot be a key"),
        (1j, TypeError, ": complex cannot be sent"),
    ],
)
def test_errors_name_the_path_also_in_typed_clients(value: Any, error: type[Exception], message: str) -> None:
    with pytest.raises(error, match=f"^given{message}"):
        encode({"given": value})
    with pytest.raises(error, match=f"^given{message}"):
        payload_of({"given": value}, ())


def test_plain_values_are_not_copied(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr("cluster.documents.sent_values.sendable")
    assert encode({"a": [1, "é", None, {"b": [0.5]}]}) == '{"a":[1,"é",null,{"b":[0.5]}]}'.encode()
