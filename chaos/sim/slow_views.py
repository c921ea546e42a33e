"""Leads who watch a slow view of each organization of the help desk (`chaos.sim.help_desk`).

Each view of a lead costs virtual CPU time, so the organization's shard is nearly always running author code when an agent is
removed. In some seeds, the policy is also slow for a few agents. These costs end with the faults.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from chaos.checkers.verdicts import ORGS
from chaos.plans.faults import SAFETY_MS
from chaos.sim.clients import SessionClient
from cluster.foundation.session.client_events import Answered, ArgumentsRefused, Changed, WatchClosed, WatchEnded, WatchOpened
from cluster.ids import Name
from cluster.shard.scheduling.read_scheduler import VIEWS, ReadScheduler

if TYPE_CHECKING:
    from chaos.sim.world import World

LEADS: Final = tuple(f"lead{number}@sim" for number in range(4))
PLODDERS: Final = tuple(f"plodder{number}@sim" for number in range(16))
"""Agents who only keep their pages open, and on whom a policy may be slow to decide."""
VIEW_COSTS_MS: Final = (100.0, 200.0)
POLICY_COSTS_MS: Final = (0.0, 0.0, 80.0)


class Bystander(SessionClient):
    """A client session that watches documents, and ignores what it sees.

    unseen: the watches that have yet to receive a view.
    """

    def __init__(self, world: World, number: int, principal: str) -> None:
        super().__init__(world, number)
        self.principal = principal
        self.unseen: set[int] = set()

    def watch(self, space: str, key: str) -> None:
        self._ticket += 1
        self.watching[space, key] = self._ticket
        self.unseen.add(self._ticket)
        self._step(WatchOpened(self._ticket, space, key))

    def leave(self) -> None:
        while self.watching:
            self._step(WatchClosed(self.watching.popitem()[1]))

    def _on_happened(self, happened: list[Answered | Changed | ArgumentsRefused | WatchEnded]) -> None:
        for each in happened:
            if isinstance(each, Changed):
                self.unseen.discard(each.watch)
                self.world.after(0.0, "call", self._consume, each.watch, each.delta.credit_bytes)


@contextmanager
def slow_views(world: World) -> Iterator[None]:
    """Charge the nodes for the organizations' code within the block, if the world's seed has slow views."""
    if not world.scenario.slow_views:
        yield
        return
    source = world.streams.named("slow views")
    costs_ms = dict.fromkeys(LEADS, source.choice(VIEW_COSTS_MS)) | dict.fromkeys(PLODDERS, source.choice(POLICY_COSTS_MS))
    stop = ReadScheduler.stop

    def charge_and_stop(reads: ReadScheduler, document: Name, principal: object = "", what: str = VIEWS) -> None:
        cost_ms = costs_ms.get(str(principal), 0.0)
        if cost_ms and document[0] == ORGS and world.help_desk.has_begun and world.now_ms < world.safety_ms(SAFETY_MS):
            next(node for node in world.running() if node.core.context.scheduler is reads.scheduler).work(cost_ms)
        stop(reads, document, principal, what)

    with patch.object(ReadScheduler, "stop", charge_and_stop):
        yield
