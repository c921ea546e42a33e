"""Releases the alarms and asks that are held after a restore from an archive.

The hold lets an operator inspect the restored state before side effects, such as sending an email, are repeated.
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct

from cluster.errors import InvalidRequest
from cluster.shard.model.cluster_metadata import NOTHING_HELD, HeldAlarms

PER_SECOND_MAX = 1_000_000


class Release(Struct, forbid_unknown_fields=True, frozen=True):
    """A request to release the alarms and asks that are held after a restore.

    per_second: the rate at which missed alarms fire (see `HeldAlarms`).
    """

    per_second: Annotated[int, Meta(ge=1, le=PER_SECOND_MAX)]


def decide(request: Release, before: HeldAlarms, now_ms: int) -> HeldAlarms:
    """Return the hold state after a request. A repeated request changes only the rate.

    Raises InvalidRequest if the cluster was not restored from an archive.
    """
    if before == NOTHING_HELD:
        raise InvalidRequest("nothing is held: this cluster was not restored from an archive")
    return HeldAlarms(now_ms if before.unreleased else before.until_ms, request.per_second)
