"""What spaces, and the principals in them, have cost a node's loop lately. All its shards share the loop, and these accounts.

Use decays: it halves every `HALF_LIFE_MS`. So each account keeps one time, `level_ms`: when its use will have decayed to one
millisecond. That time orders accounts by their present use, and stays as it is while they do nothing.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from operator import attrgetter
from typing import Final

from cluster.empty import NO_ITEMS
from cluster.shard.model.document import LiveDocument, Ran
from cluster.shard.model.usage import MESSAGE_STEPS

HALF_LIFE_MS: Final = 2_000.0
UNKNOWN_MS: Final = 10.0
"""A command is taken to cost this before anything like it has run. So the first entry has few of them: if they take very long,
it holds up everybody."""
LEAST_MS: Final = 0.001
"""A command costs more, also if the clock shows nothing."""
NEWEST: Final = 0.5
"""How much the newest entry counts in what a command costs."""
DEAR_MS: Final = 40.0
"""A command that takes so long holds up everybody: each message passes several nodes, and may meet one at each."""
DEAR_SHARE: Final = 1 / 3
"""While others use the node, such commands get so much of its time. So mostly a message meets none."""
DEAR_LEVEL_MS: Final = HALF_LIFE_MS * math.log2(DEAR_SHARE * HALF_LIFE_MS / math.log(2))
"""The level of an account that always gets this share, from the present time on."""
KNOWN_MIN: Final = 1_024
"""Fewer accounts are kept without looking whether they still do something."""

Costs = Mapping[tuple[str, str], tuple[int, int]]
"""By space and principal: how many commands ran, and their steps."""

_principal, _steps = attrgetter("principal"), attrgetter("steps")


def raised(level_ms: float, now_ms: float, by_ms: float) -> float:
    """The level of an account that has used `by_ms` more."""
    return now_ms + HALF_LIFE_MS * math.log2(2.0 ** ((level_ms - now_ms) / HALF_LIFE_MS) + by_ms)


class Account:
    """One principal in one space. each_ms: what one of its commands costs; 0 before the first."""

    __slots__ = ("each_ms", "level_ms")

    def __init__(self) -> None:
        self.each_ms = 0.0
        self.level_ms = -math.inf

    def charge(self, now_ms: float, took_ms: float) -> None:
        """It has used so much time."""
        if took_ms > 0:
            self.level_ms = raised(self.level_ms, now_ms, took_ms)


class SpaceAccount(Account):
    """One space. each_ms: what the first command of a new principal costs, which is all that is known of the next one."""

    __slots__ = ("_tidy_at", "principals")

    def __init__(self) -> None:
        super().__init__()
        self.principals: dict[str, Account] = {}
        self._tidy_at = KNOWN_MIN

    def principal(self, name: str, now_ms: float) -> Account:
        """The account of a principal."""
        account = self.principals.get(name)
        if account is None:
            if len(self.principals) >= self._tidy_at:
                self.principals = {who: each for who, each in self.principals.items() if each.level_ms > now_ms}
                self._tidy_at = max(KNOWN_MIN, 2 * len(self.principals))
            account = self.principals[name] = Account()
        return account


class FairShareAccounting:
    """All accounts of a node.

    clock: monotonic milliseconds. began_ms: when the entry began that is being applied. ran: what ran in it, document by
    document, if its leader is here.
    """

    __slots__ = ("_dear", "_quick_ms", "_spaces", "_tidy_at", "began_ms", "clock", "ran")

    def __init__(self, clock: Callable[[], float] = float) -> None:
        self.clock = clock
        self.began_ms = 0.0
        self.ran: list[tuple[LiveDocument, Ran]] = NO_ITEMS
        self._dear = Account()
        """The commands of all shards that took `DEAR_MS`."""
        self._quick_ms = -math.inf
        """When others ran last."""
        self._spaces: dict[str, SpaceAccount] = {}
        self._tidy_at = KNOWN_MIN

    def worked(self, now_ms: float, took_ms: float, commands: int) -> None:
        """A shard has run so many commands, whoever leads it."""
        if commands and took_ms >= DEAR_MS * commands:
            self._dear.charge(now_ms, took_ms)
        elif commands:
            self._quick_ms = now_ms

    @property
    def rests_until_ms(self) -> float:
        """When the next command may run that takes `DEAR_MS`: when these are within their share, or others have left."""
        return min(self._dear.level_ms - DEAR_LEVEL_MS, self._quick_ms + HALF_LIFE_MS)

    def space(self, name: str, now_ms: float) -> SpaceAccount:
        """The account of a space."""
        account = self._spaces.get(name)
        if account is None:
            if len(self._spaces) >= self._tidy_at:
                self._spaces = {space: each for space, each in self._spaces.items() if each.level_ms > now_ms}
                self._tidy_at = max(KNOWN_MIN, 2 * len(self._spaces))
            account = self._spaces[name] = SpaceAccount()
        return account

    def charge(self, now_ms: float, took_ms: float, costs: Costs) -> None:
        """An entry took so long. Those who had commands in it share the time by their steps."""
        total = sum(steps + MESSAGE_STEPS * commands for commands, steps in costs.values())
        took_ms = max(took_ms, LEAST_MS * total / MESSAGE_STEPS)
        for (space_name, principal), (commands, steps) in costs.items():
            cost_ms = took_ms * (steps + MESSAGE_STEPS * commands) / total
            space = self.space(space_name, now_ms)
            account = space.principal(principal, now_ms)
            if not account.each_ms:
                space.each_ms = _averaged(space.each_ms, cost_ms / commands)
            account.each_ms = _averaged(account.each_ms, cost_ms / commands)
            account.charge(now_ms, cost_ms)
            space.charge(now_ms, cost_ms)

    def costs(self) -> Costs:
        """Of the entry that was just applied."""
        costs: dict[tuple[str, str], tuple[int, int]] = {}
        for live, ran in self.ran:
            principals, steps, each = list(map(_principal, ran.commands)), list(map(_steps, ran.outcomes)), 1
            if principals.count(principals[0]) == len(principals):  # as in the batches of a session
                principals, steps, each = principals[:1], [sum(steps)], len(principals)
            for principal, used in zip(principals, steps, strict=True):
                commands, before = costs.get((live.id.space, principal), (0, 0))
                costs[live.id.space, principal] = commands + each, before + used
        return costs


def _averaged(before_ms: float, newest_ms: float) -> float:
    return before_ms + NEWEST * (newest_ms - before_ms) if before_ms else newest_ms
