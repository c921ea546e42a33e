"""Tests for an operator's repair of one document: budget, limits, rollback, views, and request validation."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import nullcontext
from typing import Any

import pytest

from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.repairs import OPERATION_STEPS, REASON_BYTES_MAX, check_order
from cluster.documents.meter import ITEMS_PER_STEP
from cluster.documents.runtime import REPAIR_CHANNEL, Code, Invocation, Settings
from cluster.errors import ClusterError, InvalidPatch, InvalidPayload, InvalidRequest, TooLarge, UnknownChannel
from cluster.ids import DocumentId, Principal
from tests.stored_bundles import stored

SOURCE = """
from cluster import Command, Document, Principal, Record, Table, anyone, field, on, read

class Line(Record):
    author: Principal
    text: str

class Room(Document):
    @read.policy
    def is_author(self, line: Line, who: Principal) -> bool:
        return line.author == who

    gate = anyone
    title: str = field.public("")
    secret: int = field.private(1)
    lines: Table[Line] = field.visible(is_author)

    @on.message
    def say(self, ctx: Command, text: str) -> None:
        self.lines.put(Line(ctx.sender, text))

    @read.view
    def doubled(self) -> int:
        return 2 * self.secret
"""


def order(*patch: dict[str, Any], reason: str = "a test", **more: Any) -> bytes:
    return json.dumps({"patch": list(patch), "reason": reason, **more}).encode()


def invocation(payload: bytes, index: int = 9) -> Invocation:
    return Invocation(REPAIR_CHANNEL, payload, Principal("operator", "acme"), 1_700_000_000_000, bytes(range(32)), index)


@pytest.fixture(name="room")
def room_of_a_source(stage: Callable[..., Any]) -> Any:
    room = stage(SOURCE)
    room.run("say", text="hello")
    return room


def test_a_repair_writes_private_fields_and_views_follow(room: Any) -> None:
    assert room.view()["doubled"] == 2
    follow = room.instance.projection(Principal("alice", "acme"))
    payload = order(
        {"op": "replace", "path": "/secret", "value": 21},
        {"op": "add", "path": "/lines/-", "value": {"author": "bob@acme", "text": "not hers"}},
        {"op": "add", "path": "/lines/-", "value": {"author": "alice@acme", "text": "hers"}},
    )
    room.instance.check_repair(invocation(payload))
    outcome = room.instance.repair(invocation(payload))
    assert outcome.code is Code.OK
    assert outcome.writes
    assert room.view()["doubled"] == 42
    patch = json.loads(follow.advance([outcome.changes]))
    assert {each["value"] if each["path"] == "/doubled" else each["value"]["text"] for each in patch} == {42, "hers"}
    assert b"not hers" not in json.dumps(room.view()).encode()
    assert [line["text"] for line in room.instance.state()["lines"].values()] == ["hello", "not hers", "hers"]


def test_a_dry_run_changes_nothing_and_a_repair_is_deterministic(room: Any, stage: Callable[..., Any]) -> None:
    other = stage(SOURCE)
    other.run("say", text="hello")
    payload = order({"op": "add", "path": "/lines/-", "value": {"author": "bob@acme", "text": "x"}})
    before = room.instance.dump()
    room.instance.check_repair(invocation(payload))
    assert room.instance.dump() == before
    one, two = (each.instance.repair(invocation(payload)) for each in (room, other))
    assert one.writes == two.writes
    assert room.instance.dump() == other.instance.dump() != before


def test_an_invalid_repair_is_rejected_atomically(room: Any) -> None:
    before = room.instance.dump()
    payload = order({"op": "replace", "path": "/title", "value": "x"}, {"op": "replace", "path": "/secret", "value": "x"})
    for ending in (room.instance.check_repair, room.instance.repair):
        with pytest.raises(InvalidPatch, match="operation 1"):
            ending(invocation(payload))
        assert room.instance.dump() == before
    assert room.run("say", text="it goes on").code is Code.OK


@pytest.mark.parametrize("settings", [Settings(state_bytes_max=2_000), Settings(steps_max=300)])
def test_limits_of_the_space_hold_for_operators(stage: Callable[..., Any], settings: Settings) -> None:
    room = stage(SOURCE, settings)
    before = room.instance.dump()
    payload = order({"op": "replace", "path": "/title", "value": "x" * 5_000})
    with pytest.raises(TooLarge):
        room.instance.check_repair(invocation(payload))
    assert room.instance.dump() == before
    small = order({"op": "replace", "path": "/title", "value": "x" * 500})
    assert room.instance.repair(invocation(small)).code is Code.OK


VALUES = """
from cluster import Blob, Document, anyone, field

