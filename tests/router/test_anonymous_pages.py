"""Tests for pages that send no credentials: which principal the node assumes, and how it directs users to a login."""

from __future__ import annotations

import logging
from typing import Any
from urllib.parse import urlencode, urljoin, urlsplit

import pytest
from msgspec.structs import replace

from cluster.documents.http.content_policy import DEFAULT_POLICY
from cluster.foundation.access import Access, Authority, Issuer, Login
from cluster.router.auth.logins import providers
from cluster.router.http.login_path import page_of
from cluster.router.http.responses.page_policy import policy_of
from cluster.router.sessions.session import Dependencies
from tests.router.http.secure_browser import SecureBrowser, opened_to
from tests.router.http_serving import MemoryBackend, browsing
from tests.router.live_serving import HELLO, socket
from tests.router.secure import ACCESS, TRUSTING, identity, serving_securely
from tests.router.serving import serving
from tests.router.shared_port import SOURCE

ACME = Authority("acme", "n1@node", 0, Issuer("https://login.example/", "kanban", (), spaces=("kanban",)))
KNOWN = replace(ACCESS, authorities=(*ACCESS.authorities, ACME))
LOGIN = Login("acme", "kanban-web", ("https://api.login.example",))


def secure(known: Access, **options: Any) -> Any:
    backend = MemoryBackend()
    backend.deploy("pages", SOURCE)
    backend.create("pages", "a", "alice@staff")
    checking = identity(lambda: known)
    return serving_securely(backend, identity=checking, access=lambda: known, **options)


@pytest.mark.parametrize("metadata", [{}, {"moot-principal": ""}], ids=["today's client", "that of 0.2.0"])
async def test_an_unauthenticated_page_can_use_open_spaces(metadata: dict[str, str]) -> None:
    first = HELLO | {"metadata": metadata}
    async with secure(opened_to("pages")) as caller, socket(caller.port, tls=TRUSTING, first=first) as page:
        assert (await page.message())["opened"]["principal"] == "anyone@public"
        page.send({"operations": [{"id": 1, "document": {"space": "pages", "key": "a"}, "read": {}}]})
        assert (await page.reply(1))["payload"] == {"count": 0}
        page.send({"operations": [{"id": 2, "document": {"space": "other", "key": "a"}, "read": {}}]})
        assert (await page.reply(2))["error"]["details"]["spaces"] == "pages"
        page.send({"work": {"open": {"space": "pages"}}})
        assert (await page.message())["work"]["error"]["reason"] == "PERMISSION_DENIED", "it cannot be a worker"


async def test_discovering_that_login_is_required_is_not_an_authentication_failure(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "cluster.audit")
    async with secure(ACCESS) as caller:
        for proof, lines in (({}, 0), ({"authorization": "Bearer x"}, 1)):
            async with socket(caller.port, tls=TRUSTING, first=HELLO | {"metadata": proof}) as page:
                assert (await page.refusal())["reason"] == "UNAUTHENTICATED"
            assert len([record for record in caplog.records if record.name == "cluster.audit"]) == lines


async def test_a_plain_cluster_gives_a_token_that_is_only_a_name() -> None:
    """So a page that asks for one works there too."""
    async with browsing() as browser:
        browser.backend.deploy("pages", SOURCE)
        browser.backend.create("pages", "a", "alice@acme")
        browser.who = ""
        assert (await browser.post("/pages/a/-token")).status == 401
        nobody = await browser.post("/pages/a/-token?if-known")
        assert (nobody.status, nobody.body) == (204, b"")
        page = f"http://127.0.0.1:{browser.port}/pages/a/?as=ann@acme"
        token = (await browser.post("/pages/a/-token", headers={"referer": page})).body.decode()
        proof = {"authorization": f"Bearer {token}"}
        for scheme in ("Bearer", "bearer", "BEARER"):
            assert (await browser.get("/pages/a/", {"authorization": f"{scheme} {token}"})).body == b"ann@acme sees 0"
        assert (await browser.get("/pages/a/", {"authorization": "Bearer plain:moot@moot"})).status == 401
    async with serving() as caller, socket(caller.port, first=HELLO | {"metadata": proof}) as page:
        assert (await page.message())["opened"]["principal"] == "ann@acme"
    async with secure(ACCESS) as caller, socket(caller.port, tls=TRUSTING, first=HELLO | {"metadata": proof}) as page:
        assert (await page.refusal())["reason"] == "UNAUTHENTICATED", "it proves nothing"


