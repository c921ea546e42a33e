"""Tests that no value of a repeated name in a form or query is dropped silently."""

import json

import pytest

from cluster import Blob
from cluster.documents.declaration.routes import Routes
from cluster.documents.deploy.bundle import from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.http.bad_request import BadRequest
from cluster.documents.http.multi_dict import MultiDict
from cluster.documents.http.requests import FORM_MEDIA_TYPE, MULTIPART_MEDIA_TYPE, Request
from cluster.documents.runtime import HTTP_CHANNEL
from cluster.documents.wasm.http_calls import request_json
from cluster.errors import InvalidPayload
from cluster.simulate import load
from tests.router.http_serving import browsing
from tests.stored_bundles import simulate_stored, stored

READS = (
    "form['a']",
    "form.get('a')",
    "form.pop('a')",
    "form.setdefault('a', '')",
    "form.popitem()",
    "list(form.items())",
    "list(form.values())",
    "dict(form)",
    "{**form}",
    "form | {}",
    "{} | form",
    "form.copy()",
    "copy.copy(form)",
    "copy.deepcopy(form)",
    "f'{form}'",
    "'{a}'.format(**form)",
    "'%(a)s' % form",
    "Kept(form)",
)
SOURCE = """
import copy
from moot import Command, Document, Record, Request, anyone, on, read

class Kept(Record):
    fields: dict[str, str]

class Site(Document, on_missing="create"):
    gate = anyone

    @read.http("/one")
    def get_one(self, a: str = "") -> str:
        return a

    @on.http("/one")
    def post_one(self, ctx: Command, a: str = "") -> str:
        return a

    @on.http("/query")
    def query(self, ctx: Command, request: Request) -> list[str]:
        return request.query.getlist("a")

    @on.http("/lists")
    def lists(self, ctx: Command, request: Request) -> list[list[str]]:
        form = request.form()
        return [form.getlist("a"), form.getlist("b"), form.getlist("c"), [form["b"]], list(form)]
"""
HANDLERS = "".join(
    f"""
    @on.http("/{number}")
    def read_{number}(self, ctx: Command, request: Request) -> str:
        form = request.form()
        return str({read})
"""
    for number, read in enumerate(READS)
)
FILES = b"".join(b"--b\r\nContent-Disposition: form-data; name=a; filename=%d\r\n\r\n%d\r\n" % (n, n) for n in range(3))


def visitor(folder):
    (folder / "site_of_forms.py").write_text(SOURCE + HANDLERS)
    return load(folder / "site_of_forms.py").simulate(by="ann@acme").visitor("ann@acme")


@pytest.mark.slow
def test_every_read_of_a_repeated_name_fails_and_all_others_are_as_in_a_dictionary(tmp_path, monkeypatch):
    ann = visitor(tmp_path)
    simulate_stored(monkeypatch, 8)
    before = visitor(tmp_path)
    for number in range(len(READS)):
        with pytest.raises(BadRequest, match=r"2 values for 'a'.*getlist\('a'\)"):
            ann.http.post(f"/{number}", form={"a": ["1", "2"]})
        last = before.http.post(f"/{number}", form={"a": ["1", "2"]}).text
        assert [ann.http.post(f"/{number}", form={"a": sent}).text for sent in ("2", ["", "2"])] == [last, last]
    found = ann.http.post("/lists", form={"a": ["1", "", "1"], "b": "x"}).json
    assert found == [["1", "", "1"], ["x"], [], ["x"], ["a", "b"]]


def test_several_files_are_read_as_a_list():
    request = Request("POST", body=FILES + b"--b--", media_type=MULTIPART_MEDIA_TYPE)
    assert request.files().getlist("a") == [Blob(b"0"), Blob(b"1"), Blob(b"2")]
    assert request.form().getlist("a") == ["0", "1", "2"]
    with pytest.raises(BadRequest, match="3 values"):
        request.files()["a"]


@pytest.mark.parametrize(("body", "media_type"), [(b'{"a":1,"a":2}', ""), (b"payload=1&payload=2", FORM_MEDIA_TYPE)])
def test_json_is_not_reduced_either(body, media_type):
    with pytest.raises(BadRequest):
        Request("POST", body=body, media_type=media_type).json()


@pytest.mark.parametrize("member", ["query", "body"])
def test_a_guest_receives_lists_only_if_its_route_declares_them(member):
    query = MultiDict([("a", "1"), ("b", "x"), ("a", "2")] if member == "query" else [])
    request = Request("POST", query=query, body=b"a=1&b=x&a=2" if member == "body" else b"", media_type=FORM_MEDIA_TYPE)
    assert request_json(request, Request.form, repeated_names=True)[member] == {"a": ["1", "2"], "b": "x"}
    with pytest.raises(BadRequest, match="repeated_names"):
        request_json(request, Request.form, repeated_names=False)


async def test_a_gateway_passes_on_every_value_of_a_query():
    async with browsing() as browser:
        browser.backend.deploy("site", SOURCE)
        assert (await browser.post("/site/k/query?a=2&b=&a=1")).json == ["2", "1"]
        for method in ("GET", "POST"):
            assert (await browser.request(method, "/site/k/one?a=1&b=1&b=2")).body == b"1"
            refused = await browser.request(method, "/site/k/one?a=1&a=2")
            assert (refused.status, "getlist('a')" in refused.error["message"]) == (400, True)
        for path in ("-add/n?by=1&by=2", "one?as=a@b&as=c@d"):
            assert "several values" in (await browser.post(f"/site/k/{path}")).error["message"]
        for path in ("-aggregate/A/index?x=1&x=2", "-watch?arguments=1&arguments=2"):
            assert "several values" in (await browser.get(f"/site/k/{path}")).error["message"]
        assert (await browser.post("/site/k/query?" + f"a={'x' * 4_100}&" * 2)).status == 414


async def test_no_list_is_logged_for_stored_code(monkeypatch):
    simulate_stored(monkeypatch, 8)
    async with browsing() as browser:
        browser.backend.deploy("site", stored(from_source(SOURCE), 8))
        for _ in range(2):
            assert (await browser.post("/site/k/one?a=1&a=2", headers={"idempotency-key": "same"})).body == b"2"
    program = BundleLoader().load(stored(from_source(SOURCE), 8).encode())
    assert json.loads(program.check(HTTP_CHANNEL, browser.backend.seen[-1].payload))["query"] == {"a": "2"}


@pytest.mark.parametrize(
    ("message", "status"), [("the query of a request must be an object with string values", 200), ("another cause", 400)]
)
async def test_a_gateway_reduces_a_query_only_for_a_node_of_the_previous_release(message, status, monkeypatch):
    check = Routes.check

    def reject_lists(routes, given, semantics):
        if isinstance(given["query"]["a"], list):
            raise InvalidPayload(message)
        return check(routes, given, semantics)

    monkeypatch.setattr(Routes, "check", reject_lists)
    async with browsing() as browser:
        browser.backend.deploy("site", SOURCE)
        assert (await browser.post("/site/k/one?a=1&a=2")).status == status
