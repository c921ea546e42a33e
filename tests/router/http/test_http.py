"""Tests for documents over HTTP: responses, hidden information, and requests that are rejected before they reach a document."""

from __future__ import annotations

import asyncio
import re
from email.utils import parsedate_to_datetime

import pytest

from cluster.documents.deploy.bundle import Bundle
from cluster.errors import Applied, NotLeader, OutcomeUnknown, Overloaded, Unavailable
from cluster.router import http_server
from cluster.router.limits import Limits
from tests.router.http.exchanges import FILES, JSON, NOTE
from tests.router.http_serving import Answered, Browser, MemoryBackend, browsing
from tests.router.serving import eventually


async def notes(browser: Browser) -> Browser:
    browser.backend.deploy("notes", Bundle("notes", FILES))
    browser.backend.create("notes", "one", "alice@acme")
    return browser


async def test_a_page_has_an_etag_and_is_not_sent_twice() -> None:
    async with browsing() as browser:
        await notes(browser)
        page = await browser.get("/notes/one/")
        assert (page.status, page.body) == (200, b"<p>alice@acme</p>")
        assert page.headers["content-type"] == "text/html; charset=utf-8"
        assert page.headers["cache-control"] == "private, no-cache"
        assert page.headers["moot-position"] == "1.1"
        tag = page.headers["etag"]
        for named in (tag, f"W/{tag}", f'"a",{tag}', f'W/"a, b" , W/{tag}', "*"):
            again = await browser.get("/notes/one/", {"if-none-match": named})
            assert (again.status, again.body, again.headers["etag"]) == (304, b"", tag), named
        assert (await browser.get("/notes/one/", {"if-none-match": f'"{tag[2:]}'})).status == 200
        assert parsedate_to_datetime(page.headers["date"]).tzinfo is not None
        head = await browser.request("HEAD", "/notes/one/")
        assert (head.status, head.body, head.headers["content-length"]) == (200, b"", "17")


async def test_every_response_forbids_framing_foreign_scripts_and_mime_sniffing() -> None:
    async with browsing() as browser:
        await notes(browser)
        answers = [
            await browser.get("/notes/one/"),
            await browser.get("/notes/two/"),
            await browser.post("/notes/one/notes", NOTE, JSON),
            await browser.get("/", {"host": "evil.example"}),
        ]
        for answer in answers:
            assert "default-src 'self'" in answer.headers["content-security-policy"]
            assert "media-src 'self' blob:" in answer.headers["content-security-policy"], "films, where people log in"
            assert "frame-ancestors 'none'" in answer.headers["content-security-policy"]
            assert answer.headers["x-content-type-options"] == "nosniff"
            assert "access-control-allow-origin" not in answer.headers


async def test_parameters_of_the_path_and_query_reach_the_handler_and_secrets_do_not() -> None:
    async with browsing() as browser:
        await notes(browser)
        browser.who = ""
        secrets = {"cookie": "a=b", "authorization": "Bearer x", "accept": "text/plain", "x-forwarded-for": "1.2.3.4"}
        answer = await browser.get("/notes/one/echo/41/a%20%C3%A9?b=2&a=%3D&as=bob%40acme", secrets)
        assert answer.body.decode() == "42|a é|[('a', '='), ('b', '2')]|[('accept', 'text/plain')]|/echo/41/a é"
        assert (await browser.get("/notes/one/echo/x/y?as=bob@acme")).status == 404


async def test_a_write_is_one_command_and_its_answer_json() -> None:
    async with browsing() as browser:
        await notes(browser)
        first = await browser.post("/notes/one/notes", NOTE, JSON)
        assert (first.status, first.json, first.headers["cache-control"]) == (200, 1, "no-store")
        assert first.headers["moot-position"] == "1.2"
        assert (await browser.get("/notes/one/notes")).json == [{"text": "hello", "stars": 0}]
        cleared = await browser.request("DELETE", "/notes/one/notes")
        assert (cleared.status, cleared.body) == (204, b"")
        assert (await browser.get("/notes/one/notes")).json == []


