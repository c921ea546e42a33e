"""Meters the usage of each space on this node, and tracks which spaces have exhausted their balance.

The unit is the step, as in handler budgets. A command costs the steps of its handler, even if the handler fails, plus a fixed
amount for being stored. The leader that proposed a command charges for it after it has run. Each entry is proposed once, so
nothing is charged twice. Commands that were in flight when their leader failed are free.

Views, policies and gates that run for a read are charged by the node that serves it. Reads continue when the balance is
exhausted, and accrue no debt then; otherwise readers could consume the next payment before any write.

A node may use the steps that the space's account has granted it (`cluster.node.core.clients.balances`), and a small overdraft
while it waits for the next grant.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby, repeat
from operator import attrgetter
from typing import Final

from msgspec import Struct

from cluster.documents.runtime import Outcome
from cluster.errors import BalanceExhausted, Unavailable
from cluster.ids import DocumentId
from cluster.shard.model.entries import LogCommand, principal_of

ACCOUNTS: Final = "moot-accounts"
"""The space that holds all account documents."""

LEASE_STEPS: Final = 1_000_000
"""The most steps that a node holds unused, and the most that it may overdraw. It also covers one handler's default budget."""
MESSAGE_STEPS: Final = 100
"""The fixed cost of a command, in addition to its handler. A small command takes a node as long as this many steps."""
NAMES_MAX: Final = 1_000
"""The number of documents and principals per space whose usage is tracked individually."""
WAIT_MS: Final = 50

_space = attrgetter("space")


class Payment(Struct, frozen=True, array_like=True):
    """One payment into a space's balance.

    at_ms: the Unix time in milliseconds.
    """

    at_ms: int
    by: str
    steps: int
    reason: str = ""


class Balance(Struct, frozen=True, array_like=True):
    """A space's prepaid quota of steps, as stored in the cluster metadata.

    paid: the total of all payments.
    limited: whether the space may use no more than it has paid for.
    payments: the latest payments.
    daily: the minimum balance at the start of each day (UTC).
    """

    space: str
    paid: int
    limited: bool = True
    payments: tuple[Payment, ...] = ()
    daily: int = 0


class Lease:
    """The share of a space's balance that this process has been granted, and how much of it has been used.

    The space's account, a document that manages the balance, grants steps to each node.

    paid, daily, limited: copied from the cluster metadata.
    used, granted: the steps that this process has used and has been granted since it started.
    last: the number of steps in the last grant.
    asked: whether a request to the account for another grant is in flight.
    empty_at: the value of `paid` when the account reported that the balance was exhausted, or -1 if the balance is not
    exhausted.
    """

    __slots__ = ("asked", "daily", "empty_at", "granted", "last", "limited", "paid", "used")

    def __init__(self) -> None:
        self.paid = 0
        self.daily = 0
        self.limited = False
        self.used = 0
        self.granted = 0
        self.last = 0
        self.asked = False
        self.empty_at = -1

    @property
    def closed(self) -> bool:
        """Whether the balance is exhausted. A further payment reopens it."""
        return self.limited and self.used >= self.granted and self.empty_at >= self.paid

    @property
    def wanting(self) -> bool:
        """Whether another grant should be requested from the account."""
        return self.limited and not self.asked and self.empty_at < self.paid and 2 * (self.granted - self.used) <= self.last


class StepCounts:
    """A bounded table of step counts by name. When it is full, the smallest counts are merged into `others`."""

    __slots__ = ("by_name", "others")

    def __init__(self) -> None:
        self.by_name: dict[str, int] = {}
        self.others = 0

    def add(self, names: Sequence[str], steps: Iterable[int]) -> None:
        """Add steps to the count of each name. There must be at least one."""
        by_name = self.by_name
        if names[-1] == names[0] and names.count(names[0]) == len(names):
            by_name[names[0]] = sum(steps, by_name.get(names[0], 0))
        else:
            for name, count in zip(names, steps, strict=True):
                by_name[name] = by_name.get(name, 0) + count
        if len(by_name) > 2 * NAMES_MAX:
            self.by_name = dict(self.most(NAMES_MAX))
            self.others += sum(by_name.values()) - sum(self.by_name.values())

    def forget(self, name: str) -> None:
        """Merge a name's count into `others`."""
        self.others += self.by_name.pop(name, 0)

    def most(self, count: int) -> list[tuple[str, int]]:
        """Return the names with the most steps."""
        names = sorted(sorted(self.by_name), key=self.by_name.__getitem__, reverse=True)[:count]
        return list(zip(names, map(self.by_name.__getitem__, names), strict=True))


