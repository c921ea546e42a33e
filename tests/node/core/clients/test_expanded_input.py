"""Tests on three nodes that no input is expanded beyond its limit or for a denied sender, and that every entry can be sent."""

import dataclasses
import json

import msgspec
import pytest

from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution import expanded_input
from cluster.documents.handlers.outbox import OVERSIZED, Delivery
from cluster.documents.runtime import HTTP_CHANNEL, Limits
from cluster.documents.state.values.record import RecordType
from cluster.errors import TooLarge
from cluster.foundation.session.operations import Kind
from cluster.node.core.peers.lanes import FRAME_BYTES_MAX
from cluster.shard.apply.drafts import Draft
from cluster.shard.apply.kinds import ASKED, KINDS
from cluster.shard.model.entries import COMMAND_BYTES_MAX, SENDABLE_BYTES_MAX
from cluster.shard.proposals.batching import builder
from tests.documents.conftest import loaded
from tests.documents.wasm import program_bundles
from tests.node.core.alarm_cluster import authored
from tests.node.core.tally import session_id
from tests.node.core.world import World, failure_of, tallies

SOURCE = f"""
from datetime import timedelta
from moot import Command, Document, Maybe, Presence, Principal, Record, Request, field, on, read

class Row(Record):
    text: str = "x" * 100_000

class Rows(Record):
    rows: list[Row] = field.public()

class Wide(Record):
{"".join(f"    column{at}: int = 0{chr(10)}" for at in range(100))}

class Sheet(Document, on_missing="create"):
    rows: list[Row] = field.public()
    ask: str = field.public("")
    calls: int = field.public(0)
    here: Presence[Rows] = field.public()

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who.agent != "eve"

    @on.construct
    def create(self, ctx: Command, rows: list[Row] | None = None) -> None:
        self.ask = ctx.ask(Principal("alice", "acme"), "", then=self.answered, within=timedelta(days=1))

    @on.answer
    def answered(self, ctx: Command, rows: Maybe[list[Row]]) -> None:
        pass

    @on.message
    def load(self, ctx: Command, rows: list[Row]) -> int:
        self.calls += 1
        return len(rows)

    @on.message
    def widen(self, ctx: Command, rows: list[Wide]) -> int:
        return len(rows)

    @on.http("/load")
    def post(self, ctx: Command, request: Request) -> int:
        return len(request.json(list[Row]))

    @on.http("/plain")
    def plain(self, ctx: Command, request: Request) -> int:
        return len(request.json())

    @read.view
    def count(self, *, rows: list[Row]) -> int:
        return len(rows)
"""
SHEETS = {"space": "sheets"}
FEW = [{"text": ""}] * 2
MANY = [{}] * 700
"""70 MB with their defaults."""


@pytest.fixture
def sheets():
    world, client = authored("sheets", bundle.from_source(SOURCE).encode(), shards=1)
    client.result(Kind.CREATE, "a", **SHEETS)
    return world, client


@pytest.fixture
def built(monkeypatch):
    """The names of the records that are built from JSON or from a stored state."""
    names = []

    def noting(build):
        return lambda kind, *arguments: names.append(kind.name) or build(kind, *arguments)

    monkeypatch.setattr(RecordType, "from_json", noting(RecordType.from_json))
    monkeypatch.setattr(RecordType, "from_plain", noting(RecordType.from_plain))
    return names


def view(client, key="a"):
    return client.result(Kind.READ, key, payload=b"", **SHEETS)


def post(client, rows, path="/load"):
    return client.insist(Kind.SEND, "a", HTTP_CHANNEL, {"method": "POST", "path": path, "text": json.dumps(rows)}, **SHEETS)


def copy(world, client, kind, rows):
    record = world.leader("a", "sheets").core.replicas[world.shard_of("a", "sheets")].cache.find("sheets", "a")
    state = msgspec.msgpack.encode(msgspec.msgpack.decode(record.instance.dump()) | {"rows": rows})
    more = {"index": 7} if kind is Kind.IMPORT else {"source": "sheets/a", "position": (1, 1), "seen_by": ""}
    order = {"code": record.code_hash.hex(), "state": state, **more}
    return client.insist(kind, "copy", "", order, principal="operator@moot", **SHEETS)


