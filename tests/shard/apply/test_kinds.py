"""Tests for the table of command kinds, and for documents that do not support some of them."""

from __future__ import annotations

import pytest

from cluster.documents import runtime
from cluster.foundation.session.operations import COMMAND_KINDS, Kind
from cluster.shard.apply.kinds import ASKED, KINDS
from cluster.shard.model.entries import CommandKind
from tests.node.core.world import failure_of
from tests.shard.parts import with_tally

DELIVERY = b'{"item":[1,1,1],"fence":[1,0]}'
REPAIR = b'{"patch":[],"reason":"test","thaw":true}'


@pytest.mark.parametrize(
    ("kind", "channel", "payload", "reason"),
    [
        (CommandKind.ALARM, runtime.ALARM_CHANNEL, b'{"alarm":"a"}', "NOT_ARMED"),
        (CommandKind.ANSWER, runtime.ANSWER_CHANNEL, b'{"ask":"a","value":1}', "ASK_CLOSED"),
        (CommandKind.CONNECT, runtime.CONNECT_CHANNEL, b'{"connection":"a"}', "CONNECTION_UNCHANGED"),
        (CommandKind.DISCONNECT, runtime.DISCONNECT_CHANNEL, b'{"connection":"a"}', "CONNECTION_UNCHANGED"),
        (CommandKind.LINK, runtime.LINK_CHANNEL, b'{"link":"a/b","epoch":1,"index":1}', "NOT_ARMED"),
        (CommandKind.DELIVER, runtime.DELIVER_CHANNEL, DELIVERY, "NOT_ARMED"),
        (CommandKind.REPAIR, runtime.REPAIR_CHANNEL, REPAIR, "INVALID_REQUEST"),
    ],
)
def test_a_document_without_the_feature_rejects_its_commands(
    kind: CommandKind, channel: str, payload: bytes, reason: str
) -> None:
    parts = with_tally()
    before = parts.live("a").record()
    (reply,) = parts.apply(parts.command(kind, "a", channel, payload, principal="document:tally/b@moot"))
    assert failure_of(reply).reason == reason
    assert parts.live("a").record() == before


@pytest.mark.parametrize(("channel", "reason"), [(runtime.HTTP_CHANNEL, "UNKNOWN_ROUTE"), ("0" * 64, "UNKNOWN_BLOB")])
def test_a_document_without_the_feature_rejects_its_reads(channel: str, reason: str) -> None:
    parts = with_tally()
    assert failure_of(parts.read(parts.operation(Kind.READ, "a", channel))).reason == reason


def test_every_kind_of_command_has_a_row() -> None:
    """Documents are offloaded and brought back by whole entries."""
    assert KINDS.keys() == set(CommandKind) - {CommandKind.SHELVE, CommandKind.UNSHELVE, CommandKind.PURGE}


def test_logged_operations_are_exactly_those_with_a_command_kind() -> None:
    assert ASKED.keys() == COMMAND_KINDS
