"""Tests that an operator is never told that nothing changed after a call whose response was lost."""

import math
import socket
from unittest.mock import AsyncMock

import pytest

from cluster.cli.node import drain
from cluster.errors import Applied, InvalidRequest, Unavailable
from cluster.tools.rpc import leader
from cluster.tools.rpc.calls import ClusterAccess, ask_one

PLACE = ClusterAccess([], lambda principal: {"principal": "operator@local"}).at("127.0.0.1:1")
CALLS = {
    leader: lambda: leader.ShardLeader(1, {"n1": PLACE}, math.inf).ask("MoveReplica"),
    drain: lambda: drain.ask_until_answered([PLACE, PLACE], "ChangeStanding"),
}


@pytest.mark.parametrize("first", [Applied.NO, Applied.UNKNOWN])
@pytest.mark.parametrize("module", CALLS)
async def test_a_refusal_inherits_the_outcome_of_an_earlier_attempt(module, first, monkeypatch):
    monkeypatch.setattr(module, "check_quorum", AsyncMock())
    monkeypatch.setattr(module, "ask_one", AsyncMock(side_effect=[Unavailable("504", applied=first), InvalidRequest("no")]))
    with pytest.raises(InvalidRequest) as refused:
        await CALLS[module]()
    assert refused.value.applied is first


async def test_a_refused_connection_is_not_an_unknown_outcome():
    with socket.socket() as unlistening:
        unlistening.bind(("127.0.0.1", 0))
        with pytest.raises(Unavailable) as failed:
            await ask_one(PLACE.access.at(f"127.0.0.1:{unlistening.getsockname()[1]}"), "GetStatus", timeout_s=60)
    assert failed.value.applied is Applied.NO
