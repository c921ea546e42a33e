"""Errors over HTTP: the status code for each class in `cluster.errors`, and the common error body.

    {"error": {"reason", "message", "next", "retryable", "applied", "details"}}

reason, retryable, applied and details are the same as over gRPC. Retry-After is set if waiting can help. Browser navigations
get an equivalent HTML page (see `error_pages`).

Invariant: a caller that must not know about a document gets the same bytes as for a document that does not exist.
"""

from __future__ import annotations

import json
import math
import random
from collections.abc import Iterable
from typing import Final

from cluster import errors
from cluster.documents.http.bad_request import BadRequest
from cluster.foundation.session.operations import Failure
from cluster.router.http.responses.error_pages import MEDIA_TYPE, POLICY, error_page

NOT_FOUND_STATUS: Final = 404
STATUSES: Final[dict[type[errors.ClusterError], int]] = {
    errors.InvalidName: 400,
    errors.InvalidRequest: 400,
    errors.InvalidPayload: 400,
    errors.InvalidArguments: 400,
    errors.TooLarge: 413,
    errors.Unauthenticated: 401,
    errors.PermissionDenied: 403,
    errors.UnknownSpace: NOT_FOUND_STATUS,
    errors.UnknownChannel: NOT_FOUND_STATUS,
    errors.UnknownRoute: NOT_FOUND_STATUS,
    errors.UnknownDocument: NOT_FOUND_STATUS,
    errors.UnknownBlob: NOT_FOUND_STATUS,
    errors.UploadLost: 409,
    errors.FileGone: 410,
    errors.DocumentDeleted: NOT_FOUND_STATUS,
    errors.DocumentExists: 409,
    errors.KeyRetired: 409,
    errors.DocumentFrozen: 503,
    errors.DocumentSuspended: 503,
    errors.KeyReused: 422,
    errors.PositionRewound: 409,
    errors.HandlerRefused: 409,
    errors.HandlerFailed: 500,
    errors.BudgetExceeded: 500,
    errors.Poisoned: 500,
    errors.BalanceExhausted: 402,
    errors.Overloaded: 429,
    errors.StorageFull: 503,
    errors.OutcomeUnknown: 504,
}
TOO_LARGE_STATUSES: Final = {
    "view_bytes_max": 500,
    "request_path_bytes_max": 414,
    "request_query_bytes_max": 414,
    "request_header_bytes_max": 431,
}
"""The status codes for TooLarge, by the name of the limit."""
CONTENT_ENCODING: Final = "content-encoding"
HEADER_STATUSES: Final = {CONTENT_ENCODING: 415}
"""The status codes for InvalidRequest, by the header at fault."""
NEXT: Final[dict[type[errors.ClusterError], str]] = {
    errors.Unauthenticated: "identify yourself with the header `moot-principal: alice@acme` or with ?as=alice@acme",
    errors.PermissionDenied: "use http://127.0.0.1 or http://localhost from this machine; a proxy must forward `Host`",
    errors.HandlerFailed: "`moot space errors SPACE` shows the traceback of this error_id",
    errors.KeyReused: "resend the original request unchanged, or use a new Idempotency-Key",
    errors.LeaderOutOfReach: "retry on one of these nodes; for a write, use the same Idempotency-Key",
    errors.BalanceExhausted: "an operator must top up the balance of the space: `moot space fund`",
    errors.DocumentFrozen: "an operator must inspect and thaw the document",
    errors.DocumentSuspended: "an owner must deploy the space again",
}
_STATUS_BY_REASON: Final = {error.reason: status for error, status in STATUSES.items()}
_NEXT_BY_REASON: Final = {error.reason: text for error, text in NEXT.items()}
HIDDEN: Final = frozenset(
    error.reason
    for error in (
        errors.UnknownSpace,
        errors.UnknownDocument,
        errors.UnknownBlob,
        errors.DocumentDeleted,
        errors.PermissionDenied,
    )
)
"""Reasons that are reported as NOT_FOUND, because the real one would reveal whether a document exists."""
NOT_FOUND: Final = Failure("NOT_FOUND", "not found, or not accessible to this principal", False, "no")
_NEXT_BY_REASON[NOT_FOUND.reason] = (
    "`moot space schema SPACE` lists the paths; the document may not exist, or may deny you access"
)

TOKEN_NEXT: Final = "send the header `Authorization: Bearer TOKEN`; `moot token create` issues a token"
NAMES_NEXT: Final = "use one of these names; to allow others, add them to the node's client_names setting"
SPACES_NEXT: Final = "use another token: `moot token create --space SPACE` issues one for this space"
"""The next steps to suggest in a secure cluster."""
WEBHOOK_NEXT: Final = "compare the provider's settings with [SPACE.NAME] in this node's webhook_secrets file"
MAYBE_APPLIED_NEXT: Final = "retry with the same Idempotency-Key; if the request had none, read the document first"
FORGOTTEN_NEXT: Final = "do not retry: the request was either applied or refused; read the document to find out which"
PLAIN_CHALLENGE: Final = b"moot-principal"
"""HTTP requires a challenge with every 401 response. Browsers ignore unknown schemes."""

