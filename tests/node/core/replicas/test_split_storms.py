"""Tests for concurrent shard splits and replica moves under random faults.

Acknowledged writes must appear once and in order, each document must be in exactly one shard, replicas must agree, and no stray
data may remain.
"""

from __future__ import annotations

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_KEY, SYSTEM_SHARD, SYSTEM_SPACE, ShardId
from cluster.shard.map.hashing import key_hash
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from cluster.shard.system.program import OPERATOR
from tests.node.core.actors import Actor, ReaderOf, Watcher, Writer, settle
from tests.node.core.placement.movers import Mover
from tests.node.core.storm import MESSAGES, Storm, check_healthy, check_survived
from tests.node.core.world import SHORT_LOGS, World, tallies
from tests.seeds import seeds, share

pytestmark = pytest.mark.slow

NODES, COPIES = 5, 3
KEYS = [f"k{number}" for number in range(24)]
BUSY = KEYS[:4]
STORM_STEPS = 4_000
SPLITS = 6
SEEDS = 8


class Splitter(Actor):
    """Asks for splits between two documents until enough of them were accepted."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.asked: list[int] = []
        self.planned = 0

    def opened(self) -> None:
        self.asked = []

    def step(self) -> None:
        client = self.connected()
        if client is None or self.world.random.random() > 0.02:
            return
        answers = [reply for number in self.asked for reply in client.replies.get(number, [])]
        self.planned += sum(reply.failure is None for reply in answers)
        self.asked = [number for number in self.asked if number not in client.replies]
        if self.planned >= SPLITS:
            return
        shard_map = client.node.core.routing.map
        shard = self.world.random.choice(shard_map.shards[1:])
        hashes = sorted(each for key in KEYS if shard.start <= (each := key_hash("tally", key)) < shard.end)
        if len(hashes) < 2:
            return
        at = self.world.random.choice(hashes[1:])
        request = {"shard": shard.shard, "at": at}
        system = {"space": SYSTEM_SPACE, "principal": str(OPERATOR)}
        self.asked.append(client.submit(Kind.SEND, SYSTEM_KEY, "split", request, **system))


def planned(world: World) -> bool:
    """Whether a node knows a split that is not done."""
    maps = [node.core.metadata.current.shard_map for node in world.nodes.values()]
    return any(each is None or each.splits for each in maps) or len({each.version for each in maps if each is not None}) > 1


def strangers(world: World) -> list[tuple[str, int, str]]:
    """Data on disk of documents that do not belong to the shard that stores them."""
    found: list[tuple[str, int, str]] = []
    for node in world.nodes.values():
        for family in (Family.RECORDS, Family.HISTORY):
            for key, _ in node.engine.scan(family, b"", b"\xff" * 8):
                shard = ShardId(int.from_bytes(key[:4], "big"))
                rest = key[8:] if family is Family.RECORDS else key[4:]
                document = keys.document_of(rest) if family is Family.RECORDS else keys.history_document_of(rest)
                owner = node.core.routing.shard_of(document.space, document.key)
                if shard not in (owner, SYSTEM_SHARD) or shard not in node.core.replicas:
                    found.append((node.name, shard, str(document)))
    return found


@pytest.mark.extended
@pytest.mark.parametrize("seed", seeds(share(range(SEEDS), 1)))
def test_acknowledged_writes_survive_split_storms(seed: int) -> None:
    world, client = tallies(*KEYS, nodes=NODES, shards=1, seed=seed, compaction=SHORT_LOGS, checkpoints=seed % 5 != 4)
    writers = [Writer(world, key, number, MESSAGES) for number, key in enumerate([*BUSY, *BUSY])]
    watchers = [Watcher(world, key) for key in BUSY]
    readers = [ReaderOf(world, BUSY[0], [writers[0], writers[4]])]
    movers = [Mover(world, ShardId(1), tidies=True)]
    actors: list[Actor] = [*writers, *watchers, *readers, *movers, Splitter(world)]
    # Some storms leave the system shard without a majority nearly all the time, so the first split is planned before.
    world.tell_system("split", {"shard": 1, "at": sorted(key_hash("tally", key) for key in KEYS)[len(KEYS) // 2]})
    Storm(world).passes(actors, STORM_STEPS)
    movers[0].ends = True
    settle(world, actors, lambda: all(writer.done for writer in writers) and all(mover.done for mover in movers))
    world.run_until(lambda: not planned(world))
    assert len(client.node.core.routing.map.shards) > 2
    # A shard that split off in the middle of a move keeps the voters of that moment, which may be two.
    movers = [Mover(world, each.shard, tidies=True) for each in client.node.core.routing.map.shards[1:]]
    for mover in movers:
        mover.ends = True
    settle(world, [*movers], lambda: all(mover.done for mover in movers))
    check_survived(world, actors, writers, watchers)
    for key in KEYS:
        world.run_until(lambda key=key: len(set(world.records(key))) == 1 and len(world.records(key)) == COPIES)
    check_healthy(world)
    world.run_until(lambda: not strangers(world), 60_000)
