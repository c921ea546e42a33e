"""Tests for HTTP handlers: validation of declarations, request routing, and permitted responses."""

from __future__ import annotations

import json
import textwrap
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.documents.canonical_json import parse
from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.version_check import check_successor
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.handlers.author_errors import refusal_body
from cluster.documents.http.requests import (
    REQUEST_HEADERS,
    BadRequest,
    Request,
    Response,
    body_of,
    canonical,
    check_request,
    decode_request,
    encode_request,
    fields_of,
)
from cluster.documents.http.static_files import static_files
from cluster.documents.runtime import HTTP_CHANNEL, Code, Invocation, Outcome, Settings
from cluster.documents.state.errors import Refused, StaleEdit
from cluster.errors import BudgetExceeded, HandlerFailed, HandlerRefused, InvalidBundle, InvalidPayload, TooLarge, UnknownRoute
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded

HEAD = """
from cluster import (
    BadRequest, Command, Document, Principal, Record, Refused, Request, Response, anyone, field, on, read
)

class Card(Record):
    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who == self.owner

    owner: Principal
    rank: int = field.visible(is_owner, 0)

class No(Refused):
    \"\"\"No.\"\"\"

class Late(Refused):
    def __init__(self, days: int) -> None:
        self.day = days

    def __str__(self) -> str:
        return f"{self.days} days late"

class NoGlyph(Refused):
    def __init__(self, code: int) -> None:
        super().__init__(f"there is no glyph for {chr(code)}")

class Endless(Refused):
    def __str__(self) -> str:
        while True:
            pass

"""
ANN, BOB = Principal("ann", "acme"), Principal("bob", "acme")
GATE = "gate = anyone\n"


def program(body: str, version: int = 1, settings: Settings | None = None) -> DocumentProgram:
    source = f"{HEAD}class Site(Document, version={version}):\n{textwrap.indent(GATE + textwrap.dedent(body), '    ')}"
    return loaded(source, settings, name="site")


class Site:
    """One document with HTTP handlers."""

    def __init__(self, body: str, settings: Settings | None = None) -> None:
        self.program = program(body, settings=settings)
        self.instance = self.program.new(DocumentId("site", "one"))
        self.index = 0
        assert self._run("", b"{}", ANN).code is Code.OK

    def _run(self, channel: str, payload: bytes, who: Principal) -> Outcome:
        self.index += 1
        return self.instance.run(Invocation(channel, payload, who, 1_700_000_000_000, bytes(32), self.index))

    def write(self, request: Request, who: Principal = ANN) -> Outcome:
        return self._run(HTTP_CHANNEL, self.program.check(HTTP_CHANNEL, encode_request(request)), who)

    def read(self, path: str, who: Principal = ANN, **more: Any) -> dict[str, Any]:
        answer: dict[str, Any] = json.loads(self.instance.respond(who, encode_request(Request("GET", path, **more))))
        return answer


def code_of(body: str) -> set[str]:
    with pytest.raises(InvalidBundle) as refused:
        program(body)
    return {line.split(": ")[1] for line in refused.value.message.splitlines()}


READ = "    return ''"


