"""Conversion between the errors of `cluster.errors` and `Failure`, their wire form."""

from __future__ import annotations

from functools import cache

from cluster.errors import Applied, ClusterError, OperatorError, OutcomeUnknown, Unavailable
from cluster.foundation.session.operations import Failure


def failure_of(error: ClusterError) -> Failure:
    """Convert an error to its wire form."""
    return Failure(error.reason, error.message, error.retryable, error.applied.value, error.retry_after_ms, dict(error.details))


def error_of(failure: Failure) -> ClusterError:
    """Convert a failure to an error. An unknown reason from a newer release becomes a generic error that is handled alike."""
    kind = _by_reason().get(failure.reason)
    if kind is None:
        kind = Unavailable if failure.retryable else OutcomeUnknown if failure.applied == "unknown" else OperatorError
    error = kind(failure.message, retry_after_ms=failure.retry_after_ms, **failure.details)
    error.applied = Applied(failure.applied)
    return error


@cache
def _by_reason() -> dict[str, type[ClusterError]]:
    kinds: list[type[ClusterError]] = []
    waiting: list[type[ClusterError]] = [ClusterError]
    while waiting:
        kinds.append(waiting.pop())
        waiting.extend(kinds[-1].__subclasses__())
    found: dict[str, type[ClusterError]] = {}
    for kind in sorted(kinds, key=lambda each: each.__module__ != ClusterError.__module__):
        found.setdefault(kind.reason, kind)  # classes in other modules reuse public reasons
    return found
