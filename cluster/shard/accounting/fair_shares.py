"""Tracks how much of a node's event loop each space and payer has recently used. All shards share these accounts.

The payer of a client's command is its principal. A document pays for its own background commands, views and exports.

Usage decays exponentially, with a half-life of `HALF_LIFE_MS`. Each account therefore stores a single timestamp, `level_ms`, at
which its usage will have decayed to one millisecond. This timestamp orders accounts by their current usage, and needs no
updates while they are idle.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from cluster.foundation.empty import NO_ITEMS
from cluster.foundation.session.operations import Operation
from cluster.shard.model.document import ExecutedBatch, LiveDocument
from cluster.shard.model.entries import CHEAP_STEPS_MAX, SUBSCRIBER, TIME_PRINCIPAL, UPGRADER, LogCommand
from cluster.shard.model.usage import MESSAGE_STEPS, by_principal

HALF_LIFE_MS: Final = 2_000.0
UNKNOWN_MS: Final = 10.0
"""The assumed cost of a command before a similar one has run.

It keeps the first entry small, because an entry full of slow commands would delay all clients.
"""
LEAST_MS: Final = 0.001
"""The minimum cost of a command, even if the clock did not advance."""
STEP_MS_MIN: Final = 0.0004
"""The least time that a step takes up in an entry. A time slice then holds half of `ENTRY_STEPS_MAX`, however fast the steps
are, so that steady traffic is not rejected.
"""
NEWEST: Final = 0.5
"""The weight of the latest entry in the moving average of a command's cost."""
KNOWN_MIN: Final = 1_024
"""The number of accounts below which idle ones are not pruned."""

OWN_STEPS_MIN: Final = 1_000
"""A document gets its own account once its background commands in one entry have taken this many steps."""
_OF_LEADER: Final = frozenset((TIME_PRINCIPAL, SUBSCRIBER, UPGRADER))

Costs = Mapping[tuple[str, str], tuple[int, int]]
"""The number of executed commands and their total steps, by space and principal."""


def payer_of(key: str) -> str:
    """Return the name of a document's own account. It is not a valid principal."""
    return f"/{key}"


def count_by_payer(commands: Sequence[Operation] | Sequence[LogCommand]) -> list[tuple[tuple[str, str], int]]:
    """Return the space and principal of each run of commands that share them, with its length."""
    runs = []
    space = principal = ""
    count = 0
    for command in commands:
        if command.principal != principal or command.space != space:
            if count:
                runs.append(((space, principal), count))
            space = command.space
            principal = command.principal
            count = 0
        count += 1
    if count:
        runs.append(((space, principal), count))
    return runs


def usage_ms(level_ms: float, now_ms: float) -> float:
    """Return what is left of the usage of an account with this level."""
    return math.pow(2.0, (level_ms - now_ms) / HALF_LIFE_MS)


def raise_level(level_ms: float, now_ms: float, by_ms: float) -> float:
    """Return an account's level after it has used another `by_ms`."""
    return now_ms + HALF_LIFE_MS * math.log2(usage_ms(level_ms, now_ms) + by_ms)


class Account:
    """The exponentially decaying CPU usage of one principal in one space.

    each_ms: the average CPU time of the principal's commands, or 0 before its first command.
    floor_ms: the least time that each of them takes up in an entry, given the steps of the latest ones.
    """

    __slots__ = ("each_ms", "floor_ms", "level_ms")

    def __init__(self) -> None:
        self.each_ms = self.floor_ms = 0.0
        self.level_ms = -math.inf

    def charge(self, now_ms: float, took_ms: float) -> None:
        """Add `took_ms` to the account's usage."""
        if took_ms > 0:
            self.level_ms = raise_level(self.level_ms, now_ms, took_ms)


class SpaceAccount(Account):
    """The exponentially decaying CPU usage of one space, with the accounts of its principals.

    each_ms: the average CPU time of each principal's first command. It serves as the estimate for a principal that has not run
    a command yet.
    """

    __slots__ = ("_tidy_at", "principals")

    def __init__(self) -> None:
        super().__init__()
        self.principals: dict[str, Account] = {}
        self._tidy_at = KNOWN_MIN

    def principal(self, name: str, now_ms: float) -> Account:
        """Return a principal's account, creating it if necessary."""
        account = self.principals.get(name)
        if account is None:
            if len(self.principals) >= self._tidy_at:
                self.principals = {who: each for who, each in self.principals.items() if each.level_ms > now_ms}
                self._tidy_at = max(KNOWN_MIN, 2 * len(self.principals))
            account = self.principals[name] = Account()
        return account