EVENTS: Final = b"text/event-stream"
EVENT_HEADERS: Final = [
    (b"content-type", EVENTS),
    (b"cache-control", b"no-store"),
    (b"x-accel-buffering", b"no"),  # otherwise nginx buffers the events
]
COME_BACK_MS: Final = 2_000
"""The minimum reconnect delay for an `EventSource`. Jitter up to doubles it, because thousands may reconnect together."""
_RANDOM: Final = random.Random()

Headers = list[tuple[bytes, bytes]]
HttpResponse = tuple[int, Headers, bytes]
"""An HTTP response: status, headers and body."""


def status_of(failure: Failure) -> int:
    """The HTTP status code of a failure. For a reason that is not in the table, it is derived from `retryable`."""
    if failure.reason == errors.TooLarge.reason:
        return TOO_LARGE_STATUSES.get(failure.details.get("limit", ""), STATUSES[errors.TooLarge])
    if failure.reason == errors.HandlerRefused.reason and failure.details.get("name") == BadRequest.__name__:
        return 400
    if failure.reason == errors.InvalidRequest.reason and failure.details.get("header") in HEADER_STATUSES:
        return HEADER_STATUSES[failure.details["header"]]
    if failure.reason == errors.UnknownRoute.reason and failure.details.get("allow"):
        return 405
    if failure.reason == errors.OutcomeUnknown.reason and "key" in failure.details:
        return 409
    status = _STATUS_BY_REASON.get(failure.reason)
    if status is None:
        return NOT_FOUND_STATUS if failure.reason == NOT_FOUND.reason else 503 if failure.retryable else 500
    return status


def _next_of(failure: Failure) -> str:
    """The next step to suggest to the caller."""
    if failure.reason == errors.Unauthenticated.reason and "cause" in failure.details:
        return TOKEN_NEXT
    if failure.reason == errors.Unauthenticated.reason and "webhook" in failure.details:
        return WEBHOOK_NEXT
    if failure.reason == errors.PermissionDenied.reason and "names" in failure.details:
        return NAMES_NEXT
    if failure.reason == errors.PermissionDenied.reason and "spaces" in failure.details:
        return SPACES_NEXT
    if failure.reason == errors.PermissionDenied.reason and "error_id" in failure.details:
        return NEXT[errors.HandlerFailed]
    if failure.reason == errors.PermissionDenied.reason and "by" in failure.details:
        return "use a principal that the document allows to do this"
    if failure.reason == errors.OutcomeUnknown.reason and "key" in failure.details:
        return FORGOTTEN_NEXT
    if failure.applied == "unknown" and failure.reason != errors.LeaderOutOfReach.reason:
        return MAYBE_APPLIED_NEXT
    return _NEXT_BY_REASON.get(failure.reason, "wait, then retry" if failure.retryable else "")


def error_answer(failure: Failure, accept: str = "") -> HttpResponse:
    """Build the HTTP response for a failure. `accept` is the request's Accept header."""
    status = status_of(failure)
    error = {
        "reason": failure.reason,
        "message": failure.message,
        "next": _next_of(failure),
        "retryable": failure.retryable,
        "applied": failure.applied,
        "details": failure.details,
    }

    if MEDIA_TYPE in accept:
        body = error_page(status, error)
        headers = [(b"content-type", b"text/html; charset=utf-8"), (b"content-security-policy", POLICY)]
    else:
        body = json.dumps({"error": {name: value for name, value in error.items() if value != ""}}).encode()
        headers = [(b"content-type", b"application/json")]

    headers += [(b"content-length", b"%d" % len(body)), (b"cache-control", b"no-store")]
    if failure.retryable or failure.retry_after_ms:
        headers.append((b"retry-after", b"%d" % max(1, math.ceil(failure.retry_after_ms / 1000))))
    if status == STATUSES[errors.Unauthenticated]:
        headers.append((b"www-authenticate", b"Bearer" if "cause" in failure.details else PLAIN_CHALLENGE))
    if allow := failure.details.get("allow", ""):
        headers.append((b"allow", allow.encode()))
    return status, headers, body


def answer_to(request_headers: Iterable[tuple[bytes, bytes]], failure: Failure) -> HttpResponse:
    """Build the error response for a request with these headers.

    An `EventSource` reconnects only after status 200. For a transient error, it gets an empty stream with a retry delay.
    """
    accept = b",".join([value for name, value in request_headers if name == b"accept"])
    cause = failure.details.get("cause") if failure.reason == errors.Unauthenticated.reason else ""
    if not (failure.retryable or cause in errors.PASSING_WITH_SOURCE) or accept != EVENTS:
        return error_answer(failure, accept.decode("latin-1"))
    wait_ms = max(failure.retry_after_ms, COME_BACK_MS) * (1 + _RANDOM.random())
    body = b": %b\nretry: %d\n\n" % (" ".join(failure.message.split()).encode(), wait_ms)
    return 200, [*EVENT_HEADERS, (b"content-length", b"%d" % len(body))], body
