"""Tests for how HTTP requests become operations, and how their outcomes become responses."""

from __future__ import annotations

import json
import logging
import time

import pytest
from msgspec.structs import replace

from cluster.documents.http.requests import REQUEST_BODY_BYTES_MAX
from cluster.documents.runtime import HTTP_CHANNEL
from cluster.foundation.access import Authority
from cluster.foundation.session.operations import Delta, Kind, Reply
from cluster.router.auth.identity import PLAIN_TOKEN
from cluster.router.auth.webhook_secrets import WebhookSecrets
from cluster.router.http.app import PATH_BYTES_MAX
from cluster.router.http.virtual_hosts import HOSTED_FILE
from cluster.router.limits import IDEMPOTENCY_KEY_BYTES_MAX
from tests.router.http.scripted_edge import ANN, Edge, build_failure, build_page, read_reason
from tests.router.http.signatures import BODY, OLD, signed, write_secrets
from tests.router.scripted import PEER, Exchange, advance, attempt, read_audit_log
from tests.router.secure import ACCESS, SIGNER, identity, token_of

PAGE, NUMBER, HASH = build_page(), Reply(0, payload=b"12"), "ab" * 32
DENIED, FROZEN, NO_ROUTE = map(build_failure, ("PERMISSION_DENIED", "DOCUMENT_FROZEN", "UNKNOWN_ROUTE"))
PUBLIC = replace(ACCESS, authorities=(*ACCESS.authorities, Authority("public", "", 0, anonymous=("wiki",))))


async def test_a_malformed_request_reaches_no_document():
    cases = {
        "TRACE /text/a/": 405,
        "OPTIONS /text/a/": 405,
        "GET /-/session": 400,
        "GET /text": 404,
        "GET /Text!/a/": 404,
        "GET /text//": 404,
        **{f"GET /text/{name}/x": 404 for name in ("-watch", "-token", "-add", "-aggregate")},
        **{f"GET /text/a/x/{segment}": 400 for segment in ("%ff", "a%2Fb", ".", "..", "%1f", "?x=%ff")},
        **{f"POST /text/a/-add/likes?by={amount}": 400 for amount in ("-1", "1.5", "%D9%A1", "1" * 11)},
        "POST /text/-upload/../-upload": 400,
        f"GET /text/a/{'x' * PATH_BYTES_MAX}": 414,
    }
    assert {line: (await Edge().ask(line)).status for line in cases} == cases

    assert (await Edge().ask("POST /text/a/-add/likes", idempotency_key="k")).status == 400
    assert (await Edge().ask("POST /text/a/", idempotency_key="k" * (IDEMPOTENCY_KEY_BYTES_MAX + 1))).status == 431
    assert (await Edge().ask("PUT /text/a/", webhook_request_origin="a.example", who="")).status == 401
    assert (await Edge().ask("TRACE /text/a/", webhook_request_origin="a.example")).status == 405


async def test_only_a_grpc_web_call_is_told_that_grpc_web_is_not_supported():
    path, kind = "/cluster.v1.DocumentService/Send", "application/grpc-web+proto"
    assert b"gRPC-Web" in (await Edge().ask(f"POST {path}", content_type=kind)).body
    assert b"gRPC-Web" not in (await Edge().ask(f"POST {path}")).body
    assert (await Edge().ask("POST /text/a/", PAGE, content_type=kind)).status == 200


