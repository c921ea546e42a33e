"""The gRPC status codes, and the error for a call that ends with a status other than OK."""

from __future__ import annotations

import enum

Metadata = tuple[tuple[str, str | bytes], ...]
"""Pairs of name and value. The names of binary values end in `-bin`."""


class StatusCode(enum.IntEnum):
    """The gRPC status codes, as defined in "Status codes and their use in gRPC"."""

    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class RpcError(Exception):
    """The error for a gRPC call that ended with a status other than OK.

    details: the status message.
    trailers: the trailing metadata.
    """

    def __init__(self, code: StatusCode, details: str, trailers: Metadata = ()) -> None:
        super().__init__(f"{code.name}: {details}")
        self.code = code
        self.details = details
        self.trailers = trailers
