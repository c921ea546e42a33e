"""The kinds of typed methods, and the description of one method."""

from __future__ import annotations

import re
from enum import Enum, unique
from typing import Final, NamedTuple

from cluster.router.grpc.typed.shapes import Members


@unique
class MethodKind(Enum):
    """What a method does. A method's name is the verb of its kind, then the name of its handler or query, if it has one.

    in_space_service: whether it belongs to the second service of a space.
    is_write: whether it has an idempotency key, and may have been applied when it fails.
    streams_requests, streams_responses: whether the caller, or the gateway, sends several messages.
    """

    CREATE = ("Create", False, True, False, False)
    READ = ("Read", False, False, False, False)
    WATCH = ("Watch", False, False, False, True)
    DELETE = ("Delete", False, True, False, False)
    SEND = ("", False, True, False, False)

    LIST = ("List", True, False, False, False)
    IDENTIFY = ("Identify", True, True, False, False)
    ASKS = ("Asks", True, False, False, True)
    WORK = ("Work", True, False, True, True)
    REFUSE = ("Refuse", True, True, False, False)
    ANSWER = ("Answer", True, True, False, False)
    FEED = ("Feed", True, False, False, False)
    FIND = ("Find", True, False, False, False)
    AGGREGATE = ("Aggregate", True, False, False, False)
    WATCH_QUERY = ("Watch", True, False, False, True)
    UPLOAD = ("Upload", True, False, True, False)
    DOWNLOAD = ("Download", True, False, False, True)

    def __init__(
        self, verb: str, in_space_service: bool, is_write: bool, streams_requests: bool, streams_responses: bool
    ) -> None:
        self.verb = verb
        self.in_space_service = in_space_service
        self.is_write = is_write
        self.streams_requests = streams_requests
        self.streams_responses = streams_responses


_STANDARD: Final = {kind.verb: kind for kind in MethodKind if not kind.in_space_service}
_BY_VERB: Final = {kind.verb: kind for kind in MethodKind if kind.in_space_service}
_VERB: Final = re.compile("[A-Z]?[a-z]*")


def document_kind(method: str) -> MethodKind:
    """The kind of a method of the first service. Any name but the four standard ones is that of a handler."""
    return _STANDARD.get(method, MethodKind.SEND)


def space_kind(method: str) -> MethodKind | None:
    """The kind of a method of the second service, or None if no space can have the method."""
    verb = _VERB.match(method)
    assert verb is not None, "the pattern matches an empty string"
    return _BY_VERB.get(verb[0])


class Rpc(NamedTuple):
    """One method of a space.

    channel: the author's name for its handler or query, if it has one.
    """

    kind: MethodKind
    channel: str
    request: Members
    response: Members
    comment: str