@pytest.mark.parametrize(
    "path",
    [
        "",
        "feed",
        "/feed/",
        "//",
        "/a b",
        "/{}",
        "/{9}",
        "/{a}x",
        "/a/../b",
        "/.",
        "/é",
        "/a?b",
        "/static",
        "/static/x",
        "/a" * 17,
        "/-watch",
        "/-token",
        "/-add/views",
        "/-aggregate/Board",
    ],
)
def test_a_path_that_no_request_or_a_file_could_have_is_refused(path: str) -> None:
    assert code_of(f"@read.http({path!r})\ndef one(self) -> str:\n{READ}") == {"http-route"}


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (f"@read.http\ndef one(self) -> str:\n{READ}", "http-route"),
        (f"@read.http(7)\ndef one(self) -> str:\n{READ}", "http-route"),
        ("@on.http('/', method='GET')\ndef one(self, ctx: Command) -> None: pass", "http-route"),
        ("@on.http('/', method='post')\ndef one(self, ctx: Command) -> None: pass", "http-route"),
        ("@on.http('/')\ndef one(self, request: Request) -> None: pass", "signature"),
        ("@on.http('/')\ndef one(self) -> None: pass", "signature"),
        ("@on.http('/')\ndef one(self, ctx: Command, who: Principal) -> None: pass", "signature"),
        (f"@read.http('/')\ndef one(self, ctx: Command) -> str:\n{READ}", "signature"),
        (f"@read.http('/{{n}}')\ndef one(self) -> str:\n{READ}", "http-route"),
        (f"@read.http('/{{n}}/{{n}}')\ndef one(self, n: int) -> str:\n{READ}", "http-route"),
        (f"@read.http('/{{n}}')\ndef one(self, n: float) -> str:\n{READ}", "signature"),
        (f"@read.http('/')\ndef one(self, n: int) -> str:\n{READ}", "signature"),
        (f"@read.http('/')\ndef one(self, *, request: str) -> str:\n{READ}", "signature"),
        (f"@read.http('/')\ndef one(self):\n{READ}", "annotation"),
        (f"@read.http('/')\ndef one(self) -> object:\n{READ}", "annotation"),
        (f"@read.http('/a')\ndef one(self) -> str:\n{READ}\n@read.http('/a')\ndef two(self) -> str:\n{READ}", "http-route"),
        (
            f"@read.http('/{{a}}')\ndef one(self, a: str) -> str:\n{READ}\n"
            f"@read.http('/{{b}}')\ndef two(self, b: int) -> str:\n{READ}",
            "http-route",
        ),
        ("page: Request", "annotation"),
        ("page: Response", "annotation"),
    ],
)
def test_a_declaration_that_does_not_fit_is_refused(body: str, code: str) -> None:
    assert code_of(body) == {code}


@pytest.mark.slow
def test_a_class_has_a_bounded_number_of_handlers() -> None:
    handler = "@read.http('/{0}')\ndef h{0}(self) -> str:\n    return ''\n"
    program("".join(handler.format(number) for number in range(256)))
    assert code_of("".join(handler.format(number) for number in range(257))) == {"http-route"}


SHAPES = """
@read.http("/")
def root(self) -> str: return "root"
@read.http("/a/{x}")
def ax(self, x: str) -> str: return f"ax {x}"
@read.http("/{x}/b")
def xb(self, x: str) -> str: return f"xb {x}"
@read.http("/a/b")
def ab(self) -> str: return "ab"
@read.http("/n/{n}")
def n(self, n: int) -> str: return f"n {n + 1}"
"""


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("/", "root"),
        ("/a/b", "ab"),
        ("/a/c", "ax c"),
        ("/c/b", "xb c"),
        ("/n/41", "n 42"),
        ("/n/-2", "n -1"),
        ("/n/b", "xb n"),
        ("/a/{x}", "ax {x}"),
    ],
)
def test_literal_path_segments_take_precedence_from_the_left(path: str, text: str) -> None:
    assert Site(SHAPES).read(path)["text"] == text


@pytest.mark.parametrize(("format", "text"), [(2, "any"), (3, "edit")])
def test_literal_segments_win_regardless_of_earlier_parameter_names(format: int, text: str) -> None:
    """Older code compares the names alphabetically, so its `edit` gets no request."""
    source = f"""{HEAD}
class Site(Document):
    gate = anyone
    @read.http("/{{key}}/{{action}}")
    def other(self, key: str, action: str) -> str: return "any"
    @read.http("/{{number}}/edit")
    def edit(self, number: int) -> str: return "edit"
"""
    instance = loaded(source, format=format).new(DocumentId("site", "one"))
    assert json.loads(instance.respond(ANN, encode_request(Request("GET", "/1/edit"))))["text"] == text


@pytest.mark.parametrize("path", ["/a", "/a/", "/a//b", "/a/b/", "/n/1.0", "/n/+1", "/n/1_0", "/n/" + "9" * 19, "/n/٣"])
def test_a_path_that_matches_nothing_is_unknown(path: str) -> None:
    with pytest.raises(UnknownRoute):
        Site(SHAPES).read(path)


def test_a_handler_result_is_encoded_according_to_its_type() -> None:
    site = Site(
        """
        n: int = 0
        @read.http("/text")
        def text(self) -> str: return "é"
        @read.http("/json")
        def json(self) -> dict[str, list[int]]: return {"a": [1]}
        @read.http("/nothing")
        def nothing(self) -> None: pass
        @read.http("/response")
        def response(self) -> Response: return Response(b"\\xff", 206, headers={"etag": '"x"'})
        @read.http("/wrong")
        def wrong(self) -> str: return 5
        @read.http("/other")
        def other(self) -> Response: return "text"
        """
    )
    assert site.read("/text") == {"status": 200, "media_type": "text/plain; charset=utf-8", "text": "é"}
    assert site.read("/json") == {"status": 200, "media_type": "application/json", "text": '{"a":[1]}'}
    assert site.read("/nothing") == {"status": 204}
    answer = site.read("/response")
    assert (answer["status"], answer["media_type"], answer["headers"]) == (206, "application/octet-stream", {"etag": '"x"'})
    assert body_of(answer) == b"\xff"
    for path in ("/wrong", "/other"):
        with pytest.raises(HandlerFailed):
            site.read(path)


