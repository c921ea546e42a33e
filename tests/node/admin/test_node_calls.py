"""Tests for admin calls that are forwarded to the node that they name."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import pytest

from cluster.errors import InvalidRequest, NotLeader, OutcomeUnknown
from cluster.foundation.session.failures import failure_of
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


def to_n2(*, knows: bool = True) -> AskNode:
    """How n1 asks n2. knows: whether n2 is of a release that has such calls."""
    there = Leaders()
    serve_node_calls(there, answer)  # type: ignore[arg-type]

    async def ask(operation: Operation, timeout_ms: float, node: NodeId) -> Reply:
        assert node == "n2"
        if not knows:
            return Reply(
                operation.id, failure=failure_of(InvalidRequest(f"this node does not support the method {operation.channel}"))
            )
        return Reply(operation.id, payload=await there.handlers[operation.channel](operation.payload))

    return ask


async def test_the_response_of_another_node_is_relayed_unchanged() -> None:
    got = await call_node(to_n2(), NodeId("n2"), "InspectDocument", {"hash": b"\x00\xff"}, ALICE)
    assert got == {"method": "InspectDocument", "record": b"\xff\x00", "by": ALICE, "none": None}


@pytest.mark.parametrize(
    ("call", "known"), [({"answers": 5}, False), ({"answers": ANSWERS}, True)], ids=["0.6.0", "this release"]
)
async def test_an_older_node_gets_no_field_that_its_gateway_would_refuse(call: dict[str, Any], known: bool) -> None:
    async def listed(method: str, request: dict[str, Any], principal: str) -> dict[str, Any]:
        assert ADDED[method]["authorities.groups"] == 6
        return {"authorities": [{"name": "acme", "groups": []}]}

    there = Leaders()
    serve_node_calls(there, listed)  # type: ignore[arg-type]
    body = msgspec.msgpack.encode({"method": "ListAccess", "request": {}, "principal": ALICE, **call})
    told = msgspec.msgpack.decode(await there.handlers[ASK_NODE](body))["response"]
    authority = {"name": "acme", "groups": []} if known else {"name": "acme"}
    assert told == {"authorities": [authority]}


@pytest.mark.parametrize(("answers", "known"), [(6, False), (ANSWERS, True)], ids=["0.7.0", "this release"])
async def test_the_previous_release_gets_a_status_without_the_new_fields(answers: int, known: bool) -> None:
    added = {"awaits_hosts": True, "shard_map_conflicts": ["why"], "round_trips_us": {"n2": 1}, "blocked_links": []}

    async def status(method: str, request: dict[str, Any], principal: str) -> dict[str, Any]:
        return {"wal_deleted_ms": 1, **added}

    there = Leaders()
    serve_node_calls(there, status)  # type: ignore[arg-type]
    body = msgspec.msgpack.encode({"method": "GetStatus", "request": {}, "principal": ALICE, "answers": answers})
    told = msgspec.msgpack.decode(await there.handlers[ASK_NODE](body))["response"]
    assert told == {"wal_deleted_ms": 1, **(added if known else {})}


async def test_the_error_of_another_node_is_relayed_too() -> None:
    with pytest.raises(NotLeader, match="not me") as raised:
        await call_node(to_n2(), NodeId("n2"), "MoveReplica", {}, ALICE)
    assert raised.value.details["leader"] == "n3"


async def test_a_node_of_an_older_release_or_without_an_answer_is_an_error() -> None:
    with pytest.raises(InvalidRequest, match="does not support"):
        await call_node(to_n2(knows=False), NodeId("n2"), "GetStatus", {}, ALICE)
    with pytest.raises(OutcomeUnknown, match="n2"):
        await call_node(nobody, NodeId("n2"), "GetStatus", {}, ALICE)