class Values(Document):
    gate = anyone
    logo: Blob = field.public(Blob(b"moot", "text/plain"))
    logos: list[Blob | None] = field.public([Blob(b"moot", "text/plain"), None])
    price: float = field.public(5.0)
    count: int = field.public(1)
    done: bool = field.public(True)
"""


def passes(instance: Any, path: str, value: object) -> bool:
    try:
        instance.check_repair(invocation(order({"op": "test", "path": path, "value": value})))
    except InvalidPatch:
        return False
    return True


def test_the_test_operation_compares_json_values(stage: Callable[..., Any]) -> None:
    values = stage(VALUES)
    logo = values.view()["logo"]
    for path, value in {"/logo": logo, "/logos": [logo, None], "/price": 5, "/count": 1.0, "/done": True}.items():
        assert passes(values.instance, path, value), path
    for path, value in {"/logo": logo | {"size": 5}, "/logos": [logo], "/price": "5", "/count": True, "/done": 1}.items():
        assert not passes(values.instance, path, value), path


def test_documents_of_format_1_are_repaired_by_its_rules() -> None:
    """Their logs have repairs that 0.1.0 refused, and others that cost less."""
    payload = order({"op": "replace", "path": "/title", "value": "x" * 500})
    steps = OPERATION_STEPS + len(payload) // ITEMS_PER_STEP
    for format in (1, 2):
        made = stored(bundle.from_source(f"{VALUES}    title: str = field.public('')\n"), format, pinned=False)
        instance = BundleLoader(Settings(steps_max=steps)).load(made.encode()).new(DocumentId("stage", "one"))
        assert passes(instance, "/price", 5) is (format == 2)
        with nullcontext() if format == 1 else pytest.raises(TooLarge):
            instance.repair(invocation(payload))


def test_a_repair_request_is_canonicalized() -> None:
    spelt = b'{ "reason":"why",  "thaw": false, "patch": [ {"value": 1.0, "path":"/a", "op":"add"} ], "expect": [1, 7] }'
    canonical = check_order(spelt, Settings())
    assert check_order(canonical, Settings()) == canonical
    assert json.loads(canonical)["expect"] == [1, 7]


@pytest.mark.parametrize(
    ("payload", "error"),
    [
        (b"[]", InvalidPayload),
        (b"{", InvalidPayload),
        (b"{}", InvalidPatch),
        (order({"op": "frob", "path": "/a"}), InvalidPatch),
        (order({"op": "remove", "path": "/a"}, more=1), InvalidPatch),
        (order({"op": "remove", "path": "/a"}, expect=[1]), InvalidPatch),
        (order({"op": "remove", "path": "/a"}, reason=" "), InvalidRequest),
        (order({"op": "remove", "path": "/a"}, reason="x" * (REASON_BYTES_MAX + 1)), TooLarge),
        (order(), InvalidRequest),
        (order({"op": "add", "path": "/a", "value": "x" * 2_000_000}), TooLarge),
    ],
)
def test_an_invalid_repair_request_is_never_logged(payload: bytes, error: type[ClusterError]) -> None:
    with pytest.raises(error):
        check_order(payload, Settings())


def test_a_repair_cannot_be_sent_as_a_message(room: Any) -> None:
    with pytest.raises(UnknownChannel):
        room.program.check(REPAIR_CHANNEL, order({"op": "replace", "path": "/title", "value": "x"}))
