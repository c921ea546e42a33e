"""Converts a signed request for /SPACE/KEY/-webhook/NAME to an operation.

The URL alone selects the secret, so verification does not depend on the document's code. See
`cluster.documents.http.webhooks` for the document's side.

Invariant: no other code of a node creates an operation with the principal of a webhook.
"""

from __future__ import annotations

from collections.abc import Mapping

from cluster.documents.http.multi_dict import MultiDict
from cluster.documents.http.requests import Request
from cluster.documents.http.webhooks import SOURCE_HEADER, TYPE_HEADER, UNSIGNED_SOURCE, delivery_payload, webhook_sender
from cluster.documents.runtime import HTTP_CHANNEL, WEBHOOK_PATH
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId
from cluster.router.auth.webhook_secrets import WebhookSecrets
from cluster.router.auth.webhook_signatures import verification_error


def webhook_in(method: str, path: str | None) -> str:
    """Return the name of the webhook that a request addresses, or "". path: the part after the document's key."""
    return path.removeprefix(WEBHOOK_PATH) if method == "POST" and path and path.startswith(WEBHOOK_PATH) else ""


def verified_operation(
    secrets: WebhookSecrets, document: DocumentId, name: str, headers: Mapping[str, str], body: bytes, now_s: float
) -> Operation:
    """Verify a delivery. Raises Unauthenticated, Unavailable, InvalidPayload or TooLarge.

    The query and the headers that other handlers see are dropped, because no scheme signs them.
    """
    endpoint = secrets.find(document.space, name)
    if endpoint is None:
        raise verification_error("unknown", "this node has no secret for it")
    delivery = endpoint.scheme.verify(endpoint.keys, headers, body, now_s)
    if endpoint.documents and document.key not in endpoint.documents:
        raise verification_error("document", "its secret is restricted to other documents")
    media_type = headers.get("content-type", "").partition(";")[0].strip().lower()
    attributes = {}
    if delivery.event:
        attributes[TYPE_HEADER] = delivery.event
    if not delivery.is_id_signed:
        attributes[SOURCE_HEADER] = UNSIGNED_SOURCE
    request = Request("POST", WEBHOOK_PATH + name, MultiDict(), attributes, body, media_type)
    sender = webhook_sender(document.space, name)
    payload = delivery_payload(request, delivery.id)
    return Operation(0, Kind.SEND.value, *document, sender, HTTP_CHANNEL, payload)
