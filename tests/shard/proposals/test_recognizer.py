"""Tests for the recognizer of valid payloads, against the validation that decides on all other payloads."""

import functools
import json
import random

import pytest

from cluster.documents.runtime import CONSTRUCT_CHANNEL
from cluster.errors import RejectedError
from cluster.shard.proposals.batching.recognizer import recognizer_of
from tests.documents.conftest import loaded
from tests.seeds import seeds

PARAMETERS = {
    "": {},
    "x: int, y: float = 0.5, z: bool = False": {"x": 1, "y": 1.5, "z": True},
    "text: str, note: str | None = None": {"text": "é\n", "note": None},
    "color: Color, level: Level | None, side: Literal['a', 'b']": {"color": "red", "level": 1, "side": "a"},
    "x: list[int], y: tuple[str, ...]": {"x": [1, 2], "y": ["a"]},
    "x: dict[str, float | None]": {"x": {"b": 1.0, "a": None}},
    "x: Point, y: list[Line]": {"x": {"x": 1, "tag": "a"}, "y": [{"ends": [{"x": 2, "tag": ""}], "color": "red"}]},
}
UNSUPPORTED = {
    "x: bytes": {"x": "+/8="},
    "x: Principal": {"x": "a@b"},
    "x: dict[int, int]": {"x": {"1": 1}},
    "x: Literal[1, True]": {"x": 1},
    "x: Tree": {"x": {"children": []}},
}
CHANNELS = {f"take{number}": each for number, each in enumerate((PARAMETERS | UNSUPPORTED).items())}
SOURCE = """
from enum import Enum
from typing import Literal
from cluster import Command, Document, Principal, Record, anyone, on

class Color(Enum):
    RED = "red"

class Level(Enum):
    LOW = 1

class Point(Record):
    x: int
    tag: str = "none"

class Line(Record):
    ends: list[Point]
    color: Color = Color.RED

class Tree(Record):
    children: "list[Tree]"

class Stage(Document):
    gate = anyone
""" + "".join(
    f"    @on.message\n    def {name}(self, ctx: Command, {each[0]}) -> None: ...\n" for name, each in CHANNELS.items()
)
CHANNELS[CONSTRUCT_CHANNEL] = CHANNELS["take1"]
SOURCE += f"    @on.construct\n    def create(self, ctx: Command, {CHANNELS[CONSTRUCT_CHANNEL][0]}) -> None: ...\n"
VALUES = [
    None,
    True,
    0,
    1,
    -1,
    1.0,
    -0.0,
    1e16,
    2**53 - 1,
    2**53,
    -(2**53),
    float("nan"),
    "1",
    "",
    "a",
    "red",
    "\ud800",
    [],
    {},
]
SPELLINGS = [b" ", b"0", b"-", b"e0", b"\\u0061", b"\xff", b"\x7f", b'"x":1,']


@functools.cache
def compiled():
    return loaded(SOURCE)


def encode(value):
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode(errors="backslashreplace")


def vary(value, chance):
    """Return a JSON value with some parts replaced, dropped, added or reordered."""
    if chance.random() < 0.15:
        return chance.choice(VALUES)
    if isinstance(value, list):
        return [vary(item, chance) for item in value]
    if not isinstance(value, dict):
        return value
    members = [(name, vary(item, chance)) for name, item in value.items() if chance.random() < 0.9]
    if chance.random() < 0.1:
        members.append(("other", 1))
    if chance.random() < 0.1:
        members.reverse()
    return dict(members)


@pytest.mark.parametrize("channel", CHANNELS)
def test_the_payloads_of_the_usual_types_are_recognized(channel):
    parameters, example = CHANNELS[channel]
    assert compiled().check_sent(channel, encode(example)) == encode(example)
    spaced = json.dumps(dict(reversed(example.items())), ensure_ascii=False).replace("1.0", "1").encode()
    recognized = list(map(recognizer_of(compiled(), channel), (encode(example), spaced)))
    assert recognized == [encode(example) if parameters in PARAMETERS else None] * 2


@pytest.mark.parametrize("seed", seeds(range(2)))
def test_validation_agrees_on_every_recognized_payload(seed):
    chance, program = random.Random(seed), compiled()
    for channel, (parameters, example) in CHANNELS.items():
        for _ in range(600):
            payload = encode(vary(example, chance))
            if chance.random() < 0.3:
                at = chance.randrange(len(payload))
                payload = payload[:at] + chance.choice(SPELLINGS) + payload[at:]
            if (canonical := recognizer_of(program, channel)(payload)) is not None:
                assert program.check(channel, payload) == canonical, (parameters, payload)


@pytest.mark.parametrize(
    ("limits", "channel"), [({"payload_bytes_max": 8}, "take1"), ({"payload_depth_max": 1}, "take4"), ({}, "other")]
)
def test_nothing_is_recognized_that_a_limit_or_the_class_rejects(limits, channel):
    program = loaded(SOURCE)
    program.settings = type(program.settings)(**limits)
    payload = encode(CHANNELS.get(channel, ("", {}))[1])
    with pytest.raises(RejectedError):
        program.check_sent(channel, payload)
    assert not recognizer_of(program, channel)(payload)


def test_an_integer_that_javascript_cannot_hold_is_not_recognized(monkeypatch):
    monkeypatch.setattr("cluster.shard.proposals.batching.recognizer.safe_integers_of", lambda function: ("text",))
    recognize = recognizer_of(loaded(SOURCE), "take2")
    assert [bool(recognize(b'{"text":"%d"}' % number)) for number in (2**53 - 1, 2**53)] == [True, False]