async def test_an_idempotency_key_runs_a_request_once_and_rejects_a_different_one() -> None:
    async with browsing() as browser:
        await notes(browser)
        named = {**JSON, "idempotency-key": "k1"}
        answers = [await browser.post("/notes/one/notes", NOTE, named) for _ in range(3)]
        assert [(answer.status, answer.json, answer.headers["moot-position"]) for answer in answers] == [(200, 1, "1.2")] * 3
        other = await browser.post("/notes/one/notes", b'{"text":"other"}', named)
        assert (other.status, other.reason) == (422, "KEY_REUSED")
        browser.who = "bob@acme"
        assert (await browser.post("/notes/one/notes", NOTE, named)).json == 2, "bob's key is another one"
        assert len((await browser.get("/notes/one/notes")).json) == 2


async def test_errors_of_authors_are_typed() -> None:
    async with browsing() as browser:
        await notes(browser)
        for _ in range(3):
            assert (await browser.post("/notes/one/notes", NOTE, JSON)).status == 200
        full = await browser.post("/notes/one/notes", NOTE, JSON)
        assert (full.status, full.reason) == (409, "HANDLER_REFUSED")
        assert full.error["details"] == {"name": "Full", "arguments": "[3]"}
        await browser.request("DELETE", "/notes/one/notes")
        unfit = await browser.post("/notes/one/notes", b'{"txt":1}', JSON)
        assert (unfit.status, unfit.error["details"]["name"]) == (400, "BadRequest")
        for answer in (await browser.get("/notes/one/bug"), await browser.post("/notes/one/broken")):
            assert (answer.status, answer.reason) == (500, "HANDLER_FAILED")
            assert re.fullmatch("[0-9a-f]{16}", answer.error["details"]["error_id"])
            assert b"IndexError" not in answer.body
        loop = await browser.get("/notes/one/loop")
        assert (loop.status, loop.reason, loop.error["details"]) == (500, "BUDGET_EXCEEDED", {"limit": "steps"})
        assert (await browser.get("/notes/one/writes")).reason == "HANDLER_FAILED"
        assert (await browser.get("/notes/one/notes")).json == [], "what failed, or only read, has written nothing"
        told = {failure.channel for failure in browser.backend.node.failures}
        assert {"http GET /bug", "http GET /writes", "-http"} <= told


def same(one: Answered, other: Answered) -> bool:
    """Whether two answers are equal but for their time."""
    return (one.status, one.headers | {"date": ""}, one.body) == (other.status, other.headers | {"date": ""}, other.body)


async def test_a_caller_denied_by_the_gate_gets_the_same_response_as_for_a_missing_document() -> None:
    """Byte for byte, whatever is asked: pages, files, hooks, paths and methods that the class has and has not."""
    async with browsing() as browser:
        await notes(browser)
        browser.who = "eve@elsewhere"
        nothing = await browser.get("/notes/nothing/")
        assert (nothing.status, nothing.reason) == (404, "NOT_FOUND")
        for path in ("", "notes", "static/page.css", "bug", "none", "raw"):
            assert same(await browser.get(f"/notes/one/{path}"), nothing), path
            assert same(await browser.post(f"/notes/one/{path}", NOTE, JSON), nothing), path
            assert same(await browser.request("PUT", f"/notes/one/{path}"), nothing), path
        assert same(await browser.post("/notes/nothing/notes", NOTE, JSON), nothing)
        assert same(await browser.get("/nowhere/one/"), nothing)
        browser.who = "alice@acme"
        assert same(await browser.get("/notes/one/none"), nothing)
        assert same(await browser.post("/notes/one/none"), nothing)


