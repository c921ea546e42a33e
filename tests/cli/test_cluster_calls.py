"""Tests which nodes a command calls, and how it fails if none responds."""

from unittest.mock import AsyncMock

import pytest

from cluster.cli.cluster_calls import Cluster, ask_first, open_client
from cluster.errors import Unavailable
from cluster.foundation.command_errors import Unreachable
from cluster.tools.local.connections import NamedCluster, by_name
from cluster.tools.local.local_cluster import AddressTaken


async def test_no_session_is_opened_at_an_address_that_another_program_has_taken(node):
    class Taken(NamedCluster):
        def check(self, address):
            raise AddressTaken(f"another cluster listens on {address}")

    with pytest.raises(AddressTaken):
        async with open_client(Taken([node.address], by_name)):
            pass


async def test_a_node_is_identified_only_if_one_must_be_avoided(node):
    node.answers["GetStatus"] = [Unavailable("starting")]
    node.answers["FinishUpgrade"] = [{"changed": True}]
    assert (await ask_first(NamedCluster([node.address], by_name).routes, "FinishUpgrade")).changed


def test_a_question_that_no_node_answers_fails_with_the_last_error(monkeypatch):
    monkeypatch.setattr(Cluster, "ask_all", AsyncMock(return_value={"n1": Unavailable("starting")}))
    with pytest.raises(Unreachable, match="no node answered: n1: starting"):
        Cluster().answers("GetStatus")