class SpaceSteps:
    """The steps that one space has used on this node since the process started.

    read: the portion of `steps` that reads have used.
    """

    __slots__ = ("documents", "principals", "read", "steps")

    def __init__(self) -> None:
        self.steps = 0
        self.read = 0
        self.documents = StepCounts()
        self.principals = StepCounts()


class Usage:
    """One node's metering of steps per space, and its leases on the spaces' balances.

    wanting: the spaces for which this node should request more steps from the balance.
    leasing: false on a router. Accounts would keep an entry for each of its processes, and lose their unused steps.
    """

    def __init__(self, *, leasing: bool = True) -> None:
        self._leasing = leasing
        self.spaces: dict[str, SpaceSteps] = {}
        self.leases: dict[str, Lease] = {}
        self.wanting: dict[str, None] = {}
        self.lease_steps = LEASE_STEPS

    def adopt_balances(self, balances: Iterable[Balance]) -> None:
        """Adopt the balances from new cluster metadata. Leases keep their counters, which only grow."""
        if not self._leasing:
            return
        for balance in balances:
            lease = self.leases.setdefault(balance.space, Lease())
            if balance.daily != lease.daily:
                lease.empty_at = -1
            lease.paid = balance.paid
            lease.daily = balance.daily
            lease.limited = balance.limited

    def charge(self, commands: Iterable[LogCommand], outcomes: Iterable[Outcome]) -> None:
        """Charge for executed commands that this node proposed."""
        costs = [MESSAGE_STEPS + outcome.steps for outcome in outcomes]
        end = 0
        for space, group in groupby(commands, _space):
            own = list(group)
            start = end
            end += len(own)
            steps = costs[start:end]
            total = sum(steps)
            use = self._of(space)
            use.steps += total
            use.documents.add([command.key for command in own], steps)
            use.principals.add([command.principal for command in own], steps)
            self._pay(space, total)

    def charge_read(self, space: str, key: str, principal: str, steps: int) -> None:
        """Charge for code that ran for a read. `key` is empty if the code did not run for a particular document."""
        use = self._of(space)
        use.steps += steps
        use.read += steps
        if key:
            use.documents.add([key], [steps])
        use.principals.add([principal], [steps])
        if not self.closed(space):
            self._pay(space, steps)

    def forget(self, document: DocumentId) -> None:
        """Remove the key of an erased document, also where it appears as a sender. The totals are unchanged."""
        if (own := self.spaces.get(document.space)) is not None:
            own.documents.forget(document.key)
        sender = principal_of(str(document))
        for use in self.spaces.values():
            use.principals.forget(sender)

    def forget_spaces(self, deleted: Iterable[str]) -> None:
        """Drop the usage of deleted spaces. Their leases are only disabled, because a renewal may be in flight."""
        for space in deleted:
            self.spaces.pop(space, None)
            if (lease := self.leases.get(space)) is not None:
                lease.limited = False
                lease.daily = 0

    def _of(self, space: str) -> SpaceSteps:
        use = self.spaces.get(space)
        if use is None:
            use = self.spaces[space] = SpaceSteps()
        return use

    def _pay(self, space: str, steps: int) -> None:
        lease = self.leases.get(space)
        if lease is not None and lease.limited:
            lease.used += steps
            if lease.wanting:
                self.wanting[space] = None

    def closed(self, space: str) -> bool:
        """Whether a space's balance is exhausted."""
        lease = self.leases.get(space)
        return lease is not None and lease.closed

    def check(self, space: str) -> None:
        """Raise BalanceExhausted if a space may not write, or Unavailable if the overdraft ran out before its account
        responded.
        """
        lease = self.leases.get(space)
        if lease is None or not lease.limited or lease.used < lease.granted:
            return
        if lease.closed:
            raise BalanceExhausted(f"the balance of space {space} is exhausted; only reads are allowed", space=space)
        if lease.wanting:
            self.wanting[space] = None
        if lease.used - lease.granted >= self.lease_steps:
            raise Unavailable(
                f"the document that tracks the balance of space {space} is not responding", retry_after_ms=WAIT_MS
            )


def by_principal(commands: Sequence[LogCommand], outcomes: Sequence[Outcome]) -> Iterable[tuple[str, int, int]]:
    """Return (principal, number of commands, handler steps) for executed commands. A principal may appear more than once."""
    if len(commands) == 1:
        return ((commands[0].principal, 1, outcomes[0].steps),)
    principals = [command.principal for command in commands]
    steps = [outcome.steps for outcome in outcomes]
    if principals.count(principals[0]) == len(principals):  # one session's batch
        return ((principals[0], len(principals), sum(steps)),)
    return zip(principals, repeat(1), steps)