async def test_a_handler_sees_the_normalized_request():
    edge, key = Edge(), "k" * IDEMPOTENCY_KEY_BYTES_MAX
    exchange = Exchange(f"/text/a?x=1&as={ANN}", "PUT", (b"{}",), content_type="Text/Plain ; q=1", accept="a/b", cookie="c")
    exchange.scope["headers"] += [(b"accept", b"c/d"), (b"traceparent", b"parent"), (b"idempotency-key", key.encode())]
    await edge.serve(exchange, PAGE)

    (operation,), (request,) = edge.seen, edge.requests
    assert (operation.kind, operation.space, operation.key, operation.principal) == (Kind.SEND, "text", "a", ANN)
    assert (request.method, request.path, request.query, request.body) == ("PUT", "/", {"x": "1"}, b"{}")
    assert (request.media_type, request.headers["accept"], edge.parent) == ("text/plain", "a/b, c/d", "parent")
    assert "cookie" not in request.headers
    assert (exchange.headers["moot-position"], exchange.headers["cache-control"]) == ("3.7", "no-store")

    sessions = []
    for options in ({"idempotency_key": key}, {"idempotency_key": "other"}, {}):
        await edge.ask("PUT /text/a/", PAGE, **options)
        sessions.append(edge.seen[0].session)
    assert sessions[0] == operation.session
    assert sessions[1] not in (operation.session, b"")
    assert sessions[2] == b"", "`UnaryCalls` numbers it"


async def test_an_increment_names_its_tally_and_amount():
    edge = Edge()
    for query, amount in (("", 1), ("?by=0", 0), (f"?by={'9' * 10}", 10**10 - 1)):
        exchange = await edge.ask(f"POST /text/a/-add/likes{query}", NUMBER)
        assert [(each.kind, each.channel, json.loads(each.payload)) for each in edge.seen] == [
            (Kind.ADD, "likes", {"by": amount})
        ]
        assert exchange.body == b"12"
        assert exchange.headers == {"content-type": "application/json", "cache-control": "no-store", "content-length": "2"}


@pytest.mark.parametrize("method", ["GET", "HEAD"])
async def test_an_aggregate_query_separates_filters_from_paging(method):
    edge = Edge()
    assert (await edge.ask(f"{method} /text/a/-aggregate/Market?x=1", NUMBER)).body == b"12"
    assert [(each.kind, each.key, each.aggregate, each.page) for each in edge.seen] == [(Kind.QUERY, "", "Market", b"")]

    assert (await edge.ask(f"{method} /text/a/-aggregate/Market/listed?closed=no&limit=20&where=x", DENIED)).status == 403
    assert edge.seen[0].aggregate == "Market.listed"
    assert json.loads(edge.seen[0].page) == {"limit": "20", "where": {"closed": "no", "where": "x"}}


async def test_a_reserved_name_goes_to_the_handler_for_other_methods():
    others = ["GET -add/x", "PUT -add/x", "POST -aggregate/X", "GET -token", "GET -upload", "PUT -webhook/x", "POST -watch"]
    others += [f"POST -blob/{HASH}", "GET -blob/short", f"GET x/{HASH}", "GET x/-watch"]

    for line in others:
        method, path = line.split()
        edge = Edge()
        await edge.ask(f"{method} /text/a/{path}", PAGE, accept="text/event-stream")
        assert (edge.seen[0].channel, edge.requests[0].path) == (HTTP_CHANNEL, f"/{path}")


async def test_a_failure_reveals_a_document_only_to_callers_that_its_gate_admits():
    only_get, too_large = build_failure("UNKNOWN_ROUTE", allow="GET"), build_failure("TOO_LARGE")
    cases = [
        ("GET x", [DENIED], 404),
        ("GET x", [build_failure("PERMISSION_DENIED", by="allow")], 403),
        ("GET x", [NO_ROUTE], 404),
        ("GET x", [FROZEN], 503),
        ("POST x", [build_failure("HANDLER_REFUSED")], 409),
        ("POST x", [FROZEN, DENIED], 404),
        ("POST x", [FROZEN, PAGE], 503),
        ("POST x", [build_failure("INVALID_PAYLOAD"), DENIED], 404),
        ("POST x", [too_large, only_get], 413),
        ("POST x", [NO_ROUTE, only_get], 405),
        ("POST -add/x", [FROZEN], 404),
        ("POST -add/x", [build_failure("UNKNOWN_CHANNEL")], 404),
        ("POST -add/x", [DENIED], 404),
        ("POST -add/x", [too_large], 413),
        (f"GET -blob/{HASH}", [DENIED], 404),
        (f"GET -blob/{HASH}", [FROZEN], 503),
    ]
    for line, outcomes, status in cases:
        edge = Edge()
        exchange = await edge.ask(line.replace(" ", " /text/a/"), *outcomes)
        assert (exchange.status, read_reason(exchange) == "NOT_FOUND") == (status, status == 404), (line, outcomes)
        for probe in edge.seen[1:]:
            assert (probe.kind, probe.principal, probe.payload) == (Kind.READ, ANN, edge.seen[0].payload)


