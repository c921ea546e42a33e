"""Tests for the conversion of requests to operations: what each field becomes, and the exact limits of valid input."""

from __future__ import annotations

import json

import pytest

from cluster.errors import InvalidRequest, TooLarge
from cluster.foundation.guests import guest_of
from cluster.foundation.session.operations import Consistency, Kind, Operation
from cluster.router.auth.identity import key_of_call
from cluster.router.limits import NUMBER_MAX, Limits
from cluster.router.sessions import codec, frames
from cluster.v1 import documents_pb2 as wire
from tests.router.auth.guest_token import TOKEN
from tests.router.scripted import attempt

ANN, DOCUMENT, HASH = "ann@acme", {"space": "text", "key": "a"}, "ab" * 32
LIMITS = Limits(payload_bytes_max=100, watch_credit_bytes=10, watch_credit_bytes_max=20)
SCOPE = b'{"scope":"eu"}'
SAY = {"channel": "say", "payload": b"{}"}


def convert(document=DOCUMENT, **fields):
    request = wire.Operation(id=7, document=document, **fields)
    return codec.session_operation(request, request.WhichOneof("request"), ANN, b"session", 100, lambda sent: b"claims")


def convert_json(document=DOCUMENT, channel="say", payload=1, exact_epoch=False, **fields):
    send = {"channel": channel, "payload": payload, "exact_epoch": exact_epoch}
    text = json.dumps({"operations": [{"id": 7, "document": document, "sequence": 1, "send": send} | fields]})
    return codec.json_send_operation(frames.decode_send(text.encode()), ANN, b"session", 100)


def write(document=DOCUMENT, channel="say", payload=b"", key=b"k"):
    return codec.write_operation(Kind.SEND, wire.Document(**document), channel, payload, key, ANN, LIMITS, lambda _: b"claims")


def watch(document=DOCUMENT, after=None, credit=0, **options):
    return codec.watch_operation(wire.Document(**document), after, credit, ANN, LIMITS, **options)


def run(document=DOCUMENT, channel="say", first_sequence=1, **fields):
    message = wire.SendRun(document=document, channel=channel, first_id=7, first_sequence=first_sequence, **fields)
    message.payloads.extend([b"1", b"2"])
    return codec.send_run(message, ANN, b"session")


def columns(keys=("a", "b"), sequences=(1, 1), acknowledgments=(0, 0)):
    return run({"space": "text"}, keys=keys, sequences=sequences, acknowledgments=acknowledgments)


def expect(kind, identifier=7, key="a", **fields):
    return Operation(identifier, kind, "text", key, ANN, **fields)


def test_a_write_keeps_its_session_sequence_and_epoch():
    numbers = {"sequence": 3, "acked_through": 2, "epoch": 5}
    kept = {"session": b"session", **numbers}

    assert convert(send=SAY, **numbers) == expect(Kind.SEND, **SAY, **kept)
    assert convert(send=SAY | {"exact_epoch": True}, **numbers) == expect(Kind.SEND, **SAY, **kept, credit=1)
    assert convert_json(payload={}, exact_epoch=True, **numbers) == expect(Kind.SEND, **SAY, **kept, credit=1)
    assert convert(delete={}, **numbers) == expect(Kind.DELETE, **kept)
    assert convert(create={"payload": b"1"}, **numbers) == expect(Kind.CREATE, payload=b"1", **kept | {"epoch": 0})
    assert convert(answer={"ask": "x"}, **numbers) == expect(Kind.ANSWER, payload=b'{"ask":"x","value":null}', **kept)
    assert convert(add={"tally": "hits"}, epoch=5) == expect(Kind.ADD, channel="hits", payload=b'{"by":1}', epoch=5)
    assert convert(add={"tally": "hits", "amount": 4}).payload == b'{"by":4}'
    assert [(each.id, each.sequence, each.acked_through) for each in run(first_sequence=3, acked_through=2)] == [
        (7, 3, 2),
        (8, 4, 2),
    ]


@pytest.mark.parametrize(("field", "member"), [({"value": b'"no"'}, "value"), ({"refused": "no"}, "refused")])
def test_a_keyed_answer_is_deduplicated_by_its_key(field, member):
    payload = b'{"ask":"x","%b":"no"}' % member.encode()
    answer = convert(answer={"ask": "x", "idempotency_key": b"k", **field})

    assert answer == expect(Kind.ANSWER, payload=payload, session=key_of_call(ANN, b"k"))


def test_the_gateway_writes_the_payloads_of_identify_and_adopt():
    adopt = {"channel": "-adopt", "payload": json.dumps({"token": TOKEN}).encode()}

    assert convert(send={"channel": "-identify"}).payload == write(channel="-identify").payload == b"claims"
    assert convert(send=adopt, sequence=1).payload == write(**adopt).payload
    assert json.loads(write(**adopt).payload) == {"guest": guest_of(TOKEN)}
    assert attempt(codec.adoption_payload, adopt["payload"], guest_of(TOKEN)) == "INVALID_REQUEST"


