"""Mutants in documents that expire or delete themselves."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import ENDINGS, ENDINGS_AND_SLOW_VIEWERS
from cluster.node.core.clients.streams import Streams
from cluster.node.core.clients.watches import Watch
from cluster.shard.model import document
from cluster.shard.proposals.expiry import Expiry

MUTANTS, mutant = collector()


@mutant("the departure of a document's last viewer does not restart its period", ENDINGS)
def viewers_not_logged(patch: Patch) -> None:
    patch.set(Expiry, "_is_stale", lambda expiry, name, lifetime: False)


@mutant("the end of a period is not indexed, so a new leader never deletes an idle document", ENDINGS)
def expiry_not_indexed(patch: Patch) -> None:
    patch.set(document, "first_due_ms", lambda alarm_ms, lifetime: alarm_ms)


@mutant("a watch without credit does not fail over, so the new leader lets its document expire", ENDINGS_AND_SLOW_VIEWERS)
def starved_watch_not_reopened(patch: Patch) -> None:
    def reopen_where(streams: Streams, watches: Any, lost: Callable[[Watch], bool], now_ms: float) -> None:
        original(streams, watches, lambda watch: lost(watch) and not watch.starved, now_ms)

    original = patch.set(Streams, "_reopen_where", reopen_where)
