"""Tests for the guard of HTTP servers on scripted requests: sites, limits on bodies and requests, and their budgets."""

from __future__ import annotations

import logging
from dataclasses import replace

import pytest

from cluster.foundation.http2.server.asgi import send_whole
from cluster.foundation.http2.server.request_budget import ClientQuota, RequestBudget
from cluster.router.http import guard
from cluster.router.http.guard import Guard, GuardRules, Site
from tests.router.scripted import Exchange, advance, expect_after, read_audit_log

RULES = GuardRules(body_bytes_max=4, requests_max=1, json_only=False, headers=((b"guarded", b"yes"),), body_timeout_ms=300)
PLAIN, SECURE = Site(80), Site(443, ["Moot.example", "[::1]"])
PUBLIC = (b"cache-control", guard.PUBLIC_FOREVER.encode())
LINK = {"sec_fetch_site": "cross-site", "sec_fetch_mode": "navigate", "sec_fetch_dest": "document"}


async def echo(scope, receive, send):
    await send_whole(send, 200, [], (await receive())["body"])


@pytest.mark.parametrize(
    ("site", "good", "bad"),
    [
        (PLAIN, {"host": "LOCALHOST:9"}, {"host": "localhost:x"}),
        (PLAIN, {"host": "[::1]:9"}, {"host": "other.example:80"}),
        (PLAIN, {"origin": "http://127.0.0.1:80"}, {"origin": "http://127.0.0.1:81"}),
        (PLAIN, {"sec_fetch_site": "none"}, {"sec_fetch_site": "same-site"}),
        (PLAIN, LINK | {"sec_fetch_dest": "empty"}, LINK | {"sec_fetch_dest": "iframe"}),
        (PLAIN, LINK, LINK | {"sec_fetch_mode": "cors"}),
        (PLAIN, LINK, LINK | {"method": "POST"}),
        (SECURE, {"host": "[::1]:9"}, {"host": "localhost"}),
        (SECURE, {"host": "moot.example", "origin": "https://[::1]"}, {"host": "moot.example", "origin": "http://[::1]"}),
    ],
)
async def test_a_foreign_request_is_rejected_and_audited_in_a_secure_cluster(caplog, site, good, bad):
    caplog.set_level(logging.INFO, "cluster.audit")
    app = Guard(echo, site, RULES)
    accepted, rejected = await Exchange(**good).start(app), await Exchange(**bad).start(app)

    assert (accepted.status, rejected.status) == (200, 403)
    assert accepted.headers["guarded"] == rejected.headers["guarded"]
    audited = [(line["address"], line["target"]) for line in read_audit_log(caplog)]
    assert audited == ([("127.0.0.1", bad.get("origin") or bad["host"])] if site.is_secure else [])


@pytest.mark.parametrize("has_account", [False, True])
async def test_a_body_is_limited_and_its_budget_returned_however_it_ends(has_account):
    budget = RequestBudget()
    app = Guard(echo, PLAIN, RULES, has_account=lambda scope: has_account, unfinished=budget)
    whole = await Exchange(parts=[b"1", b"23", b"4"], content_length="4").start(app)
    assert whole.body == b"1234"
    assert (await Exchange(parts=[b"123", b"45", b"6"]).start(app)).status == 413
    assert (await Exchange(content_length="5").start(app)).status == 413

    stalled = await Exchange(parts=[b"12", b"3"], ends=False).start(app)
    assert (budget.held_bytes, budget.requests.all) == (3, not has_account)
    assert (await Exchange().start(app)).status == (503 if has_account else 200)
    await expect_after(300, lambda: stalled.status == 400)

    cut = await Exchange(parts=[b"1"], ends=False).start(app)
    cut.incoming.put_nowait({"type": "http.disconnect"})
    await advance()
    assert (cut.status, budget.held_bytes, budget.requests.all) == (400, 0, 0)


@pytest.mark.parametrize("quota", ["requests", "bytes"])
async def test_without_a_quota_only_complete_requests_of_visitors_are_served(quota):
    budget = RequestBudget()
    setattr(budget, quota, ClientQuota(0, 0, 0))
    app = Guard(echo, PLAIN, RULES, has_account=lambda scope: False, unfinished=budget)
    assert (await Exchange(parts=[b"1"], ends=False).start(app)).status == 429

    unread = Exchange(parts=[b"1"])
    unread.reading.clear()
    assert [(await each.start(app)).status for each in (unread, Exchange())] == [200, 503]
    assert budget.requests.all == budget.held_bytes == 0


async def test_a_rejected_body_is_drained_within_limits(monkeypatch):
    monkeypatch.setattr(guard, "DISCARD_BYTES_MAX", 4)
    await advance()
    app = Guard(echo, PLAIN, RULES)
    endless = await Exchange(parts=[b"12"] * 5, ends=False, content_length="9").start(app)
    assert (endless.status, endless.incoming.qsize()) == (413, 3)

    stalled = await Exchange(ends=False, content_length="9").start(app)
    await expect_after(guard.DISCARD_MS, lambda: stalled.status == 413)


async def test_a_json_server_accepts_no_form_and_no_websocket():
    app = Guard(echo, PLAIN, replace(RULES, json_only=True))
    requests = [Exchange(method="POST", content_type=kind) for kind in ("Application/JSON ; charset=utf-8", "text/plain")]
    assert [(await each.start(app)).status for each in (Exchange(), *requests)] == [200, 200, 400]

    socket, lifespan = Exchange(), Exchange(host="other.example")
    socket.scope["type"], lifespan.scope["type"] = "websocket", "lifespan"
    assert (await socket.start(app)).sent == [{"type": "websocket.close", "code": 1008}]
    assert (await lifespan.start(app)).status == 200


@pytest.mark.parametrize(
    ("own", "added"),
    [
        ([], [guard.POLICY, b"vary"]),
        ([(b"etag", b"1"), (guard.POLICY, b"sandbox")], [b"vary"]),
        ([guard.BY_ENCODING], [guard.POLICY, b"vary"]),
        ([PUBLIC], [guard.POLICY, b"vary"]),
        ([guard.BY_ENCODING, PUBLIC], [guard.POLICY]),
    ],
)
def test_a_response_keeps_its_own_policy_and_varies_by_caller_unless_it_is_a_public_file(own, added):
    app = Guard(echo, PLAIN, replace(RULES, headers=((guard.POLICY, b"default-src 'none'"), (b"vary", b"authorization"))))
    assert [name for name, _ in app.headers("/", 200, own)] == added
