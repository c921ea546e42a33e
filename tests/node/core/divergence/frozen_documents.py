"""Simulated clusters with diverged documents, and the operator's commands for them."""

from __future__ import annotations

import base64

from cluster.foundation.session.operations import Kind, Reply
from cluster.shard.messages.divergence import Divergence, Resolution
from tests.node.core.nondeterminism import MARKER, claim, leader_of, planted, replica_of, reports
from tests.node.core.tally import session_id
from tests.node.core.world import Client, SimulatedNode, World


def frozen_world() -> tuple[World, Client]:
    """Three replicas, three states, and the document frozen on all of them."""
    world = planted(lambda name: f"host-of-{name}")
    client = world.client(leader_of(world).name)
    session = session_id(5)
    assert claim(client, 1, MARKER, session=session, sequence=1).failure is None
    world.run_until(lambda: all(each and each[0].remedy is Resolution.FROZEN for each in reports(world).values()))
    assert len(set(world.records("a", "board"))) == 3
    return world, client


def order(node: SimulatedNode, epoch: int, reason: str = "it is right", record: bytes | None = None) -> dict[str, object]:
    found = replica_of(node).cache.get("board", "a").record() if record is None else record
    return {"node": node.name, "reason": reason, "epoch": epoch, "record": base64.b64encode(found).decode()}


def thaw(client: Client, order: dict[str, object]) -> Reply:
    return client.insist(Kind.THAW, "a", payload=order, space="board", principal="root@acme")


def erase(client: Client, *, history: bool) -> Reply:
    order = {"reason": "she asked for it", "history": history}
    return client.insist(Kind.ERASE, "a", payload=order, space="board", principal="root@acme")


def report_on(node: SimulatedNode) -> Divergence:
    return node.core.replica_set.divergences.reports.all()[0]