async def test_an_admitted_caller_learns_which_methods_a_path_allows() -> None:
    async with browsing() as browser:
        await notes(browser)
        for method, path, allow in (
            ("PUT", "notes", "DELETE, GET, HEAD, POST"),
            ("GET", "raw", "POST"),
            ("POST", "static/page.css", "GET, HEAD"),
            ("POST", "", "GET, HEAD"),
        ):
            answer = await browser.request(method, f"/notes/one/{path}")
            assert (answer.status, answer.reason, answer.headers["allow"]) == (405, "UNKNOWN_ROUTE", allow)
        for method in ("OPTIONS", "TRACE", "BREW"):
            answer = await browser.request(method, "/notes/one/notes")
            assert (answer.status, answer.headers["allow"]) == (405, "DELETE, GET, HEAD, PATCH, POST, PUT")
        after = await browser.get("/notes/one/")
        assert after.headers["moot-position"] == "1.1", "nothing of it was logged"


async def test_an_admitted_caller_learns_that_a_policy_denies_the_request() -> None:
    async with browsing() as browser:
        await notes(browser)
        for answer in (await browser.get("/notes/one/closed"), await browser.post("/notes/one/closed")):
            assert (answer.status, answer.reason) == (403, "PERMISSION_DENIED")


async def test_files_are_served_by_their_exact_path_and_never_run() -> None:
    async with browsing() as browser:
        await notes(browser)
        sheet = await browser.get("/notes/one/static/page.css")
        assert (sheet.status, sheet.body) == (200, b"p { color: red }")
        assert sheet.headers["content-type"] == "text/css; charset=utf-8"
        assert sheet.headers["cache-control"] == "private, no-cache"
        tag = sheet.headers["etag"]
        assert (await browser.get("/notes/one/static/page.css", {"if-none-match": f'"x", {tag}'})).status == 304
        forever = await browser.get(f"/notes/one/static/page.css?v={tag[1:-1]}")
        assert "immutable" in forever.headers["cache-control"]
        assert (await browser.get("/notes/one/static/run.py")).body == b"raise SystemExit"
        assert (await browser.get("/notes/one/static/sub/a.b.json")).headers["content-type"] == "application/json"
        for path in ("static", "static/", "static/page", "static/sub", "static/page.css/", "static//page.css", "__init__.py"):
            assert (await browser.get(f"/notes/one/{path}")).status == 404, path
        for path in (
            "static/../__init__.py",
            "static/%2e%2e/__init__.py",
            "static/..%2f__init__.py",
            "static/%2Fetc",
            "./notes",
        ):
            assert (await browser.get(f"/notes/one/{path}")).status == 400, path


@pytest.mark.parametrize(
    ("asked", "told"),
    [
        ("bytes=0-1", "bytes 0-1/16"),
        ("Bytes= 15-", "bytes 15-15/16"),
        ("bytes=4-99", "bytes 4-15/16"),
        ("bytes=-3", "bytes 13-15/16"),
        ("bytes=-99", "bytes 0-15/16"),
        ("bytes=16-", "bytes */16"),
        ("bytes=-0", "bytes */16"),
        ("bytes=0-1,4-5", ""),
        ("bytes=5-4", ""),
        ("bytes=-", ""),
        ("lines=1-2", ""),
        ("bytes=" + "9" * 5_000, ""),
    ],
)
async def test_a_range_request_gets_partial_content(asked: str, told: str) -> None:
    """Safari plays no sound whose first two bytes it does not get alone."""
    path = "/notes/one/static/page.css"
    async with browsing() as browser:
        await notes(browser)
        whole = await browser.get(path)
        part = await browser.get(path, {"range": asked})
        assert (whole.headers["accept-ranges"], part.headers.get("content-range", "")) == ("bytes", told)
        if told.startswith("bytes *"):
            assert (part.status, part.body, part.headers["cache-control"]) == (416, b"", "no-store")
            return
        first, last = map(int, told.split()[1].partition("/")[0].split("-")) if told else (0, 15)
        assert (part.status, part.body) == (206 if told else 200, whole.body[first : last + 1])
        assert part.headers["content-length"] == str(len(part.body))