def repair(client, path, value):
    order = {"patch": [{"op": "add", "path": path, "value": value}], "reason": "test"}
    return client.insist(Kind.REPAIR, "a", "", order, principal="operator@moot", **SHEETS)


INPUTS = {
    "message": lambda world, client, rows: client.insist(Kind.SEND, "a", "load", {"rows": rows}, **SHEETS),
    "first use": lambda world, client, rows: client.insist(Kind.SEND, "b", "load", {"rows": rows}, **SHEETS),
    "constructor": lambda world, client, rows: client.insist(Kind.CREATE, "b", "", {"rows": rows}, **SHEETS),
    "answer": lambda world, client, rows: client.insist(
        Kind.ANSWER, "a", "", {"ask": view(client)["ask"], "value": rows}, **SHEETS
    ),
    "view": lambda world, client, rows: client.insist(Kind.READ, "a", payload={"count": {"rows": rows}}, **SHEETS),
    "body": lambda world, client, rows: post(client, rows),
    "repair": lambda world, client, rows: repair(client, "/rows", rows),
    "import": lambda world, client, rows: copy(world, client, Kind.IMPORT, rows),
    "fork": lambda world, client, rows: copy(world, client, Kind.FORK, rows),
}


@pytest.mark.parametrize("way", INPUTS)
def test_an_oversized_input_is_rejected_before_any_record_is_built(sheets, built, way):
    failure = failure_of(INPUTS[way](*sheets, MANY))
    assert (failure.reason, failure.details["limit"], built.count("Row")) == ("TOO_LARGE", "expansion_max", 0)
    assert INPUTS[way](*sheets, FEW).failure is None
    assert "Row" in built


def test_a_body_is_measured_only_as_the_type_that_its_handler_reads(sheets):
    assert post(sheets[1], MANY, "/plain").failure is None


@pytest.mark.slow
def test_a_body_is_measured_as_the_type_in_a_manifest():
    records = program_bundles.BANK["records"] | {"Row": {"text": {"type": "str", "default": "x" * 100_000}}}
    routes = {"load": {"path": "/", "method": "POST", "body": "list[Row]"}, "other": {"path": "/other", "method": "POST"}}
    program = BundleLoader().load(program_bundles.bundle(records=records, routes=routes).encode())

    def check(path):
        request = msgspec.json.encode({"method": "POST", "path": path, "text": json.dumps(MANY)})
        expanded_input.check_message(program, HTTP_CHANNEL, request, None)

    check("/other")
    with pytest.raises(TooLarge, match="defaults"):
        check("/")


def test_an_oversized_presence_value_is_not_built(built):
    with pytest.raises(TooLarge, match="2048 bytes"):
        loaded(SOURCE).declaration.presence.canonical(msgspec.json.encode({"rows": [{}] * 600}))
    assert "Row" not in built


def test_an_oversized_message_from_a_document_is_logged_as_one_that_every_release_rejects(built):
    program = loaded(SOURCE)

    def logged(rows):
        delivery = Delivery((1, 1, 1), (1, 1), "load", msgspec.Raw(msgspec.json.encode({"rows": rows})))
        payload = expanded_input.checked_delivery(program, msgspec.json.encode(delivery), None)
        return msgspec.json.decode(payload, type=Delivery)

    with pytest.raises(TooLarge, match="defaults"):
        program.check_delivered(logged(MANY))
    with pytest.raises(TooLarge, match="nested"):
        program.check("load", OVERSIZED)
    assert "Row" not in built
    assert program.check_delivered(logged(FEW)) == program.check("load", msgspec.json.encode({"rows": FEW}))


def test_a_document_receives_a_rejection_as_the_result_of_an_oversized_message(sheets, built):
    _, client = sheets
    delivery = Delivery((1, 1, 1), (1, 0), "load", msgspec.Raw(msgspec.json.encode({"rows": MANY})))
    reply = client.insist(Kind.DELIVER, "a", "", msgspec.json.encode(delivery), principal="document:other/b@moot", **SHEETS)
    assert (msgspec.json.decode(reply.payload), built.count("Row")) == ({"reason": "TOO_LARGE"}, 0)


