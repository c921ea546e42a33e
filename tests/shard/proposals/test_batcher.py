"""Tests for the batcher: which operations are rejected before they are logged, and what an entry contains."""

from __future__ import annotations

import base64
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from cluster.documents.canonical_json import INTEGER_MAX, SMALL_BYTES
from cluster.documents.deploy.bundle import FORMAT
from cluster.documents.fibers import FIBERS
from cluster.documents.runtime import ADDED_CHANNEL, HTTP_CHANNEL, Limits, LinkUses
from cluster.errors import (
    AskClosed,
    BalanceExhausted,
    ClusterError,
    CodeMissing,
    InvalidPayload,
    StorageDamaged,
    StorageError,
    TooLarge,
    UploadLost,
)
from cluster.errors.not_ready import DocumentCold, DocumentLoading
from cluster.errors.obstacles import Obstacle
from cluster.foundation.empty import NO_ENTRIES
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.identity import GATEWAY_SESSION_BYTES
from cluster.foundation.session.operations import Cause, Kind, Operation
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE, NodeId
from cluster.shard.accounting.fair_shares import raise_level
from cluster.shard.apply.drafts import Draft
from cluster.shard.apply.forks import ForkOrder
from cluster.shard.apply.kinds import ASKED, KINDS
from cluster.shard.apply.thaws import ThawOrder
from cluster.shard.map.map import bootstrap
from cluster.shard.messages.ready import NOBODY, ReadyBuilder
from cluster.shard.model.document import decode_record
from cluster.shard.model.entries import (
    COMMANDS_MAX,
    ENTRY_BYTES_MAX,
    CommandKind,
    ExtendedEntry,
    LogCommand,
    decode_entry,
)
from cluster.shard.model.epochs import EPOCHS_SKIPPED
from cluster.shard.model.link_freshness import AccessChecks, Unconfirmed, Undecided
from cluster.shard.model.purge_summary import PurgeBounds
from cluster.shard.persistence import slice_budget
from cluster.shard.persistence.cache import TOUCHED_AT_ONCE, DocumentCache
from cluster.shard.proposals import batcher
from cluster.shard.proposals.batcher import ENTRIES_AT_ONCE
from cluster.shard.proposals.batching import builder, open_entry, payloads
from cluster.shard.proposals.batching.builder import CommandBuilder
from cluster.shard.proposals.batching.payloads import BYTES_OF_VALUE
from cluster.shard.proposals.batching.validations import Inputs, Validations
from cluster.shard.proposals.remote_policies.commands import with_verdicts
from cluster.shard.scheduling.clearances import Clearances, Job, MustWait, Wait
from cluster.shard.scheduling.scheduler import Scheduler
from cluster.shard.system.program import OPERATOR, SYSTEM_CODE, bundle_hash
from tests.documents.pauses import pausing
from tests.node.core.tally import BUNDLE, TallyInstance, TallyLoader, TallyProgram, session_id
from tests.node.core.world import failure_of
from tests.shard.lone_replica import raising
from tests.shard.parts import SHARD, STREAM, TALLY, Parts, deployed, with_tally


def ready() -> Parts:
    return with_tally()


def test_payloads_are_stored_canonically_and_with_the_code_that_they_were_checked_against() -> None:
    parts = ready()
    refused, ((command,),) = parts.make_entries(parts.operation(Kind.SEND, "a", "add", b' { "amount" : 1 } '))
    assert refused == []
    assert (command.payload, command.code_hash, command.kind) == (b'{"amount":1}', TALLY, CommandKind.SEND)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"kind": Kind.SEND, "key": "never", "channel": "add"}, "UNKNOWN_DOCUMENT"),
        ({"kind": Kind.DELETE, "key": "never"}, "UNKNOWN_DOCUMENT"),
        ({"kind": Kind.SEND, "channel": ""}, "INVALID_NAME"),
        ({"kind": Kind.SEND, "channel": "-delete"}, "INVALID_NAME"),
        ({"kind": Kind.SEND, "channel": "nothing"}, "UNKNOWN_CHANNEL"),
        ({"kind": Kind.SEND, "channel": "add", "payload": b"\xff"}, "INVALID_PAYLOAD"),
        ({"kind": Kind.SEND, "channel": "add", "session": b"x"}, "INVALID_REQUEST"),
        ({"kind": Kind.SEND, "channel": "add", "session": session_id(1), "sequence": -1}, "INVALID_REQUEST"),
        ({"kind": Kind.CREATE, "key": ""}, "INVALID_NAME"),
        ({"kind": Kind.CREATE, "key": "x\0y"}, "INVALID_NAME"),
        ({"kind": Kind.READ}, "INVALID_REQUEST"),
    ],
)
def test_operations_that_code_alone_can_refuse_are_not_logged(fields: dict[str, object], reason: str) -> None:
    parts = ready()
    operation = parts.operation(**{"key": "a", **fields})  # type: ignore[arg-type]
    refused, entries = parts.make_entries(operation)
    assert [reply.failure.reason for reply in refused if reply.failure] == [reason]
    assert [reply.failure.applied for reply in refused if reply.failure] == ["no"]
    assert (refused[0].epoch, refused[0].index) == (0, 0)
    assert entries == []


def test_an_invalid_principal_is_refused() -> None:
    parts = ready()
    operation = parts.operation(Kind.SEND, "a", "add")
    operation.principal = "nobody"
    refused, entries = parts.make_entries(operation)
    assert [reply.failure.reason for reply in refused if reply.failure] == ["INVALID_NAME"]
    assert entries == []


def test_the_system_space_has_one_document() -> None:
    parts = ready()
    operation = parts.operation(Kind.CREATE, "other")
    operation.space, operation.principal = "system", "operator@moot"
    refused, _ = parts.make_entries(operation)
    assert refused[0].failure is not None


def test_an_error_in_a_check_ends_that_operation_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    """If it ended the node, the gateway would send the same to the next leader. Operators find the traceback."""
    check = TallyProgram.check_sent

    def check_sent(program: TallyProgram, channel: str, payload: bytes) -> bytes:
        return check(program, channel, payload) if channel == "add" else payload[9:10].decode("ascii").encode()

    parts = ready()
    monkeypatch.setattr(TallyProgram, "check_sent", check_sent)
    broken = parts.operation(Kind.SEND, "a", "refuse", '{"word":"é"}'.encode())
    ((reply,), ((command,),)) = parts.make_entries(broken, parts.operation(Kind.SEND, "a", "add"))
    (failure,) = parts.failures
    assert reply.failure is not None
    assert (reply.failure.reason, reply.failure.applied) == ("INTERNAL", "unknown")
    assert reply.failure.details == {"error_id": failure.error_id}
    assert (str(failure.document), failure.channel, failure.sender) == ("tally/a", "refuse", "alice@acme")
    assert "UnicodeDecodeError" in failure.traceback
    assert command.channel == "add"


def with_system_document() -> Parts:
    parts = Parts()
    shard_map = base64.b64encode(bootstrap([NodeId("n1")], 1, 1).encode()).decode()
    first = msgspec.json.encode({"shard_map": shard_map})
    parts.apply(LogCommand(CommandKind.CREATE, SYSTEM_SPACE, SYSTEM_KEY, "", first, str(OPERATOR), b"", 0, 0, SYSTEM_CODE))
    return parts


def to_system(kind: Kind, channel: str, payload: bytes, principal: str = "alice@acme") -> Operation:
    return Operation(1, kind, SYSTEM_SPACE, SYSTEM_KEY, principal, channel, payload)


