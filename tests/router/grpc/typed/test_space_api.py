"""Tests for the mapping of a space's second service: it changes nothing before it, and its parts fail alone."""

import json
from functools import cache

import pytest

from cluster.foundation.session.operations import Reply
from cluster.router.grpc.typed.api import Api
from cluster.router.grpc.typed.clashes import name_warnings
from cluster.router.grpc.typed.files import pool_of, proto_text
from cluster.router.grpc.typed.methods import MethodKind, document_kind, space_kind
from cluster.router.grpc.typed.operations import OPERATIONS
from cluster.router.grpc.typed.space_api import SpaceApi
from cluster.router.grpc.typed.translator import Translator
from cluster.v1 import documents_pb2 as wire
from tests.router.grpc.typed.proto_files import check_text
from tests.router.grpc.typed.random_classes import load
from tests.upgrade.typed_mapping import LOCKERS

QUERIES = {"FeedNetwork", "AggregateNetwork", "FindNetworkByUse", "FindNetworkSearch"}
RIVALS = LOCKERS.replace(
    "    @read.export\n",
    "".join(
        f"    @read.view\n    def {name}(self, *, of: int = 1) -> int:\n        return of\n"
        for name in ("consistency", "at_least", "presence")
    )
    + "".join(
        f"    @on.message\n    def {name}(self, ctx: Command) -> None: ...\n"
        for name in ("asks", "work", "find_network_search")
    )
    + "    @read.export\n",
).replace("Visitor", "AsksResponseType")
"""A class that has taken the names of the later fields and messages."""


@cache
def schema_of(source):
    return load(source).schema()


def fields_of(api):
    return {
        name: [(each.name, each.number, each.shape.name) for each in message.fields] for name, message in api.messages.items()
    }


def test_a_path_tells_the_kind_of_every_method():
    api = Api(schema_of(RIVALS), "lockers")
    kinds = {document_kind(name): rpc.kind for name, rpc in api.methods.items()}
    kinds |= {space_kind(name): rpc.kind for name, rpc in api.space_methods.items()}
    assert kinds == {kind: kind for kind in MethodKind}
    assert set(MethodKind) - OPERATIONS.keys() == {MethodKind.ASKS, MethodKind.WORK, MethodKind.UPLOAD}


@pytest.mark.parametrize(("query", "live"), [("AggregateNetwork", "WatchNetwork"), ("FindNetworkByUse", "WatchNetworkByUse")])
def test_a_live_query_has_its_own_messages_with_the_fields_of_the_query(query, live):
    api = Api(schema_of(LOCKERS), "lockers")
    rpc = api.space_methods[live]
    assert (rpc.request.name, rpc.response.name) == (f"{live}Request", f"{live}Response")

    def described(message):
        return [(field, api.origins.get((message, field.name))) for field in api.messages[message].fields]

    for suffix in ("Request", "Response"):
        assert described(live + suffix) == described(query + suffix)


def test_later_parts_only_append_to_the_first_service(monkeypatch, tmp_path):
    api = Api(schema_of(RIVALS), "lockers")
    check_text(api, tmp_path)
    assert api.methods["Read"].request.appended == {"consistency": "consistency_field", "at_least": "at_least_field"}
    assert api.methods["Watch"].request.fields[-1].name == "presence_field"

    monkeypatch.setattr(SpaceApi, "extend_reads", lambda *_: None)
    monkeypatch.setattr(SpaceApi, "add_service", lambda *_: None)
    whole = fields_of(api)
    for name, fields in fields_of(Api(schema_of(RIVALS), "lockers")).items():
        assert whole[name][: len(fields)] == fields


@pytest.mark.parametrize(
    ("record", "omitted", "lost"),
    [
        ("Door", {"the request of `door_answered`"}, set()),
        ("Visitor", {"WatchRequest.presence"}, set()),
        ("Summary", QUERIES, QUERIES | {"WatchNetwork", "WatchNetworkByUse", "WatchNetworkSearch"}),
    ],
)
def test_a_part_that_cannot_be_described_leaves_nothing_but_a_warning(record, omitted, lost):
    schema = json.loads(json.dumps(schema_of(LOCKERS)))
    is_shared = record != "Summary"  # the first service has the record, so only a private member can collide later
    second = {"type": "integer", "visible": "private"} if is_shared else {"type": "integer"}
    schema["$defs"][record]["properties"] |= {"a2884": {"type": "integer"}, "a12051": second}
    api = Api(schema, "lockers")

    assert api.omitted.keys() == omitted
    assert Api(schema_of(LOCKERS), "lockers").space_methods.keys() - api.space_methods.keys() == lost
    assert all(any(part in warning.text for warning in name_warnings(api)) for part in omitted)
    pool_of(api)
    text = proto_text(api)
    assert not [name for name in api.messages if text.count(name) < 2 and name != "LockersEvent"], "nothing uses these"
    assert ("a2884" in text, "a12051" in text, " pin " in text) == (is_shared, False, record != "Door")


