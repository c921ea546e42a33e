"""Tests for spaces at their own host names: pages, files, client-side routes, and isolation from other spaces."""

from __future__ import annotations

import gzip
from collections.abc import AsyncIterator
from typing import Any

import pytest

from cluster.router.http.fast_path import FastPathHandler
from cluster.router.limits import Limits
from cluster.router.sessions.session import Dependencies
from cluster.shard.model.code.deployments import RECENT_CODES_MAX
from cluster.shard.model.settings import SettingsIndex, SpaceSettings
from tests.router.http.exchanges import asked
from tests.router.http.secure_browser import SecureBrowser
from tests.router.http.sites import QUIZ, SOURCE, TEXT, site
from tests.router.http_serving import Browser, MemoryBackend
from tests.router.live_serving import HELLO, session, socket
from tests.router.secure import TRUSTING, serving_securely, token_of
from tests.router.serving import serving

HOSTS = {QUIZ: "quiz", "moot.example": "shop"}
"""The second is also one of the gateway's own names."""


GATED = SOURCE.replace('page="static/index.html", ', "")
HASHED = "assets/index-B7xq2LmA.js"


def backend() -> MemoryBackend:
    made = MemoryBackend()
    made.deploy("quiz", site("quiz", "favicon.ico", "docs/index.html", "notes/done.md", "post/1.html", "LICENSE", HASHED))
    made.deploy("shop", site("shop"))
    made.deploy("vault", site("vault", HASHED, source=GATED))
    made.create("quiz", "a", "alice@staff")
    made.create("vault", "a", "alice@staff")
    return made


def hosting(hosts: dict[str, str] = HOSTS, **more: Any) -> Dependencies:
    return Dependencies(has_page=lambda space: True, space_at=lambda host: hosts.get(host, ""), **more)


