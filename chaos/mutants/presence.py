"""Mutants in presence values and events, which viewers receive but which are not logged."""

from __future__ import annotations

from typing import Any

import msgspec

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import NOTES
from cluster.documents.runtime import Emission
from cluster.foundation.session.client_watch import WatchState
from cluster.node.core.clients.presence import PresenceForwarder
from cluster.node.core.clients.watches import Watch
from cluster.shard.apply.events import EventBuffer
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.presence import PresenceValues

MUTANTS, mutant = collector()


@mutant("the presence value of a connection stays after the connection has ended", NOTES)
def cursors_outlive_connections(patch: Patch) -> None:
    def close(fanout: Fanout, *arguments: Any, **options: Any) -> None:
        inner = Patch()
        inner.set(PresenceValues, "remove", lambda presence, connection: False)
        try:
            original(fanout, *arguments, **options)
        finally:
            inner.undo()

    original = patch.set(Fanout, "close", close)


@mutant("a presence value is not sent to the next leader that serves the watch", NOTES)
def cursor_lost_with_its_leader(patch: Patch) -> None:
    def opened(watch: WatchState, wire_id: int) -> Any:
        operation = original(watch, wire_id)
        operation.channel = ""
        return operation

    original = patch.set(WatchState, "open", opened)


@mutant("a viewer that fell behind is not notified of removed presence values", NOTES)
def gone_cursors_not_told(patch: Patch) -> None:
    def since(presence: PresenceValues, revision: int) -> bytes:
        gone = presence._gone
        presence._gone = {}
        try:
            return bytes(original(presence, revision))
        finally:
            presence._gone = gone

    original = patch.set(PresenceValues, "since", since)


@mutant("an event for one viewer is sent to all viewers", NOTES)
def whispers_heard_by_all(patch: Patch) -> None:
    def add(events: EventBuffer, live: Any, emitted: list[Emission]) -> None:
        original(events, live, [msgspec.structs.replace(emission, admits=None) for emission in emitted])

    original = patch.set(EventBuffer, "add", add)


@mutant("a throttled presence value is queued without a timer", NOTES)
def throttled_cursor_never_sent(patch: Patch) -> None:
    def wait(forwarder: PresenceForwarder, key: tuple[int, int], watch: Watch, due_ms: float) -> None:
        forwarder._due[key] = (due_ms, watch)

    patch.set(PresenceForwarder, "_wait", wait)
