"""Validates a document's state that comes from an import, and detaches it from the cluster that produced it.

Only the runtime writes hidden fields, so it trusts their contents. An export file can be edited, so they are checked here.
"""

from __future__ import annotations

from typing import Any

import msgspec

from cluster.documents.execution.expanded_input import check_state
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.handlers.alarms import ALARMS_FIELD, ASKS_FIELD, EPOCH_MS_MAX, EVERY_MIN
from cluster.documents.handlers.cron_calls import CRON, decode_cron_call
from cluster.documents.handlers.links import LINKS_FIELD
from cluster.documents.handlers.outbox import OUTBOX_FIELD, made_by, made_id
from cluster.documents.local_time.cron import Cron
from cluster.documents.local_time.zones import Zones
from cluster.documents.runtime import Program
from cluster.errors import InvalidName, InvalidRequest, StorageDamaged
from cluster.foundation.decoding import UNDECODABLE
from cluster.ids import DocumentId


def adopt_state(program: Program, document: DocumentId, state: bytes) -> bytes:
    """Return the state with which an imported document starts. Raises InvalidRequest or TooLarge."""
    assert isinstance(program, DocumentProgram), "the system document is never imported"
    check_state(program, state)
    try:
        fields = msgspec.msgpack.decode(state, type=dict[str, Any])
        for name, spec in program.declaration.fields.items():
            if name not in fields and (spec.has_default or not name.startswith("-")):
                raise ValueError(f"the field {name} is missing")
        program.load(document, state)
        check_pending(fields, program.declaration.zones)
    except (StorageDamaged, InvalidName) as error:  # the request is invalid, and this node's storage is fine
        raise InvalidRequest(f"invalid state: {error.message}") from None
    except (*UNDECODABLE, ValueError, TypeError, KeyError) as error:
        raise InvalidRequest(f"invalid state: {error}") from None

    # A message may have run before its target was exported. Messages of an earlier epoch are never delivered again.
    for message in fields.get(OUTBOX_FIELD, {}).values():
        message["epoch"] = 0
    # Positions of another cluster could make every update from this one look outdated.
    for received in fields.get(LINKS_FIELD, {}).values():
        received["epoch"] = received["index"] = 0
    return msgspec.msgpack.encode(fields)


def check_pending(fields: dict[str, Any], zones: Zones) -> None:
    """Check the properties of pending work that the types of its fields do not guarantee. Raises ValueError."""
    for id, alarm in fields.get(ALARMS_FIELD, {}).items():
        msgspec.json.decode(alarm["arguments"], type=dict)
        _check_time(id, alarm["due"])
        if alarm["every"] == CRON:
            call = decode_cron_call(alarm["arguments"])
            msgspec.json.decode(call.arguments, type=dict)
            Cron(call.expression)
            if call.zone and call.zone not in zones.rules:
                raise ValueError(f"the code has no rules for the time zone of alarm {id}")
        elif alarm["every"] and not EVERY_MIN.total_seconds() * 1000 <= alarm["every"] <= EPOCH_MS_MAX:
            raise ValueError(f"the interval of alarm {id} is out of range")

    for id, ask in fields.get(ASKS_FIELD, {}).items():
        msgspec.json.decode(ask["request"])
        _check_time(id, ask["due"])

    positions = set()
    for id, message in fields.get(OUTBOX_FIELD, {}).items():
        DocumentId.parse(message["to"])
        msgspec.json.decode(message["payload"], type=dict)
        _check_time(id, message["until"])
        position = (message["index"], message["number"])
        is_resent = 0 < made_by(id) < message["index"]
        if min(position) < 0 or position in positions or not (is_resent or id == made_id(*position)):
            raise ValueError(f"the ID of message {id} does not match its position")
        positions.add(position)

    for received in fields.get(LINKS_FIELD, {}).values():
        msgspec.json.decode(received["value"] or b"null")


def _check_time(id: str, due_ms: int) -> None:
    if not 0 <= due_ms <= EPOCH_MS_MAX:
        raise ValueError(f"the deadline of {id} is out of range")