def test_hidden_record_fields_are_hidden_in_responses_too() -> None:
    site = Site(
        """
        cards: list[Card] = field.private([])
        @on.http("/cards")
        def deal(self, ctx: Command) -> Card:
            self.cards.append(Card(ctx.sender, 7))
            return self.cards[-1]
        @read.http("/cards")
        def all(self, who: Principal) -> list[Card]: return list(self.cards)
        @read.http("/first")
        def first(self) -> Card: return self.cards[0]
        """
    )
    assert json.loads(json.loads(site.write(Request("POST", "/cards")).answer)["text"]) == {"owner": "ann@acme", "rank": 7}
    for path, whole, less in (("/cards", [{"owner": "ann@acme", "rank": 7}], [{"owner": "ann@acme"}]),):
        assert json.loads(site.read(path)["text"]) == whole
        assert json.loads(site.read(path, BOB)["text"]) == less
    assert json.loads(site.read("/first", BOB)["text"]) == {"owner": "ann@acme"}


def test_http_handlers_have_the_same_outcomes_as_message_handlers() -> None:
    site = Site(
        """
        n: int = 0
        @on.http("/refuse")
        def refuse(self, ctx: Command) -> None:
            self.n += 1
            raise No("because", 7)
        @on.http("/catch")
        def catch(self, ctx: Command) -> str:
            try:
                raise No()
            except No:
                return "fine"
        @on.http("/large")
        def large(self, ctx: Command) -> str:
            self.n += 1
            return "x" * 2000
        @read.http("/no")
        def no(self) -> str: raise No("because", 7)
        @read.http("/caught")
        def caught(self) -> str:
            try:
                raise No()
            except No:
                return "fine"
        @read.http("/large")
        def too_large(self) -> str: return "x" * 2000
        @read.http("/deep")
        def deep(self) -> str: return self.deep()
        """,
        Settings(answer_bytes_max=1000),
    )
    before = site.instance.dump()
    refused = site.write(Request("POST", "/refuse"))
    assert (refused.code, json.loads(refused.answer)["arguments"]) == (Code.REFUSED, ["because", 7])
    assert json.loads(site.write(Request("POST", "/catch")).answer)["text"] == site.read("/caught")["text"] == "fine"
    assert json.loads(site.write(Request("POST", "/large")).answer) == {"limit": "answer"}
    with pytest.raises(HandlerRefused) as said:
        site.read("/no")
    assert said.value.details["name"] == "No"
    for path, limit in (("/large", "answer"), ("/deep", "depth")):
        with pytest.raises(BudgetExceeded) as ended:
            site.read(path)
        assert ended.value.details == {"limit": limit}
    assert site.instance.dump() == before
    assert [each.what for each in site.instance.read_failures()] == ["http GET /large", "http GET /deep"], "not the refusal"


def test_a_refusal_whose_str_raises_is_a_failure_of_the_handler() -> None:
    site = Site(
        """
        words: list[str] = field.private(["late"])
        @read.http("/late")
        def late(self) -> str: raise Late(3)
        @read.http("/endless")
        def endless(self) -> str: raise Endless()
        @read.http("/state")
        def state(self) -> str: raise No(self.words)
        """,
    )
    with pytest.raises(HandlerFailed) as failed:
        site.read("/late")
    (failure,) = site.instance.read_failures()
    assert failure.error_id == failed.value.details["error_id"]
    assert "AttributeError" in failure.error
    with pytest.raises(BudgetExceeded):
        site.read("/endless")
    with pytest.raises(HandlerRefused) as refused:
        site.read("/state")
    assert refused.value.details["arguments"] == '[["late"]]'


