"""What nodes count for a space that pays: each command that a node had proposed and ran, once, also if it failed.

When a balance is used up, whoever repeats a command gets its first answer, and never hears that it was refused. That holds from
the moment when the command is in a log, also if it is committed only later.

`chaos.sim.payments` checks what comes of it: when the space may write no more.
"""

from __future__ import annotations

import math
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

from chaos.checkers.checker import WorkloadChecker
from chaos.checkers.violation import Violation
from chaos.sim.documents import till
from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import ALARM_CHANNEL, CONSTRUCT_CHANNEL, Invocation
from cluster.errors import BalanceExhausted
from cluster.ids import DocumentId, LogIndex, Principal, ShardId
from cluster.session.operations import Reply
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.usage import MESSAGE_STEPS

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.world import World

SPACE: Final = "till"
LEASE_STEPS: Final = 450
"""What nodes may have drawn and not used, or owe: a few messages."""
_LATER_MS: Final = 60_000
Numbered = tuple[str, str, bytes, int]
"""A command: space, key, session or idempotency key, and sequence."""


@cache
def cost_of(channel: str) -> int:
    """What a message to a till costs, or its alarm."""
    instance = BundleLoader().load(from_path(Path(till.__file__)).encode()).new(DocumentId(SPACE, "t"))
    who, steps = Principal("c0", "sim"), 0
    for name in dict.fromkeys((CONSTRUCT_CHANNEL, "order" if channel == ALARM_CHANNEL else channel)):
        steps = instance.run(Invocation(name, b"{}", who, 1, bytes(32), 1, 1)).steps
    if channel == ALARM_CHANNEL:
        assert instance.pending is not None, "something was ordered"
        (due,) = instance.pending.due(_LATER_MS, 1)
        steps = instance.fire(Invocation(channel, due.payload, who, _LATER_MS, bytes(32), 1, 1)).steps
    return MESSAGE_STEPS + steps


class Balances(WorkloadChecker):
    """See the module."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._costs: dict[tuple[str, int], int] = {}
        """What each process should have counted."""
        self._free: dict[tuple[str, int], int] = {}
        """What it had counted before the space was first paid for."""
        self._logged_ms: dict[Numbered, float] = {}
        """When the entry was first written in which each command ran."""
        self._refused_ms: dict[Numbered, float] = {}
        """When the last attempt of each command was sent that was refused."""

    def ran(self, node: SimulatedNode, shard: int, index: int, offset: int, command: LogCommand) -> None:
        """A replica runs a command next. Whoever proposed it charges for it."""
        if command.space != SPACE:
            return
        name = (command.space, command.key, command.session, command.sequence)
        if command.session and name not in self._logged_ms:
            term, _ = self.world.consensus.committed[ShardId(shard)][index]
            self._logged_ms[name] = self.world.consensus.written_ms.get((shard, index, term), self.world.now_ms)
            self._check_refusal(name)
        if node.core.replicas[ShardId(shard)].request_tracker._proposals.at(LogIndex(index)) is not None:
            process = (node.name, node.lives)
            self._costs[process] = self._costs.get(process, 0) + cost_of(command.channel)

    def told(self, reply: Reply, name: Numbered, sent_ms: float) -> None:
        """A client has got the answer to an attempt that it had sent at this time."""
        if reply.failure is not None and reply.failure.reason == BalanceExhausted.reason:
            self.world.marks["balances_refused"] += 1
            self._refused_ms[name] = sent_ms
            self._check_refusal(name)

    def _check_refusal(self, name: Numbered) -> None:
        """An attempt may be refused only if the one that runs came into the log later. No leader can know of that one."""
        if self._logged_ms.get(name, math.inf) < self._refused_ms.get(name, -math.inf):
            raise Violation("balances", f"{name[0]}/{name[1]} refuses a repeated command that was in the log, and runs")

    def applied(self, node: SimulatedNode) -> None:
        """A node has applied committed entries."""
        process, usage = (node.name, node.lives), node.core.usage
        if process not in self._costs:
            return
        use, lease = usage.spaces.get(SPACE), usage.leases.get(SPACE)
        counted = 0 if use is None else use.steps
        if counted != self._costs[process]:
            raise Violation(
                "balances", f"{node.name} counts {counted} steps for {SPACE}, which has used {self._costs[process]}"
            )
        if lease is not None and lease.limited:
            free = self._free.setdefault(process, counted - lease.used)
            if counted - free != lease.used:
                raise Violation(
                    "balances", f"{node.name} has charged {lease.used} steps, and {SPACE} has used {counted - free}"
                )
