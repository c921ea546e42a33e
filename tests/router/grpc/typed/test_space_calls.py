"""Tests for the second service of a space on scripted calls: it builds the operations and errors of DocumentService."""

import json
import time
from functools import cache
from types import SimpleNamespace

import pytest

from cluster.foundation.session.operations import Reply
from cluster.router.grpc.documents import UNARY, DocumentService
from cluster.router.grpc.typed.api import service_of, space_service_of
from cluster.router.grpc.typed.service import TypedServices
from cluster.router.grpc.typed.thread import FairThread
from cluster.router.grpc.typed.translator import Translator
from tests.router.grpc.typed.random_classes import load
from tests.router.scripted import Backend, Call, advance, build_port
from tests.router.secure import SIGNER, identity
from tests.router.serving import ALICE
from tests.upgrade.typed_mapping import LOCKERS

DOCUMENT = {"document": {"space": "lockers", "key": "a"}}
OSLO = {"where": {"city": "oslo"}}
BY_USE = {"space": "lockers", "index": "Network.by_use"}


@cache
def schema():
    return load(LOCKERS).schema()


@cache
def translator():
    return Translator(schema(), "lockers")


def find_method(name):
    """Return the path and description of a method, preferably of the second service."""
    api = translator().api
    if name in api.space_methods:
        return f"/{space_service_of('lockers')}/{name}", api.space_methods[name]
    return f"/{service_of('lockers')}/{name}", api.methods[name]


def encode(name, fields):
    return translator().classes[find_method(name)[1].request.name](**fields).SerializeToString()


class Gateway(Backend):
    """Both services on one port."""

    def __init__(self, identity=None, **limits):
        super().__init__()
        port = build_port(self, identity, **limits)
        metadata = SimpleNamespace(space=lambda name: SimpleNamespace(served_codes=[b"code"]))
        self.typed = TypedServices(metadata, SimpleNamespace(schema=lambda code: schema()), port)
        self.generic = DocumentService(port)

    async def call(self, name, *messages, metadata=ALICE):
        path, rpc = find_method(name)
        method = self.typed.method(path)
        encoded = [None if each is None else encode(name, each) for each in messages]
        call = Call(*encoded, metadata=metadata)
        call.go_on(method.converse(call) if rpc.kind.streams_requests else method.respond(encoded[0], call))
        await advance()
        return call

    async def call_generic(self, name, fields):
        call = Call()
        call.go_on(self.generic.methods()[name].respond(UNARY[name].request(**fields).SerializeToString(), call))
        await advance()
        return call


def page(**members):
    return {"page": json.dumps(members, separators=(",", ":")).encode()}


@pytest.mark.parametrize(
    ("typed", "fields", "generic", "same"),
    [
        ("List", {"key_prefix": "a", "page_size": 5}, "List", {"space": "lockers", "key_prefix": "a", "page_size": 5}),
        ("List", {"page_size": 1001}, "List", {"space": "lockers", "page_size": 1001}),
        ("FeedNetwork", {"after": "t"}, "Feed", {"space": "lockers", "name": "Network", "after": "t"}),
        ("AggregateNetwork", {}, "Aggregate", {"space": "lockers", "name": "Network"}),
        ("FindNetworkByUse", {}, "Find", BY_USE),
        ("FindNetworkByUse", OSLO | {"stop": {"opened": 0}}, "Find", BY_USE | page(stop=0, **OSLO)),
        (
            "FindNetworkByUse",
            {"page_size": 2, "page_token": "t", "reverse": True},
            "Find",
            BY_USE | page(limit=2, after="t", reverse=True),
        ),
        ("AnswerDoorAnswered", {"key": "a", "ask": "1", "value": False}, "Answer", DOCUMENT | {"ask": "1", "value": b"false"}),
        ("AnswerDoorAnswered", {"key": "a", "value": True}, "Answer", DOCUMENT | {"value": b"true"}),
        ("Refuse", {"key": "a", "ask": "1", "reason": "no"}, "Refuse", DOCUMENT | {"ask": "1", "reason": "no"}),
        ("Refuse", {"key": "a", "ask": "1"}, "Refuse", DOCUMENT | {"ask": "1"}),
        (
            "Identify",
            {"key": "a", "groups": ["g"]},
            "Send",
            DOCUMENT | {"channel": "-identify", "payload": b'{"groups":["g"]}'},
        ),
        (
            "Read",
            {"key": "a", "consistency": "any", "at_least": {"index": 3}},
            "Read",
            DOCUMENT | {"consistency": "CONSISTENCY_ANY", "at_least": {"index": 3}, "arguments": b"{}"},
        ),
        ("Read", {"key": "a", "consistency": "at_least"}, "Read", DOCUMENT | {"consistency": "CONSISTENCY_AT_LEAST"}),
        ("Download", {"key": "a", "hash": "a" * 64}, "ReadBlob", DOCUMENT | {"hash": "a" * 64, "arguments": b"{}"}),
        ("Download", {"key": "a"}, "ReadBlob", DOCUMENT),
    ],
)
async def test_a_typed_request_has_the_operation_or_error_of_the_generic_one(typed, fields, generic, same):
    gateway = Gateway()
    calls = [await gateway.call(typed, fields), await gateway.call_generic(generic, same)]
    assert calls[0].outcome == calls[1].outcome
    if calls[0].outcome is None:
        one, other = gateway.seen
        one.id, one.session, one.sequence, one.acked_through = other.id, other.session, other.sequence, other.acked_through
        assert one == other
    for call in calls:
        call.task.cancel()


