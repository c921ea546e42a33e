"""Tests for public files: which file a URL selects, and in which encoding it is sent."""

from __future__ import annotations

import pytest

from cluster.documents.http.requests import REQUEST_PATH_BYTES_MAX
from cluster.documents.runtime import HTTP_CHANNEL, PAGE_CHANNEL
from cluster.foundation.session.operations import Consistency
from cluster.router.http.responses.compression import BODY_BYTES_MIN, Compress
from cluster.router.http.static_files import static_answer
from cluster.router.http.virtual_hosts import route
from cluster.shard.model.entries import NOBODY
from tests.router.http.scripted_edge import Edge, build_failure, build_page
from tests.router.scripted import Exchange, attempt

PAGE, MISSING, TEXT = build_page(), build_failure("UNKNOWN_ROUTE"), "x" * BODY_BYTES_MIN
HOST, HOME = "quiz.example", "/room/quiz.example"


async def visit(target, *outcomes, has_page=True, method="GET", **headers):
    """Request a URL at the space's host name. Return the exchange and the paths that were tried."""
    edge, exchange = Edge(has_page=lambda space: has_page), Exchange(target, method, **headers)
    route(exchange.scope, HOST, "room")
    await edge.serve(exchange, *outcomes)
    return exchange, [request.path for request in edge.requests]


@pytest.mark.parametrize("method", ["GET", "HEAD"])
def test_a_url_at_a_host_name_is_the_page_or_a_file_of_its_space(method):
    html = {"accept": "text/html"}
    pages = [("/", {}), ("/a.b/about", {}), ("/room", {}), ("/room/ABCD", {}), ("/room/ABCD/", {}), ("/other/a/x", {})]
    pages += [("/notes/todo.md", html), ("/a.png", {"sec_fetch_dest": "document"})]
    files = [("/notes/todo.md", {}), ("/x/a.png", html), ("/about", {"sec_fetch_dest": "script"}), ("/.well-known/x", {})]
    cases = [(path, headers, f"{HOME}/", b"") for path, headers in pages]
    cases += [(path, headers, f"{HOME}/static{path}", b"v=1") for path, headers in files]
    cases += [("/static/a%20b", {}, f"{HOME}/static/a b", b"v=1")]
    cases += [(path, {}, path, b"v=1") for path in ("/-/moot.js", "/room/a/x")]

    for path, headers, expected, query in cases:
        scope = Exchange(f"{path}?v=1", method, **headers).scope
        for _ in range(2):
            route(scope, HOST, "room")
            assert (scope["path"], scope["query_string"]) == (expected, query), (path, headers)


def test_a_host_name_accepts_writes_only_for_its_own_space():
    cases = {"/room/a": None, "/room/a/x": None, "/-/x": None, "/other/a/x": "UNKNOWN_ROUTE", "/": "UNKNOWN_ROUTE"}
    assert {path: attempt(route, Exchange(path, "POST").scope, HOST, "room") for path in cases} == cases


async def test_a_file_a_directory_and_an_html_file_are_tried_before_the_page():
    candidates = ["/static/docs", "/static/docs/", "/static/docs.html", "/"]
    for misses in range(4):
        exchange, tried = await visit("/docs?v=1", *[MISSING] * misses, PAGE)
        assert tried == candidates[: misses + 1]
        if misses == 1:
            assert (exchange.status, exchange.headers["location"]) == (307, "/docs/?v=1")
        else:
            assert (exchange.body, exchange.headers["server-timing"]) == (b"hello", 'moot-space;desc="room"')

    assert (await visit("/docs/", MISSING, PAGE))[1] == ["/static/docs/", "/"]
    assert (await visit("/", PAGE))[1] == ["/"]

    longest = "/" + "x" * (REQUEST_PATH_BYTES_MAX - len("/static/.html"))
    assert (await visit(longest, MISSING, MISSING, PAGE))[1][-1] == f"/static{longest}.html"
    assert (await visit(f"{longest}x", PAGE))[1] == ["/"]


async def test_a_missing_file_at_a_host_name_reaches_no_document():
    exchange, tried = await visit("/a.js", MISSING, accept="text/html")
    assert (exchange.status, tried) == (404, ["/static/a.js"])
    assert "text/html" in exchange.headers["content-type"]
    assert (await visit("/docs", build_failure("DOCUMENT_FROZEN")))[0].status == 503
    assert (await visit("/docs", has_page=False))[0].status == 404
    assert (await visit("/favicon.ico", MISSING))[0].status == 204
    assert (await visit("/favicon.ico", PAGE))[0].body == b"hello"


async def test_a_public_file_needs_no_principal_and_any_replica_serves_it():
    edge = Edge(has_page=lambda space: space == "room")
    for line in ("GET /room/a/", "HEAD /room/a/static/app.js"):
        assert (await edge.ask(line, PAGE, who="")).status == 200
        assert [(each.principal, each.channel, each.consistency) for each in edge.seen] == [
            (NOBODY, PAGE_CHANNEL, Consistency.ANY)
        ]
    assert (await edge.ask("GET /room/a?v=1", PAGE, who="")).headers["location"] == "/room/a/?v=1"

    for line, *outcomes in (["GET /room/a/", MISSING], ["POST /room/a/"], ["GET /room/a/x"], ["GET /text/a/"]):
        await edge.ask(line, *outcomes, PAGE)
        assert edge.seen[-1].channel == HTTP_CHANNEL


@pytest.mark.parametrize(
    ("file", "method", "headers", "compressed", "is_asked"),
    [
        (build_page(TEXT), "GET", {}, None, True),
        (build_page(TEXT), "GET", {}, TEXT.encode(), True),
        (build_page(TEXT), "HEAD", {"range": "bytes=0-"}, None, True),
        (build_page(TEXT), "GET", {"range": "bytes=0-"}, None, False),
        (build_page(TEXT), "GET", {"accept-encoding": "br"}, None, False),
        (build_page(TEXT[1:]), "GET", {}, None, False),
        (build_page(TEXT, "image/png"), "GET", {}, None, False),
        (build_page(TEXT, status=404), "GET", {"if-none-match": 'W/"v1"'}, None, False),
    ],
    ids=["busy", "no gain", "head", "range", "not accepted", "small", "binary", "error"],
)
def test_a_file_is_sent_as_it_is_unless_compression_is_wanted_and_helps(file, method, headers, compressed, is_asked):
    steps = static_answer(file, method, {"accept-encoding": "gzip"} | headers)
    if is_asked:
        assert next(steps) == Compress(TEXT.encode())

    with pytest.raises(StopIteration) as end:
        steps.send(compressed)
    named = dict(end.value.value[1])
    assert named[b"etag"] == b'"v1"'
    assert b"content-encoding" not in named
