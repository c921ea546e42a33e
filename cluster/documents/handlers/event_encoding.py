"""Encodes an event for delivery. All viewers receive the same bytes."""

from __future__ import annotations

from typing import Final
from weakref import WeakKeyDictionary

from cluster.documents import canonical_json
from cluster.documents.state import Event
from cluster.documents.state.record_redaction import Redactor, deny_all, redactor_of
from cluster.documents.state.values.record import RecordType, record_type_of
from cluster.foundation.payloads import Redacted

_REDACTORS: Final[WeakKeyDictionary[RecordType, Redactor | None]] = WeakKeyDictionary()


def encode_event(event: Event) -> tuple[Redacted, int]:
    """Return an event encoded without its hidden fields, and its size including them.

    Only a manifest or an older format can declare hidden event fields. The command is charged for the full size, as in earlier
    releases.
    """
    kind = record_type_of(type(event))
    if kind not in _REDACTORS:
        _REDACTORS[kind] = redactor_of(kind, viewing=True)
    redactor = _REDACTORS[kind]
    whole = canonical_json.encode(kind.to_json(event))
    return Redacted(whole if redactor is None else canonical_json.encode(redactor.redact(event, deny_all))), len(whole)
