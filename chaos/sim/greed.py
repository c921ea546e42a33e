"""Messages that take long, while the faults go on. In some seeds a crowd sends them, or one greedy user.

Every replica works for so long, and handles nothing else meanwhile. So answers are late, clients repeat what still waits,
leaders refuse what would wait too long, and a node that restarts has much to run again. No time is judged here, as in
`chaos.sim.overload`: with faults, any wait is possible. The usual promises must hold.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import msgspec

from chaos.sim.faults import SAFETY_MS
from chaos.sim.overload import DEAR_SPACE, STEPS, WORK_MS
from chaos.sim.workload import Work, Workload
from cluster.session.operations import Kind

SHARE: Final = 0.08
"""Share of seeds without a story that have such messages."""
KEYS: Final = ("d0", "d1")
CROWD: Final = 12
"""More users that these seeds have. The first of them is the greedy one."""
GREEDY_STEPS: Final = (2 * STEPS, 8 * STEPS)


@dataclass(slots=True)
class GreedyWork(Workload):
    """Draws what the last `CROWD` clients send."""

    def draw_greed(self) -> tuple[Work, ...]:
        """For a part of the time they ask for up to three times what a node can do."""
        source = self.source
        if source.random() >= SHARE:
            return ()
        keys = KEYS[: source.randint(1, len(KEYS))]
        for place, key in enumerate(keys):
            self._add(20.0 + place, 0, Kind.CREATE, DEAR_SPACE, key, payload=b"{}")
        users = range(self.clients - CROWD, self.clients)
        crowd, greedy = source.choice(((True, False), (False, True), (True, True)))
        if crowd:
            self._flood(users, keys, "work", STEPS)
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
            at_ms += source.expovariate(load * STEPS / (steps * WORK_MS))
