"""Tests for the value formats that JavaScript, Python, phones and spreadsheets produce."""

from __future__ import annotations

import functools
import json
from typing import Any, get_type_hints

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.documents.canonical_json import parse_loosely
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.http.requests import BadRequest, Request
from cluster.errors import InvalidPayload
from tests.documents.conftest import loaded

SOURCE = """
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from uuid import UUID
from cluster import Blob, Command, Document, Principal, Record, anyone, on

class Reading(Record):
    at: datetime
    value: float = 0.0

@dataclass(frozen=True)
class Seal:
    data: bytes

class Stage(Document):
    gate = anyone
    @on.message
    def number(self, ctx: Command, x: float) -> None: ...
    @on.message
    def count(self, ctx: Command, x: int | None) -> None: ...
    @on.message
    def at(self, ctx: Command, x: datetime) -> None: ...
    @on.message
    def lasts(self, ctx: Command, x: timedelta) -> None: ...
    @on.message
    def keep(self, ctx: Command, x: bytes) -> None: ...
    @on.message
    def show(self, ctx: Command, x: Blob) -> None: ...
    @on.message
    def name(self, ctx: Command, x: UUID) -> None: ...
    @on.message
    def say(self, ctx: Command, x: str) -> None: ...
    @on.message
    def pay(self, ctx: Command, x: Decimal) -> None: ...
    @on.message
    def who(self, ctx: Command, x: Principal) -> None: ...
    @on.message
    def report(self, ctx: Command, x: list[Reading]) -> None: ...
    @on.message
    def seal(self, ctx: Command, x: dict[str, Seal]) -> None: ...
    @on.message
    def book(self, ctx: Command, x: dict[datetime, int]) -> None: ...
"""
CHANNELS = ("number", "count", "at", "lasts", "keep", "show", "name", "say", "pay", "who", "report", "seal", "book")


@functools.cache
def compiled() -> DocumentProgram:
    return loaded(SOURCE)


READ = {
    "JavaScript's 1e16": ("number", "10000000000000000", "1e16"),
    "JavaScript's 1e20": ("number", "100000000000000000000", "1e20"),
    "JavaScript's largest integer of digits": ("number", "123456789012345680000", "1.2345678901234568e20"),
    "a whole float": ("count", "5.0", "5"),
    "an exponent": ("count", "1e3", "1000"),
    "a decimal as a number": ("pay", "12.5", '"12.5"'),
    "a large decimal as a number": ("pay", "1.5e20", '"1.5E+20"'),
    "microseconds": ("at", '"2026-01-31T12:00:00.123456Z"', '"2026-01-31T12:00:00.123Z"'),
    "nanoseconds": ("at", '"2026-01-31T12:00:00.999999999Z"', '"2026-01-31T12:00:00.999Z"'),
    "before 1970": ("at", '"1969-12-31T23:59:59.999999Z"', '"1969-12-31T23:59:59.999Z"'),
    "small letters": ("at", '"2026-01-31t12:00:00z"', '"2026-01-31T12:00:00.000Z"'),
    "Python's str of a datetime": ("at", '"2026-01-31 12:00:00.5+01:00"', '"2026-01-31T11:00:00.500Z"'),
    "an offset without a colon": ("at", '"2026-01-31T12:00:00-0130"', '"2026-01-31T13:30:00.000Z"'),
    "an offset of hours": ("at", '"2026-01-31 12:00:00+02"', '"2026-01-31T10:00:00.000Z"'),
    "no seconds": ("at", '"2026-01-31T12:00Z"', '"2026-01-31T12:00:00.000Z"'),
    "nanoseconds of a duration": ("lasts", '"PT1.123456789S"', '"PT1.123456S"'),
    "URL-safe base64": ("keep", '"-_8"', '"+/8="'),
    "base64 in lines": ("keep", '"QUJD\\r\\nREVG\\r\\n"', '"QUJDREVG"'),
    "a blob in URL-safe base64": ("show", '{"data":"-_8"}', '{"data":"+/8=","media_type":"application/octet-stream"}'),
    "a UUID in braces": (
        "name",
        '"{0198C0DE-0000-7000-8000-00000000ABCD}"',
        '"0198c0de-0000-7000-8000-00000000abcd"',
    ),
    "a UUID without hyphens": ("name", '"0198c0de00007000800000000000abcd"', '"0198c0de-0000-7000-8000-00000000abcd"'),
    "inside of records": (
        "report",
        '[{"at":"2026-01-31T12:00:00.123456Z","value":10000000000000000}]',
        '[{"at":"2026-01-31T12:00:00.123Z","value":1e16}]',
    ),
    "a key": ("book", '{"2026-01-31 13:00:00+01:00":5}', '{"2026-01-31T12:00:00.000Z":5}'),
    "inside of frozen classes": ("seal", '{"a":{"data":"-_8"}}', '{"a":{"data":"+/8="}}'),
}


