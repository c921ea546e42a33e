"""Tests for admin calls that are forwarded to the node that they name."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import pytest

from cluster.errors import NotLeader, OutcomeUnknown
from cluster.foundation.session.operations import Operation, Reply
from cluster.ids import NodeId
from cluster.node.admin.node_calls import ADDED, ANSWERS, ASK_NODE, AskNode, call_node, serve_node_calls

ALICE = "alice@staff"


class Leaders:
    """The part of `LeaderCalls` that has the methods of other nodes."""

    def __init__(self) -> None:
        self.handlers: dict[str, Callable[[bytes], Awaitable[bytes]]] = {}

    def serve_bytes(self, name: str, handler: Callable[[bytes], Awaitable[bytes]]) -> None:
        self.handlers[name] = handler


async def answer(method: str, request: dict[str, Any], principal: str) -> dict[str, Any]:
    if method == "MoveReplica":
        raise NotLeader("not me", leader="n3")
    return {"method": method, "record": request["hash"][::-1], "by": principal, "none": None}


async def nobody(operation: Operation, timeout_ms: float, node: NodeId) -> Reply:
    raise TimeoutError


def to_n2() -> AskNode:
    """How n1 asks n2."""
    there = Leaders()
    serve_node_calls(there, answer)  # type: ignore[arg-type]

    async def ask(operation: Operation, timeout_ms: float, node: NodeId) -> Reply:
        assert node == "n2"
        return Reply(operation.id, payload=await there.handlers[operation.channel](operation.payload))

    return ask


async def test_the_response_of_another_node_is_relayed_unchanged() -> None:
    got = await call_node(to_n2(), NodeId("n2"), "InspectDocument", {"hash": b"\x00\xff"}, ALICE)
    assert got == {"method": "InspectDocument", "record": b"\xff\x00", "by": ALICE, "none": None}


@pytest.mark.parametrize(
    ("answers", "known"), [(ANSWERS - 1, False), (ANSWERS, True)], ids=["previous release", "this release"]
)
async def test_a_node_gets_no_field_that_its_gateway_would_reject(answers, known, monkeypatch) -> None:
    async def listed(method, request, principal):
        return {"authorities": [{"name": "acme", "new": 1}], "count": 1}

    monkeypatch.setitem(ADDED, "ListAccess", {"authorities.new": ANSWERS, "absent.new": ANSWERS})
    there = Leaders()
    serve_node_calls(there, listed)  # type: ignore[arg-type]
    body = msgspec.msgpack.encode({"method": "ListAccess", "request": {}, "principal": ALICE, "answers": answers})
    response = msgspec.msgpack.decode(await there.handlers[ASK_NODE](body))["response"]
    assert response == {"authorities": [{"name": "acme", "new": 1} if known else {"name": "acme"}], "count": 1}


async def test_the_error_of_another_node_is_relayed_too() -> None:
    with pytest.raises(NotLeader, match="not me") as raised:
        await call_node(to_n2(), NodeId("n2"), "MoveReplica", {}, ALICE)
    assert raised.value.details["leader"] == "n3"


async def test_the_outcome_is_unknown_if_the_node_does_not_respond() -> None:
    with pytest.raises(OutcomeUnknown, match="n2"):
        await call_node(nobody, NodeId("n2"), "GetStatus", {}, ALICE)