@pytest.mark.parametrize(
    ("kind", "channel", "payload"),
    [
        (Kind.SEND, "retry", '{"space":"café"}'.encode("latin-1")),
        (Kind.SEND, "deploy", '{"space":"x","bundle":"é"}'.encode()),
        (Kind.SEND, "nothing", b"{}"),
        (Kind.CREATE, "", '{"shard_map":"é"}'.encode()),
        (Kind.DELETE, "", b"{}"),
    ],
)
def test_what_clients_send_to_the_system_document_is_refused_unread(kind: Kind, channel: str, payload: bytes) -> None:
    refused, entries = with_system_document().make_entries(to_system(kind, channel, payload))
    assert [reply.failure and reply.failure.reason for reply in refused] == ["PERMISSION_DENIED"]
    assert entries == []


def test_only_code_that_the_cluster_itself_deploys_is_compiled(monkeypatch: pytest.MonkeyPatch) -> None:
    compiled = []

    def load(loader: TallyLoader, bundle: bytes) -> TallyProgram:
        compiled.append(bundle)
        return TallyProgram(bundle, lambda: False)

    parts = with_system_document()
    monkeypatch.setattr(TallyLoader, "load", load)
    order = msgspec.json.encode({"space": "x", "bundle": base64.b64encode(BUNDLE).decode()})
    parts.make_entries(to_system(Kind.SEND, "deploy", order))
    assert compiled == []
    refused, ((command,),) = parts.make_entries(to_system(Kind.SEND, "deploy", order, "alice@staff@moot"))
    assert (refused, command.channel, compiled) == ([], "deploy", [BUNDLE])


def test_a_fork_with_a_state_that_is_not_utf_8_is_refused() -> None:
    order = msgspec.json.encode(ForkOrder("tally/a", (1, 1), "", TALLY.hex(), b"\x81\xa1\xff\x01"))
    refused, entries = ready().make_entries(Operation(1, Kind.FORK, "tally", "b", "root@acme", payload=order))
    assert [reply.failure and reply.failure.reason for reply in refused] == ["INVALID_REQUEST"]
    assert entries == []


@pytest.mark.parametrize(
    "position", [(0, 1), (1, 0), (1, INTEGER_MAX + 1), (INTEGER_MAX + 1, 1)], ids=["no epoch", "no index", "index", "epoch"]
)
def test_a_fork_from_an_impossible_position_is_refused(position: tuple[int, int]) -> None:
    """Apply could not store what comes after it, on any replica."""
    state = msgspec.msgpack.encode({})
    order = msgspec.json.encode(ForkOrder("tally/a", position, "", TALLY.hex(), state))
    refused, entries = ready().make_entries(Operation(1, Kind.FORK, "tally", "b", "root@acme", payload=order))
    assert [reply.failure and reply.failure.message for reply in refused] == [
        "a fork must specify a valid source document and position"
    ]
    assert entries == []


@pytest.mark.parametrize(
    ("epoch", "index", "refusals"),
    [(1, 1, 1), (2, 1, 0), (EPOCHS_SKIPPED, 1, 0), (EPOCHS_SKIPPED + 1, 1, 1), (1 << 32, 1, 1), (2, INTEGER_MAX + 1, 1)],
)
def test_a_document_is_thawed_in_one_of_the_next_epochs(epoch: int, index: int, refusals: int) -> None:
    """Apply could not store any other, on any replica, or not those after it."""
    parts = ready()
    parts.live("a").frozen = "!"
    record = msgspec.msgpack.encode(msgspec.structs.replace(decode_record(parts.live("a").record()), index=index))
    order = msgspec.json.encode(ThawOrder("n1", "it is right", epoch, record))
    refused, entries = parts.make_entries(Operation(1, Kind.THAW, "tally", "a", "root@acme", payload=order))
    assert [reply.failure and reply.failure.reason for reply in refused] == ["INVALID_REQUEST"] * refusals
    assert len(entries) == 1 - refusals


def test_a_thaw_with_a_record_that_is_not_utf_8_is_refused() -> None:
    parts = ready()
    parts.live("a").frozen = "!"
    record = parts.live("a").record().replace(b"\xa1!", b"\xa1\xff")
    order = msgspec.json.encode(ThawOrder("n1", "it is right", 2, record))
    refused, entries = parts.make_entries(Operation(1, Kind.THAW, "tally", "a", "root@acme", payload=order))
    assert [reply.failure and reply.failure.reason for reply in refused] == ["INVALID_REQUEST"]
    assert entries == []


def test_messages_after_a_creation_in_flight_are_checked_against_its_code() -> None:
    parts = ready()
    refused, ((created, sent),) = parts.make_entries(
        parts.operation(Kind.CREATE, "b"), parts.operation(Kind.SEND, "b", "add", b'{"amount":2}')
    )
    assert (refused, created.kind, sent.kind) == ([], CommandKind.CREATE, CommandKind.SEND)
    parts.batcher.builder.creations.forget(("tally", "b"))
    refused, _ = parts.make_entries(parts.operation(Kind.SEND, "b", "add", b'{"amount":2}'))
    assert len(refused) == 1


def test_messages_are_checked_against_the_code_of_the_first_creation_in_flight() -> None:
    """The second creation is a retry after a deployment. It will find the document there, with the code of the first."""
    parts = ready()
    parts.make_entries(parts.operation(Kind.CREATE, "b"))
    newer = b"tally 2"
    deployed(parts, newer)
    _, ((again, sent),) = parts.make_entries(
        parts.operation(Kind.CREATE, "b"), parts.operation(Kind.SEND, "b", "add", b'{"amount":2}')
    )
    assert (again.code_hash, sent.code_hash) == (bundle_hash(newer), TALLY)


def test_a_deletion_carries_no_payload_of_the_client() -> None:
    parts = ready()
    _, ((command,),) = parts.make_entries(parts.operation(Kind.DELETE, "a", "add", b"\xff" * 100))
    assert (command.payload, command.channel) == (b"{}", "")


