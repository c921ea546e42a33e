"""Tests for JSON and form bodies as other programs send them: with extra fields, nested values and files."""

from __future__ import annotations

import textwrap
from pathlib import Path

import pytest

from cluster import BadRequest
from cluster.simulate import Visitor
from cluster.simulate.importing import load

PAYMENT = {
    "id": "evt_1",
    "created": 1_700_000_000,
    "live": False,
    "data": {"object": {"amount": 500, "metadata": {"order": "o1"}}},
}
HOOK = """
from typing import Any

from moot import Command, Document, Record, Request, anyone, on


class Charge(Record):
    amount: int


class Data(Record):
    object: Charge


class Payment(Record):
    id: str
    data: Data


class Hook(Document):
    gate = anyone

    @on.http("/record")
    def record(self, ctx: Command, request: Request) -> int:
        return request.json(Payment).data.object.amount

    @on.http("/plain")
    def plain(self, ctx: Command, request: Request) -> str:
        return request.json()["data"]["object"]["metadata"]["order"]

    @on.http("/any")
    def anything(self, ctx: Command, request: Request) -> str:
        return request.json(dict[str, Any])["id"]

    @on.http("/texts")
    def texts(self, ctx: Command, request: Request) -> int:
        return len(request.json(dict[str, str]))

    @on.http("/form")
    def form(self, ctx: Command, request: Request) -> str:
        photo = request.files()["photo"]
        return f"{request.form()} {photo.media_type} {photo.data!r}"
"""
FORM = (
    b'--x7\r\nContent-Disposition: form-data; name="title"\r\n\r\nGr\xc3\xbc\xc3\x9fe\r\nan alle\r\n'
    b'--x7\r\ncontent-disposition: form-data; name="photo"; filename="C:\\cats\\a%22b.png"\r\n'
    b"Content-Type: image/png\r\n\r\n\x89PNG\r\n\r\n--x\r\n--x7--\r\n"
)


@pytest.fixture(name="hook")
def hook_of_a_provider(tmp_path: Path) -> Visitor:
    (tmp_path / "hook.py").write_text(textwrap.dedent(HOOK))
    return load(tmp_path / "hook.py").simulate(by="ann@acme").visitor("pay@acme")


def test_a_webhook_body_may_have_fields_that_its_handler_does_not_know(hook: Visitor) -> None:
    answers = {path: hook.http.post(path, json=PAYMENT) for path in ("/record", "/plain", "/any")}
    assert (answers["/record"].json, answers["/plain"].text, answers["/any"].text) == (500, "o1", "evt_1")


@pytest.mark.parametrize(
    ("path", "body", "told"),
    [
        ("/record", {"id": "a"}, "the body does not match Payment: data is missing"),
        ("/record", {"id": "a", "data": {"object": {"amount": "five"}}}, "the body does not match Payment: data.object.amount"),
        ("/record", [], "the body does not match Payment"),
        ("/texts", PAYMENT, "the body does not match dict[str, str]: created"),
        ("/any", [], "the body is not a JSON object"),
    ],
)
def test_a_body_that_does_not_fit_names_the_field(hook: Visitor, path: str, body: object, told: str) -> None:
    with pytest.raises(BadRequest) as refused:
        hook.http.post(path, json=body)
    assert str(refused.value) == told


def test_a_form_may_have_files(hook: Visitor) -> None:
    answer = hook.http.post("/form", body=FORM, media_type="multipart/form-data; boundary=x7")
    fields, data = {"title": "Grüße\r\nan alle", "photo": 'a"b.png'}, b"\x89PNG\r\n\r\n--x"
    assert answer.text == f"{fields} image/png {data!r}"


@pytest.mark.parametrize(
    "body", [b"", b"title=x", FORM[:-6], FORM.replace(b'name="title"', b""), FORM.replace(b"\xc3\xbc", b"\xfc")]
)
def test_a_broken_form_is_refused(hook: Visitor, body: bytes) -> None:
    with pytest.raises(BadRequest, match="form"):
        hook.http.post("/form", body=body, media_type="multipart/form-data")
