"""What the documents of each space cost, as this node counts it, and which spaces have used up their balance.

The unit is a step, as in the budget of handlers. Each command costs those of its handler, also if that fails, and some for
being stored. The leader that proposed a command charges for it when it has run. Each entry is proposed once, so nothing is
charged twice. What was on its way when its leader was lost is free.

Views, policies and gates that run for a reader are charged by the node that answers. Reads go on without a balance, and owe
nothing then: otherwise readers could use up the next payment before anybody writes.

A node may use what the account of a space has granted it (`cluster.core.clients.balances`), and a little more while it waits
for the next grant.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import Final

from msgspec import Struct

from cluster.documents.runtime import Outcome
from cluster.errors import BalanceExhausted, Unavailable
from cluster.ids import DocumentId
from cluster.shard.model.entries import LogCommand

LEASE_STEPS: Final = 1_000_000
"""A node has at most so many steps that it did not use, and owes at most so many. Handlers take no more, unless owners
allow it."""
MESSAGE_STEPS: Final = 100
"""What a command costs beside its handler. A small one takes a node as long as a handler with so many steps."""
NAMES_MAX: Final = 1_000
"""Documents and principals that are counted one by one, of each space."""
WAIT_MS: Final = 50

_principal = attrgetter("principal")


class Payment(Struct, frozen=True, array_like=True):
    """What somebody has added to a balance. at_ms: Unix milliseconds."""

    at_ms: int
    by: str
    steps: int
    reason: str = ""


class Balance(Struct, frozen=True, array_like=True):
    """What was paid for a space.

    paid: ever. limited: whether it may use no more. payments: the newest ones. daily: what it has at least at the beginning of
    a day (UTC).
    """

    space: str
    paid: int
    limited: bool = True
    payments: tuple[Payment, ...] = ()
    daily: int = 0


class Lease:
    """What this process may use of one balance.

    paid, daily, limited: as the cluster has decided. used, granted: since the process started. last: the size of the last
    grant. asked: whether the account is being asked. empty_at: how much was paid when the account said that nothing is left; -1
    if it said otherwise.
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
        """Whether everything is used up. Further payments open it again."""
        return self.limited and self.used >= self.granted and self.empty_at >= self.paid

    @property
    def wanting(self) -> bool:
        """Whether the account is to be asked for more."""
        return self.limited and not self.asked and self.empty_at < self.paid and 2 * (self.granted - self.used) <= self.last


class Uses:
    """Steps by name. When there are many names, those with the fewest steps are only counted together."""

    __slots__ = ("by_name", "others")

    def __init__(self) -> None:
        self.by_name: dict[str, int] = {}
        self.others = 0

    def add(self, name: str, steps: int) -> None:
        """Count steps."""
        by_name = self.by_name
        by_name[name] = by_name.get(name, 0) + steps
        if len(by_name) > 2 * NAMES_MAX:
            kept = self.most(NAMES_MAX)
            self.others += sum(by_name.values()) - sum(steps for _, steps in kept)
            self.by_name = dict(kept)

    def most(self, count: int) -> list[tuple[str, int]]:
        """Those with the most steps."""
        return sorted(self.by_name.items(), key=lambda one: (-one[1], one[0]))[:count]


class SpaceUse:
    """What one space has used at this node since the process started. read: the part of the steps that readers have used."""

    __slots__ = ("documents", "principals", "read", "steps")

    def __init__(self) -> None:
        self.steps = 0
        self.read = 0
        self.documents = Uses()
        self.principals = Uses()


class Usage:
    """Of one node. wanting: the spaces whose accounts are to be asked."""

    def __init__(self) -> None:
        self.spaces: dict[str, SpaceUse] = {}
        self.leases: dict[str, Lease] = {}
        self.wanting: dict[str, None] = {}
        self.lease_steps = LEASE_STEPS

    def decided(self, balances: Iterable[Balance]) -> None:
        """The cluster has decided what was paid. Nothing that a lease knows is forgotten, because its numbers only grow."""
        for balance in balances:
            lease = self.leases.setdefault(balance.space, Lease())
            if balance.daily != lease.daily:
                lease.empty_at = -1
            lease.paid, lease.daily, lease.limited = balance.paid, balance.daily, balance.limited

    def charge(self, document: DocumentId, commands: Sequence[LogCommand], outcomes: Sequence[Outcome]) -> None:
        """Commands of one document have run, and this node had proposed them."""
        steps = [MESSAGE_STEPS + outcome.steps for outcome in outcomes]
        total = sum(steps)
        use = self._of(document.space)
        use.steps += total
        use.documents.add(document.key, total)
        principals = list(map(_principal, commands))
        if principals.count(principals[0]) == len(principals):  # as in the batches of a session
            use.principals.add(principals[0], total)
        else:
            for principal, each in zip(principals, steps, strict=True):
                use.principals.add(principal, each)
        self._pay(document.space, total)

    def charge_read(self, space: str, key: str, principal: str, steps: int) -> None:
        """Code has run for a reader. key: empty if it belongs to no document."""
        use = self._of(space)
        use.steps += steps
        use.read += steps
        if key:
            use.documents.add(key, steps)
        use.principals.add(principal, steps)
        if not self.closed(space):
            self._pay(space, steps)

    def _of(self, space: str) -> SpaceUse:
        use = self.spaces.get(space)
        if use is None:
            use = self.spaces[space] = SpaceUse()
        return use

    def _pay(self, space: str, steps: int) -> None:
        lease = self.leases.get(space)
        if lease is not None and lease.limited:
            lease.used += steps
            if lease.wanting:
                self.wanting[space] = None

    def closed(self, space: str) -> bool:
        """Whether the balance of a space is used up."""
        lease = self.leases.get(space)
        return lease is not None and lease.closed

    def check(self, space: str) -> None:
        """Raises BalanceExhausted if a space may not write, and Unavailable if its account does not say for too long."""
        lease = self.leases.get(space)
        if lease is None or not lease.limited or lease.used < lease.granted:
            return
        if lease.closed:
            raise BalanceExhausted(f"the balance of space {space} is used up; reads go on", space=space)
        if lease.wanting:
            self.wanting[space] = None
        if lease.used - lease.granted >= self.lease_steps:
            raise Unavailable(f"the account of space {space} does not answer", retry_after_ms=WAIT_MS)
