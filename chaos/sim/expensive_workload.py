"""A workload of expensive messages during faults. In some seeds, many users or one greedy user send them.

Each message blocks every replica while it runs. Responses are therefore slow, clients retry pending operations, leaders shed
load, and a restarted node has a long replay. Unlike `chaos.sim.overload`, this workload checks no latency bound, because faults
can cause any delay. The usual invariants must hold.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import msgspec

from chaos.plans.faults import SAFETY_MS
from chaos.plans.operations import ScheduledOperation
from chaos.sim.overload import DEAR_SPACE, DEAR_STEPS, WORK_MS
from chaos.sim.workload import Workload
from cluster.foundation.session.operations import Kind

SHARE: Final = 0.08
"""Share of seeds with this workload, among those without a membership scenario."""
KEYS: Final = ("d0", "d1")
CROWD: Final = 12
"""The number of additional users in these seeds. The first is the greedy user."""
GREEDY_STEPS: Final = (2 * DEAR_STEPS, 8 * DEAR_STEPS)


@dataclass(slots=True)
class ExpensiveWorkload(Workload):
    """A generator of expensive messages that overload the cluster, sent by the last `CROWD` clients."""

    def draw_greed(self) -> tuple[ScheduledOperation, ...]:
        """Generate bursts that offer up to three times a node's capacity."""
        source = self.source
        if source.random() >= SHARE:
            return ()
        keys = KEYS[: source.randint(1, len(KEYS))]
        for place, key in enumerate(keys):
            self._add(20.0 + place, 0, Kind.CREATE, DEAR_SPACE, key, payload=b"{}")
        users = range(self.clients - CROWD, self.clients)
        crowd, greedy = source.choice(((True, False), (False, True), (True, True)))
        if crowd:
            self._flood(users, keys, "work", DEAR_STEPS)
        if greedy:
            self._flood(users[:1], keys, source.choice(("work", "devour")), source.choice(GREEDY_STEPS))
        return tuple(self.work)

    def _flood(self, users: range, keys: tuple[str, ...], channel: str, steps: int) -> None:
        source = self.source
        at_ms = source.uniform(100.0, SAFETY_MS / 2)
        ends_ms, load = at_ms + source.uniform(500.0, SAFETY_MS / 2), source.choice((0.5, 1.5, 3.0))
        while at_ms < ends_ms:
            self.number += 1
            payload, unary = msgspec.json.encode({"number": self.number, "steps": steps}), source.random() < 0.2
            self._add(at_ms, source.choice(users), Kind.SEND, DEAR_SPACE, source.choice(keys), channel, payload, unary=unary)
            at_ms += source.expovariate(load * DEAR_STEPS / (steps * WORK_MS))
