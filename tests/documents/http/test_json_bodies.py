"""Tests for the JSON that providers send, and for the unchanged results of bundle format 4."""

import functools
import json
from urllib.parse import urlencode

import pytest

from cluster.documents.http.requests import FORM_MEDIA_TYPE, REQUEST_BODY_BYTES_MAX, Request, encode_request
from cluster.documents.runtime import HTTP_CHANNEL
from cluster.errors import TooLarge
from tests.documents.conftest import Stage

SOURCE = """
from decimal import Decimal
from moot import Command, Document, Record, Request, anyone, on

class Order(Record):
    price: Decimal
    count: int = 1

class Shop(Document):
    gate = anyone
    @on.http("/plain")
    def plain(self, ctx: Command, request: Request) -> str:
        return str(request.json()["price"])
    @on.http("/typed")
    def typed(self, ctx: Command, request: Request) -> str:
        return str(request.json(Order).price)
    @on.http("/form")
    def form(self, ctx: Command, request: Request) -> str:
        return request.form()["payload"]
    @on.webhook("orders")
    def ordered(self, ctx: Command) -> None: ...
"""
NOT_JSON, MISFIT = "the body is not JSON", "the body does not fit Order: "
EVENT = '{"price": "5", "note": "a+b & é"}'
GITHUB = urlencode({"payload": EVENT})


@functools.cache
def shop(format):
    stage = Stage(SOURCE, format=format)
    stage.create()
    return stage


def answer(format, path, body):
    outcome = shop(format).run(HTTP_CHANNEL, method="POST", path=path, text=body, media_type=FORM_MEDIA_TYPE)
    told = json.loads(outcome.answer)
    return told.get("text") or told["message"]


@pytest.mark.parametrize(
    ("path", "body", "before", "now"),
    [
        ("/plain", '{"price": 1234567890123456789}', NOT_JSON, "1234567890123456789"),
        ("/plain", r'{"price": 5, "note": "\ud83c"}', NOT_JSON, "5"),
        ("/plain", '\ufeff{"price": 5}', NOT_JSON, "5"),
        ("/plain", '{"price": NaN}', NOT_JSON, NOT_JSON),
        ("/plain", '{"price": 1e999}', NOT_JSON, NOT_JSON),
        ("/plain", '{"price": 1, "price": 2}', NOT_JSON, NOT_JSON),
        pytest.param("/plain", f'{{"price": {"9" * 5000}}}', NOT_JSON, NOT_JSON, id="too many digits"),
        ("/plain", f'{{"price": 5, "more": {"[" * 30 + "]" * 30}}}', "5", "5"),
        ("/plain", f'{{"price": 5, "more": {"[" * 31 + "]" * 31}}}', NOT_JSON, NOT_JSON),
        ("/typed", r'{"price": "5", "id": 1234567890123456789, "note": "\ud83c"}', NOT_JSON, "5"),
        ("/typed", '{"price": 12.5, "count": 5.0}', MISFIT + "price", "12.5"),
        ("/typed", '{"price": 12.5, "count": 1234567890123456789}', NOT_JSON, MISFIT + "count"),
        ("/plain", GITHUB, NOT_JSON, "5"),
        ("/typed", GITHUB, NOT_JSON, "5"),
        ("/form", GITHUB, EVENT, EVENT),
    ],
)
def test_each_format_parses_json_bodies_by_its_own_rules(path, body, before, now):
    assert [answer(format, path, body) for format in (4, 5)] == [before, now]


def test_only_webhooks_of_format_5_take_large_bodies():
    ordinary, delivery = (
        encode_request(Request("POST", path, body=b"x" * (REQUEST_BODY_BYTES_MAX + 1)))
        for path in ("/plain", "/-webhook/orders")
    )
    assert shop(5).program.check(HTTP_CHANNEL, delivery) == delivery
    for format, payload in ((4, delivery), (5, ordinary)):
        with pytest.raises(TooLarge):
            shop(format).program.check(HTTP_CHANNEL, payload)