async def test_range_requests_honor_if_range_and_if_none_match() -> None:
    path, part = "/notes/one/static/page.css", {"range": "bytes=0-1"}
    async with browsing() as browser:
        await notes(browser)
        tag = (await browser.get(path)).headers["etag"]
        for condition, status in ((tag, 206), ('"older"', 200), (f"W/{tag}", 200), ("Wed, 21 Oct 2026 07:28:00 GMT", 200)):
            assert (await browser.get(path, {**part, "if-range": condition})).status == status, condition
        assert (await browser.get(path, {**part, "if-none-match": tag})).status == 304
        head = await browser.request("HEAD", path, headers=part)
        assert (head.status, head.headers["accept-ranges"], head.headers["content-length"]) == (200, "bytes", "16")


@pytest.mark.parametrize(
    ("path", "asked", "served"),
    [
        ("/notes/one/static/page.css", {}, 200),
        ("/notes/one/static/page.css", {"range": "bytes=1-"}, 206),
        ("/notes/one/static/page.css", {"if-none-match": "*"}, 304),
        ("/notes/one/", {"range": "bytes=1-"}, 206),
        ("/-/moot.js", {}, 200),
    ],
)
async def test_if_match_requires_the_current_strong_etag(path: str, asked: dict[str, str], served: int) -> None:
    async with browsing() as browser:
        await notes(browser)
        tag = (await browser.get(path)).headers["etag"]
        for condition, status in ((tag, served), (f'W/"a", {tag}', served), ("*", served), ('"old"', 412), (f"W/{tag}", 412)):
            assert (await browser.get(path, {**asked, "if-match": condition})).status == status, condition


async def test_a_handler_interprets_if_match_itself() -> None:
    async with browsing() as browser:
        await notes(browser)
        assert (await browser.get("/notes/one/", {"if-match": '"7"'})).status == 200


async def test_a_key_is_one_path_segment_whatever_it_contains() -> None:
    async with browsing() as browser:
        browser.backend.deploy("notes", Bundle("notes", FILES))
        for key, written in (("a/b", "a%2Fb"), ("é ?&#", "%C3%A9%20%3F%26%23"), ("%41", "%2541")):
            browser.backend.create("notes", key, "alice@acme")
            assert (await browser.get(f"/notes/{written}/")).status == 200
            moved = await browser.get(f"/notes/{written}?as=alice@acme")
            assert (moved.status, moved.headers["location"]) == (307, f"/notes/{written}/?as=alice@acme")
        for path in (
            "/",
            "/notes",
            "/notes/",
            "/Notes/one/",
            "/notes/%00/",
            "/notes/-aggregate/Boards",
            "/notes/-watch",
            "//one/",
            "/notes/" + "k" * 600 + "/",
        ):
            assert (await browser.get(path)).status == 404, path
        assert (await browser.get("//evil.example/%2e%2e?as=a@b")).status == 404
        assert (await browser.get("/notes/" + "k" * 600 + "/")).status == 404


async def test_the_principal_is_given_once_and_cannot_be_the_cluster() -> None:
    async with browsing() as browser:
        await notes(browser)
        browser.who = ""
        refused = await browser.get("/notes/one/")
        assert (refused.status, refused.reason) == (401, "UNAUTHENTICATED")
        assert "?as=" in refused.error["next"]
        assert refused.headers["www-authenticate"] == "moot-principal"
        assert (await browser.get("/notes/one/?as=bob@acme")).body == b"<p>bob@acme</p>"
        assert (await browser.get("/notes/one/?as=bob@acme", {"moot-principal": "alice@acme"})).status == 401
        for name in ("bob@", "system:time@moot", "", "@", "a@b%7f"):
            assert (await browser.get(f"/notes/one/?as={name}")).status == 401, name


@pytest.mark.parametrize("encoding", ["utf-8", "latin-1"])
async def test_a_principal_beyond_ascii_is_the_same_in_the_header_as_in_the_query(encoding: str) -> None:
    async with browsing() as browser:
        await notes(browser)
        head = f"GET /notes/one/?as=j%C3%BCrgen@acme HTTP/1.1\r\nhost: 127.0.0.1:{browser.port}\r\nconnection: close\r\n"
        answer = await browser.raw(head.encode() + "moot-principal: jürgen@acme\r\n\r\n".encode(encoding))
        assert answer.body.decode() == "<p>jürgen@acme</p>"