async def test_the_cloudevents_handshake_consents_only_where_a_post_is_accepted():
    edge = Edge()
    cases = [(PAGE, 404), (DENIED, 404), (build_failure("UNKNOWN_ROUTE", allow="PUT"), 405)]
    cases += [(build_failure("TOO_LARGE", allow="POST"), 413), (build_failure("UNKNOWN_ROUTE", allow="GET, POST"), 200)]
    for outcome, status in cases:
        exchange = await edge.ask("OPTIONS /text/a?x=1", outcome, webhook_request_origin="a.example")
        assert (exchange.status, "webhook-allowed-origin" in exchange.headers) == (status, status == 200)

    assert (exchange.headers["allow"], edge.seen[0].kind) == ("GET, POST", Kind.READ)
    assert [(each.method, each.path, each.query) for each in edge.requests] == [("POST", "/", {"x": "1"})]


async def test_a_token_is_issued_for_one_space_and_only_real_failures_are_audited(caplog):
    caplog.set_level(logging.INFO, "cluster.audit")
    assert (await Edge().ask("POST /text/a/-token")).body.decode() == PLAIN_TOKEN + ANN

    edge = Edge(secure := identity())
    token = (await edge.ask("POST /text/a/-token", who="", authorization=f"Bearer {token_of('ann@staff')}")).body.decode()
    caller = secure.authenticate(PEER, [("authorization", f"Bearer {token}")])
    assert (caller.principal, attempt(caller.check, "text")) == ("ann@staff", None)
    assert (await edge.ask("GET /wiki/a/", who="", authorization=f"Bearer {token}")).status == 403
    assert (await edge.ask("POST /wiki/a/-token?if-known", who="", authorization=f"Bearer {token}")).status == 403

    cases = [
        ("POST /text/a/-token", {}, 401, []),
        ("POST /text/a/-token?if-known", {}, 204, []),
        ("POST /text/a/-token?if-known", {"authorization": "Basic x"}, 204, ["malformed"]),
        ("POST /text/a/x?if-known", {}, 401, ["missing"]),
        (f"GET /text/a/?as={ANN}", {"authorization": f"Bearer {token}"}, 401, ["header"]),
    ]
    for line, headers, status, causes in cases:
        caplog.clear()
        assert (await edge.ask(line, who="", **headers)).status == status, line
        audited = [(each["address"], each["outcome"]) for each in read_audit_log(caplog)]
        assert audited == [("127.0.0.1", f"UNAUTHENTICATED {cause}") for cause in causes], line


def test_only_a_user_with_valid_credentials_has_an_account():
    edge = Edge(identity(lambda: PUBLIC), has_page=lambda space: space == "site")
    ann, bad = {"authorization": f"Bearer {token_of('ann@staff')}"}, {"authorization": "Basic x"}
    cases = [
        ("/text/a/", ann, True),
        ("/wiki/a/", ann, True),
        ("/wiki/a/", {}, False),
        ("/site/a/", {}, False),
        ("/text", ann, False),
        ("/text/a/-webhook/x", ann, False),
        ("/text/a/", {}, "UNAUTHENTICATED"),
        ("/site/a/", bad, "UNAUTHENTICATED"),
        ("/wiki/a/", bad, "UNAUTHENTICATED"),
    ]
    for target, headers, expected in cases:
        assert attempt(edge.app.has_account, Exchange(target, "POST", **headers).scope) == expected, (target, headers)

    assert edge.app.has_account(Exchange(**ann).scope | {HOSTED_FILE: None}) is False


