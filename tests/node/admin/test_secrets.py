"""Tests that rotating the secrets locks out no node, as far as the node that handles the request can determine."""

from __future__ import annotations

import asyncio

import pytest

from chaos.sim.secrets import SimulatedSecrets
from cluster.errors import InvalidRequest
from cluster.ids import NodeId
from cluster.node.admin.secrets import replace_secrets
from tests.node.admin.admin_node import Node

PLANNED = {"stolen": False, "reason": "a year has passed"}


async def test_a_node_on_its_first_run_gets_time_to_report_its_key() -> None:
    node = Node()
    assert node.context.security is not None
    node.context.security.secrets = SimulatedSecrets("n1")
    node.cluster.join("n2", key="")
    node.context.core.connected.add(NodeId("n2"))
    asyncio.get_running_loop().call_soon(node.cluster.join, "n2")
    assert await replace_secrets(node.context, 0, PLANNED) == 1


async def test_a_node_that_never_ran_is_waited_for_unless_the_secrets_were_stolen() -> None:
    """Nobody knows its key, so it could not come back."""
    node = Node()
    assert node.context.security is not None
    node.context.security.secrets = own = SimulatedSecrets("n1")
    node.cluster.join("n2", key="")
    with pytest.raises(InvalidRequest, match="n2 never started"):
        await replace_secrets(node.context, 0, PLANNED)
    assert (node.cluster.access.secrets.number, own.number) == (0, 0)
    assert await replace_secrets(node.context, 0, PLANNED | {"stolen": True}) == 1
    node.cluster.join("n2", secrets=1)
    assert await replace_secrets(node.context, 0, PLANNED) == own.number == node.cluster.access.secrets.number == 2