async def test_subresources_are_requested_as_the_principal_of_the_referring_page() -> None:
    async with browsing() as browser:
        await notes(browser)
        browser.who = ""
        page = f"http://127.0.0.1:{browser.port}/notes/one/?as=bob@acme"
        sent = await browser.post("/notes/one/raw", b"x", {"referer": page})
        assert sent.body == b"1  bob@acme"
        image = await browser.get("/notes/one/static/page.css", {"referer": page, "sec-fetch-dest": "image"})
        assert image.status == 200
        sheet = await browser.get("/notes/one/static/page.css", {"referer": page, "sec-fetch-dest": "style"})
        assert (sheet.status, sheet.headers["location"]) == (307, "/notes/one/static/page.css?as=bob%40acme")
        for foreign in (
            "http://evil.example/?as=bob@acme",
            "http://evil.example/http://127.0.0.1:1/?as=bob@acme",
            "about:blank",
        ):
            assert (await browser.post("/notes/one/raw", b"x", {"referer": foreign})).status == 401, foreign


async def test_other_sites_and_other_names_of_this_machine_are_refused() -> None:
    """A foreign name that resolves to 127.0.0.1 (DNS rebinding), and foreign pages that send forms here."""
    async with browsing() as browser:
        await notes(browser)
        for headers in (
            {"host": f"evil.example:{browser.port}"},
            {"host": "127.0.0.1.evil.example"},
            {"host": "[::1]:1:2"},
            {"origin": "http://evil.example"},
            {"origin": "null"},
            {"origin": f"http://127.0.0.1:{browser.port + 1}"},
            {"sec-fetch-site": "cross-site"},
            {"sec-fetch-site": "same-site"},
        ):
            answer = await browser.post("/notes/one/notes?as=alice@acme", NOTE, {**JSON, **headers})
            assert (answer.status, answer.reason) == (403, "PERMISSION_DENIED"), headers
        assert browser.backend.commands() == 0
        forwarded = browser.port + 1
        for origin, host in (
            (f"localhost:{forwarded}", f"localhost:{forwarded}"),
            ("127.0.0.1", "127.0.0.1"),
            (f"[::1]:{browser.port}", f"[::1]:{browser.port}"),
        ):
            own = {"origin": f"http://{origin}", "host": host, "sec-fetch-site": "same-origin"}
            assert (await browser.post("/notes/one/notes", NOTE, {**JSON, **own})).status == 200, own


async def test_a_proxy_on_this_machine_may_add_tls() -> None:
    async with browsing() as browser:
        await notes(browser)
        for host, status in (("localhost:8443", 200), ("localhost", 403), (f"127.0.0.1:{browser.port}", 403)):
            page = {"origin": "https://localhost:8443", "host": host, "sec-fetch-site": "same-origin"}
            assert (await browser.post("/notes/one/notes", NOTE, {**JSON, **page})).status == status, host


async def test_a_proxy_that_drops_the_upgrade_header_is_reported() -> None:
    async with browsing() as browser:
        refused = await browser.get("/-/session")
        assert (refused.status, refused.reason) == (400, "INVALID_REQUEST")
        assert "`Upgrade`" in refused.error["message"]


async def test_cloudevents_senders_can_validate_and_deliver() -> None:
    """They name their host in `Origin`, alone. Browsers name a site there, or "null"."""
    async with browsing() as browser:
        await notes(browser)
        asked = {"webhook-request-origin": "eventgrid.azure.net", "webhook-request-rate": "120"}
        consent = await browser.request("OPTIONS", "/notes/one/notes", headers=asked)
        assert (consent.status, consent.headers["allow"], consent.body) == (200, "DELETE, GET, HEAD, POST", b"")
        assert (consent.headers["webhook-allowed-origin"], consent.headers["webhook-allowed-rate"]) == ("*", "*")
        for path, status in (("one/bytes", 405), ("one/nothing", 404), ("two/notes", 404)):
            refused = await browser.request("OPTIONS", f"/notes/{path}", headers=asked)
            assert (refused.status, "webhook-allowed-origin" in refused.headers) == (status, False)
        assert (await browser.request("OPTIONS", "/notes/one/notes")).status == 405
        for origin, status in (
            ("eventgrid.azure.net", 200),
            ("https://eventgrid.azure.net", 403),
            ("null", 403),
            ("eventgrid.azure.net https://evil.example", 403),
        ):
            assert (await browser.post("/notes/one/notes", NOTE, {**JSON, "origin": origin})).status == status, origin
        sent = {**JSON, "origin": "eventgrid.azure.net", "sec-fetch-site": "cross-site"}
        assert (await browser.post("/notes/one/notes", NOTE, sent)).status == 403, "only a browser sends this"


