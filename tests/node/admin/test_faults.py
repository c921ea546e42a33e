"""Tests for how a node reports halted replicas and diverged documents."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from cluster.foundation.access import NO_ACCESS, Access, Grant, NodeAccess, Role
from cluster.foundation.session.operations import Kind
from cluster.gossip.messages import State
from cluster.ids import NodeId, ShardId
from cluster.node.admin.context import AdminContext, Row
from cluster.node.admin.faults import list_divergences, list_halted
from cluster.shard.health import HealthEvent
from cluster.shard.messages.divergence import Divergence, Resolution
from tests.node.core.world import SimulatedNode, World

SHARD = ShardId(1)


async def halted(node: SimulatedNode, *, down: SimulatedNode | None = None) -> list[Row]:
    """What the node lists. down: a node that gossip believes dead."""
    nodes = [
        SimpleNamespace(node=each.name, state=State.DEAD if each is down else State.ALIVE) for each in node.world.nodes.values()
    ]
    context = cast(AdminContext, SimpleNamespace(core=node.core, nodes=lambda: nodes))
    rows: list[Any] = (await list_halted(context, {}))["halted"]
    return rows


async def test_the_document_whose_command_crashes_processes_is_named() -> None:
    """An operator has to repair it after the command was isolated."""
    world = World(shards=1)
    client = world.start()
    assert client.insist(Kind.CREATE, "a").failure is None
    halts = next(node for node in world.nodes.values() if node is not world.leader("a"))
    replica = halts.core.replicas[SHARD]
    world.run_until(lambda: replica.applied == world.leader("a").core.replicas[SHARD].applied)
    replica.health = replica.health.after(HealthEvent.APPLY_FAILED, "it ended the process twice", 0)
    assert client.insist(Kind.SEND, "a", "add", {"amount": 4}).failure is None
    world.run_until(lambda: replica.raft.commit_index > replica.applied)
    (found,) = await halted(halts)
    assert (found["document"], found["offset"]) == ({"space": "tally", "key": "a"}, 0)


SECURE = Access(
    nodes=(NodeAccess("n1", b"key"),),
    grants=(Grant("olga@staff", Role.OPERATOR), Grant("owen@acme", Role.OWNER, "chat"), Grant("obs@staff", Role.OBSERVER)),
)


@pytest.mark.parametrize(
    ("who", "access", "field"),
    [
        ("olga@staff", SECURE, "members/ann@acme"),
        ("owen@acme", SECURE, "members/ann@acme"),
        ("obs@staff", SECURE, "members"),
        ("obs@staff", NO_ACCESS, "members/ann@acme"),
    ],
)
async def test_observers_see_which_field_differs_but_not_its_value(who: str, access: Access, field: str) -> None:
    n1 = NodeId("n1")
    what = ("chat", "lobby", 1, 2, 3, 0, "join", ("state",), "members/ann@acme")
    report = Divergence(SHARD, *what, (), (n1,), n1, False, Resolution.HEALED, 1)
    reports = SimpleNamespace(list_for_display=lambda replica_of: [report])
    metadata = SimpleNamespace(current=SimpleNamespace(access=access))
    core = SimpleNamespace(
        node=n1, replica_set=SimpleNamespace(divergences=SimpleNamespace(reports=reports)), metadata=metadata
    )
    rows: list[Any] = (await list_divergences(cast(AdminContext, SimpleNamespace(core=core)), {}, who))["divergences"]
    assert [row["field"] for row in rows] == [field]


async def test_a_voter_that_accepts_no_entries_is_also_listed_by_its_leader() -> None:
    """Its own node may not know of a problem, or not answer."""
    world = World(shards=1)
    client = world.start()
    assert client.insist(Kind.CREATE, "a").failure is None
    leader = world.leader("a")
    silent = next(node for node in world.nodes.values() if node is not leader)
    replica = silent.core.replicas[SHARD]
    world.run_until(lambda: replica.applied == leader.core.replicas[SHARD].applied)
    assert await halted(leader) == await halted(silent) == []
    replica.health = replica.health.after(HealthEvent.LOG_CONTRADICTED, "two leaders")
    assert world.client(leader.name).insist(Kind.SEND, "a", "add", {"amount": 4}).failure is None
    assert await halted(leader) == [], "a reply may be on its way"
    world.run(15_000)
    (own,) = await halted(silent)
    (told,) = await halted(leader)
    assert own["cause"] == "two leaders"
    assert (told["shard_id"], told["node_id"], told["raft_index"]) == (SHARD, silent.name, replica.applied + 1)
    assert str(leader.name) in told["cause"]
    assert await halted(leader, down=silent) == [], "dead nodes are reported as such"