async def test_a_webhook_has_its_own_body_limit_and_hides_a_denial(tmp_path, caplog):
    caplog.set_level(logging.INFO, "cluster.audit")
    most, good, path = REQUEST_BODY_BYTES_MAX + 1, signed("github", OLD), "/payee/main/-webhook/payments"
    secrets = WebhookSecrets(write_secrets(tmp_path, "github", OLD, more=f"body_bytes_max = {most}"))
    edge = Edge(webhooks=secrets)
    limits = [(path, "POST"), (path, "PUT"), (f"{path}2", "POST"), ("/payee", "POST")]
    assert [edge.app.body_limit(Exchange(*each).scope) for each in limits] == [most, 0, 0, 0]

    for outcome, status in ((PAGE, 200), (DENIED, 404), (FROZEN, 503)):
        assert (await edge.ask(f"POST {path}", outcome, body=BODY, if_none_match='"v1"', **good)).status == status

    assert read_reason(await edge.ask(f"POST {path}2", body=BODY, **good)) == "UNAUTHENTICATED"
    assert (await edge.ask(f"POST {path}", body=b"other", **good)).status == 401
    assert [(each["address"], each["outcome"]) for each in read_audit_log(caplog)] == [
        ("127.0.0.1", "UNAUTHENTICATED unknown"),
        ("127.0.0.1", "UNAUTHENTICATED signature"),
    ]


async def test_an_internal_error_is_logged_and_not_shown(caplog):
    exchange = await Edge().ask("GET /text/a/", Reply(0, payload=b"{}"))
    assert exchange.status == 500
    assert b"KeyError" not in exchange.body
    assert "KeyError" in caplog.text


@pytest.mark.parametrize(
    ("last", "reason", "attempts", "status"),
    [("1.5", "HISTORY_TRIMMED", 2, 409), ("", "POSITION_REWOUND", 1, 409), ("1.5", "PERMISSION_DENIED", 1, 404)],
)
async def test_a_watch_restarts_once_if_it_cannot_resume(last, reason, attempts, status):
    edge = Edge()
    exchange = await Exchange("/text/a/-watch?arguments={}", moot_principal=ANN, last_event_id=last).start(edge.app)
    for each in (reason, "POSITION_REWOUND")[:attempts]:
        edge.deliver(Reply(edge.seen[-1].id, failure=build_failure(each)))
        await advance()
        await advance()

    assert (exchange.status, len(exchange.sent)) == (status, 2)
    assert [(each.index, each.payload) for each in edge.seen] == [(5 if last else -1, b"{}"), (-1, b"{}")][:attempts]


@pytest.mark.parametrize("path", ["-watch", "-aggregate/Market"])
@pytest.mark.parametrize("who", ["anyone@public", "ann@staff"])
async def test_an_event_stream_of_a_secure_cluster_holds_a_token_until_it_ends(path, who):
    edge = Edge(secure := identity(lambda: PUBLIC))
    headers = {"authorization": f"Bearer {SIGNER.create(who, 60, int(time.time()))}"} if "staff" in who else {}
    exchange = await Exchange(f"/wiki/a/{path}", accept="text/event-stream", **headers).start(edge.app)
    edge.deliver(Delta(edge.seen[0].id, 0, 0, 1, 1, True, b"{}"))
    await advance()
    assert [(each.kind, each.principal, each.key) for each in edge.seen] == [(Kind.WATCH, who, "a" * (path == "-watch"))]
    assert (exchange.status, len(secure.streams)) == (200, 1)

    exchange.incoming.put_nowait({"type": "http.disconnect"})
    await exchange.task
    assert not secure.streams
    assert sum("status" in message for message in exchange.sent) == 1


async def test_the_limit_on_a_path_counts_its_encoded_bytes(monkeypatch):
    path = "/text/limit/%61%61"
    monkeypatch.setattr("cluster.router.http.app.PATH_BYTES_MAX", len(path))
    assert (await Edge().ask(f"GET {path}", PAGE)).status == 200
    assert (await Edge().ask(f"GET {path}a")).status == 414