def test_an_entry_is_bounded_in_commands_and_bytes() -> None:
    parts = ready()
    _, entries = parts.make_entries(*[parts.operation(Kind.SEND, "a", "add") for _ in range(COMMANDS_MAX + 1)])
    assert [len(commands) for commands in entries] == [COMMANDS_MAX, 1]
    large = b'{"%s":1}' % (b"x" * (ENTRY_BYTES_MAX // 2))
    _, entries = parts.make_entries(*[parts.operation(Kind.SEND, "a", "add", large) for _ in range(3)])
    assert [len(commands) for commands in entries] == [2, 1]


def test_a_command_above_the_size_of_an_entry_gets_its_own() -> None:
    parts = ready()
    payloads = [b"{}", b'{"%s":1}' % (b"x" * ENTRY_BYTES_MAX), b"{}"]
    operations = [parts.operation(Kind.SEND, "a", "add", payload) for payload in payloads]
    _, entries = parts.make_entries(*operations)
    assert [[command.payload for command in commands] for commands in entries] == [[payload] for payload in payloads]


def with_many(count: int) -> tuple[Parts, list[str]]:
    """Documents that need newer code."""
    parts = Parts()
    keys = [f"k{number:03}" for number in range(count)]
    parts.apply(*[parts.create(key) for key in keys])
    deployed(parts, b"tally 2")
    return parts, keys


def test_documents_that_need_new_code_are_checked_in_batches() -> None:
    parts, keys = with_many(3 * TOUCHED_AT_ONCE)
    for key in keys:
        parts.cache.touch(("tally", key))
    entries = [parts.make_entries()[1] for _ in range(4)]
    assert [[len(commands) for commands in each] for each in entries] == [[TOUCHED_AT_ONCE]] * 3 + [[]]
    assert [command.key for each in entries for commands in each for command in commands] == keys
    assert parts.cache.touched is NO_ENTRIES, "thousands of idle shards keep no empty list each"


def test_an_upgrade_and_its_message_wait_while_another_upgrade_of_unknown_cost_is_in_flight() -> None:
    parts, keys = with_many(3)
    scheduler = Scheduler()
    scheduler.cost_of(("tally", CommandKind.SEND, "add")).window = 100
    clearances = Clearances(scheduler, SHARD, lambda name: None)
    operations = [parts.operation(Kind.SEND, key, "add") for key in keys]
    made = parts.batcher.make_entries([(STREAM, operations)], parts.now_ms, ReadyBuilder(), clearances=clearances)
    ((_, _, commands),) = made.entries
    assert [(command.kind, command.key) for command in commands] == [(CommandKind.UPGRADE, "k000"), (CommandKind.SEND, "k000")]
    assert [operation for _, operation, _ in made.waiting] == operations[1:]
    assert list(parts.batcher.upgrades.in_flight) == [("tally", "k000")], "waiting has no side effect"


def test_a_message_after_a_creation_and_a_deletion_in_flight_creates_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TallyProgram, "creates_missing", True)
    parts = ready()
    send = parts.operation(Kind.SEND, "b", "add")
    _, (commands,) = parts.make_entries(send, parts.operation(Kind.DELETE, "b"), send)
    assert [CommandKind(command.kind).name for command in commands] == ["CREATE", "SEND", "DELETE", "SEND"]


def test_many_messages_to_a_missing_document_log_one_creation_for_each_sender(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TallyProgram, "creates_missing", True)
    parts = ready()
    sends = [parts.operation(Kind.SEND, "b", "add", session=session_id(number)) for number in range(1_000)]
    for send in sends[::2]:
        send.principal = "eve@outside"
    for _ in range(2):
        logged = [command for commands in parts.make_entries(*sends)[1] for command in commands]
        assert [command.principal for command in logged if command.kind == CommandKind.CREATE] == ["eve@outside", "alice@acme"]
        parts.batcher.forget_creations(logged)


def test_what_ran_before_an_upgrade_gets_its_first_answer_though_the_new_code_refuses_it() -> None:
    parts = ready()
    first = parts.apply(parts.add("a", 5, session=session_id(1), sequence=1))
    parts.upgrade("a", b"tally 2 without add")
    again = parts.operation(Kind.SEND, "a", "nothing", b'{"amount":5}', session=session_id(1), sequence=1)
    refused, entries = parts.make_entries(again)
    assert [(reply.failure, reply.payload, reply.index) for reply in refused] == [(None, first[0].payload, first[0].index)]
    assert entries == []
    new = parts.operation(Kind.SEND, "a", "nothing", b'{"amount":5}', session=session_id(1), sequence=2)
    refused, entries = parts.make_entries(new)
    assert [reply.failure and reply.failure.reason for reply in refused] == ["UNKNOWN_CHANNEL"]


@pytest.mark.parametrize("error", [CodeMissing("it is being fetched"), StorageDamaged("its record is damaged")])
def test_a_refusal_waits_for_a_document_that_cannot_be_loaded(error: ClusterError, monkeypatch: pytest.MonkeyPatch) -> None:
    """It may know the first answer."""

    def find(cache: DocumentCache, space: str, key: str) -> None:
        raise error

    parts = ready()
    monkeypatch.setattr(DocumentCache, "find", find)
    refused, entries = parts.make_entries(parts.operation(Kind.CREATE, "a", payload=b"[", session=session_id(1), sequence=1))
    assert [reply.failure and reply.failure.retryable for reply in refused] == [True]
    assert (refused[0].epoch, refused[0].index) == (0, 0)
    assert entries == []
    assert bool(parts.damage.unreadable) == isinstance(error, StorageDamaged)


def test_operations_wait_for_the_next_step_if_their_documents_are_slow_to_load(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a restart, thousands of large documents may be used at once."""
    monkeypatch.setattr(slice_budget, "BYTES_MAX", 1)
    before = Parts()
    before.apply(*[before.create(key) for key in "abc"])
    before.save_all()
    parts = Parts(before.engine)
    arrived = [
        (STREAM, [parts.operation(Kind.SEND, key, "add") for key in "ab"]),
        ((STREAM[0], 9), [parts.operation(Kind.SEND, "c", "add")]),
    ]
    order = []
    while arrived:
        made = parts.batcher.make_entries(arrived, parts.now_ms, ReadyBuilder())
        order.append([command.key for _, _, commands in made.entries for command in commands])
        arrived = made.left
    assert order == [["a"], ["b"], ["c"]]


def test_thousands_of_operations_become_a_few_entries_in_each_step() -> None:
    parts = ready()
    operations = [parts.operation(Kind.SEND, "a", "add") for _ in range(ENTRIES_AT_ONCE * COMMANDS_MAX + 1)]
    made = parts.batcher.make_entries([(STREAM, operations)], parts.now_ms, ReadyBuilder())
    assert [len(commands) for _, _, commands in made.entries] == [COMMANDS_MAX] * ENTRIES_AT_ONCE
    assert made.left == [(STREAM, operations[-1:])]


@pytest.fixture
def decoded(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The sizes of the payloads that were decoded."""
    sizes: list[int] = []
    check = TallyProgram.check_sent

    def check_sent(program: TallyProgram, channel: str, payload: bytes, limits: Limits | None = None) -> bytes:
        sizes.append(len(payload))
        return check(program, channel, payload, limits)

    monkeypatch.setattr(TallyProgram, "check_sent", check_sent)
    return sizes


MANY = b'{"amount":1' + b"".join([b',"%d":0' % number for number in range(20_000)]) + b"}"


def test_the_payload_of_an_unauthorized_sender_is_not_decoded(decoded: list[int]) -> None:
    parts = ready()
    operation = parts.operation(Kind.SEND, "a", "add", MANY)
    operation.principal = "eve@outside"
    ((reply,), entries) = parts.make_entries(operation)
    assert reply.failure is not None
    assert (reply.failure.reason, reply.failure.applied) == ("PERMISSION_DENIED", "no")
    assert (decoded, entries) == ([], [])


def test_a_denied_principal_still_gets_the_response_to_a_command_that_already_ran(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = ready()
    sent = {"session": session_id(1), "sequence": 1}
    _, (commands,) = parts.make_entries(parts.operation(Kind.SEND, "a", "add", MANY, **sent))
    first = parts.apply(*commands)
    monkeypatch.setattr(TallyInstance, "admits", lambda instance, who, channel="": False)
    refused, (commands,) = parts.make_entries(parts.operation(Kind.SEND, "a", "add", MANY, **sent))
    assert (refused, parts.apply(*commands)) == ([], first)
    ((reply,), _) = parts.make_entries(parts.operation(Kind.SEND, "a", "add", MANY, session=session_id(1), sequence=2))
    assert failure_of(reply).reason == "PERMISSION_DENIED"


def test_a_large_message_that_the_gate_refused_in_the_log_gets_that_answer_again() -> None:
    """If the retry were told that its number is free, the client would reuse it for the next message."""
    parts = Parts()
    create, send = (
        parts.operation(Kind.CREATE, "a"),
        parts.operation(Kind.SEND, "a", "add", MANY, session=session_id(1), sequence=1),
    )
    send.principal = "eve@outside"
    _, (commands,) = parts.make_entries(create, send)
    _, first = parts.apply(*commands)
    assert failure_of(first).details["consumed"] == "yes"
    assert parts.make_entries(send) == ([first], [])


def test_a_message_waits_for_earlier_ones_of_its_client_that_may_grant_it_access(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its first message may make the client a member."""
    parts = ready()
    monkeypatch.setattr(TallyInstance, "admits", lambda instance, who, channel="": len(instance.numbers) > 1)
    joins, large = parts.operation(Kind.SEND, "a", "add"), parts.operation(Kind.SEND, "a", "add", MANY)
    arrived = [(STREAM, [joins, large]), (STREAM, [joins])]
    made = parts.batcher.make_entries(arrived, parts.now_ms, ReadyBuilder())
    assert ([len(commands) for _, _, commands in made.entries], made.refused) == ([1], [])
    assert made.left == [(STREAM, [large, joins])]


def test_one_step_decodes_a_bounded_number_of_values(decoded: list[int]) -> None:
    parts = ready()
    wrong = MANY.replace(b"}", b',"x":""}')
    operations = [parts.operation(Kind.SEND, "a", "add", payload) for payload in (wrong, MANY, MANY)]
    made = parts.batcher.make_entries([(STREAM, operations)], parts.now_ms, ReadyBuilder())
    assert decoded == [len(wrong)]
    assert made.left == [(STREAM, operations[1:])]


def test_a_large_payload_that_does_not_fit_is_decoded_once(decoded: list[int]) -> None:
    """The refusal is repeated when it is certain that this leader may refuse for good."""
    parts = ready()
    ((reply,), _) = parts.make_entries(parts.operation(Kind.SEND, "a", "add", MANY.replace(b"}", b',"x":""}')))
    assert (failure_of(reply).reason, len(decoded)) == ("INVALID_PAYLOAD", 1)


def test_operations_that_are_rejected_pay_for_their_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slice_budget, "BYTES_MAX", 1)
    parts = Parts()
    operations = [parts.operation(Kind.SEND, key, "add") for key in "abc"]
    made = parts.batcher.make_entries([(STREAM, operations)], parts.now_ms, ReadyBuilder())
    assert made.refused == [(STREAM, operations[0])], "the document does not exist"
    assert made.left == [(STREAM, operations[1:])]


def make_loading_fail(monkeypatch: pytest.MonkeyPatch, method: str, error: Exception) -> None:
    def load(cache: DocumentCache, space: str, key: str, waits: bool = False) -> None:
        raise error.with_traceback(None)

    monkeypatch.setattr(DocumentCache, method, load)


@pytest.mark.parametrize("source", ["committed", "proposed", "both"])
def test_a_creation_is_logged_with_the_floor_of_committed_and_proposed_purges(source: str) -> None:
    parts = ready()
    if source != "proposed":
        floors = {"tally": PurgeBounds(epoch=5), "other": PurgeBounds(epoch=9)}
        parts.cache.purged = msgspec.structs.replace(parts.cache.purged, floors=floors)
    if source != "committed":
        parts.batcher.proposed_floors = {"tally": PurgeBounds(sessions_ms=7), "other": PurgeBounds(epoch=9)}

    creation, message = (decode_entry(parts.batcher.entry_of([each], 1)[0]) for each in (parts.create("b"), parts.add("a", 1)))
    assert creation.floors == {"tally": PurgeBounds(5 * (source != "proposed"), 7 * (source != "committed"))}
    assert not isinstance(message, ExtendedEntry)


def test_background_commands_go_first_with_their_foreign_causes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.shard.proposals.batcher.ENTRY_BYTES_MAX", 200)
    parts = ready()
    own, foreign = Cause(parts.cache.interval[0], 0, 1), Cause(77, 0, 1)
    jobs = [Job(parts.add("a", 1), -number, [own, foreign]) for number in range(2 * ENTRIES_AT_ONCE + 1)]
    arrived = [(STREAM, [parts.operation(Kind.SEND, "a", "add")])]
    made = parts.batcher.make_entries(arrived, parts.now_ms, ReadyBuilder(), jobs)
    assert [origin for _, origins, _ in made.entries for origin in origins] == [(NOBODY, job.number) for job in jobs[:-1]]
    assert (made.jobs_left, made.left, decode_entry(made.entries[0][0]).causes) == (jobs[-1:], arrived, [foreign])


@pytest.mark.parametrize(
    "change",
    [
        {"kind": Kind.READ},
        {"key": "never"},
        {"space": "other"},
        {"channel": "nothing"},
        {"principal": "nobody"},
        {"session": b"x"},
        {"sequence": -1},
        {"acked_through": -1},
    ],
)
def test_a_message_after_a_similar_one_is_still_validated(change: dict[str, object]) -> None:
    parts = ready()
    first = parts.operation(Kind.SEND, "a", "add")
    refused, (commands,) = parts.make_entries(first, msgspec.structs.replace(first, **change))
    assert (len(refused), len(commands)) == (1, 1)


@pytest.mark.parametrize(
    ("error", "outcome"),
    [(DocumentCold("cold"), Obstacle.COLD), (Unconfirmed("waits"), Obstacle.LINKS), (StorageDamaged("damaged"), "replies")],
)
def test_an_operation_whose_document_is_not_usable_is_set_aside(error, outcome, monkeypatch: pytest.MonkeyPatch) -> None:
    parts, turn = ready(), ReadyBuilder()
    make_loading_fail(monkeypatch, "find", error)
    operations = [parts.operation(Kind.SEND, "a", "add")] * 2
    made = parts.batcher.make_entries([(STREAM, operations)], parts.now_ms, turn)

    found = {**made.set_aside, "replies": turn.replies.get(STREAM), "left": made.left}
    assert ({name: len(each) for name, each in found.items() if each}, made.entries) == ({outcome: 2}, [])
    assert bool(parts.checks.get_freshness().queued) == (outcome is Obstacle.LINKS)
    assert parts.damage.unreadable == ("damaged" if outcome == "replies" else "")


@pytest.mark.parametrize("error", [StorageError("the disk has failed"), AssertionError("the state is inconsistent")])
def test_a_fault_of_the_node_is_not_blamed_on_the_operation(error: Exception, monkeypatch: pytest.MonkeyPatch) -> None:
    parts = ready()
    make_loading_fail(monkeypatch, "find", error)
    operation = parts.operation(Kind.SEND, "a", "add")
    with pytest.raises(type(error)):
        parts.batcher.make_entries([(STREAM, [operation])], parts.now_ms, ReadyBuilder())
    with pytest.raises(type(error)):
        parts.batcher.refusal_of(operation)


@pytest.mark.parametrize("error", [DocumentCold("cold"), CodeMissing("fetching"), StorageDamaged("damaged")])
def test_a_document_that_cannot_be_loaded_gets_no_upgrade(error: ClusterError, monkeypatch: pytest.MonkeyPatch) -> None:
    parts, (key,) = with_many(1)
    make_loading_fail(monkeypatch, "find", error)
    parts.cache.touch(("tally", key))
    assert (parts.batcher.upgrade_jobs(), parts.batcher.upgrades_pending) == ([], False)
    assert bool(parts.cache.wanted) == isinstance(error, DocumentCold)
    assert bool(parts.damage.unreadable) == isinstance(error, StorageDamaged)


@pytest.mark.parametrize("ending", ["withdrawn", "rejected", "deposed", "deposed in flight"])
def test_a_document_has_one_upgrade_at_a_time_and_gets_another_if_that_is_lost(ending: str) -> None:
    parts, (key,) = with_many(1)
    batcher, name = parts.batcher, ("tally", key)
    parts.cache.touch(name)
    (job,) = batcher.upgrade_jobs()
    commands, is_proposed = [job.command], ending in ("rejected", "deposed in flight")
    if is_proposed:
        ((_, _, commands),) = batcher.make_entries([], parts.now_ms, ReadyBuilder(), [job]).entries
    parts.cache.touch(name)
    assert (batcher.upgrade_jobs(), batcher.is_upgrading(name), batcher.upgrades_pending) == ([], True, not is_proposed)

    if ending.startswith("deposed"):
        batcher.reset()
        parts.cache.touch(name)
    else:
        batcher.handle_refused(commands)
    assert (batcher.is_upgrading(name), len(batcher.upgrade_jobs())) == (False, 1)


def test_an_upgrade_stays_awaited_until_its_document_is_checked() -> None:
    parts, keys = with_many(TOUCHED_AT_ONCE + 1)
    for key in keys:
        parts.cache.touch(("tally", key))
    awaited = [keys[1], keys[-1]]
    for key in awaited:
        parts.batcher.upgrades.note_awaited(("tally", key))
    jobs = parts.batcher.upgrade_jobs() + parts.batcher.upgrade_jobs()
    assert [job.command.key for job in jobs if job.is_awaited] == awaited


def test_upgrade_checks_end_with_their_slice_and_skip_held_documents(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slice_budget, "ROWS_MAX", 2)
    parts, keys = with_many(3)
    parts.cache.unready.held = {("tally", keys[0]): None}
    for key in keys:
        parts.cache.touch(("tally", key))
    assert [[job.command.key for job in parts.batcher.upgrade_jobs()] for _ in range(2)] == [keys[1:2], keys[2:]]


@pytest.mark.parametrize("ending", ["concluded", "deposed"])
def test_a_lost_creation_and_deletion_leave_no_trace(ending: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TallyProgram, "creates_missing", True)
    parts = ready()
    for _ in range(2):
        _, (commands,) = parts.make_entries(parts.operation(Kind.SEND, "b", "add"), parts.operation(Kind.DELETE, "b"))
        assert [command.kind for command in commands] == [CommandKind.CREATE, CommandKind.SEND, CommandKind.DELETE]
        if ending == "deposed":
            parts.batcher.reset()
        else:
            parts.batcher.handle_refused(commands)
        assert failure_of(parts.make_entries(parts.operation(Kind.DELETE, "b"))[0][0]).reason == "UNKNOWN_DOCUMENT"


def test_an_invalid_message_does_not_get_the_response_to_another_one_with_its_number() -> None:
    parts, sent = ready(), {"session": session_id(1), "sequence": 1}
    parts.apply(parts.add("a", 5, **sent))
    invalid = parts.operation(Kind.SEND, "a", "nothing", **sent)
    assert failure_of(parts.make_entries(invalid)[0][0]).reason == "UNKNOWN_CHANNEL"

    parts.apply(parts.command(CommandKind.DELETE, "a"))
    assert failure_of(parts.make_entries(parts.operation(Kind.SEND, "a", "nothing"))[0][0]).reason == "DOCUMENT_DELETED"


def test_a_large_answer_from_a_principal_without_an_ask_is_not_decoded() -> None:
    parts = ready()
    parts.batcher.builder.check_asked(parts.operation(Kind.ANSWER, "a", payload=bytes(SMALL_BYTES - 1)))
    with pytest.raises(AskClosed):
        parts.batcher.builder.check_asked(parts.operation(Kind.ANSWER, "a", payload=bytes(SMALL_BYTES)))


def test_an_invalid_answer_reveals_nothing_to_a_principal_without_an_ask() -> None:
    ((reply,), _) = ready().make_entries(Operation(1, Kind.ANSWER, "tally", "a", "eve@outside", payload=b"["))
    assert failure_of(reply).reason == "ASK_CLOSED"


def test_a_gate_that_reads_unconfirmed_links_cannot_admit_a_recipient_yet(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = ready()
    live, freshness = parts.live("a"), parts.checks.get_freshness()
    assert [parts.batcher.builder.admits_recipient(live, who) for who in ("alice@acme", "eve@outside")] == [True, False]

    links = SimpleNamespace(uses=LinkUses(gate=frozenset([".card"])), wanted={".card/x": None})
    monkeypatch.setattr(TallyInstance, "links", links)
    assert (parts.batcher.builder.admits_recipient(live, "alice@acme"), freshness.asking) == (None, {live.id})


def test_a_message_waits_for_the_links_that_its_new_code_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    parts, (key,) = with_many(1)
    cards = frozenset([".card"])
    monkeypatch.setattr(TallyInstance, "links", SimpleNamespace(uses=LinkUses(), wanted={".card/x": None}))
    monkeypatch.setattr(TallyProgram, "link_uses", LinkUses(of_request=lambda channel, payload: cards, access=cards))
    operation = parts.operation(Kind.SEND, key, "add")
    made = parts.batcher.make_entries([(STREAM, [operation])], parts.now_ms, ReadyBuilder())
    assert made.set_aside.of(Obstacle.LINKS) == [(STREAM, operation)]
    assert [command.kind for _, _, commands in made.entries for command in commands] == [CommandKind.UPGRADE]


@pytest.mark.parametrize("is_deployed", [False, True])
@pytest.mark.parametrize("case", ["creation", "message", "message before a deletion"])
def test_an_invalid_retry_gets_the_stored_response_only_if_the_code_has_changed(case: str, is_deployed: bool) -> None:
    parts, sent = Parts(), {"session": session_id(1), "sequence": 1}
    if case == "creation":
        (first,) = parts.apply(parts.create("a", **sent))
    else:
        _, first = parts.apply(parts.create("a"), parts.add("a", 5, **sent))
    if case == "message before a deletion":
        parts.apply(parts.command(CommandKind.DELETE, "a"))
    if is_deployed:
        deployed(parts, b"tally 2")

    retry = parts.operation(Kind.CREATE if case == "creation" else Kind.SEND, "a", "add", b"[", **sent)
    ((reply,), _) = parts.make_entries(retry)
    assert (reply.failure is None, reply.index) == (is_deployed, first.index if is_deployed else 0)


def test_an_exhausted_balance_admits_only_duplicates(monkeypatch: pytest.MonkeyPatch) -> None:
    def check(usage: object, space: str) -> None:
        raise BalanceExhausted("nothing is left")

    parts = ready()
    parts.apply(parts.add("a", 5, session=session_id(1), sequence=1))
    parts.usage.leases = {"tally": None}
    monkeypatch.setattr(type(parts.usage), "check", check)
    monkeypatch.setattr(type(parts.usage), "closed", lambda usage, space: True)
    operations = [parts.operation(Kind.SEND, "a", "add", session=session_id(1), sequence=number) for number in (1, 2)]
    ((reply,), ((command,),)) = parts.make_entries(*operations)
    assert (failure_of(reply).reason, command.sequence) == ("BALANCE_EXHAUSTED", 1)


def test_a_deletion_does_not_wait_for_slow_viewers_but_a_message_does() -> None:
    parts = ready()
    message, deletion = parts.operation(Kind.SEND, "a", "add"), Operation(2, Kind.DELETE, "tally", "a", "root@acme")
    clearances = Clearances(Scheduler(), SHARD, Wait, obstacles=lambda: [{("tally", "a")}])
    made = parts.batcher.make_entries([(STREAM, [message, deletion])], parts.now_ms, ReadyBuilder(), clearances=clearances)
    assert (made.waiting, made.entries[0][1]) == ([(STREAM, message, Wait(("tally", "a")))], [(STREAM, 2)])


def test_a_message_that_causes_an_upgrade_replaces_its_queued_job() -> None:
    parts, (key,) = with_many(1)
    parts.cache.touch(("tally", key))
    assert parts.batcher.upgrade_jobs()
    parts.make_entries(parts.operation(Kind.SEND, key, "add"))
    assert not parts.batcher.upgrades_pending


@pytest.mark.parametrize(("spare", "left"), [(0, 1), (1, 0)])
def test_the_values_of_a_payload_are_estimated_from_its_separators_and_its_size(spare: int, left: int, monkeypatch) -> None:
    payload = b'{"x":[1,2]}'.ljust(SMALL_BYTES)
    monkeypatch.setattr(payloads, "DECODED_AT_ONCE", 3 + SMALL_BYTES // BYTES_OF_VALUE + spare)
    parts = ready()
    operations = [parts.operation(Kind.SEND, "a", "add", payload), parts.operation(Kind.SEND, "a", "add")]
    assert len(parts.batcher.make_entries([(STREAM, operations)], parts.now_ms, ReadyBuilder()).left) == left


def accept_any_payload(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make every kind of command, and every channel, valid with any payload."""

    def draft(leader: CommandBuilder, operation: Operation) -> Draft:
        return Draft(operation.channel, operation.payload, TALLY)

    kinds = {kind: SimpleNamespace(asked=(None, draft)) for kind in ASKED.values() if kind != CommandKind.SEND}
    monkeypatch.setattr(builder, "KINDS", {**KINDS, **kinds})
    monkeypatch.setattr(TallyProgram, "check", lambda program, channel, payload: payload)


@pytest.mark.parametrize(
    "case", ["known", "pinned", "new", "numbered", "gateway", "old pin", "frozen", "stranger", "upgraded", "deleted"]
)
def test_claims_are_logged_unless_they_would_change_nothing(case: str, monkeypatch: pytest.MonkeyPatch) -> None:
    parts = ready()
    accept_any_payload(monkeypatch)
    monkeypatch.setattr(TallyInstance, "knows_claims", lambda *_: case != "new")
    fields = {"pinned": {"epoch": 1}, "old pin": {"epoch": 2}, "numbered": {"session": session_id(1), "sequence": 1}}
    fields["gateway"] = {"session": bytes(GATEWAY_SESSION_BYTES), "sequence": 7}
    claims = parts.operation(Kind.SEND, "a", IDENTIFY_CHANNEL, **fields.get(case, {}))
    if case == "frozen":
        parts.live("a").frozen = "!"
    elif case == "stranger":
        claims.principal = "eve@outside"
    elif case == "upgraded":
        deployed(parts, b"tally 2")
    elif case == "deleted":
        parts.apply(parts.command(CommandKind.DELETE, "a"))

    replies, entries = parts.make_entries(claims)
    answers = [(reply.epoch, reply.index, reply.failure) for reply in replies]
    assert (answers, len(entries)) == (([(1, 1, None)], 0) if case in ("known", "pinned", "gateway") else ([], 1))
    assert parts.make_entries(parts.operation(Kind.SEND, "a", "add"))[0] == [], "a message is always logged"


@pytest.mark.parametrize(
    ("kind", "call"),
    [
        (Kind.SEND, "check"),
        (Kind.CREATE, "check"),
        (Kind.ANSWER, "check"),
        (Kind.IMPORT, "check"),
        (Kind.FORK, "copy"),
        (Kind.REPAIR, "copy"),
        (Kind.DELIVER, None),
    ],
)
def test_a_command_is_logged_only_if_the_files_that_it_uses_are_stored(kind, call, monkeypatch) -> None:
    def list_files(payload: bytes) -> list[str]:
        return ["file"] if b"file" in payload else []

    parts, files = ready(), Mock(**{f"{each}.side_effect": UploadLost(each) for each in ("check", "copy")})
    accept_any_payload(monkeypatch)
    monkeypatch.setattr(CommandBuilder, "_files", files)
    monkeypatch.setattr(builder, "copied_state", lambda kind, payload: payload)
    for function in "uploads_in", "files_of", "imports.uploads_of":
        monkeypatch.setattr(f"cluster.shard.proposals.batching.builder.{function}", list_files)
    monkeypatch.setattr("cluster.shard.proposals.batching.series.uploads_in", list_files)

    replies, (commands,) = parts.make_entries(*[parts.operation(kind, "a", "add", each) for each in (b"{}", b'{"file":1}')])
    assert ([failure_of(reply).message for reply in replies], len(commands)) == (([call], 1) if call else ([], 2))


@pytest.mark.parametrize(("kind", "is_logged"), [(Kind.FORK, False), (Kind.REPAIR, False), (Kind.DELETE, True)])
def test_a_dry_run_of_a_copy_succeeds_without_an_entry(kind: Kind, is_logged: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    parts = ready()
    accept_any_payload(monkeypatch)
    monkeypatch.setattr(builder, "copied_state", lambda kind, payload: b"")
    operation = parts.operation(kind, "a")
    operation.dry_run = 1
    replies, entries = parts.make_entries(operation)
    assert ([(reply.index, reply.failure) for reply in replies], len(entries)) == ([(0, None)] * (not is_logged), is_logged)


@pytest.mark.parametrize(
    ("channel", "reads_links", "checks"),
    [
        ("add", True, 1),
        (HTTP_CHANNEL, False, 1),
        (HTTP_CHANNEL, True, 3),
        (ADDED_CHANNEL, True, 3),
        (IDENTIFY_CHANNEL, False, 3),
    ],
)
def test_similar_messages_share_one_check_unless_it_depends_on_the_payload(channel, reads_links, checks, monkeypatch) -> None:
    parts, check_links = ready(), Mock()
    accept_any_payload(monkeypatch)
    monkeypatch.setattr(TallyProgram, "link_uses", LinkUses(access=frozenset([".card"] * reads_links)))
    monkeypatch.setattr(TallyInstance, "links", SimpleNamespace(corrections=lambda withheld: []))
    monkeypatch.setattr("cluster.shard.faults.suspension.link_filter", lambda *_: None)
    monkeypatch.setattr(AccessChecks, "check_links", check_links)
    sends = [parts.operation(Kind.SEND, "a", channel, session=session) for session in (b"", b"", session_id(1))]
    _, (commands,) = parts.make_entries(*sends)
    assert (len(commands), check_links.call_count) == (3, checks)


@pytest.mark.parametrize("fields", [{"channel": ADDED_CHANNEL}, {"channel": IDENTIFY_CHANNEL}, {"channel": "add", "epoch": 1}])
def test_increments_claims_and_pinned_messages_create_no_document(fields, monkeypatch: pytest.MonkeyPatch) -> None:
    parts = ready()
    accept_any_payload(monkeypatch)
    monkeypatch.setattr(TallyProgram, "creates_missing", True)
    ((reply,), entries) = parts.make_entries(parts.operation(Kind.SEND, "b", **fields))
    assert (failure_of(reply).reason, entries) == ("UNKNOWN_DOCUMENT", [])


@pytest.mark.parametrize(("log_version", "rejected"), [(8, 2), (9, 0)])
def test_the_session_of_a_gateway_is_logged_only_from_version_9(log_version: int, rejected: int) -> None:
    """One message follows another, whose validation it could reuse."""
    parts = ready()
    parts.metadata.log_version = log_version
    first, second = [parts.operation(Kind.SEND, "a", "add", session=bytes(GATEWAY_SESSION_BYTES), sequence=n) for n in (5, 9)]
    replies, entries = parts.make_entries(first, parts.operation(Kind.SEND, "a", "add"), second)
    assert [failure_of(reply).details for reply in replies] == [{"log_version": "8"}] * rejected
    assert len(entries) == 1


def test_an_invalid_message_creates_no_document(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = ready()
    monkeypatch.setattr(TallyProgram, "creates_missing", True)
    replies, entries = parts.make_entries(*[parts.operation(Kind.SEND, "b", each) for each in ("-delete", "nothing")])
    assert ([failure_of(reply).reason for reply in replies], entries) == (["INVALID_NAME", "UNKNOWN_CHANNEL"], [])


def test_a_rejection_reflects_the_state_at_the_time_of_confirmation() -> None:
    parts = Parts()
    send = parts.operation(Kind.SEND, "a", "add")
    assert failure_of(parts.batcher.refusal_of(send)).reason == "UNKNOWN_DOCUMENT"
    parts.apply(parts.create("a"))
    assert parts.batcher.refusal_of(send) is None

    parts.metadata.deleted = {"tally": None}
    ((reply,), entries) = parts.make_entries(send)
    assert ("deleted" in failure_of(reply).message, entries) == (True, [])


@pytest.mark.parametrize(
    "error", [DocumentCold("cold"), Unconfirmed("waits"), InvalidPayload("invalid"), MustWait(Wait(("tally", "a")))]
)
def test_a_step_ends_when_operations_that_are_set_aside_have_used_its_budget(error, monkeypatch: pytest.MonkeyPatch) -> None:
    parts = ready()
    make_loading_fail(monkeypatch, "find", error)
    monkeypatch.setattr(slice_budget.SliceBudget, "is_spent", True)
    operations = [parts.operation(Kind.SEND, key, "add") for key in "abc"]
    assert parts.batcher.make_entries([(STREAM, operations)], parts.now_ms, ReadyBuilder()).left == [(STREAM, operations[1:])]


def test_an_entry_records_the_pins_and_causes_of_its_commands() -> None:
    parts, cause = ready(), Cause(77, 0, 1)
    operations = [parts.operation(Kind.SEND, "a", "add") for _ in range(3)]
    operations[1].pin, operations[2].pin, operations[2].pin_is_exact = 1, 2, 1
    operations.append(Operation(2, Kind.DELETE, "tally", "a", "document:tally/b@moot", cause=cause))
    ((payload, _, _),) = parts.batcher.make_entries([(STREAM, operations)], parts.now_ms, ReadyBuilder()).entries
    assert (decode_entry(payload).pins, decode_entry(payload).causes) == ({1: (1, False), 2: (2, True)}, [cause])


def make_batch(parts: Parts, *operations: Operation, **more):
    return parts.batcher.make_entries([(STREAM, list(operations))], parts.now_ms, ReadyBuilder(), **more)


def list_sizes(made) -> list[int]:
    return [len(commands) for _, _, commands in made.entries]


def payload_of(size: int) -> bytes:
    """A canonical payload of exactly this size."""
    return b'{"%b":1}' % (b"x" * (size - 6))


@pytest.mark.parametrize(("size", "commands"), [(SMALL_BYTES - 1, 2), (SMALL_BYTES, 1)])
def test_the_gate_is_asked_before_a_large_message_is_decoded_even_after_a_small_one(size: int, commands: int) -> None:
    operations = [Operation(1, Kind.SEND, "tally", "a", "eve@outside", "add", each) for each in (b"{}", payload_of(size))]
    assert list_sizes(make_batch(ready(), *operations)) == [commands]


def test_the_gate_is_not_asked_before_large_claims_are_decoded(monkeypatch: pytest.MonkeyPatch) -> None:
    accept_any_payload(monkeypatch)
    claims = Operation(1, Kind.SEND, "tally", "a", "eve@outside", IDENTIFY_CHANNEL, payload_of(SMALL_BYTES))
    assert ready().batcher.builder.check_payload(claims, IDENTIFY_CHANNEL, TALLY) == claims.payload


def test_a_former_leader_keeps_no_refused_payload(decoded: list[int]) -> None:
    parts = ready()
    invalid = parts.operation(Kind.SEND, "a", "add", b"[" * SMALL_BYTES)
    for _ in range(2):
        make_batch(parts, invalid)
        parts.batcher.reset()
    assert decoded == [SMALL_BYTES] * 2


@pytest.mark.parametrize(
    ("limit", "size", "sizes"),
    [
        ("ENTRY_BYTES_MAX", 300, [2]),
        ("ENTRY_BYTES_MAX", 301, [1, 1]),
        ("COMMAND_BYTES_MAX", 300, [2]),
        ("COMMAND_BYTES_MAX", 301, [1]),
    ],
)
def test_a_command_may_be_exactly_as_large_as_a_limit(limit: str, size: int, sizes: list[int], monkeypatch) -> None:
    monkeypatch.setattr(batcher if limit == "ENTRY_BYTES_MAX" else builder, limit, 300)
    parts = ready()
    operations = [parts.operation(Kind.SEND, "a", "add"), parts.operation(Kind.SEND, "a", "refuse", payload_of(size))]
    assert list_sizes(make_batch(parts, *operations)) == sizes


def test_a_step_makes_only_so_many_entries_of_slow_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(type(Scheduler().shares), "measured_ms", lambda *_: open_entry.ENTRY_MS)
    parts = ready()
    parts.apply(parts.create("b"))
    operations = [parts.operation(Kind.SEND, key, "add") for key in "ab" * ENTRIES_AT_ONCE]
    assert list_sizes(make_batch(parts, *operations, may_be_long=True)) == [1] * ENTRIES_AT_ONCE


def test_the_defaults_of_a_payload_count_toward_the_values_of_a_step(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(payloads, "DECODED_AT_ONCE", SMALL_BYTES)
    monkeypatch.setattr(TallyProgram, "check_sent", lambda *_: payload_of(SMALL_BYTES * (payloads.BYTES_OF_DEFAULT + 1)))
    parts = ready()
    operation = parts.operation(Kind.SEND, "a", "add", payload_of(SMALL_BYTES))
    assert make_batch(parts, operation, operation).left == [(STREAM, [operation])]


def test_a_paused_validation_ends_the_step(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Validations, "advance", lambda *_: None)
    parts = ready()
    large = parts.operation(Kind.SEND, "a", "add", payload_of(SMALL_BYTES))
    other = parts.operation(Kind.CREATE, "b")
    made = make_batch(parts, large, other, clearances=Clearances(Scheduler(), SHARD, lambda name: None))
    assert ([operation for _, operation, _ in made.waiting], made.left) == ([large], [(STREAM, [other])])


def test_the_sender_is_charged_for_each_slice_of_a_validation(monkeypatch: pytest.MonkeyPatch) -> None:
    def advance(*_) -> None:
        clock.now_ms += 3

    clock = SimpleNamespace(now_ms=100)
    scheduler = Scheduler(clock=lambda: clock.now_ms)
    monkeypatch.setattr("tests.shard.parts.Scheduler", lambda: scheduler)
    monkeypatch.setattr(Validations, "advance", advance)
    parts = ready()
    account = scheduler.shares.space("tally", clock.now_ms).principal("alice@acme", clock.now_ms)
    level_ms = account.level_ms
    large = parts.operation(Kind.SEND, "a", "add", payload_of(SMALL_BYTES))
    make_batch(parts, large, clearances=Clearances(scheduler, SHARD, lambda name: None))
    assert account.level_ms == raise_level(level_ms, 103, 3)


def test_a_paused_validation_is_dropped_if_its_message_no_longer_needs_it() -> None:
    parts = ready()
    operation = parts.operation(Kind.SEND, "a", "add")
    older = SimpleNamespace(check_sent=lambda *_: FIBERS.pause())
    with pausing(lambda: False):
        parts.batcher.validations.advance(operation, Inputs(older, "add", operation.payload, None))
        assert len(FIBERS.paused) == 1
        assert (list_sizes(make_batch(parts, operation)), len(FIBERS.paused)) == ([1], 0)


@pytest.mark.parametrize("can_wait", [False, True])
def test_a_large_document_is_loaded_in_slices_only_if_its_message_can_wait(can_wait: bool, monkeypatch) -> None:
    def find(cache: DocumentCache, space: str, key: str, waits: bool = False):
        if waits:
            raise DocumentLoading(live.id)
        return live

    parts = ready()
    live = parts.live("a")
    monkeypatch.setattr(DocumentCache, "find", find)
    clearances = Clearances(Scheduler(), SHARD, lambda name: None) if can_wait else None
    made = make_batch(parts, parts.operation(Kind.SEND, "a", "add"), clearances=clearances)
    assert ([wait for _, _, wait in made.waiting], list_sizes(made)) == (([Wait(live.id)], []) if can_wait else ([], [1]))


def test_a_costly_message_to_a_missing_document_is_measured_and_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TallyProgram, "creates_missing", True)
    monkeypatch.setattr(payloads, "DECODED_AT_ONCE", 100)
    monkeypatch.setattr(builder, "check_message", raising(TooLarge("too many defaults")))
    monkeypatch.setattr(builder, "is_costly", lambda *_: True)
    parts = ready()
    operation = parts.operation(Kind.SEND, "b", "add", MANY)
    assert make_batch(parts, operation, operation).left == [(STREAM, [operation])]
    assert failure_of(parts.batcher.refusal_of(operation)).message == "too many defaults"


def test_a_large_answer_to_a_missing_document_is_not_decoded() -> None:
    parts = ready()
    with pytest.raises(AskClosed):
        parts.batcher.builder.check_asked(parts.operation(Kind.ANSWER, "never", payload=bytes(SMALL_BYTES)))


def test_an_entry_records_the_limits_of_its_own_spaces() -> None:
    parts = ready()
    parts.metadata.settings.limits = {"tally": Limits(), "other": Limits()}
    assert decode_entry(parts.batcher.entry_of([parts.add("a", 1)], 1)[0]).limits == {"tally": Limits()}


def test_a_background_command_follows_the_upgrade_of_its_document() -> None:
    parts = ready()
    deployed(parts, b"tally 2")
    ((_, _, commands),) = make_batch(parts, jobs=[Job(parts.add("a", 1), -1, [])]).entries
    assert [command.kind for command in commands] == [CommandKind.UPGRADE, CommandKind.SEND]


VERDICTS = {f"orgs.is_agent/{'o' * 100}": True}


@pytest.fixture
def with_roles(monkeypatch: pytest.MonkeyPatch) -> Parts:
    """Parts in which every principal has `VERDICTS`."""
    parts = ready()
    roles = SimpleNamespace(uses=LinkUses(), sources=lambda prefixes: list(VERDICTS), verdicts_of=lambda who: VERDICTS)
    monkeypatch.setattr(TallyInstance, "remote_policies", roles)
    parts.checks.remote_policies = SimpleNamespace(
        check=lambda *_: VERDICTS, check_order=lambda operation: None, undecided=lambda operation: Undecided()
    )
    return parts


def test_messages_and_connections_are_logged_with_their_verdicts(with_roles: Parts) -> None:
    kinds = [(CommandKind.ALARM, "a"), (CommandKind.CONNECT, "a"), (CommandKind.CONNECT, "evicted")]
    jobs = [Job(with_roles.command(kind, key), -1, []) for kind, key in kinds]
    ((payload, _, _),) = make_batch(with_roles, with_roles.operation(Kind.SEND, "a", "add"), jobs=jobs).entries
    assert decode_entry(payload).verdicts == {1: VERDICTS, 3: VERDICTS}


def test_verdicts_count_toward_the_size_of_an_entry(with_roles: Parts, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batcher, "ENTRY_BYTES_MAX", 200)
    job = Job(with_verdicts(with_roles.add("a", 1), VERDICTS, FORMAT), -1, [])
    assert list_sizes(make_batch(with_roles, jobs=[job, job])) == [1, 1]


@pytest.mark.parametrize(("has_task", "is_spent", "undecided"), [(True, False, 2), (False, False, 1), (True, True, 1)])
def test_a_stream_continues_behind_an_undecided_operation_only_with_a_task_and_a_budget(
    with_roles: Parts, has_task: bool, is_spent: bool, undecided: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(slice_budget.SliceBudget, "is_spent", is_spent)
    with_roles.checks.remote_policies.check = raising(Undecided())
    if not has_task:
        with_roles.checks.remote_policies = None
    operation = with_roles.operation(Kind.SEND, "a", "add")
    made = make_batch(with_roles, operation, operation)
    assert (len(made.set_aside.of(Obstacle.VERDICTS)), len(made.left)) == (undecided, 2 - undecided)


@pytest.mark.parametrize(
    ("kind", "key", "waits"),
    [(Kind.SEND, "a", True), (Kind.SEND, "b", True), (Kind.CREATE, "c", True), (Kind.CREATE, "b", False)],
)
def test_only_a_racing_creation_passes_its_senders_undecided_operations(with_roles: Parts, kind, key, waits) -> None:
    make_batch(with_roles, with_roles.operation(Kind.CREATE, "b"))
    with_roles.checks.remote_policies.check_order = raising(Undecided())
    made = make_batch(with_roles, with_roles.operation(kind, key, "add" if kind == Kind.SEND else ""))
    assert (len(made.set_aside.of(Obstacle.VERDICTS)), len(made.entries)) == (waits, not waits)


@pytest.mark.parametrize(("key", "waits"), [("new", True), ("deleted", True), ("a", False)])
def test_a_message_waits_for_the_creation_that_decides_the_keys_of_its_roles(key: str, waits: bool, monkeypatch) -> None:
    parts = ready()
    parts.apply(parts.create("deleted"), parts.command(CommandKind.DELETE, "deleted", "-delete", principal="root@acme"))
    make_batch(parts, parts.operation(Kind.CREATE, key))
    monkeypatch.setattr(TallyProgram, "has_remote_policies", True)
    made = make_batch(parts, parts.operation(Kind.SEND, key, "add"))
    assert (len(made.set_aside.of(Obstacle.VERDICTS)), len(made.entries)) == (waits, not waits)