class FairShareAccounting:
    """A node's accounts of recent CPU usage per space and principal, on which fair scheduling is based.

    clock: monotonic milliseconds.
    ran: the commands that the current entry executed, grouped by document. Set only if this node leads the entry's shard.
    payer_changed_ms: when one payer was last served after another.
    """

    __slots__ = ("_payer", "_spaces", "_tidy_at", "clock", "payer_changed_ms", "ran")

    def __init__(self, clock: Callable[[], float] = float) -> None:
        self.clock = clock
        self.ran: list[tuple[LiveDocument, ExecutedBatch]] = NO_ITEMS
        self.payer_changed_ms = -math.inf
        self._payer: tuple[str, str] | None = None
        self._spaces: dict[str, SpaceAccount] = {}
        self._tidy_at = KNOWN_MIN

    def space(self, name: str, now_ms: float) -> SpaceAccount:
        """Return a space's account, creating it if necessary."""
        account = self._spaces.get(name)
        if account is None:
            if len(self._spaces) >= self._tidy_at:
                self._spaces = {space: each for space, each in self._spaces.items() if each.level_ms > now_ms}
                self._tidy_at = max(KNOWN_MIN, 2 * len(self._spaces))
            account = self._spaces[name] = SpaceAccount()
        return account

    def estimate_ms(self, space_name: str, principal: str) -> float:
        """Return the expected cost of a principal's next command."""
        space = self._spaces.get(space_name)
        if space is None:
            return UNKNOWN_MS
        account = space.principals.get(principal, space)
        return max(account.each_ms, account.floor_ms) or space.each_ms or UNKNOWN_MS

    def measured_ms(self, space_name: str, principal: str) -> float:
        """Return the average cost of a principal's commands, or of those in its space. It is 0 if none was measured."""
        space = self._spaces.get(space_name)
        if space is None:
            return 0.0
        return space.principals.get(principal, space).each_ms or space.each_ms

    def charge(self, now_ms: float, took_ms: float, costs: Costs) -> None:
        """Divide the time that an entry took among the senders of its commands, in proportion to their steps."""
        total = sum(steps + MESSAGE_STEPS * commands for commands, steps in costs.values())
        took_ms = max(took_ms, LEAST_MS * total / MESSAGE_STEPS)

        by_space: dict[SpaceAccount, float] = {}
        for (space_name, principal), (commands, steps) in costs.items():
            cost_ms = took_ms * (steps + MESSAGE_STEPS * commands) / total
            space = self.space(space_name, now_ms)
            account = space.principal(principal, now_ms)
            if not account.each_ms and not principal.startswith("/"):
                space.each_ms = _update_average(space.each_ms, cost_ms / commands)
            account.each_ms = _update_average(account.each_ms, cost_ms / commands)
            account.floor_ms = STEP_MS_MIN * steps / commands if steps > CHEAP_STEPS_MAX * commands else 0.0
            account.charge(now_ms, cost_ms)
            by_space[space] = by_space.get(space, 0.0) + cost_ms
            self.note_payer((space_name, principal), now_ms)

        for space, cost_ms in by_space.items():
            space.charge(now_ms, cost_ms)

    def note_payer(self, payer: tuple[str, str], now_ms: float) -> None:
        """Record that the node has served this space and principal."""
        if payer != self._payer:
            if self._payer is not None:
                self.payer_changed_ms = now_ms
            self._payer = payer

    def charge_one(self, space_name: str, payer: str, now_ms: float, took_ms: float) -> None:
        """Charge one payer for work other than commands."""
        space = self.space(space_name, now_ms)
        space.charge(now_ms, took_ms)
        space.principal(payer, now_ms).charge(now_ms, took_ms)

    def costs(self) -> Costs:
        """Return the commands and steps per payer in the entry that was just applied."""
        if (costs_of_one := self._costs_of_one_client()) is not None:
            return costs_of_one

        costs: dict[tuple[str, str], tuple[int, int]] = {}
        for live, ran in self.ran:
            for principal, commands, steps in by_principal(ran.commands, ran.outcomes):
                is_own = steps >= OWN_STEPS_MIN and principal in _OF_LEADER
                payer = live.id.space, payer_of(live.id.key) if is_own else principal
                before = costs.get(payer)
                costs[payer] = (commands, steps) if before is None else (before[0] + commands, before[1] + steps)
        return costs

    def _costs_of_one_client(self) -> Costs | None:
        """Return `costs` if one client sent all commands, to however many documents of one space."""
        if not self.ran or not self.ran[0][1].commands:
            return None
        first = self.ran[0][1].commands[0]
        space = first.space
        principal = first.principal
        if principal in _OF_LEADER:
            return None

        commands = steps = 0
        for _, ran in self.ran:
            for command in ran.commands:
                if command.principal != principal or command.space != space:
                    return None
            for outcome in ran.outcomes:
                steps += outcome.steps
            commands += len(ran.commands)
        return {(space, principal): (commands, steps)}


def _update_average(before_ms: float, newest_ms: float) -> float:
    return before_ms + NEWEST * (newest_ms - before_ms) if before_ms else newest_ms
