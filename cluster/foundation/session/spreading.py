"""Rebalances clients across gateways after a failure.

When a gateway fails, its clients move to the others, and would stay there even after it recovers or is replaced. A gateway that
serves clearly more than its share therefore asks some clients to move to less loaded gateways.

Invariants
- No client is asked to move while the load is roughly even, or while there are only a few clients.
- A client is not asked within `stays_ms` of connecting or of the last request. Clients that cannot reach another gateway are
  therefore rarely disturbed.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, TypeVar

if TYPE_CHECKING:
    import random

BALANCING: Final = "BALANCING"
"""The GoAway reason for a client that is asked to move. The gateway keeps serving the client until it has moved."""

ClientT = TypeVar("ClientT")


@dataclass(frozen=True, slots=True)
class SpreadRules:
    """The thresholds for rebalancing clients across gateways.

    surplus_min, surplus_share: a gateway may exceed its fair share of clients by `surplus_min` clients or by the fraction
    `surplus_share`, whichever is greater.
    asked_max: how many clients are asked to move in one round.
    stays_ms: how long a client stays on a gateway before it may be asked to move to a less loaded one.
    viewers_max: a document with more viewers than this on a gateway does not draw them to its leader (see `steering`).
    """

    surplus_min: int = 32
    surplus_share: float = 0.25
    asked_max: int = 200
    stays_ms: float = 600_000.0
    viewers_max: int = 16

    def tolerance(self, share: float) -> float:
        """Return by how many clients a gateway may exceed a fair share of `share`."""
        return max(self.surplus_min, share * self.surplus_share)


RULES: Final = SpreadRules()


def fair_share(clients: int, others: Sequence[tuple[str, int]]) -> float:
    """Return the mean number of clients per gateway, given that this one has `clients`."""
    return (clients + sum(served for _, served in others)) / (1 + len(others))


def is_crowded(clients: int, others: Sequence[tuple[str, int]], rules: SpreadRules = RULES) -> bool:
    """Return whether a gateway with `clients` has clearly more than its share."""
    share = fair_share(clients, others)
    return clients - share > rules.tolerance(share)


def clients_to_move(
    since_ms: Mapping[ClientT, float],
    others: Sequence[tuple[str, int]],
    now_ms: float,
    source: random.Random,
    rules: SpreadRules = RULES,
    settled: Collection[ClientT] = (),
) -> list[tuple[ClientT, str]]:
    """Choose the clients that a gateway should ask to move, each with its target gateway.

    since_ms: for each of the gateway's clients, when it connected or was last asked to move.
    others: the address and client count of each other gateway. Gateways behind a load balancer share an address.
    settled: the clients whose rooms this node leads. They move last, and only those in excess of twice the tolerance.
    """
    if not is_crowded(len(since_ms), others, rules):
        return []
    share = fair_share(len(since_ms), others)
    surplus = len(since_ms) - share
    movable = [client for client, came_ms in since_ms.items() if now_ms - came_ms >= rules.stays_ms]
    asked = [client for client in movable if client not in settled]
    excess = max(0, int(surplus - len(asked) - 2 * rules.tolerance(share)))
    asked += [client for client in movable if client in settled][:excess]
    free = [(gateway, share - served) for gateway, served in others if served < share]
    gateways, room = zip(*free, strict=True)
    # Choose at random, because other gateways may be sending clients to the same targets concurrently.
    targets = source.choices(gateways, room, k=min(int(surplus), rules.asked_max))
    return list(zip(asked, targets, strict=False))
