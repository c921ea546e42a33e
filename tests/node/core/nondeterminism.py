"""A simulated cluster in which one document's handlers are nondeterministic on selected nodes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Program
from cluster.foundation.session.operations import Kind, Reply
from cluster.ids import NodeId
from cluster.node.divergence_hook import LeakingLoader
from cluster.raft.events import Transfer
from cluster.shard.messages.divergence import Divergence, Resolution
from cluster.shard.replica import ShardReplica
from tests.node.core.tally import TallyLoader
from tests.node.core.world import Client, SimulatedNode, World, tallies

MARKER = "the-host"
BOARD = b'''
from cluster import Command, Document, Record, anyone, field, on

class Cell(Record):
    owner: str
    moves: int

class Board(Document, version=1):
    """Cells and who has them."""

    gate = anyone
    board: dict[int, Cell] = field.private()

    @on.message
    def claim(self, ctx: Command, cell: int, owner: str) -> str:
        self.board[cell] = Cell(owner, len(self.board))
        return owner

    @on.message
    def hush(self, ctx: Command, cell: int, owner: str) -> None:
        self.board[cell] = Cell(owner, len(self.board))

    @on.message
    def count(self, ctx: Command) -> int:
        return len(self.board)
'''


class Loader:
    """A loader for the tally test document and for document code that behaves differently on selected nodes."""

    def __init__(self, leak: str) -> None:
        self._tally = TallyLoader()
        self._real = LeakingLoader(MARKER, lambda: leak) if leak else BundleLoader()

    def load(self, code: bytes) -> Program:
        return self._tally.load(code) if code.startswith(b"tally") else self._real.load(code)


def planted(leaks: Callable[[NodeId], str], seed: int = 1, shards: int = 1, **more: object) -> World:
    """A cluster with the board deployed and one document `a`. leaks: what handlers of a node see instead of the marker."""
    world, client = tallies(shards=shards, seed=seed, loader=lambda node: Loader(leaks(node.name)), **more)
    client.deploy("board", Bundle("board", (("board.py", BOARD),)).encode())
    assert client.insist(Kind.CREATE, "a", space="board").failure is None
    return world


def leaky(**more: Any) -> tuple[World, set[NodeId]]:
    """A planted cluster, and the nodes whose handlers see something else from their next start on. There are none yet."""
    leaking: set[NodeId] = set()
    return planted(lambda name: "its-own-host" if name in leaking else "", **more), leaking


def with_one_that_differs(place: int = 0, **more: Any) -> tuple[World, SimulatedNode, set[NodeId]]:
    """A cluster, a follower whose handlers see something else than those of the others, and who leaks."""
    world, leaking = leaky(**more)
    victim = followers_of(world)[place]
    leaking.add(victim.name)
    restarted(world, victim)
    return world, victim, leaking


def led_by_one_that_differs() -> tuple[World, SimulatedNode]:
    """A cluster, and its leader, whose handlers see something else than those of the others."""
    world, leaking = leaky()
    wrong = leader_of(world)
    leaking.add(wrong.name)
    restarted(world, wrong)
    lead(world, wrong)
    return world, wrong


def replica_of(node: SimulatedNode, key: str = "a") -> ShardReplica:
    return node.core.replicas[node.core.routing.shard_of("board", key)]


def leader_of(world: World) -> SimulatedNode:
    return next(node for node in world.nodes.values() if node.up and replica_of(node).leads)


def followers_of(world: World) -> list[SimulatedNode]:
    return [node for node in world.nodes.values() if node.up and not replica_of(node).leads]


def reports(world: World) -> dict[NodeId, list[Divergence]]:
    return {node.name: node.core.replica_set.divergences.reports.all() for node in world.nodes.values() if node.up}


def healed(world: World) -> bool:
    """Whether every node has settled the report and has the same record."""
    known = reports(world)
    return (
        all(each and all(report.remedy is Resolution.HEALED for report in each) for each in known.values())
        and len(set(world.records("a", "board"))) == 1
    )


def claim(client: Client, cell: int, owner: str, channel: str = "claim", **more: object) -> Reply:
    return client.insist(Kind.SEND, "a", channel, {"cell": cell, "owner": owner}, space="board", **more)


def state(node: SimulatedNode) -> dict[str, dict[int, dict[str, object]]]:
    live = replica_of(node).cache.get("board", "a")
    assert live.instance is not None
    decoded: dict[str, dict[int, dict[str, object]]] = msgspec.msgpack.decode(live.instance.dump(), strict=False)
    return decoded


def restarted(world: World, node: SimulatedNode) -> None:
    """Restart a node, so that its loader is made with the test's new settings."""
    node.crash()
    world.run(50)
    node.boot()
    world.run_until(world.settled)
    world.run(300)


def lead(world: World, node: SimulatedNode) -> None:
    """Make a node lead the board's shard."""
    replica = replica_of(node)
    for _ in range(50):
        if replica.serves:
            return
        now = leader_of(world)
        transfer(world, now, node)
        world.run(400)
    raise AssertionError("it does not come to lead")


def transfer(world: World, now: SimulatedNode, then: SimulatedNode) -> None:
    replica = replica_of(now)
    replica.handle(Transfer(replica_of(then).replica), world.now_ms, now.core._turn)
