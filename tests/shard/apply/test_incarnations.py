"""Tests that a pinned command runs only in the incarnation of the document that its client has seen."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidRequest
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import LogIndex
from cluster.router.sessions.codec import session_operation
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.document import decode_record
from cluster.shard.model.entries import CommandKind
from cluster.v1 import documents_pb2 as wire
from tests.node.core.tally import session_id
from tests.shard.apply.operations import heal_of, offloaded
from tests.shard.parts import STREAM, Parts, with_tally

DELETE = Operation(1, Kind.DELETE, "tally", "a", "alice@acme")
CREATE = replace(DELETE, kind=Kind.CREATE)
GONE = "DOCUMENT_DELETED"
REWOUND = "POSITION_REWOUND"


def add(epoch: int, sequence: int = 0) -> Operation:
    session = session_id(1) if sequence else b""
    return Operation(1, Kind.SEND, "tally", "a", "alice@acme", "add", b'{"amount":1}', session, sequence, epoch=epoch)


def exact(epoch: int, sequence: int = 0) -> Operation:
    operation = add(epoch, sequence)
    operation.pin_is_exact = 1
    return operation


def run(parts: Parts, *operations: Operation) -> list[str]:
    """Propose and apply the operations in one entry. Return the reasons of their failures."""
    turn = ReadyBuilder()
    ((payload, origins, commands),) = parts.batcher.make_entries([(STREAM, list(operations))], parts.now_ms, turn).entries
    parts.index += 1
    parts.applier.apply(LogIndex(parts.index), payload, origins, turn, 0.0)
    parts.batcher.forget_creations(commands)
    parts.write(turn)
    return [reply.failure.reason if reply.failure else "" for reply in turn.replies[STREAM]]


def test_the_check_is_atomic_with_the_command() -> None:
    operations = add(1), DELETE, add(1), CREATE, add(1), replace(DELETE, epoch=1), add(3), add(2), add(0)
    assert run(with_tally(), *operations) == ["", "", GONE, "", GONE, GONE, GONE, "", ""]


def test_a_retry_keeps_its_response_and_the_rest_of_the_queue_is_rejected_at_once() -> None:
    parts = with_tally()
    run(parts, add(1, 1), DELETE, CREATE)
    before = parts.live("a").record()
    assert run(parts, add(1, 1), add(1, 2), add(1, 3), add(2, 4)) == ["", GONE, GONE, "SEQUENCE_GAP"]
    assert parts.live("a").record() == before


def test_an_incarnation_outlasts_a_heal_cold_storage_and_a_restart() -> None:
    parts = with_tally()
    run(parts, DELETE, CREATE)
    parts.apply(heal_of(parts.live("a"), 3))
    for command in offloaded(parts):
        parts.replay(command)
        parts.save_all()
        index, parts = parts.index, Parts(parts.engine)
        parts.index = index
    assert run(parts, add(1), add(2), add(3)) == [GONE, "", ""]


def test_an_exact_pin_ends_with_its_epoch_but_a_retry_keeps_its_response() -> None:
    parts = with_tally()
    assert run(parts, exact(1, 1)) == [""]
    parts.apply(heal_of(parts.live("a"), 2))
    before = parts.live("a").record()
    assert run(parts, exact(1, 1), exact(1, 2), exact(1, 3)) == ["", REWOUND, REWOUND]
    assert parts.live("a").record() == before
    assert run(parts, exact(2, 2), add(1, 3), DELETE, CREATE, exact(2)) == ["", "", "", "", GONE]


def test_an_erasure_ends_an_incarnation_unless_it_erases_only_the_history() -> None:
    parts = with_tally()
    parts.apply(parts.command(CommandKind.ERASE, "a", payload=b'{"reason":"asked","history":true}'))
    assert run(parts, add(1)) == [""]
    parts.apply(parts.command(CommandKind.ERASE, "a", payload=b'{"reason":"asked"}'))
    assert run(parts, CREATE, add(1)) == ["", GONE]


def test_log_version_3_records_no_epoch_of_creation(monkeypatch) -> None:
    monkeypatch.setattr(ClusterMetadata, "log_version", 3)
    parts = with_tally()
    assert run(parts, DELETE, CREATE) == ["", ""]
    assert decode_record(parts.live("a").record()).created_epoch == 0


def test_the_gateway_rejects_an_epoch_that_peers_would_not_accept() -> None:
    request = wire.Operation(id=1, document=wire.Document(space="tally", key="a"), sequence=1, epoch=2**53)
    with pytest.raises(InvalidRequest, match="`epoch`"):
        session_operation(request, "delete", "alice@acme", session_id(1), 100)


def test_the_gateway_rejects_an_exact_pin_without_an_epoch() -> None:
    send = wire.Send(channel="add", exact_epoch=True)
    request = wire.Operation(id=1, document=wire.Document(space="tally", key="a"), sequence=1, send=send)
    with pytest.raises(InvalidRequest, match="requires an `epoch`"):
        session_operation(request, "send", "alice@acme", session_id(1), 100)
