"""Releases the alarms and asks that are held after a restore from an archive, and then reopens the cluster to users.

The hold lets an operator inspect the restored state before side effects, such as sending an email, are repeated.
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct

from cluster.errors import InvalidRequest
from cluster.shard.map.hashing import Interval
from cluster.shard.model.cluster_metadata import NOTHING_HELD, HeldAlarms

PER_SECOND_MAX = 1_000_000
REOPENING_PROTOCOL_VERSION = 9
"""The first peer protocol version whose gateways keep users out of a closed cluster."""


class Release(Struct, forbid_unknown_fields=True, frozen=True):
    """A request to release the alarms and asks that are held after a restore.

    per_second: the rate at which missed alarms fire (see `HeldAlarms`).
    """

    per_second: Annotated[int, Meta(ge=1, le=PER_SECOND_MAX)]


class Reopen(Struct, forbid_unknown_fields=True, frozen=True):
    """A report that the overdue alarms of these hash ranges have run. Unlike shard IDs, ranges stay valid across a split."""

    ranges: tuple[Interval, ...]


def decide(request: Release, before: HeldAlarms, now_ms: int) -> HeldAlarms:
    """Return the hold state after a request. A repeated request changes only the rate.

    Raises InvalidRequest if the cluster was not restored from an archive.
    """
    if before == NOTHING_HELD:
        raise InvalidRequest("nothing is held: this cluster was not restored from an archive")
    return HeldAlarms(now_ms if before.unreleased else before.until_ms, request.per_second)


def reopen(request: Reopen, closed: tuple[Interval, ...]) -> tuple[Interval, ...]:
    """Return the ranges that stay closed after a report."""
    for low, high in request.ranges:
        parts = [part for start, end in closed for part in ((start, min(end, low)), (max(start, high), end))]
        closed = tuple((start, end) for start, end in parts if start < end)
    return closed
