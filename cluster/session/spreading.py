"""Rebalances clients across gateways after a failure.

When a gateway fails, its clients move to the others, and would stay there even after it recovers or is replaced. A gateway that
serves clearly more than its share therefore asks some clients to move to less loaded gateways.

Invariants
- No client is asked to move while the load is roughly even, or while there are only a few clients.
- A client is not asked within `stays_ms` of connecting or of the last request. Clients that cannot reach another gateway are
  therefore rarely disturbed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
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
    stays_ms: how long a client stays on a gateway before it may be asked to move.
    """

    surplus_min: int = 32
    surplus_share: float = 0.25
    asked_max: int = 200
    stays_ms: float = 600_000.0


RULES: Final = SpreadRules()


def clients_to_move(
    since_ms: Mapping[ClientT, float],
    others: Sequence[tuple[str, int]],
    now_ms: float,
    source: random.Random,
    rules: SpreadRules = RULES,
) -> list[tuple[ClientT, str]]:
    """Choose the clients that a gateway should ask to move, each with its target gateway.

    since_ms: for each of the gateway's clients, when it connected or was last asked to move.
    others: the address and client count of each other gateway. Gateways behind a load balancer share an address.
    """
    share = (len(since_ms) + sum(served for _, served in others)) / (1 + len(others))
    surplus = len(since_ms) - share
    if surplus <= max(rules.surplus_min, share * rules.surplus_share):
        return []
    asked = [client for client, came_ms in since_ms.items() if now_ms - came_ms >= rules.stays_ms]
    free = [(gateway, share - served) for gateway, served in others if served < share]
    gateways, room = zip(*free, strict=True)
    # Choose at random, because other gateways may be sending clients to the same targets concurrently.
    places = source.choices(gateways, room, k=min(int(surplus), rules.asked_max))
    return list(zip(asked, places, strict=False))
