"""A simulated cluster whose nodes archive to an in-memory object store."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

from cluster.errors import ArchiveDamaged, Unavailable
from cluster.foundation.session.operations import Kind, Reply
from cluster.ids import NodeId, ShardId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.shard.archive.bases import BaseEnd, Records, decode_end, decode_records
from cluster.shard.archive.logs import decode_log
from cluster.shard.archive.names import BASES, CODE, ERASED, HINTS, LOGS, NODES, BaseName, parse_base_name
from cluster.shard.archive.objects import Download, ObjectGone
from cluster.shard.compaction import CompactionConfig
from tests.node.core.world import Client, SimulatedNode, World, tallies

SHARD = ShardId(1)
SMALL = CompactionConfig(every_entries=16, kept_entries=4, lagging_entries=64)


class Store:
    """An in-memory object store that all nodes of a simulated cluster share.

    away: whether it rejects all writes.
    refuses: the names for which writes fail.
    unreadable: the names for which reads fail.
    repeated: the directories whose objects may be written twice.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.objects: dict[str, bytes] = {}
        self.away = False
        self.repeated: tuple[str, ...] = (CODE, NODES, ERASED, HINTS)
        self.refuses: Callable[[str], bool] = lambda name: False
        self.unreadable: Callable[[str], bool] = lambda name: False

    def run(self, duration_ms: float, **more: Any) -> None:
        """Let time pass, and store what the nodes ship. more: see `World.run`."""
        ends_ms = self.world.now_ms + duration_ms
        while self.world.now_ms < ends_ms:
            self.world.run(min(10.0, ends_ms - self.world.now_ms), **more)
            for node in self.world.nodes.values():
                if node.up and node.core.archiver is not None:
                    self.serve(node)

    def serve(self, node: SimulatedNode) -> None:
        """Complete a node's uploads and downloads."""
        self._serve(node.core.archiver.take_uploads(), node.core.archiver.uploads)
        self.answer(node, *node.core.archiver.take_downloads())

    def answer(self, node: SimulatedNode, *downloads: Download) -> None:
        """Give a node what it has asked for."""
        for wanted in downloads:
            node.core.archiver.downloads.deliver(wanted, self._content(wanted), self.world.now_ms)

    def _serve(self, uploads, answers) -> None:  # type: ignore[no-untyped-def]
        for upload in uploads:
            if self.away or self.refuses(upload.name):
                answers.on_failed(upload.name, "away", self.world.now_ms)
            else:
                assert upload.name not in self.objects or upload.name.startswith(self.repeated), "no name is used twice"
                body = upload.encode()
                if self.objects.setdefault(upload.name, body) == body:
                    answers.on_stored(upload.name, self.world.now_ms)
                else:
                    answers.taken_by_another(upload.name)

    def _content(self, wanted):  # type: ignore[no-untyped-def]
        if self.away or self.unreadable(wanted.name):
            return Unavailable("away")
        try:
            return wanted.read(self)
        except ArchiveDamaged as error:
            return error

    def names(self, prefix: str) -> list[str]:
        """The names of all objects that begin with this, sorted."""
        return sorted(name for name in self.objects if name.startswith(prefix))

    def sizes(self, prefix: str) -> dict[str, int]:
        """See `cluster.shard.archive.objects.ObjectReader`."""
        return {name: len(self.objects[name]) for name in self.names(prefix)}

    def read(self, name: str) -> bytes:
        """See `cluster.shard.archive.objects.ObjectReader`."""
        if name not in self.objects:
            raise ObjectGone(f"{name} is not in the archive", object=name)
        return self.objects[name]

    def has(self, name: str) -> bool:
        """See `cluster.shard.archive.objects.Store`."""
        return name in self.objects

    def folders(self, folder: str) -> list[str]:
        """See `cluster.shard.archive.objects.Store`."""
        below = [name.removeprefix(folder).partition("/") for name in self.names(folder)]
        return sorted({f"{folder}{name}/" for name, slash, _ in below if slash})

    def entries(self, shard: ShardId = SHARD) -> dict[int, tuple[int, bytes]]:
        """All entries of a shard in the archive: term and payload by index. Those that are there twice are equal."""
        found: dict[int, tuple[int, bytes]] = {}
        for name in self.names(LOGS):
            for part, runs in decode_log(name, self.objects[name], ""):
                for run in runs if part.shard == shard else ():
                    for place, payload in enumerate(run.payloads):
                        entry = (run.term, payload)
                        assert found.setdefault(run.first_index + place, entry) == entry
        return found

    def bases(self, shard: ShardId = SHARD) -> list[tuple[BaseName, BaseEnd, Records]]:
        """All complete bases of a shard, oldest first."""
        found = []
        for name in self.names(BASES):
            base = parse_base_name(name)
            assert base is not None
            if name == base.end and base.shard == shard:
                end = decode_end(self.objects[name], "", base)
                records: Records = []
                for number in range(end.objects):
                    records += decode_records(self.objects[base.records(number)], "", base, number)
                found.append((base, end, records))
        return found


def started(archive: ArchiveConfig | None = None, history_ms: float = math.inf, **more: object) -> tuple[World, Store, Client]:
    config = CoreConfig(archive=archive or ArchiveConfig(every_ms=100), history_ms=history_ms)
    world, client = tallies("a", nodes=3, shards=2, core=config, compaction=SMALL, **more)
    return world, Store(world), client


def with_wrong_leader(archive: ArchiveConfig, ahead_ms: int) -> tuple[World, Store, Client]:
    """A world in which the clock of the node that leads `a` goes wrong, and a client there. Of two clocks either may be the
    wrong one, so that node goes on leading.
    """
    world, _ = tallies("a", nodes=2, shards=2, core=CoreConfig(archive=archive), compaction=SMALL)
    store, leader = Store(world), world.leader("a")
    store.run(200)
    leader.clock_ahead_ms = ahead_ms
    return world, store, world.client(leader.name)


def add(client: Client, store: Store, times: int) -> None:
    for _ in range(times):
        assert client.insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None
        store.run(10)


def shard_of(world: World) -> ShardId:
    return world.nodes[NodeId("n1")].core.routing.shard_of("tally", "a")


def leader_of(world: World, shard: ShardId):  # type: ignore[no-untyped-def]
    return next(node for node in world.nodes.values() if node.up and node.core.replicas[shard].leads)


def ask(store: Store, client: Client, kind: Kind, key: str, *payload: object, **more: object) -> Reply:
    """Send one operation, and let the store answer until there is a reply."""
    number = client.submit(kind, key, *payload, **more)
    for _ in range(1_000):
        if number in client.replies:
            return client.replies[number][0]
        store.run(10)
    raise AssertionError("no reply")
