"""Tests for the paths that the gateway serves itself: metrics and logins."""

from __future__ import annotations

import json
import logging
import time
from types import SimpleNamespace

import pytest

from cluster.foundation.http2.server.asgi import send_whole
from cluster.router.auth.identity import InsecureHeader
from cluster.router.http.guard import Site
from cluster.router.http.login_path import LoginPath
from cluster.router.http.metrics import METRICS, MetricsPath
from cluster.router.sessions.session import Dependencies
from tests.router.scripted import Exchange, read_audit_log
from tests.router.secure import ACCESS, SIGNER, identity

PASSED_ON = 418
PROVIDER = {"authority": "acme", "issuer": "https://login.example", "client_id": "web", "audience": "moot"}
KNOWN = Dependencies(logins=[SimpleNamespace(**PROVIDER), SimpleNamespace(**PROVIDER | {"client_id": ""})])


async def serve_rest(scope, receive, send):
    await send_whole(send, PASSED_ON, [])


async def ask(app, *request, kind="http", **headers):
    exchange = Exchange(*request, **headers)
    await app(exchange.scope | {"type": kind}, exchange.incoming.get, exchange.send)
    assert len(exchange.sent) == 2, "a request has one response"
    return exchange


async def test_metrics_are_loaded_once_for_the_first_authorized_caller_and_every_caller_is_audited(caplog):
    caplog.set_level(logging.INFO, "cluster.audit")
    loads = []

    def load():
        loads.append(1)
        return lambda scope, receive, send: send_whole(send, 200, [])

    app = MetricsPath(serve_rest, load, identity(), lambda: ACCESS)
    for path, method, kind in ((METRICS, "POST", "http"), ("/x", "GET", "http"), (METRICS, "GET", "websocket")):
        assert (await ask(app, path, method, kind=kind)).status == PASSED_ON

    cases = [("", (), 401, "UNAUTHENTICATED missing"), ("owen@staff", (), 403, "PERMISSION_DENIED")]
    cases += [
        ("olga@staff", ("text",), 403, "PERMISSION_DENIED"),
        ("oscar@staff", (), 200, "ok"),
        ("olga@staff", (), 200, "ok"),
    ]
    for who, spaces, status, outcome in cases:
        caplog.clear()
        headers = {"authorization": f"Bearer {SIGNER.create(who, 60, int(time.time()), spaces)}"} if who else {}
        assert ((await ask(app, METRICS, **headers)).status, len(loads)) == (status, status == 200)
        audited = [(each.get("who", ""), each["address"], each["outcome"]) for each in read_audit_log(caplog)]
        assert audited == [(who, "127.0.0.1", outcome)]


@pytest.mark.parametrize("is_secure", [False, True])
async def test_the_login_path_lists_providers_for_browsers_and_redirects_only_to_this_site(is_secure):
    app = LoginPath(serve_rest, Site(80), identity() if is_secure else InsecureHeader("127.0.0.1"), lambda: KNOWN)
    exchange = await ask(app, "/-/login?state=nonce")
    assert (exchange.status, json.loads(exchange.body)) == (200, {"secure": is_secure, "providers": [PROVIDER]})
    assert (exchange.headers["cache-control"], exchange.headers["content-length"]) == ("no-store", str(len(exchange.body)))

    for page in ("text/a/", "//text/a/", "%5Ctext/a/"):
        exchange = await ask(app, f"/-/login?state=nonce/{page}")
        assert (exchange.status, exchange.headers["location"]) == (303, f"/text/a/?state=nonce/{page}")

    assert (await ask(app, "/-/login", kind="websocket")).status == PASSED_ON
