"""Decides when alarms ring, and asks are handed out, that a restore from an archive holds back.

Until then an operator can look at what was restored, and nobody gets a mail twice.
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct

from cluster.errors import InvalidRequest
from cluster.shard.model.cluster_metadata import NOTHING_HELD, HeldAlarms

PER_SECOND_MAX = 1_000_000


class Release(Struct, forbid_unknown_fields=True, frozen=True):
    """Let them ring. per_second: see HeldAlarms."""

    per_second: Annotated[int, Meta(ge=1, le=PER_SECOND_MAX)]


def decide(request: Release, before: HeldAlarms, now_ms: int) -> HeldAlarms:
    """What is held back after a request. Another request changes the rate. Raises InvalidRequest if nothing was restored."""
    if before == NOTHING_HELD:
        raise InvalidRequest("nothing is held: this cluster was not restored from an archive")
    return HeldAlarms(now_ms if before.unreleased else before.until_ms, request.per_second)