async def test_a_plain_cluster_reads_a_name_without_an_authority_as_moot_dev_does() -> None:
    async with serving() as caller, socket(caller.port, first=HELLO | {"metadata": {"moot-principal": "bob"}}) as page:
        assert (await page.message())["opened"]["principal"] == "bob@local"
    async with browsing() as browser:
        browser.who = ""
        by_its_page = {"referer": f"http://127.0.0.1:{browser.port}/pages/a/?as=bob"}
        assert (await browser.post("/pages/a/-token?as=bob")).body == b"plain:bob@local"
        assert (await browser.post("/pages/a/-token", headers=by_its_page)).body == b"plain:bob@local"


async def test_pages_get_the_login_providers() -> None:
    around = Dependencies(logins=providers(KNOWN, [LOGIN, Login("staff", "none"), Login("gone", "none")]))
    async with secure(KNOWN, dependencies=lambda: around, origins=["https://app.example"]) as caller:
        browser = SecureBrowser(caller.port)
        browser.who = ""
        shown = await browser.get("/-/login")
        issuer = {"issuer": "https://login.example/", "client_id": "kanban-web", "audience": "kanban"}
        assert shown.json == {"secure": True, "providers": [{"authority": "acme", **issuer}]}
        other = {"sec_fetch_site": "cross-site", "origin": "https://app.example"}
        assert (await browser.get("/-/login", **other)).headers["access-control-allow-origin"] == "https://app.example"
        assert (await browser.get("/-/login", **other | {"origin": "https://evil.example"})).status == 403
        back = await browser.get("/-/login?code=a%2Bb&state=x7Gk%2Fkanban%2Fred%2F", sec_fetch_site="cross-site")
        assert (back.status, back.headers["location"]) == (303, "/kanban/red/?code=a%2Bb&state=x7Gk%2Fkanban%2Fred%2F")
    async with browsing() as browser:
        assert (await browser.get("/-/login")).json == {"secure": False, "providers": []}


@pytest.mark.parametrize(
    "path", ["//evil.example/", "/\\evil.example/", "/\t/evil.example/", "/%2F/evil.example", "/\\/\\/e.example"]
)
def test_there_is_no_open_redirect(path: str) -> None:
    place = page_of(urlencode({"state": f"x{path}"}).encode()).decode()
    assert urlsplit(urljoin("https://moot.example/-/login", place.replace("\\", "/"))).netloc == "moot.example"
    assert not {"\t", "\n", "\\"} & set(place)


def test_the_csp_of_a_page_names_the_providers_of_its_space() -> None:
    known = providers(KNOWN, [LOGIN])
    origins = "https://login.example https://api.login.example"
    nodes = ["wss://n2.example:7400"]
    connect = "connect-src 'self' blob: data:"
    with_node = DEFAULT_POLICY.replace(connect, f"{connect} {nodes[0]}")
    assert policy_of("/kanban/red/", {}, known, nodes).decode() == (
        f"{with_node.replace(nodes[0], f'{nodes[0]} {origins}')}; frame-src 'self' {origins}"
    )
    assert policy_of("/chat/red/", {}, known, nodes).decode() == with_node
    assert policy_of("/chat/red/", {}, known) == policy_of("/", {}, []) == DEFAULT_POLICY.encode()