async def test_a_link_in_a_mail_or_a_chat_opens_the_page() -> None:
    async with browsing() as browser:
        await notes(browser)
        link = {"sec-fetch-site": "cross-site", "sec-fetch-mode": "navigate", "sec-fetch-dest": "document"}
        assert (await browser.get("/notes/one/", link)).status == 200
        by_its_worker = {**link, "sec-fetch-dest": "empty"}
        assert (await browser.get("/notes/one/", by_its_worker)).status == 200, "a service worker asks for its own page"
        for other in ({"sec-fetch-dest": "iframe"}, {"sec-fetch-mode": "no-cors"}, {"origin": "http://evil.example"}):
            assert (await browser.get("/notes/one/", {**link, **other})).status == 403, other
        assert (await browser.post("/notes/one/notes", NOTE, {**JSON, **link})).status == 403, "a form is no link"


async def test_an_oversized_request_is_rejected_with_the_limit_it_exceeds() -> None:
    async with browsing() as browser:
        await notes(browser)
        assert (await browser.post("/notes/one/raw", b"\xff" * (256 * 1024))).body == b"262144  alice@acme"
        for method, path, body, headers, status, limit in (
            ("POST", "raw", b"x" * (256 * 1024 + 1), {}, 413, "request_body_bytes_max"),
            ("GET", "echo/1/" + "x" * 2000, b"", {}, 414, "request_path_bytes_max"),
            ("GET", "echo/1/x?q=" + "x" * 9000, b"", {}, 414, "request_query_bytes_max"),
            ("GET", "echo/1/x", b"", {"accept": "x" * 3000}, 431, "request_header_bytes_max"),
            ("POST", "raw", b"", {"idempotency-key": "x" * 65}, 431, "request_header_bytes_max"),
        ):
            answer = await browser.request(method, f"/notes/one/{path}", body, headers)
            assert (answer.status, answer.reason, answer.error["details"]["limit"]) == (status, "TOO_LARGE", limit)
        unended = f"POST /notes/one/raw HTTP/1.1\r\nhost: 127.0.0.1:{browser.port}\r\nmoot-principal: a@acme\r\n"
        said = await browser.raw(f"{unended}content-length: 99999999999\r\nconnection: close\r\n\r\n".encode())
        assert said.status == 413, "by what it says, before it has sent it"
        chunk = b"10000\r\n" + b"x" * 0x10000 + b"\r\n"
        chunked = await browser.raw(f"{unended}transfer-encoding: chunked\r\nconnection: close\r\n\r\n".encode() + chunk * 5)
        assert chunked.status == 413


async def test_retryable_errors_have_a_retry_after_header() -> None:
    async with browsing(Limits(unary_timeout_ms=200)) as browser:
        await notes(browser)
        browser.backend.failing = [NotLeader("not here"), NotLeader("nor here")]
        assert (await browser.get("/notes/one/")).status == 200, "the edge has tried again by itself"
        browser.backend.failing = [Overloaded("full", retry_after_ms=2500)]
        full = await browser.get("/notes/one/")
        assert (full.status, full.headers["retry-after"], full.error["retryable"]) == (429, "3", True)
        browser.backend.failing = [Unavailable("lost", applied=Applied.UNKNOWN), Overloaded("full", retry_after_ms=2500)]
        full = await browser.post("/notes/one/raw", b"x")
        assert (full.status, full.error["applied"]) == (429, "unknown")
        assert "read the document first" in full.error["next"]
        browser.backend.failing = [OutcomeUnknown("used before", key="forgotten")]
        forgotten = await browser.post("/notes/one/raw", b"x")
        assert (forgotten.status, forgotten.reason) == (409, "OUTCOME_UNKNOWN")
        assert "do not retry" in forgotten.error["next"]
        browser.backend.mute = True
        late = await browser.get("/notes/one/")
        assert (late.status, late.reason, late.headers["retry-after"]) == (503, "UNAVAILABLE", "1")
        lost = await browser.post("/notes/one/raw", b"x")
        assert (lost.status, lost.reason, lost.error["applied"]) == (504, "OUTCOME_UNKNOWN", "unknown")
        assert "read the document first" in lost.error["next"]


