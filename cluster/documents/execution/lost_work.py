"""Finds and cancels a document's pending work that other code cannot take over, because it lacks a handler or an await.

Invariant: cancelling runs none of the author's code, and leaves no flow that awaits a cancelled operation.
"""

from __future__ import annotations

from collections.abc import Iterator, Set

from cluster.documents.declaration.compatibility import flows_changed, handlers_gone
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.handlers.alarms import ALARMS_FIELD, ASKS_FIELD, FLOWS_FIELD, UNDO_ASKS, WAITS_FIELD, needed_by
from cluster.documents.handlers.cron_calls import CRON, decode_cron_call
from cluster.documents.handlers.outbox import OUTBOX_FIELD
from cluster.documents.local_time.zones import NEEDED_ZONE
from cluster.documents.meter import uncounted


def find_lost(pending: Set[str], old: Declaration, new: Declaration) -> set[str]:
    """Return the names that pending work needs, and that `new` lacks or has changed."""
    changed = flows_changed(old, new) if old.flows else {}
    return {name for name in pending if name in changed or handlers_gone([name], new)}


def cancel(instance: DocumentInstance, lost: Set[str], now_ms: int) -> None:
    """Cancel the alarms, asks and flows that need any of these names, within a command.

    A message that a handler has sent is still delivered, but its result is discarded.
    """
    pending = instance.pending
    assert pending is not None, "only a class with handlers has pending work"
    with uncounted():  # the limits on pending work bound this, and no document may be too large to revert
        operations = list(_operations_needing(instance, lost))
        if pending.flows is not None:
            for flow in _outermost_flows(instance, lost, operations):
                pending.flows.stop(flow, instance.take_back, now_ms)

        messages = {} if instance.outbox is None else instance.raw(OUTBOX_FIELD)
        for id in operations:
            if id in messages:
                messages[id].then = ""
            else:
                pending.cancel(id)


def _operations_needing(instance: DocumentInstance, lost: Set[str]) -> Iterator[str]:
    """Yield the IDs of the alarms, asks and outgoing messages that need any of these names."""
    for id, alarm in instance.raw(ALARMS_FIELD).items():
        if alarm.handler in lost or (alarm.every == CRON and NEEDED_ZONE + decode_cron_call(alarm.arguments).zone in lost):
            yield id
    yield from [id for id, ask in instance.raw(ASKS_FIELD).items() if (ask.handler or UNDO_ASKS) in lost]
    if instance.outbox is not None:
        yield from [id for id, message in instance.raw(OUTBOX_FIELD).items() if message.then in lost]


def _outermost_flows(instance: DocumentInstance, lost: Set[str], operations: list[str]) -> list[str]:
    """Return the flows without a parent that need any of these names or operations, or whose descendants do."""
    flows = instance.raw(FLOWS_FIELD)
    waits = instance.raw(WAITS_FIELD)
    affected = [id for id, flow in flows.items() if not lost.isdisjoint(needed_by([(flow.at, flow.classes)]))]
    affected += [waits[id] for id in operations if id in waits]

    outermost: dict[str, None] = {}
    for id in affected:
        while flows[id].above:
            id = flows[id].above
        outermost[id] = None
    return list(outermost)
