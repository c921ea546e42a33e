"""Tests for the log version at which a new cluster starts."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from cluster.errors import Unavailable
from cluster.node.membership import initial_version
from cluster.shard.model.cluster_metadata import INITIAL_PROTOCOL
from cluster.shard.model.entries import RULES
from cluster.simulate.node import SimulatedNode
from tests.node.membership.founding import a_cluster, comes


async def test_a_new_node_and_the_simulator_start_at_a_version_in_which_full_documents_store_link_updates(tmp_path):
    semantics = SimulatedNode(0, 1_900_000_000_000, None).core.metadata.semantics
    assert RULES[semantics].overdraws
    assert RULES[INITIAL_PROTOCOL].overdraws
    async with a_cluster(tmp_path) as (node, _):
        await comes(lambda: node.core.metadata.semantics == INITIAL_PROTOCOL)


@pytest.mark.parametrize(("last", "attempts"), [(INITIAL_PROTOCOL, 2), (INITIAL_PROTOCOL - 1, 0)])
async def test_the_version_is_required_only_if_the_last_initial_node_supports_it(last, attempts, monkeypatch):
    monkeypatch.setattr(initial_version, "RETRY_S", 0)
    early = {"n2": INITIAL_PROTOCOL + 1}
    connected = iter([{}, early, *[early | {"n3": last}] * 2])
    decide = AsyncMock(side_effect=[Unavailable("no leader"), {}])
    await initial_version.require_initial_version(["n2", "n3"], lambda: next(connected), decide)
    assert decide.await_count == attempts