def test_a_refusal_that_cannot_be_sent_ends_a_read_as_it_ends_a_write() -> None:
    """A text that has no UTF-8 would end the node when it is sent."""
    site = Site(
        """
        @read.http("/glyphs/{code}")
        def glyph(self, code: int) -> str: raise NoGlyph(code)
        @on.http("/glyphs/{code}")
        def draw(self, ctx: Command, code: int) -> str: raise NoGlyph(code)
        @read.http("/long")
        def long(self) -> str: raise No("x" * 2000)
        """,
        Settings(answer_bytes_max=1000),
    )
    assert site.write(Request("POST", "/glyphs/55296")).code is Code.FAILED
    with pytest.raises(HandlerFailed):
        site.read("/glyphs/55296")
    with pytest.raises(HandlerRefused, match="there is no glyph for é"):
        site.read("/glyphs/233")
    with pytest.raises(BudgetExceeded) as ended:
        site.read("/long")
    assert ended.value.details == {"limit": "answer"}


def test_a_policy_can_guard_a_handler_behind_the_gate() -> None:
    site = Site(
        """
        @read.policy
        def is_ann(self, who: Principal) -> bool: return who.agent == "ann"
        @on.http("/", allow=is_ann)
        def go(self, ctx: Command) -> None: pass
        """
    )
    assert site.write(Request("POST")).code is Code.OK
    assert site.write(Request("POST"), BOB).code is Code.DENIED


def test_requests_are_decoded_into_the_handlers_parameter_types() -> None:
    request = Request("POST", body=b'{"owner":"ann@acme","rank":1}')
    assert request.text().startswith("{")
    assert Request("POST", body=b"[1,2]").json(list[int]) == [1, 2]
    for body in (b"", b"[", b"1}", b'1,"value":2', b"\xff", b"NaN", b'"\\ud800"', b"[1.5]", b"[" * 99 + b"]" * 99):
        with pytest.raises(BadRequest):
            Request("POST", body=body).json(list[int])
    with pytest.raises(BadRequest):
        Request("POST", body=b"\xff").text()
    with pytest.raises(BadRequest):
        Request("POST", body=b"a=1").form()
    with pytest.raises(TypeError):
        Request("POST", body=b"{}").json(object)


@pytest.mark.parametrize("kind", [Any, int | None])
def test_a_value_with_a_trailing_member_is_invalid_json(kind: Any) -> None:
    with pytest.raises(BadRequest, match="not JSON"):
        Request("POST", body=b'1,"more":2').json(kind)


@pytest.mark.parametrize(
    ("encoded_form", "fields"),
    [
        (b"", {}),
        (b"a=1&b=2&a=3", {"a": "3", "b": "2"}),
        (b"a+b=%C3%A9%2b&c", {"a b": "é+", "c": ""}),
        (b"&&=&", {"": ""}),
        (b"a=%zz", None),
        (b"a=%4", None),
        (b"a=%ff", None),
        (b"&" * 1000, None),
    ],
)
def test_forms_are_decoded_strictly(encoded_form: bytes, fields: dict[str, str] | None) -> None:
    if fields is None:
        with pytest.raises(BadRequest):
            fields_of(encoded_form)
    else:
        assert dict(fields_of(encoded_form)) == fields


TEXTS = st.text(st.characters(exclude_categories=["Cs"]), max_size=20)


@pytest.mark.slow
@given(
    st.sampled_from(["GET", "POST", "PUT", "PATCH", "DELETE"]),
    TEXTS,
    st.dictionaries(TEXTS, TEXTS, max_size=4),
    st.dictionaries(st.sampled_from(REQUEST_HEADERS), st.text(st.characters(min_codepoint=32, max_codepoint=126), max_size=9)),
    st.binary(max_size=60) | TEXTS.map(str.encode),
    st.sampled_from(["", "text/plain", "application/json"]),
)
def test_a_request_has_one_encoding_and_round_trips(
    method: str, path: str, query: dict[str, str], headers: dict[str, str], body: bytes, media_type: str
) -> None:
    request = Request(method, "/" + path, query, headers, body, media_type)
    payload = encode_request(request)
    given_ = parse(payload, bytes_max=100_000, depth_max=4)
    assert canonical(given_) == payload
    assert check_request(given_) == decode_request(payload) == request
    shuffled = dict(reversed(given_.items()))
    assert canonical(shuffled) == payload


