"""Checks that a ticket admits only the agents of its organization (`read.policy_of`), within the bound on revocation.

An agent may be admitted from the moment that her appointment is sent, until `bound_ms` after her removal is acknowledged. After
that, she must not see a state that was committed later, nor be admitted to an operation that she began later.
The same holds under negation, and if the organization abstains.

A removal logs nothing in a ticket, and permits and their subscriptions end once they are unused. `Replicas` checks that all
replicas run a command with the same verdicts, because a handler stores them.
"""

from __future__ import annotations

import math
from collections import defaultdict
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import msgspec

from chaos.checkers.checker import Checker
from chaos.checkers.violation import Violation
from chaos.plans.faults import ClockSlew, LeaderCut, LeaderPause, Pause
from cluster.shard.apply.cold_storage import COLD_STORAGE_KINDS
from cluster.shard.model.entries import SUBSCRIBER, TIME_PRINCIPAL, CommandKind, LogCommand
from cluster.shard.model.failures import HandlerFailure
from cluster.shard.proposals.remote_policies.task import RemotePolicyTask

if TYPE_CHECKING:
    from chaos.sim.node import SimulatedNode
    from chaos.sim.scenario import Scenario
    from chaos.sim.world import World

ORGS: Final = "orgs"
TICKETS: Final = "cases"
BOUND_MS: Final = 1_000.0
_REQUESTED: Final = frozenset((CommandKind.CREATE, CommandKind.SEND, CommandKind.ANSWER))


@dataclass(slots=True)
class _Roster:
    """The agents that one command gives an organization.

    replaced_ms: when a later roster was first acknowledged.
    """

    number: int
    agents: frozenset[str]
    replaced_ms: float = math.inf


