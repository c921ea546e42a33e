"""Applies payments to the balances of spaces. Usage is tracked separately: see `cluster.node.core.clients.balances`."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct

from cluster.errors import InvalidRequest
from cluster.shard.model.usage import Balance, Payment

PAID_MAX = (1 << 53) - 1
PAYMENTS_KEPT_MAX = 20


class Fund(Struct, forbid_unknown_fields=True, frozen=True):
    """A request to add steps to the balance of a space.

    daily: the minimum to which the balance is topped up each day, or None to keep the current minimum.
    limited: whether the balance is enforced.
    """

    space: str
    steps: Annotated[int, Meta(ge=0, le=PAID_MAX)] = 0
    daily: Annotated[int, Meta(ge=0, le=PAID_MAX)] | None = None
    limited: bool = True
    reason: Annotated[str, Meta(max_length=1_000)] = ""


def decide(request: Fund, balances: tuple[Balance, ...], by: str, now_ms: int) -> tuple[Balance, ...]:
    """Return all balances after a request, sorted by space. Raises InvalidRequest if a balance would be too large."""
    known = {each.space: each for each in balances}
    before = known.get(request.space, Balance(request.space, 0))
    if before.paid + request.steps > PAID_MAX:
        raise InvalidRequest(f"at most {PAID_MAX} steps can be paid for a space")
    payment = Payment(now_ms, by, request.steps, request.reason)
    payments = (*before.payments, payment)[-PAYMENTS_KEPT_MAX:]
    daily = before.daily if request.daily is None else request.daily
    known[request.space] = Balance(request.space, before.paid + request.steps, request.limited, payments, daily)
    return tuple(known[name] for name in sorted(known))