def test_queries_that_would_share_a_method_get_none_until_one_is_renamed():
    source = LOCKERS + '    byUse = measure.index("opened")\n'
    api = Api(schema_of(source), "lockers")
    assert "FindNetworkByUse" not in api.space_methods
    assert len(api.omitted) == 2

    renamed = Api(schema_of(source) | {"grpcNames": {"Network.byUse": "Busiest"}}, "lockers")
    assert {"FindNetworkByUse", "FindBusiest"} <= renamed.space_methods.keys()


def test_a_record_keeps_the_name_of_the_second_service(tmp_path):
    api = Api(schema_of(LOCKERS) | {"grpcNames": {"Door": "LockersSpaceService"}}, "lockers")
    assert (list(api.services), list(api.omitted)) == (["LockersService"], ["LockersSpaceService"])
    check_text(api, tmp_path)


NESTED = LOCKERS.replace("class Door(Record):\n", "class Part(Record):\n    size: int\nclass Door(Record):\n").replace(
    '    pin: str = field.private("")\n',
    '    pin: str = field.private("")\n    parts: dict[str, list[Part | None]] = field.public()\n'
    "    pair: tuple[int, int] = (0, 0)\n    photo: Blob | None = None\n",
)
WHOLE = {"number": 7, "parts": {"a": [{"size": 1}, None]}, "pair": [1, 2], "photo": None}


@pytest.mark.parametrize(
    ("request_", "is_typed"),
    [
        (WHOLE, True),
        (WHOLE | {"pin": "1234"}, True),
        (WHOLE | {"photo": {"hash": "a" * 64, "size": 1, "media_type": "image/png"}}, True),
        ({name: value for name, value in WHOLE.items() if name != "number"}, False),
        (WHOLE | {"door": 7}, False),
        (WHOLE | {"number": "7"}, False),
        (WHOLE | {"number": None}, False),
        (WHOLE | {"parts": {"a": [{}]}}, False),
        (WHOLE | {"parts": {"a": [{"size": 1.5}]}}, False),
        (WHOLE | {"pair": [1]}, False),
        ("open", False),
    ],
)
def test_an_ask_is_typed_only_if_its_whole_request_fits(request_, is_typed):
    translator = Translator(schema_of(NESTED), "lockers")
    encoded = json.dumps(request_)
    leased = wire.LeasedAsk(document={"key": "a"}, ask="1", handler="door_answered", request=encoded.encode(), attempt=2)
    ask = translator.classes["AsksResponse"].FromString(translator.ask(leased))

    assert (ask.key, ask.ask, ask.attempt) == ("a", "1", 2)
    assert (ask.HasField("door_answered"), ask.request_json) == (is_typed, "" if is_typed else encoded)
    if is_typed:
        assert (ask.door_answered.number, ask.door_answered.pin) == (7, request_.get("pin", ""))


def test_a_feed_tells_a_removed_document_from_a_value_of_another_type():
    translator = Translator(schema_of(LOCKERS), "lockers")
    changes = [{"document": "gone", "value": None}, {"document": "old", "value": 7}]
    reply = Reply(1, payload=json.dumps({"changes": changes, "after": "t", "more": True}).encode())
    batch = translator.classes["FeedNetworkResponse"].FromString(
        translator.response(translator.api.space_methods["FeedNetwork"], reply)
    )

    assert [(each.key, each.removed, each.HasField("value")) for each in batch.changes] == [
        ("gone", True, False),
        ("old", False, False),
    ]
    assert (batch.after, batch.more) == ("t", True)


def test_a_row_of_another_type_keeps_its_key():
    translator = Translator(schema_of(LOCKERS), "lockers")
    rows = [{"document": "empty", "value": {}}, {"document": "old", "value": 7}]
    reply = Reply(1, payload=json.dumps({"rows": rows, "next": "", "complete": True}).encode())
    page = translator.classes["FindNetworkByUseResponse"].FromString(
        translator.response(translator.api.space_methods["FindNetworkByUse"], reply)
    )
    assert [(row.key, row.HasField("value")) for row in page.rows] == [("empty", True), ("old", False)]