@pytest.fixture(params=["fast path", "ASGI"])
async def browser(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[SecureBrowser]:
    if request.param == "ASGI":
        monkeypatch.setattr(FastPathHandler, "start", lambda *_: False)
    async with serving_securely(backend(), dependencies=hosting) as caller:
        yield SecureBrowser(caller.port)


@pytest.mark.slow
async def test_routes_get_the_page_and_missing_files_do_not(browser: SecureBrowser) -> None:
    browser.who = ""
    for path in ("/", "/room/AB/", "/quiz", "/quiz/AB", "/users/ann.lee", "/?as=ann&x=%ff", "//x", "/%ff"):
        page = await browser.get(path, host="Quiz.example:443", accept="text/html")
        assert (page.status, page.body) == (200, b"quiz index.html"), path
        assert "default-src 'self'" in page.headers["content-security-policy"]
    assert (await browser.get("/room", host=QUIZ, if_none_match=page.headers["etag"])).status == 304
    for path in ("/assets/app.js", "/static/assets/app.js"):
        assert (await browser.get(path, host=QUIZ)).body == b"quiz assets/app.js"
    for path in ("/assets/old.js", "/room/logo.PNG", "/static/none", "/.well-known/none", "/-/none"):
        assert (await browser.get(path, host=QUIZ, accept="text/html")).status == 404, path
    assert (await browser.get("/model.glb", host=QUIZ)).status == 404
    assert (await browser.get("/avatar", host=QUIZ, sec_fetch_dest="image")).status == 404
    assert [(await browser.get("/favicon.ico", host=host)).status for host in HOSTS] == [200, 204]
    assert (await browser.get("/-/moot.js", host=QUIZ)).status == 200
    assert (await browser.get("/quiz/a/score", host=QUIZ)).status == 401


@pytest.mark.slow
async def test_a_file_or_a_directory_wins_over_a_route(browser: SecureBrowser) -> None:
    for path, file in {
        "/docs/": "docs/index.html",
        "/quiz/a/static/docs/": "docs/index.html",
        "/notes/done.md": "notes/done.md",
        "/post/1": "post/1.html",
        "/LICENSE": "LICENSE",
        "/notes/todo.md": "index.html",
        "/notes/": "index.html",
        "/" + "long" * 500: "index.html",
    }.items():
        assert (await browser.get(path, host=QUIZ, accept="text/html")).body == f"quiz {file}".encode(), path
    assert (await browser.get("/blob/main/app.js", host=QUIZ, sec_fetch_dest="document")).body == b"quiz index.html"
    assert (await browser.get("/notes/todo.md", host=QUIZ)).status == 404
    assert (await browser.get("/docs?page=2", host=QUIZ)).headers["location"] == "/docs/?page=2"


@pytest.mark.parametrize("path", ["/", "/room/AB", "/large.txt", "/none.js", "/quiz/a/score"])
async def test_head_has_the_headers_of_get(browser: SecureBrowser, path: str) -> None:
    get, head = [await browser.get(path, method, host=QUIZ, accept_encoding="gzip") for method in ("GET", "HEAD")]
    assert (head.status, head.headers | {"date": ""}, head.body) == (get.status, get.headers | {"date": ""}, b"")


async def test_shared_caches_may_keep_only_public_files_with_a_hash(browser: SecureBrowser) -> None:
    asset = await browser.get(f"/{HASHED}", host=QUIZ)
    assert asset.headers["cache-control"] == "public, max-age=31536000, immutable"
    assert b"authorization" not in browser.received
    tag = (await browser.get(f"/vault/a/static/{HASHED}")).headers["etag"].strip('"')
    for path, caching in {
        "/quiz/a/": "private, no-cache",
        "/quiz/a/static/assets/app.js": "private, no-cache",
        f"/vault/a/static/{HASHED}": "private, no-cache",
        f"/vault/a/static/{HASHED}?v={tag}": "private, max-age=31536000, immutable",
    }.items():
        assert (await browser.get(path)).headers["cache-control"] == caching, path
        assert b"vary: authorization" in browser.received


@pytest.mark.slow
@pytest.mark.parametrize("space", ["quiz", "vault"])
async def test_text_is_compressed_unless_a_range_is_requested(browser: SecureBrowser, space: str) -> None:
    path = f"/{space}/a/static/large.txt"
    plain, packed = await browser.get(path), await browser.get(path, accept_encoding="gzip")
    assert b"vary: accept-encoding" in browser.received
    assert plain.body == gzip.decompress(packed.body) == TEXT
    assert (packed.headers["content-encoding"], packed.headers["content-length"]) == ("gzip", str(len(packed.body)))
    strong, weak = plain.headers["etag"], packed.headers["etag"]
    assert weak == f"W/{strong}"
    for tag in (strong, weak):
        cached = await browser.get(path, accept_encoding="gzip", if_none_match=tag)
        assert (cached.status, cached.headers["etag"]) == (304, tag)
    for tag, status, body in ((strong, 206, TEXT[4:8]), (weak, 200, TEXT)):
        part = await browser.get(path, accept_encoding="gzip", range="bytes=4-7", if_range=tag)
        assert (part.status, part.body, part.headers.get("content-encoding")) == (status, body, None)
    assert (await browser.get(f"/{space}/a/static/large.png", accept_encoding="gzip")).body == TEXT


async def test_public_assets_outlive_their_deployment_for_a_while() -> None:
    node, secret = backend(), "assets/admin-Dk93pWzC.js"
    async with serving(node, dependencies=hosting) as caller:

        async def served(*files: str) -> list[bool]:
            return [(await Browser(caller.port, node).get(f"/{file}", {"host": QUIZ})).status == 200 for file in files]

        node.deploy("quiz", site("gated", secret, source=GATED))
        assert await served(HASHED, secret) == [False, False]
        for number in range(RECENT_CODES_MAX - 1):
            node.deploy("quiz", site(f"version {number}"))
        assert await served(HASHED, secret, "notes/done.md") == [True, False, False]
        node.deploy("quiz", site("one too many"))
        assert await served(HASHED) == [False]


async def test_a_space_extends_the_policy_of_its_own_pages_and_workers() -> None:
    known = hosting(page_policies={"quiz": "style-src 'unsafe-inline'; script-src https://cdn.example"})
    async with serving(backend(), dependencies=lambda: known) as caller:

        async def policy(path: str) -> set[str]:
            return set((await Browser(caller.port, MemoryBackend()).get(path)).headers["content-security-policy"].split("; "))

        default = await policy("/shop/a/")
        assert "script-src 'self' 'wasm-unsafe-eval'" in default
        for path in ("/quiz/a/", "/quiz/a/static/assets/app.js"):
            added = {"style-src 'self' 'unsafe-inline'", "script-src 'self' 'wasm-unsafe-eval' https://cdn.example"}
            assert await policy(path) - default == added


@pytest.mark.slow
async def test_a_host_name_serves_no_other_space(browser: SecureBrowser) -> None:
    """Every request has a token for all spaces, as it does behind an authenticating proxy."""
    assert (await browser.get("/quiz/a/score", host=QUIZ)).body == b"7"
    assert (await browser.get("/quiz/a/-token", "POST", host=QUIZ, origin=f"https://{QUIZ}")).status == 200
    for path in ("/shop/a/", "/%73hop/a/score", "/shop/a/-watch", "/shop/a/-aggregate/All"):
        assert (await browser.get(path, host=QUIZ)).body == b"quiz index.html", path
    for path in ("/shop/a/-token", "/shop/a/-upload", "/"):
        assert (await browser.get(path, "POST", host=QUIZ)).status == 404, path
    assert (await browser.get("/shop/a/static/assets/app.js", host=QUIZ)).status == 404
    assert (await browser.get("/../../../shop/a/static/assets/app.js", host=QUIZ)).status == 400
    for host, origin in (
        (QUIZ, "https://localhost"),
        (QUIZ, "https://moot.example"),
        (QUIZ, f"http://{QUIZ}"),
        ("localhost", f"https://{QUIZ}"),
        ("localhost", "https://moot.example"),
    ):
        assert (await browser.get("/quiz/a/-token", "POST", host=host, origin=origin)).status == 403, (host, origin)


async def test_a_plain_cluster_serves_only_assigned_names() -> None:
    async with serving(backend(), dependencies=hosting) as caller:
        browser = Browser(caller.port, MemoryBackend())
        browser.who = ""
        assert (await browser.get("/favicon.ico", {"host": QUIZ})).status == 200
        assert (await browser.get("/", {"host": QUIZ, "origin": f"https://{QUIZ}"})).status == 200, "a proxy may add TLS"
        assert (await browser.get("/", {"host": QUIZ, "origin": f"http://{QUIZ}:5173"})).status == 403
        assert (await browser.get("/", {"host": f"www.{QUIZ}"})).status == 403


async def test_sessions_use_only_the_space_of_their_page_and_those_that_allow_it() -> None:
    hosts, other_node = dict(HOSTS), f"http://{QUIZ}:7499"
    known = hosting(hosts, nodes=["127.0.0.1:7499"], sites={other_node: frozenset({"scores"})})
    async with serving(dependencies=lambda: known, limits=Limits(ping_ms=200)) as caller:
        async with socket(caller.port, first=HELLO, origin=f"http://{QUIZ}:5173") as page:
            assert "wrong scheme or port" in (await page.refusal())["message"]
        async with session(caller.port, origin=other_node) as page:
            page.send(asked(1, read={}))
            assert (await page.reply(1))["error"]["details"]["spaces"] == "quiz, scores"
        async with session(caller.port, host=QUIZ, origin=f"http://{QUIZ}") as page:
            hosts.clear()
            assert (await page.refusal())["reason"] == "PERMISSION_DENIED"


async def test_a_space_admits_the_pages_of_the_spaces_that_it_lists() -> None:
    index, elsewhere = SettingsIndex(0), f"http://{QUIZ}:5173"
    index.adopt((SpaceSettings("scores", page_spaces=("quiz",)), SpaceSettings("vault", page_spaces=("scores", "shop"))))
    known = hosting(open_to_pages=index.open_to_pages)
    async with serving(dependencies=lambda: known) as caller:
        async with session(caller.port, host=f"{QUIZ}:8080", origin=f"http://{QUIZ}:8080") as page:
            page.send(asked(1, read={}))
            error = (await page.reply(1))["error"]
            assert error["details"]["spaces"] == "quiz, scores"
            assert "http_origins" in error["message"]
        async with socket(caller.port, first=HELLO, origin=elsewhere) as page:
            assert (await page.refusal())["reason"] == "PERMISSION_DENIED"


async def test_an_assigned_name_is_restricted_even_if_it_is_the_gateways_own() -> None:
    first = HELLO | {"metadata": {"authorization": f"Bearer {token_of('alice@staff')}"}} | asked(1, read={})
    async with (
        serving_securely(dependencies=hosting) as caller,
        socket(caller.port, first=first, tls=TRUSTING, origin="https://moot.example") as page,
    ):
        assert "opened" in await page.message()
        assert (await page.reply(1))["error"]["details"]["spaces"] == "shop"
