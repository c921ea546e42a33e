"""Tests for the peer version that a cluster requires without an operator."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from cluster.errors import Unavailable
from cluster.node import node as node_module
from cluster.node.membership import required_version
from cluster.node.membership.required_version import initial_requirement, require_previous_release
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN
from cluster.simulate.node import SimulatedNode
from tests.node.membership.founding import a_cluster, comes


@pytest.fixture
def no_pauses(monkeypatch):
    monkeypatch.setattr(required_version, "RETRY_S", 0)


async def test_a_new_cluster_requires_this_release_from_its_creation(tmp_path, monkeypatch):
    monkeypatch.setattr(node_module, "require_previous_release", AsyncMock())
    async with a_cluster(tmp_path) as (node, _):
        assert node.core.metadata.current.protocol == PROTOCOL_VERSION_MAX


def test_the_simulator_requires_this_release_in_its_first_metadata():
    metadata = SimulatedNode(0, 1_900_000_000_000, None).core.metadata.current
    assert (metadata.version, metadata.protocol) == (1, PROTOCOL_VERSION_MAX)


def test_a_connected_peer_of_the_previous_release_gets_no_field_that_it_would_reject():
    assert initial_requirement([PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN]) == {}
    assert initial_requirement([PROTOCOL_VERSION_MAX] * 2) == {"protocol": PROTOCOL_VERSION_MAX}


async def test_any_other_cluster_comes_to_require_the_previous_release(tmp_path, monkeypatch):
    monkeypatch.setattr(node_module, "initial_requirement", lambda versions: {})
    async with a_cluster(tmp_path) as (node, _):
        await comes(lambda: node.core.metadata.current.protocol != 0)
        assert node.core.metadata.current.protocol == PROTOCOL_VERSION_MIN


@pytest.mark.parametrize(("leads", "reaches"), [(True, False), (False, True)])
async def test_the_requirement_is_sent_until_this_node_has_applied_it(leads, reaches, no_pauses):
    required = iter([0, PROTOCOL_VERSION_MIN - 1, PROTOCOL_VERSION_MIN])
    decide = AsyncMock(side_effect=[Unavailable("no leader"), {}])
    await require_previous_release(required.__next__, lambda: leads, lambda: reaches, decide)
    assert [call.args for call in decide.await_args_list] == [("require", {"protocol": PROTOCOL_VERSION_MIN})] * 2


async def test_a_follower_sends_nothing_while_a_live_member_may_be_too_old(no_pauses):
    required = iter([0, 0, PROTOCOL_VERSION_MIN])
    decide = AsyncMock()
    await require_previous_release(required.__next__, lambda: False, lambda: False, decide)
    decide.assert_not_awaited()
