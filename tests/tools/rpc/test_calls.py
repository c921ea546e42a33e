"""Tests for single calls to a node, over a channel that exists only in memory."""

import pytest

from cluster.errors import InvalidRequest
from cluster.tools.rpc import calls
from cluster.tools.rpc.calls import NODE_METADATA, ClusterAccess, ask_one


class EchoChannel:
    """Responds with the node to which a call is to be forwarded."""

    async def call(self, path, request, decode, metadata, timeout_s):
        return dict(metadata).get(NODE_METADATA)


@pytest.fixture(autouse=True)
def _no_sockets(monkeypatch):
    monkeypatch.setattr(calls, "open_channel", lambda address, credentials: EchoChannel())


def proof(who):
    return {"principal": "ann@acme"}


async def test_direct_and_forwarded_calls_share_the_channel_of_their_gateway():
    access = ClusterAccess(["n1"], proof, channels={})
    assert await ask_one(access.at("n1"), "GetStatus") is None
    channel = access.channels["n1"]
    assert await ask_one(access.at("n1").passed_on("n2"), "GetStatus") == "n2"
    assert access.channels == {"n1": channel}


async def test_an_address_that_fails_its_check_is_not_called():
    class Wary(ClusterAccess):
        def check(self, address):
            raise InvalidRequest(f"{address} is taken")

    with pytest.raises(InvalidRequest, match="n1 is taken"):
        await ask_one(Wary(["n1"], proof, channels={}).at("n1"), "GetStatus")