def test_reads_and_watches_keep_their_options():
    at, position = wire.Position(epoch=2, index=3), {"epoch": 2, "index": 3}
    read = convert(read={"consistency": wire.CONSISTENCY_ANY, "at_least": at, "arguments": b"{}", "blob": HASH})
    upload = convert(read={"upload": json.dumps({"id": "0" * 32, "size": 9, "offset": 4, "data": "aGk="}).encode()})

    assert read == expect(Kind.READ, channel=HASH, payload=b"{}", consistency=Consistency.AT_LEAST, **position)
    assert upload == expect(Kind.UPLOAD, channel="0" * 32, payload=b"hi", credit=9, index=4)
    assert watch(after=at, arguments=b"{}", version=4, presence=b"1") == expect(
        Kind.WATCH, 0, channel="1", payload=b"{}", sequence=4, credit=10, **position
    )
    assert watch({"space": "text"}, credit=21, query="A.b") == expect(Kind.WATCH, 0, "", channel="A.b", credit=20)


NAMED = [
    lambda document, channel: convert(document, send={"channel": channel}, sequence=1),
    lambda document, channel: codec.add_operation(document["space"], document["key"], channel, 1, ANN),
    convert_json,
    write,
    run,
]


@pytest.mark.parametrize("build", NAMED)
def test_every_write_validates_all_of_its_names(build):
    assert attempt(build, DOCUMENT, "say") != "INVALID_NAME"
    assert attempt(build, DOCUMENT | {"space": "A B"}, "say") == "INVALID_NAME"
    assert attempt(build, DOCUMENT | {"key": ""}, "say") == "INVALID_NAME"
    assert attempt(build, DOCUMENT, "-a b") == "INVALID_NAME"


def list_page(**fields):
    return codec.list_operation(wire.ListRequest(**{"space": "text"} | fields), ANN)


