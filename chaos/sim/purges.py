"""Purges erased documents and deletes the workload's spaces while nodes crash.

This is the last phase of a run, because it destroys the documents that the other checkers follow.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers import aggregates
from chaos.checkers.purges import check_pinned, check_reused, remains
from chaos.sim.clients import UnaryCall
from chaos.sim.final_phase import FinalPhase
from chaos.sim.randomness import Streams
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.shard.model.usage import ACCOUNTS

if TYPE_CHECKING:
    from chaos.sim.scenario import Scenario
    from chaos.sim.world import World

SHARE: Final = 0.4
"""Share of the seeds with erasures that end with this phase."""
SPACE: Final = "counter"
KEYS: Final = ("purged0", "purged1", "purged2")
INDEXED: Final = "purged-score"
"""The key and the exported name of a document that is in an index."""
KEPT_MS: Final = 3_000.0
"""How long tombstones are kept in this phase. It must outlast the retries of a call."""


def has_purges(scenario: Scenario) -> bool:
    """Whether a run ends with this phase."""
    return scenario.erasures and not scenario.restored and Streams(scenario.seed).named("purges/whether").random() < SHARE


def allows_extra_phase(scenario: Scenario) -> bool:
    """Whether a run may get another final phase: it ends with neither a restore nor a purge, and tests no author's code."""
    return not scenario.restored and not has_purges(scenario) and scenario.authored is None


class Purges(FinalPhase):
    """A simulated operator that erases and reuses keys, and then deletes every space."""

    def __init__(self, world: World) -> None:
        super().__init__(world, "purges", SPACE)
        self._pins = world.streams.named("purges/pins")

    def run(self) -> None:
        """Run the phase. Raises Violation."""
        world = self._world
        world.dismiss_workloads()
        before = [self._ask(Kind.CREATE, key, b"{}") for key in KEYS]
        for key in KEYS:
            self._ask(Kind.ERASE, key, b'{"reason":"on request"}')
        if aggregates.SPACE in world.spaces:
            self._erase_indexed()
        world.tombstones_kept_ms = KEPT_MS
        for node in world.running():
            node.kill(1.0)
            node.restart()
        self._crash(2 * KEPT_MS)
        self._await(lambda: remains(world, [INDEXED, *[f"{SPACE}\0{key}" for key in KEYS]]))
        for key, first in zip(KEYS, before, strict=True):
            again = self._ask(Kind.CREATE, key, b"{}")
            check_reused(key, first, again)
            check_pinned(key, self._send_pinned(key, first.epoch), self._send_pinned(key, again.epoch))
        spaces = [space for space in world.spaces if space != ACCOUNTS]
        for space in spaces:
            self._decide("delete_space", {"space": space})
            if self._source.random() < 0.2:
                self._crash(20.0)
        self._await(lambda: remains(world, [f"{space}\0" for space in spaces]))
        world.marks["spaces_deleted"] += 1

    def _erase_indexed(self) -> None:
        self._ask(Kind.CREATE, INDEXED, b'{"name":"%b"}' % INDEXED.encode(), space=aggregates.SPACE)
        self._ask(Kind.SEND, INDEXED, b'{"number":2}', "put", aggregates.SPACE)
        self._ask(Kind.QUERY, "", b"", aggregates.AGGREGATE, aggregates.SPACE)
        self._world.live_pages.erased.add(INDEXED)
        self._ask(Kind.ERASE, INDEXED, b'{"reason":"on request"}', space=aggregates.SPACE)

    def _send_pinned(self, key: str, epoch: int) -> Reply:
        replies: list[Reply] = []
        operation = Operation(0, Kind.SEND, SPACE, key, "eraser@sim", "add", b'{"amount":1}', self._pins.randbytes(16))
        operation.pin = epoch
        UnaryCall(self._world, self._pins, operation, replies.append).start()
        self._await(lambda: [] if replies else [f"a message to {key} is pending"])
        return replies[0]