@pytest.mark.parametrize(
    "change",
    [
        {"method": "OPTIONS"},
        {"method": None},
        {"path": "a"},
        {"path": 7},
        {"query": []},
        {"query": {"a": 1}},
        {"headers": {"cookie": "x"}},
        {"headers": {"accept": "a\nb"}},
        {"headers": {"accept": "é"}},
        {"media_type": "x"},
        {"media_type": 7},
        {"text": "a", "bytes": "YQ=="},
        {"bytes": "?"},
        {"bytes": 7},
        {"more": 1},
    ],
)
def test_an_invalid_request_payload_is_rejected_before_it_is_logged(change: dict[str, Any]) -> None:
    with pytest.raises(InvalidPayload):
        check_request({"method": "POST", "path": "/"} | change)


@pytest.mark.parametrize(
    ("change", "limit"),
    [
        ({"path": "/" + "é" * 512}, "request_path_bytes_max"),
        ({"query": {"a": "x" * 8192}}, "request_query_bytes_max"),
        ({"headers": {"accept": "x" * 2049}}, "request_header_bytes_max"),
        ({"text": "x" * (256 * 1024 + 1)}, "request_body_bytes_max"),
    ],
)
def test_every_part_of_a_request_has_its_limit(change: dict[str, Any], limit: str) -> None:
    with pytest.raises(TooLarge) as refused:
        check_request({"method": "POST", "path": "/"} | change)
    assert refused.value.details["limit"] == limit


@pytest.mark.parametrize(
    "wrong",
    [
        {"status": 199},
        {"status": 600},
        {"status": True},
        {"status": "200"},
        {"body": 5},
        {"media_type": "html"},
        {"media_type": "a/b\r\nx: y"},
        {"headers": {"set-cookie": "a=b"}},
        {"headers": {"Set-Cookie": "a=b"}},
        {"headers": {"location": "/\r\nset-cookie: a"}},
        {"headers": {"location": "/é"}},
        {"headers": {"link": 5}},
    ],
)
def test_a_response_rejects_headers_and_statuses_that_cannot_be_sent_verbatim(wrong: dict[str, Any]) -> None:
    """Header injection among them."""
    with pytest.raises((ValueError, TypeError)):
        Response(**wrong)


def test_parameters_not_in_the_path_come_from_the_query() -> None:
    site = Site("""
        @read.http("/")
        @read.http("/of/{owner}")
        def page(self, count: int = 10, word: str = "all", owner: str = "-") -> str:
            return f"{count} {word!r} {owner}"

        @on.http("/")
        def add(self, ctx: Command, count: int | None = None) -> str:
            return str(count)
    """)
    assert site.read("/")["text"] == "10 'all' -"
    assert site.read("/", query={"count": "3", "word": "", "other": "x"})["text"] == "3 '' -"
    assert site.read("/of/ann", query={"count": ""})["text"] == "10 'all' ann", "a form sends fields that were left empty"
    with pytest.raises(HandlerRefused, match="count is not an integer"):
        site.read("/", query={"count": "three"})
    answers = [json.loads(site.write(Request("POST", "/", query)).answer) for query in ({"count": "-4"}, {}, {"count": "x"})]
    assert [answer.get("text", answer.get("name")) for answer in answers] == ["-4", "None", "BadRequest"]
    (read, _, write) = sorted(site.program.schema()["http"], key=lambda one: (one["method"], one["path"]))
    assert read["query"] == {"count": {"type": "integer"}, "word": {"type": "string"}, "owner": {"type": "string"}}
    assert (write["parameters"], write["query"]) == ({}, {"count": {"type": "integer"}})


def test_headers_that_are_set_later_are_checked_before_the_write_counts() -> None:
    site = Site(
        """
        n: int = 0
        @on.http("/later/{name}")
        def later(self, ctx: Command, name: str, request: Request) -> Response:
            self.n += 1
            answer = Response("ok")
            answer.headers[name] = 5 if request.text() == "5" else request.text()
            return answer
        """
    )
    before = site.instance.dump()
    for name, value in (
        ("Retry-After", b"5"),
        ("Set-Cookie", b"a=b"),
        ("Location", b"/\r\nset-cookie: a"),
        ("ETag", "é".encode()),
    ):
        outcome = site.write(Request("POST", f"/later/{name}", body=value))
        assert (outcome.code, site.instance.dump()) == (Code.FAILED, before), name
        assert "ValueError" in outcome.error
    sent = site.write(Request("POST", "/later/ETag", body=b'"x"'))
    assert json.loads(sent.answer)["headers"] == {"etag": '"x"'}