@pytest.mark.parametrize(
    ("name", "messages", "outcome"),
    [
        ("AnswerDoorAnswered", [{"key": "a", "ask": "1"}], "INVALID_PAYLOAD"),
        ("FindNetworkByUse", [OSLO | {"start": {"city": "a"}}], "INVALID_REQUEST"),
        ("WatchNetworkByUse", [{"start": {"key": "a"}}], "INVALID_REQUEST"),
        ("Read", [{"key": "a", "consistency": "strong"}], "INVALID_REQUEST"),
        ("Read", [{"key": "a", "at_least": {"index": -1}}], "INVALID_REQUEST"),
        ("Asks", [{"key": "\0"}], "INVALID_NAME"),
        ("Work", [{"probe": True}], "INVALID_REQUEST"),
        ("Work", [{"open": {"take": 1001}}], "TOO_LARGE"),
        ("Work", [None], "INVALID_REQUEST"),
        ("Upload", [{"data": b"a"}, None], "INVALID_NAME"),
        ("Upload", [{"key": "a", "media_type": "png"}, None], "INVALID_REQUEST"),
        ("Upload", [{"key": "a", "size": 2, "data": b"a"}, None], "INVALID_REQUEST"),
        ("Upload", [{"key": "a", "size": 2, "data": b"ab"}, {"data": b"c"}, None], "INVALID_REQUEST"),
        ("Upload", [{"key": "a"}, {"data": bytes(101)}, None], "TOO_LARGE"),
    ],
)
async def test_a_bad_request_never_reaches_the_node(name, messages, outcome):
    gateway = Gateway(payload_bytes_max=100)
    assert (await gateway.call(name, *messages)).outcome == outcome
    assert not gateway.seen + gateway.orders


@pytest.mark.parametrize(("length", "count", "is_inline"), [(300, 100, True), (0, 1000, False), (2000, 100, False)])
async def test_only_a_page_with_many_values_or_bytes_needs_a_thread(monkeypatch, length, count, is_inline):
    jobs = []

    async def run(thread, space, key, work, size=0):
        jobs.append(size)
        return work()

    monkeypatch.setattr(FairThread, "run", run)
    gateway = Gateway()
    call = await gateway.call("FindNetworkByUse", {})
    rows = [{"document": "a", "value": {"city": "oslo", "opened": 1, "note": "x" * length}}] * count
    gateway.deliver(Reply(gateway.seen[0].id, payload=json.dumps({"complete": True, "rows": rows, "next": ""}).encode()))
    await advance()
    assert len(translator().classes["FindNetworkByUseResponse"].FromString(call.written[0]).rows) == count
    assert (not jobs) == is_inline


def token(*spaces, seconds=60):
    return SIGNER.create("ann@staff", seconds, int(time.time()), spaces)


@pytest.mark.parametrize("name", translator().api.space_methods)
async def test_every_method_needs_a_token_for_its_space(name):
    gateway = Gateway(identity())
    for secret, outcome in (("wrong", "UNAUTHENTICATED"), (token("wiki"), "PERMISSION_DENIED")):
        assert (await gateway.call(name, {}, metadata=[("authorization", f"Bearer {secret}")])).outcome == outcome
    assert not gateway.seen + gateway.orders


async def test_a_worker_renews_its_token_on_the_stream():
    gateway = Gateway(identity())
    call = await gateway.call("Work", {"open": {}}, metadata=[("authorization", f"Bearer {token()}")])
    await call.send(encode("Work", {"token": token(seconds=600)}))
    assert call.outcome is None
    await call.send(encode("Work", {"token": "wrong"}))
    await advance()
    assert call.outcome == "UNAUTHENTICATED"


async def test_a_worker_receives_an_undo_ask_as_json_until_the_gateway_stops():
    gateway = Gateway()
    call = await gateway.call("Work", {"open": {"undoes": True}})
    undo = {"key": "a", "ask": "undo:1", "handler": "", "request": {"request": {"number": 7}, "value": True}}
    gateway.deliver(Reply(gateway.orders[0][1], payload=json.dumps({"work": [undo | {"due_ms": 1, "attempt": 1}]}).encode()))
    await advance()
    opened, frame = map(translator().classes["WorkResponse"].FromString, call.written)
    assert not opened.asks
    assert [(each.ask, json.loads(each.request_json)) for each in frame.asks] == [("undo:1", undo["request"])]

    gateway.generic.leave("stopping")
    await advance()
    assert call.outcome == "UNAVAILABLE"
