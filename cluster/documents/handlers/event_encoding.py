"""Encodes an event for delivery. All viewers receive the same bytes."""

from __future__ import annotations

from cluster.documents import canonical_json
from cluster.documents.state import Event
from cluster.documents.state.record_redaction import deny_all, redactor_of_record
from cluster.documents.state.values.record import record_type_of
from cluster.foundation.payloads import Redacted


def encode_event(event: Event) -> tuple[Redacted, int]:
    """Return an event encoded without its hidden fields, and its size including them.

    Only a manifest or an older format can declare hidden event fields. The command is charged for the full size, as in earlier
    releases.
    """
    kind = record_type_of(type(event))
    redactor = redactor_of_record(event)
    whole = canonical_json.encode(kind.to_json(event))
    return Redacted(whole if redactor is None else canonical_json.encode(redactor.redact(event, deny_all))), len(whole)
