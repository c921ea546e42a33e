"""Finds the idempotency key of a unary write, and recognizes the retries of gRPC libraries."""

from __future__ import annotations

from hashlib import sha256

from msgspec.structs import replace

from cluster.foundation.http2.server.call import Call
from cluster.foundation.session.client_writes import is_outcome
from cluster.foundation.session.identity import made_by_gateway
from cluster.foundation.session.operations import Failure, Operation
from cluster.router.grpc_errors import PREVIOUS_ATTEMPTS
from cluster.router.limits import IDEMPOTENCY_KEY_BYTES_MAX


def find_key(field: bytes, call: Call) -> bytes:
    """Return the key in the request's field, or else in the `idempotency-key` header. It is empty if there is none.

    Releases up to 0.6.0 accept any header, so one that differs from the field is ignored, and a long one is hashed.
    """
    for name, value in call.metadata:
        if name == "idempotency-key" and not field:
            key = str(value).encode("latin-1")
            if len(key) > IDEMPOTENCY_KEY_BYTES_MAX:
                return sha256(key).digest()
            return key
    return field


def is_marked_retry(call: Call) -> bool:
    """Whether the client's gRPC library has sent this call before. Proxies and applications do not mark their retries."""
    return dict(call.metadata).get(PREVIOUS_ATTEMPTS, "0") != "0"


def allow_for_retry(call: Call, write: Operation | None, failure: Failure) -> Failure:
    """Return the failure to report for a write. Only an outcome stored under the caller's key covers earlier attempts."""
    is_stored = write is not None and not made_by_gateway(write.session) and is_outcome(failure)
    if failure.applied == "no" and is_marked_retry(call) and not is_stored:
        return replace(failure, applied="unknown")
    return failure