def test_header_lookup_is_case_insensitive() -> None:
    body = """
    @read.http("/seen")
    def seen(self, request: Request) -> list[str]:
        headers = request.headers
        assert "ACCEPT" in headers and "Prefer" not in headers and headers.get("Prefer", "none") == "none"
        return [headers["Accept"], headers.get("accept"), *headers]
    @on.http("/go")
    def go(self, ctx: Command, request: Request) -> Response:
        return Response(status=303, headers={"Location": request.headers["If-Match"], "ETag": "a"})
    """
    site = Site(body)
    seen = site.read("/seen", headers={"accept": "text/html"})
    assert json.loads(body_of(seen)) == ["text/html", "text/html", "accept"]
    sent = site.write(Request("POST", "/go", {}, {"if-match": "b"}))
    assert json.loads(sent.answer)["headers"] == {"etag": "a", "location": "b"}


def test_a_request_is_charged_for_its_cost() -> None:
    body = """
    @on.http("/form")
    def form(self, ctx: Command, request: Request) -> int: return len(request.form())
    """
    site = Site(body, Settings(steps_max=5000))
    form = Request("POST", "/form", {}, {}, b"a=1&b=2", "application/x-www-form-urlencoded")
    assert site.write(form).code is Code.OK
    large = Request("POST", "/form", {}, {}, b"a=" + b"x" * 6000, "application/x-www-form-urlencoded")
    assert json.loads(site.write(large).answer) == {"limit": "steps"}


def test_the_schema_lists_the_handlers() -> None:
    routes = program(SHAPES).schema()["http"]
    assert [route["path"] for route in routes] == ["/", "/a/b", "/a/{x}", "/n/{n}", "/{x}/b"]
    assert routes[3] == {
        "handler": "n",
        "method": "GET",
        "path": "/n/{n}",
        "parameters": {"n": {"type": "integer"}},
        "answer": {"contentMediaType": "text/plain; charset=utf-8"},
    }


def test_a_deployment_that_would_break_pages_and_hooks_is_refused() -> None:
    old = program("@read.http('/a/{x}')\ndef a(self, x: str) -> str:\n    return ''\n")
    for new in (
        "",
        "@read.http('/b/{x}')\ndef a(self, x: str) -> str:\n    return ''\n",
        "@on.http('/a/{x}')\ndef a(self, ctx: Command, x: str) -> None: pass\n",
        "@read.http('/a/{y}')\ndef a(self, y: int) -> str:\n    return ''\n",
    ):
        with pytest.raises(InvalidBundle, match="message"):
            check_successor([old], program(new, 2), clients=old)
        check_successor([old], program(new, 2), clients=None)
    same = "@read.http('/a/{other}')\ndef other(self, other: str) -> str:\n    return ''\n"
    check_successor([old], program(same, 2), clients=old)


def test_static_files_are_found_by_exact_path_in_the_documents_own_package() -> None:
    files = (
        ("other/__init__.py", b""),
        ("other/static/x.css", b"other"),
        ("site/__init__.py", b""),
        ("site/static/X.CSS", b"x"),
        ("site/static/a/b.unknown", b"b"),
        ("site/static/code.py", b"import os; raise SystemExit"),
        ("site/sub/static/y.css", b"not at the top"),
    )
    found = static_files(files, "site")
    assert {path: file.media_type for path, file in found.items()} == {
        "/static/X.CSS": "text/css; charset=utf-8",
        "/static/a/b.unknown": "application/octet-stream",
        "/static/code.py": "text/x-python; charset=utf-8",
    }
    source = f"{HEAD}class Site(Document):\n    gate = anyone\n".encode()
    site = Bundle("site", (("site/__init__.py", source), ("site/static/code.py", b"import os; raise SystemExit")))
    assert list(site.modules()) == [("site", "site/__init__.py", source)]
    routes = BundleLoader().load(site.encode()).declaration.routes
    assert routes.files["/static/code.py"].content == b"import os; raise SystemExit"


def test_built_in_refusal_messages_never_change() -> None:
    """They are part of replicated answers: nodes of two releases must make the same ones."""
    assert refusal_body(BadRequest())["message"] == "the request can not be read"
    assert refusal_body(Refused())["message"] == (
        "A refusal that the document's author declares by subclassing: rolled back, answered, raised again at the client."
    )
    with pytest.raises(StaleEdit) as stale:
        raise StaleEdit("now", 7)
    assert refusal_body(stale.value) == {
        "name": "StaleEdit",
        "message": "StaleEdit",
        "arguments": ["now", 7],
        "names": ["text", "index"],
    }
