"""Tests that the demo's audit detects lost, duplicated and reordered messages. test_benchmarks.py runs the demo itself."""

from __future__ import annotations

import pytest

from chaos.demo.audit import Audit, audit, check_history
from chaos.demo.run import KEY, SPACE, Result, payload_of
from chaos.live.processes import LiveCluster
from cluster.v1 import admin_pb2, documents_pb2


@pytest.mark.extended
async def test_audit_notices_a_wrong_text_and_wrong_messages(live: LiveCluster) -> None:
    """The audit passes for the real document, and fails for each difference."""
    payloads = [payload_of([(place, 0, letter)]) for place, letter in enumerate("abc")]
    key = f"{KEY}-audited"
    async with live.client() as client:
        await client.create(SPACE, key)
        for payload in payloads:
            await client.send(SPACE, key, "edit", payload)
    assert (await audit(live, SPACE, key, "abc", payloads)).passed
    wrong_text = await audit(live, SPACE, key, "abd", payloads)
    assert not wrong_text.text_matches
    assert not wrong_text.passed
    doubled = await audit(live, SPACE, key, "abc", payloads[:2])
    assert doubled.duplicated == 1
    assert not doubled.passed
    reordered = await audit(live, SPACE, key, "abc", [payloads[1], payloads[0], payloads[2]])
    assert not reordered.in_order
    assert not reordered.passed


def history(*payloads: bytes, code: str = "OK") -> list[admin_pb2.HistoryCommand]:
    made = [
        admin_pb2.HistoryCommand(
            kind=admin_pb2.COMMAND_KIND_CREATE, code="OK", position=documents_pb2.Position(epoch=1, index=1)
        )
    ]
    for place, payload in enumerate(payloads):
        position = documents_pb2.Position(epoch=1, index=place + 2)
        made.append(
            admin_pb2.HistoryCommand(kind=admin_pb2.COMMAND_KIND_MESSAGE, code=code, payload=payload, position=position)
        )
    return made


@pytest.mark.parametrize(
    ("commands", "lost", "duplicated", "in_order"),
    [
        (history(b'{"n":1}', b'{"n":2}'), 0, 0, True),
        (history(b'{"n":1}'), 1, 0, True),
        (history(b'{"n":1}', b'{"n":2}', b'{"n":2}'), 0, 1, True),
        (history(b'{"n":2}', b'{"n":1}'), 0, 0, False),
        (history(b'{"n":1}', b'{"n":2}', code="FAILED"), 0, 0, False),
    ],
    ids=["as sent", "lost", "doubled", "reordered", "not applied"],
)
def test_history_is_checked_message_by_message(
    commands: list[admin_pb2.HistoryCommand], lost: int, duplicated: int, in_order: bool
) -> None:
    found = Audit()
    check_history("n1", commands, [b'{"n": 1}', b'{"n": 2}'], found)
    assert (found.lost, found.duplicated, found.in_order) == (lost, duplicated, in_order)
    assert found.passed == (not lost and not duplicated and in_order)


@pytest.mark.parametrize("flaw", ["watcher_matches", "watcher_resets", "acks_in_order"])
def test_demo_fails_if_any_single_check_fails(flaw: str) -> None:
    result = Result("r", 1, 1, 3, watcher_matches=True)
    assert result.passed
    setattr(result, flaw, 1 if flaw == "watcher_resets" else False)
    assert not result.passed