@pytest.mark.parametrize(
    "garbage",
    [
        b"\x00\xff\x16\x03\x01garbage\r\n\r\n",
        b"GET /notes/one/ HTTP/9.9\r\n\r\n",
        b"GET /notes/one/ HTTP/1.1\r\n\r\n",
        b"GET /notes/one/ HTTP/1.1\r\nhost: a\r\nhost: b\r\n\r\n",
        b"POST /notes/one/raw HTTP/1.1\r\nhost: x\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\nx",
        b"POST /notes/one/raw HTTP/1.1\r\nhost: x\r\ntransfer-encoding: gzip, chunked\r\n\r\n",
        b"GET /" + b"x" * 70_000 + b" HTTP/1.1\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    ],
)
async def test_garbage_gets_an_error_and_the_next_request_its_answer(garbage: bytes) -> None:
    async with browsing() as browser:
        await notes(browser)
        assert (await browser.raw(garbage)).status in (400, 403, 431, 501)
        assert (await browser.get("/notes/one/")).status == 200


async def test_odd_requests_leave_nothing_in_the_log(caplog: pytest.LogCaptureFixture) -> None:
    """Many clients offer HTTP/2 with each request, and load balancers ask for anything."""
    async with browsing() as browser:
        await notes(browser)
        caplog.clear()
        offer = {"connection": "Upgrade, HTTP2-Settings, close", "upgrade": "h2c", "http2-settings": "AAMAAABkAAQCAAAAAAIAAAAA"}
        assert (await browser.get("/notes/one/", offer)).status == 200
        assert (await browser.raw(b"PING\r\n\r\n")).status == 400
    assert not caplog.records


async def test_a_connection_without_a_request_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Slow senders of a head hold nothing for long."""
    monkeypatch.setattr(http_server, "HEAD_TIMEOUT_MS", 100)
    async with browsing() as browser:
        for begun in (b"", b"GET / HTTP/1.1\r\nhost: "):
            reader, writer = await asyncio.open_connection("127.0.0.1", browser.port)
            writer.write(begun)
            assert await asyncio.wait_for(reader.read(), 10) == b""
            writer.close()


async def test_an_unfinished_second_request_head_closes_its_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    gateway = http_server.HttpGateway(MemoryBackend())
    reader, writer = await asyncio.open_connection("127.0.0.1", await gateway.start())
    writer.write(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
    await reader.readuntil(b"\r\n\r\n")
    (connection,) = gateway._server.server_state.connections  # type: ignore[union-attr]
    await eventually(lambda: connection.timeout_keep_alive_task is not None)
    writer.write(b"GET / HTTP/1.1\r\nhost: ")
    await eventually(lambda: connection.timeout_keep_alive_task is None)
    monkeypatch.setattr(http_server, "HEAD_TIMEOUT_MS", 0)
    connection._look(None)  # the time that began with the connection is over
    await asyncio.wait_for(reader.read(), 5)
    writer.close()
    await gateway.stop()


async def test_shutdown_responds_to_requests_in_flight() -> None:
    async with browsing(Limits(unary_timeout_ms=300)) as browser:
        await notes(browser)
        browser.backend.mute = True
        asked = asyncio.create_task(browser.get("/notes/one/"))
        await eventually(lambda: any(operation.channel == "-http" for operation in browser.backend.seen))
    assert (await asked).status == 503