class Verdicts(Checker):
    """A checker that compares what agents see and do with the rosters of their organizations."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.needed = world.scenario.help_desk
        self._rosters: dict[str, list[_Roster]] = {}
        self._committed_ms: dict[int, float] = {}
        """When each update of a ticket was first committed, by its number."""
        self._delay_ms = 0.0
        """The longest delay of a frame so far."""
        self._is_over = False

    @property
    def bound_ms(self) -> float:
        """One second on the slowest clock, unless heartbeats are rare or the election timeout is long.

        Before an upgrade is finished, nodes have no leases, and must first detect a partition.
        """
        scenario = self.world.scenario
        limits = scenario.limits
        if scenario.restamps:
            round_trip_ms = 2 * self._delay_ms
            return (BOUND_MS + limits.election_timeout_ms + limits.heartbeat_ms) / _slowest_rate(scenario) + round_trip_ms
        return max(BOUND_MS, 4 * limits.heartbeat_ms + limits.election_timeout_ms / 3) / _slowest_rate(scenario)

    def turned(self, node: SimulatedNode) -> None:
        links = self.world.network.links
        arrives_ms = max(max(links[node.name, peer].arrives_ms) for peer in self.world.names if peer != node.name)
        self._delay_ms = max(self._delay_ms, arrives_ms - self.world.now_ms)

    # -- the manager -------------------------------------------------------------------------------------------------

    def roster_sent(self, org: str, number: int, agents: frozenset[str]) -> None:
        self._rosters.setdefault(org, []).append(_Roster(number, agents))

    def roster_acknowledged(self, org: str, number: int) -> None:
        for roster in self._rosters[org]:
            if roster.number < number:
                roster.replaced_ms = min(roster.replaced_ms, self.world.now_ms)

    def entry_committed(self, commands: list[LogCommand]) -> None:
        for command in commands:
            if command.space != TICKETS or command.kind in COLD_STORAGE_KINDS or self._is_over:
                continue
            if command.kind == CommandKind.ANSWER and command.principal == TIME_PRINCIPAL:
                continue  # an ask has timed out
            if command.kind not in _REQUESTED or not command.principal.endswith("@sim"):
                raise Violation("verdicts", f"a ticket logged a command that no client has sent: {command}")
            if command.channel == "update":
                self._committed_ms.setdefault(msgspec.json.decode(command.payload)["number"], self.world.now_ms)

    # -- the agents --------------------------------------------------------------------------------------------------

    def shown(self, who: str, key: str, view: dict[str, Any], began_ms: float) -> None:
        """Check a view of a ticket. began_ms: when its read or watch began."""
        if "secret" in view or "memo" in view or not view["is_open"]:
            since_ms = max(began_ms, self._committed_ms.get(view["number"], 0.0))
            self.admitted(who, view["org"], since_ms, f"saw {view} of {key}")

    def admitted(self, who: str, org: str, since_ms: float, what: str) -> None:
        """Check something that only an agent of `org` may do, and that a leader decided at or after `since_ms`."""
        ends_ms = [roster.replaced_ms for roster in self._rosters[org] if who in roster.agents]
        if not ends_ms:
            raise Violation("verdicts", f"{who} {what}, but was never an agent of {org}")
        late_ms = since_ms - max(ends_ms) - self._paused_ms(max(ends_ms), since_ms)
        if late_ms > self.bound_ms:
            raise Violation(
                "verdicts",
                f"{who} {what} at least {late_ms:.0f} ms after her removal from {org} was acknowledged, "
                f"not counting paused time, but the bound is {self.bound_ms:.0f} ms",
            )
        self.world.marks["verdicts_admitted"] += 1
        if late_ms > BOUND_MS / 10:
            self.world.marks["verdicts_in_grace"] += 1

    def _paused_ms(self, from_ms: float, until_ms: float) -> float:
        """The most time that one process was paused in a period. It may finish a turn with the clock that it read before."""
        world = self.world
        paused_ms: defaultdict[str | int, float] = defaultdict(float)
        for fault in world.scenario.faults:
            if isinstance(fault, Pause | LeaderPause):
                overlap_ms = min(until_ms, world.safety_ms(fault.end_ms)) - max(from_ms, world.safety_ms(fault.start_ms))
                paused_ms[fault.shard if isinstance(fault, LeaderPause) else fault.node] += max(0.0, overlap_ms)
        return max(paused_ms.values(), default=0.0)

    def denied(self, who: str, what: str) -> None:
        """Check a denial. An agent whom every roster lists may find a ticket unavailable, but is never denied."""
        if all(who in roster.agents for rosters in self._rosters.values() for roster in rosters):
            raise Violation("verdicts", f"{who} was denied {what}, but has always been an agent of every organization")
        self.world.marks["verdicts_denied"] += 1

    # -- the end -----------------------------------------------------------------------------------------------------

    def leaks(self) -> list[str]:
        """The permits that remain, at the leaders of tickets, in their nodes' streams, and at the leaders of organizations."""
        found = []
        for node in self.world.running():
            watches = [watch for stream in node.core.clients.streams._streams.values() for watch in stream.watches.values()]
            if any((each.operation.space, each.operation.principal) == (ORGS, SUBSCRIBER) for each in watches):
                found.append(f"{node.name} keeps a subscription to an organization")
            for replica in node.core.replicas.values():
                task = replica.leader_tasks.find(RemotePolicyTask)
                if task is not None and not task.at_rest:
                    found.append(f"{node.name} keeps permits in shard {replica.id}")
                subscribers = replica.fanout.subscribers
                if subscribers is not None and any(subscribers.has((ORGS, org)) for org in self._rosters):
                    found.append(f"{node.name} keeps a subscriber of an organization in shard {replica.id}")
        return found

    def finished(self) -> None:
        self._is_over = True  # a later phase may delete the space


def is_missing_in_read(failure: HandlerFailure) -> bool:
    """Whether a gate or a field's policy failed closed for lack of a verdict. A handler must never run without its own."""
    return failure.channel.startswith("policy ") and "is another document's policy" in failure.traceback


def _slowest_rate(scenario: Scenario) -> float:
    """A lower bound on the speed of every monotonic clock."""
    slews = [fault.rate for fault in scenario.faults if isinstance(fault, ClockSlew | LeaderCut)]
    return min(scenario.limits.drift) * min([1.0, *slews])