@pytest.mark.parametrize("spelling", READ)
def test_a_value_with_one_meaning_is_logged_in_the_canonical_form(spelling: str) -> None:
    channel, sent, logged = READ[spelling]
    payload = compiled().check_sent(channel, f'{{"x":{sent}}}'.encode())
    assert payload == f'{{"x":{logged}}}'.encode()
    assert compiled().check(channel, payload) == payload, "every replica reads it, also one of an older release"


def test_a_byte_order_mark_is_not_part_of_the_payload() -> None:
    assert compiled().check_sent("say", b'\xef\xbb\xbf{"x":"hello"}') == b'{"x":"hello"}'


REFUSED = {
    "a large integer, which may be rounded": ("count", "9007199254740993", 'sent as a string, such as "9007199254740993"'),
    "a fraction": ("count", "5.5", "expected int"),
    "out of range": ("number", "1e400", "finite number"),
    "NaN": ("number", "NaN", "finite number"),
    "no zone": ("at", '"2026-01-31T12:00:00"', "no time zone"),
    "a day that is none": ("at", '"2026-02-31T12:00:00.1234Z"', "day"),
    "the hour 24": ("at", '"2026-01-31T24:00:00.0000Z"', "hour"),
    "before the year 1 in UTC": ("at", '"0001-01-01 00:00:00+01:00"', "years 1 to 9999"),
    "a date of a spreadsheet": ("at", '"31/01/2026 12:00"', "such as 2026-01-31T12:00:00Z"),
    "half of an emoji": ("say", '"tea \\ud83c"', "lone surrogate at offset 4"),
    "a data URL": ("keep", '"data:image/png;base64,QUJD"', 'send what follows "base64,"'),
    "no base64": ("keep", '"QUJD!"', "not valid base64"),
    "a decimal that was rounded": ("pay", "0.30000000000000004", 'sent as a string, such as "0.3"'),
    "one key in two spellings": (
        "book",
        '{"2026-01-31 12:00Z":1,"2026-01-31T12:00:00Z":2}',
        "the dictionary has a duplicate key",
    ),
    "half of an emoji in a record": ("report", '[{"at":"\\ud83c"}]', "[0]: Reading.at"),
}


@pytest.mark.parametrize("spelling", REFUSED)
def test_an_ambiguous_value_is_rejected_by_name(spelling: str) -> None:
    channel, sent, reason = REFUSED[spelling]
    with pytest.raises(InvalidPayload) as raised:
        compiled().check_sent(channel, f'{{"x":{sent}}}'.encode())
    assert raised.value.message.startswith(f"{channel}.x: ")
    assert reason in raised.value.message
    assert raised.value.details == {"field": "x"}


@pytest.mark.parametrize("spelling", READ | REFUSED)
def test_a_value_is_a_body_exactly_if_it_is_a_parameter(spelling: str) -> None:
    channel, sent, _ = (READ | REFUSED)[spelling]
    handler = compiled().channel(channel)
    request, kind = Request("POST", body=sent.encode()), handler.parameters[0].type
    annotation = get_type_hints(handler.function)["x"]
    if spelling in REFUSED:
        with pytest.raises(BadRequest, match="does not fit"):
            request.json(annotation)
    else:
        parameter = handler.arguments(compiled().check_sent(channel, f'{{"x":{sent}}}'.encode()))["x"]
        assert kind.same(request.json(annotation), parameter)


anything = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats()
    | st.text(st.characters())
    | st.sampled_from(["\ud800", "-_8", "{"]),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(["at", "data", "a", "\udc00"]), inner, max_size=3)
    ),
    max_leaves=6,
)


@pytest.mark.slow
@given(channel=st.sampled_from(CHANNELS), name=st.sampled_from(["x", "\udc00"]), value=anything)
def test_any_payload_is_logged_as_canonical_json_or_rejected(channel: str, name: str, value: Any) -> None:
    try:
        payload = compiled().check_sent(channel, json.dumps({name: value}).encode())
    except InvalidPayload as error:
        (error.message + "".join(error.details.values())).encode()
    else:
        assert compiled().check(channel, payload) == payload


@pytest.mark.parametrize("payload", [b'{"a":1,"a":2}', b"[1]", b'{"a":"\xff"}', b"{'a':1}", b'{"a":1', b"", b'{"a":"\n"}'])
def test_lenient_parsing_still_rejects_invalid_json(payload: bytes) -> None:
    with pytest.raises(InvalidPayload):
        parse_loosely(payload)