@pytest.mark.parametrize(("key", "reason"), [("a", "PERMISSION_DENIED"), ("never-created", "UNKNOWN_DOCUMENT")])
def test_a_denied_sender_causes_no_expansion_even_with_a_small_message(sheets, built, key, reason):
    _, client = sheets
    message = {"rows": [{}] * 100}
    first = client.operation(Kind.SEND, key, "load", {"rows": []}, principal="eve@acme", **SHEETS)
    second = client.operation(Kind.SEND, key, "load", message, principal="eve@acme", **SHEETS)
    client.submit_all(first, second)
    assert (failure_of(client.reply_to(second.id)).reason, built.count("Row")) == (reason, 0)


def test_a_costly_message_creates_its_document_and_runs_once(sheets):
    _, client = sheets
    for _ in range(2):
        assert client.result(Kind.SEND, "b", "load", {"rows": [{}] * 11}, session=session_id(1), sequence=1, **SHEETS) == 11
    assert view(client, "b")["calls"] == 1


def test_an_invalid_costly_message_creates_no_document(sheets):
    _, client = sheets
    reply = client.insist(Kind.SEND, "b", "load", {"rows": [{}] * 11 + [{"text": 5}]}, **SHEETS)
    assert failure_of(reply).reason == "INVALID_PAYLOAD"
    assert client.insist(Kind.CREATE, "b", **SHEETS).failure is None


def test_the_limit_admits_every_message_that_the_budget_and_its_allowance_can_decode():
    program, limits = loaded(SOURCE), Limits(steps_max=1_000)
    expanded_input.check_message(program, "widen", msgspec.json.encode({"rows": [{}] * 30}), limits)
    with pytest.raises(TooLarge, match="3,000 steps"):
        expanded_input.check_message(program, "widen", msgspec.json.encode({"rows": [{}] * 31}), limits)


@pytest.fixture
def frame_sizes(monkeypatch):
    sizes, send = [], World.send
    monkeypatch.setattr(World, "send", lambda world, *sent: sizes.append(len(sent[-1])) or send(world, *sent))
    return sizes


@pytest.mark.parametrize("asked", ASKED, ids=lambda asked: Kind(asked).name)
def test_a_command_of_any_kind_that_fits_no_frame_is_rejected_alone(monkeypatch, asked):
    world, client = tallies("a", shards=1)
    kind = KINDS[ASKED[asked]]

    def draft(leader, operation):
        return Draft("", bytes(2_001), b"") if operation.channel == "huge" else kind.asked[1](leader, operation)

    monkeypatch.setattr(builder, "COMMAND_BYTES_MAX", 2_000)
    monkeypatch.setattr(builder, "KINDS", {**KINDS, ASKED[asked]: dataclasses.replace(kind, asked=(asked, draft))})
    client = world.client(world.leader("a").name)
    before, after = (client.operation(Kind.SEND, "a", "add", {"amount": 1}) for _ in range(2))
    huge = client.operation(Kind(asked), "a", "huge")
    client.submit_all(before, huge, after)
    failure = failure_of(client.reply_to(huge.id))
    assert (failure.reason, failure.details["limit"]) == ("TOO_LARGE", "command_bytes_max")
    assert [client.reply_to(each.id).failure for each in (before, after)] == [None, None]


@pytest.mark.slow
def test_the_largest_command_is_replicated_beside_its_neighbors(sheets, frame_sizes, monkeypatch):
    world, _ = sheets
    monkeypatch.setattr("cluster.shard.proposals.batching.payloads.DECODED_AT_ONCE", 1 << 40)
    leader = world.leader("a", "sheets")
    client = world.client(leader.name)
    leader.skip_slow_start("load")
    full = b'{"text":"%b"}' % (b"x" * 100_000)
    count, rest = divmod(COMMAND_BYTES_MAX - len(b'{"rows":[{"text":""}]}'), len(full) + 1)
    payloads = [[{}] * 30, [{}] * count + [{"text": "y" * rest}], [{}] * count + [{"text": "y" * (rest + 1)}], FEW]
    operations = [client.operation(Kind.SEND, "a", "load", {"rows": rows}, **SHEETS) for rows in payloads]
    client.submit_all(*operations)
    failures = [client.reply_to(each.id).failure for each in operations]
    assert [each and each.details["limit"] for each in failures] == [None, None, "command_bytes_max", None]
    assert COMMAND_BYTES_MAX < max(frame_sizes) <= SENDABLE_BYTES_MAX < FRAME_BYTES_MAX
    assert world.leader("a", "sheets") is leader