@pytest.mark.parametrize(
    ("build", "valid", "invalid", "reason"),
    [
        (lambda n: convert(delete={}, sequence=n), NUMBER_MAX, NUMBER_MAX + 1, "INVALID_REQUEST"),
        (lambda n: convert(delete={}, sequence=3, acked_through=n), 2, 3, "INVALID_REQUEST"),
        (lambda n: convert(delete={}, sequence=1, epoch=n), NUMBER_MAX, NUMBER_MAX + 1, "INVALID_REQUEST"),
        (lambda n: convert(create={"payload": b"1" * n}, sequence=1), 100, 101, "TOO_LARGE"),
        (lambda n: convert(send=SAY | {"exact_epoch": True}, sequence=1, epoch=n), 1, 0, "INVALID_REQUEST"),
        (lambda n: convert(send={"channel": "-identify"}, sequence=n), 0, 1, "INVALID_REQUEST"),
        (lambda n: convert(answer={"ask": "x", "idempotency_key": b"k"}, sequence=n), 0, 1, "INVALID_REQUEST"),
        (lambda key: convert(answer={"ask": "x", "refused": "no", "idempotency_key": key}), b"k", b"", "INVALID_REQUEST"),
        (lambda n: convert(read={"at_least": {"epoch": n}}), NUMBER_MAX, NUMBER_MAX + 1, "INVALID_REQUEST"),
        (lambda n: convert(read={"at_least": {"index": n}}), NUMBER_MAX, NUMBER_MAX + 1, "INVALID_REQUEST"),
        (lambda n: convert(read={"arguments": b"1" * n}), 4096, 4097, "TOO_LARGE"),
        (lambda n: convert_json(epoch=n), 0, -1, "INVALID_REQUEST"),
        (lambda n: convert_json(acked_through=n), 0, -1, "INVALID_REQUEST"),
        (lambda n: run(first_sequence=n), NUMBER_MAX - 2, NUMBER_MAX, "INVALID_REQUEST"),
        (lambda n: columns(sequences=[1, n]), NUMBER_MAX, NUMBER_MAX + 1, "INVALID_REQUEST"),
        (lambda n: columns(sequences=[9, 3], acknowledgments=[0, n]), 2, 3, "INVALID_REQUEST"),
        (lambda n: columns(sequences=[1] * n), 2, 1, "INVALID_REQUEST"),
        (lambda n: columns(keys=["a"] * n), 2, 3, "INVALID_REQUEST"),
        (lambda n: columns(keys=["a", "b" * n]), 512, 513, "INVALID_NAME"),
        (lambda key: columns(keys=["a", key]), "é", "a\n", "INVALID_NAME"),
        (lambda n: run(first_sequence=3, acked_through=n), 2, 3, "INVALID_REQUEST"),
        (lambda n: write(payload=b"1" * n), 100, 101, "TOO_LARGE"),
        (lambda n: write(key=b"k" * n), 64, 65, "TOO_LARGE"),
        (lambda n: codec.answer_payload("x" * n, b""), 128, 129, "INVALID_REQUEST"),
        (lambda n: codec.refusal_payload("x" * n, "no"), 128, 129, "INVALID_REQUEST"),
        (lambda n: codec.refusal_payload("x" * n, "no"), 1, 0, "INVALID_REQUEST"),
        (lambda n: codec.refusal_payload("x", "n" * n), 1000, 1001, "INVALID_REQUEST"),
        (lambda n: codec.refusal_payload("x", "n" * n), 1, 0, "INVALID_REQUEST"),
        (lambda n: watch(version=n), NUMBER_MAX, NUMBER_MAX + 1, "INVALID_REQUEST"),
        (lambda n: watch(presence=b"1" * n), 2048, 2049, "TOO_LARGE"),
        (lambda text: watch(presence=text), "é".encode(), b"\xe9", "INVALID_REQUEST"),
        (lambda space: watch({"space": space, "key": "a"}), "text", "A B", "INVALID_NAME"),
        (lambda key: watch({"space": "text", "key": key}), "a", "", "INVALID_NAME"),
        (lambda key: watch({"space": "text", "key": key}, query="A"), "", "a", "INVALID_REQUEST"),
        (lambda query: watch({"space": "text"}, query=query), "A" * 256, "A" * 257, "INVALID_REQUEST"),
        (lambda query: watch({"space": "text"}, query=query), "A.b", "A.b.c", "INVALID_REQUEST"),
        (lambda query: watch({"space": "text"}, query=query), "A.b", "A.1", "INVALID_REQUEST"),
        (lambda n: list_page(page_size=n), 1000, 1001, "TOO_LARGE"),
        (lambda n: list_page(page_token="t" * n), 2048, 2049, "INVALID_REQUEST"),
        (lambda prefix: list_page(key_prefix=prefix), "a", "a" * 9999, "INVALID_NAME"),
        (lambda space: list_page(space=space), "text", "A B", "INVALID_NAME"),
        (
            lambda name: codec.feed_operation(wire.FeedRequest(space="s", name=name), ANN),
            "A" * 128,
            "A" * 129,
            "INVALID_REQUEST",
        ),
        (lambda name: codec.feed_operation(wire.FeedRequest(space="s", name=name), ANN), "A", "A.b", "INVALID_REQUEST"),
        (lambda space: codec.feed_operation(wire.FeedRequest(space=space, name="A"), ANN), "s", "A B", "INVALID_NAME"),
        (lambda index: codec.find_operation("s", index, b"", ANN), "A." + "b" * 254, "A." + "b" * 255, "INVALID_REQUEST"),
        (lambda index: codec.find_operation("s", index, b"", ANN), "A.b", "A", "INVALID_REQUEST"),
        (lambda index: codec.find_operation("s", index, b"", ANN), "A.b", "A.1", "INVALID_REQUEST"),
        (lambda space: codec.find_operation(space, "A.b", b"", ANN), "s", "A B", "INVALID_NAME"),
    ],
)
def test_input_is_accepted_up_to_its_limit(build, valid, invalid, reason):
    build(valid)
    assert attempt(build, invalid) == reason


def test_the_page_token_of_a_live_query_does_not_count_toward_its_arguments():
    def watch(key, page, **options):
        return codec.watch_operation(wire.Document(space="notes", key=key), None, 0, ANN, LIMITS, page, **options)

    resumed = b'{"after":"%b"}' % (b"a" * 90_000)
    change = wire.Operation(id=2, arguments={"watch": 1, "arguments": resumed})
    assert watch("", resumed, query="Library.titles").arguments == resumed
    assert codec.arguments_operation(change, "notes", "", ANN).arguments == resumed
    with pytest.raises(TooLarge):
        watch("a", resumed)
    with pytest.raises(TooLarge):
        watch("", b'{"start":"%b"}' % (b"a" * 5_000), query="Library.titles")


@pytest.mark.parametrize(
    ("name", "page", "query"),
    [("Board", b"", ("Board", b"")), ("Board.best", b"", ("Board.best", b"{}")), ("Board.best", SCOPE, ("Board.best", SCOPE))],
)
def test_an_aggregate_request_names_an_aggregate_or_one_of_its_measures(name, page, query):
    operation = codec.measures_operation(wire.AggregateRequest(space="text", name=name, page=page), ANN)
    assert (operation.aggregate, operation.payload) == query


def test_only_a_scoped_measure_takes_a_scope():
    request = wire.AggregateRequest(space="text", name="Board", page=SCOPE)
    with pytest.raises(InvalidRequest, match="only a scoped measure takes a scope"):
        codec.measures_operation(request, ANN)
