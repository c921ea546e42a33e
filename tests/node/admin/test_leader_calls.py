"""Tests for admin calls to a shard's leader: their wire format, and which node responds.

`leader_messages.txt` holds each call as the previous release encodes it: the method, the request and the response, each on its
own line.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from cluster.errors import InvalidRequest, NotLeader, OutcomeUnknown
from cluster.foundation.session.operations import Operation, Reply
from cluster.ids import NodeId, ShardId
from cluster.node.admin import leader_messages
from cluster.node.admin.leader_calls import LeaderCalls
from cluster.node.admin.leader_messages import (
    TRANSFER_LEADER,
    LeaderMethod,
    TransferLeaderRequest,
    TransferLeaderResponse,
)

RECORDED = [
    tuple(recorded.split("\n"))
    for recorded in Path(__file__).with_name("leader_messages.txt").read_text().strip().split("\n\n")
]
METHODS = {each.name: each for each in vars(leader_messages).values() if isinstance(each, LeaderMethod)}
SHARD = ShardId(3)


def test_every_method_has_a_recorded_call() -> None:
    assert {method for method, _, _ in RECORDED} == set(METHODS)


@pytest.mark.parametrize(("method", "request_sent", "response_sent"), RECORDED)
def test_bytes_of_the_previous_release_are_understood_and_sent(method: str, request_sent: str, response_sent: str) -> None:
    for sent, kind in ((request_sent, METHODS[method].request), (response_sent, METHODS[method].response)):
        assert msgspec.json.encode(msgspec.json.decode(sent, type=kind)) == sent.encode()


@pytest.mark.parametrize("method", METHODS.values(), ids=METHODS)
def test_unknown_fields_are_ignored_and_missing_ones_have_defaults(method: LeaderMethod[Any, Any]) -> None:
    for kind in (method.request, method.response):
        assert msgspec.json.decode(b'{"of_a_later_release":{"a":[1]}}', type=kind) == kind()


class Loop:
    """The part of `NodeLoop` that `LeaderCalls` uses. leader: who leads SHARD, by what this node knows."""

    def __init__(self, node: str, leader: str | None) -> None:
        self.core = SimpleNamespace(
            node=NodeId(node), clients=SimpleNamespace(routes=SimpleNamespace(locate=lambda shard: leader))
        )
        self.on_control: Callable[[Any, Operation], None]
        self.answers: list[Reply] = []

    def answer_control(self, stream: object, reply: Reply) -> None:
        self.answers.append(reply)


async def transfer(request: TransferLeaderRequest) -> TransferLeaderResponse:
    if request.to_node == "n9":
        raise NotLeader("node n2 does not lead shard 3", leader="n3", shard=SHARD)
    return TransferLeaderResponse("n2", request.to_node, request.to_node, 5, True)


def node_beside(leader: LeaderCalls) -> LeaderCalls:
    """Calls of n1, which passes them on to n2."""

    async def ask(operation: Operation, timeout_ms: float, shard: ShardId) -> Reply:
        await leader._serve((NodeId("n1"), 1), operation)
        return leader._loop.answers.pop()  # type: ignore[attr-defined, no-any-return]

    return LeaderCalls(Loop("n1", "n2"), ask)  # type: ignore[arg-type]


async def never(operation: Operation, timeout_ms: float, shard: ShardId) -> Reply:
    raise TimeoutError


async def test_the_leader_answers_itself() -> None:
    calls = LeaderCalls(Loop("n2", "n2"), never)  # type: ignore[arg-type]
    calls.serve(TRANSFER_LEADER, transfer)
    response = await calls.call(TRANSFER_LEADER, SHARD, TransferLeaderRequest(SHARD, "n3"))
    assert response == TransferLeaderResponse("n2", "n3", "n3", 5, True)


async def test_another_node_forwards_the_call_and_gets_the_response_or_error() -> None:
    leader = LeaderCalls(Loop("n2", "n2"), never)  # type: ignore[arg-type]
    calls = node_beside(leader)
    with pytest.raises(InvalidRequest, match="does not support the method TransferLeader"):
        await calls.call(TRANSFER_LEADER, SHARD, TransferLeaderRequest(SHARD, "n3"))
    leader.serve(TRANSFER_LEADER, transfer)
    response = await calls.call(TRANSFER_LEADER, SHARD, TransferLeaderRequest(SHARD, "n3"))
    assert response == TransferLeaderResponse("n2", "n3", "n3", 5, True)
    with pytest.raises(NotLeader) as refused:
        await calls.call(TRANSFER_LEADER, SHARD, TransferLeaderRequest(SHARD, "n9"))
    assert refused.value.details["leader"] == "n3"


async def test_a_call_to_a_silent_leader_may_have_been_applied() -> None:
    calls = LeaderCalls(Loop("n1", "n2"), never)  # type: ignore[arg-type]
    with pytest.raises(OutcomeUnknown):
        await calls.call(TRANSFER_LEADER, SHARD, TransferLeaderRequest(SHARD, "n3"))
