"""Webhook deliveries as documents see them: their path, their sender, and the IDs of those that have run.

A gateway verifies a delivery (router/http/webhooks.py), and sends it as an HTTP request from a principal that no client or
document can use. That principal proves the verification, so replicas and replays need neither the secret nor the signature.

Providers redeliver for days, which outlasts idempotency keys, and they expect a failed delivery to run again. Delivery IDs are
therefore stored in a hidden state field, and commit or roll back with the handler's own writes.
"""

from __future__ import annotations

import re
from dataclasses import replace
from hashlib import blake2b
from itertools import islice
from typing import Final

from cluster.documents.http.requests import Request, payload_of
from cluster.documents.state import Dict, FieldSpec, Record, StateRoot, field_spec
from cluster.documents.stored_formats.rules import SIGNED_BODIES
from cluster.ids import MOOT_AUTHORITY

WEBHOOK_NAME: Final = re.compile(r"[a-z][a-z0-9_-]{0,62}\Z")
ID_HEADER: Final = "ce-id"
TYPE_HEADER: Final = "ce-type"
"""The CloudEvents attributes that carry a delivery's ID and, if the body does not have it, its event type."""
SOURCE_HEADER: Final = "ce-source"
UNSIGNED_SOURCE: Final = "github"
"""The source of a delivery whose ID is not signed. Anyone who has captured it could send it again under another ID."""
DELIVERY_BYTES_MAX: Final = 1024 * 1024
"""The maximum size of a delivery's body from bundle format 5 on. Its encoding must also fit the limit on payloads."""
DELIVERIES_FIELD: Final = "-deliveries"
DELIVERIES_MAX: Final = 50_000
DELIVERY_KEPT_MS: Final = 30 * 86_400_000
EXPIRED_AT_ONCE: Final = 4
"""How many expired IDs one delivery removes, so that its cost is bounded."""
DUPLICATE: Final = b'{"status":204}'
"""The response to a delivery that has already run."""
_SENDER: Final = re.compile(rf"webhook:[^/@]+/([^/@]+)@{MOOT_AUTHORITY}\Z")


def webhook_sender(space: str, name: str) -> str:
    """Return the principal of a webhook's verified deliveries. It names the space, so that spaces share no rate limit."""
    return f"webhook:{space}/{name}@{MOOT_AUTHORITY}"


def webhook_of(principal: str) -> str:
    """Return the name of the webhook that a principal represents, or "" for any other principal."""
    found = _SENDER.match(principal)
    return found[1] if found else ""


def delivery_payload(request: Request, id: str) -> bytes:
    """Encode a verified request with its delivery ID. Raises InvalidPayload or TooLarge."""
    return payload_of(replace(request, headers=request.headers | {ID_HEADER: id}), DELIVERY_BYTES_MAX)


def delivery_fields() -> dict[str, FieldSpec]:
    """The hidden field of classes with webhooks, which maps the digests of deliveries to their time, oldest first."""
    return {DELIVERIES_FIELD: field_spec(DELIVERIES_FIELD, dict[str, int], owner=Record)}


def digests_of(name: str, request: Request, semantics: int) -> list[str]:
    """Return the digests of a delivery to the webhook `name`: that of its ID, and if that is unsigned, of its body."""
    digests = [_digest(f"{name}/{request.headers[ID_HEADER]}".encode())]
    if semantics >= SIGNED_BODIES and request.headers.get(SOURCE_HEADER) == UNSIGNED_SOURCE:
        digests.append(_digest(f"{name}:".encode() + request.body))
    return digests


def has_run(root: StateRoot, digests: list[str]) -> bool:
    """Whether the document has recorded a delivery with any of these digests."""
    known: Dict[str, int] = root.get(DELIVERIES_FIELD)
    return any(digest in known for digest in digests)


def record(root: StateRoot, digests: list[str], now_ms: int) -> None:
    """Record a delivery as part of the running command, and evict old ones."""
    known: Dict[str, int] = root.get(DELIVERIES_FIELD)
    for oldest in list(islice(known, EXPIRED_AT_ONCE)):
        if len(known) + len(digests) > DELIVERIES_MAX or known[oldest] < now_ms - DELIVERY_KEPT_MS:
            del known[oldest]
    for digest in digests:
        known[digest] = now_ms


def _digest(identity: bytes) -> str:
    return blake2b(identity, digest_size=12).hexdigest()
