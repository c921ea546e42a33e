"""`InProcessClient`: the client library on a node in the same process, which is `ask.client` in tests and in `moot dev`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final, NoReturn, cast

from google.protobuf.message import Message

from cluster.client.client import Answer, Client
from cluster.client.connection.driver import Connection
from cluster.errors import InvalidRequest, RejectedError
from cluster.foundation.session.client_events import UPLOAD_CHANNEL, Intent
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.router.limits import Limits
from cluster.router.sessions.codec import answer_payload, read_operation, refusal_payload, upload_operation, write_operation
from cluster.v1 import documents_pb2 as wire

Execute = Callable[[Operation], Reply]
"""Runs an operation on the node, and returns its reply."""

_LIMITS: Final = Limits()


def _reject_unsupported(*_: object, **__: object) -> NoReturn:
    raise InvalidRequest("in tests and in `moot dev`, ask.client cannot watch, query, identify, get asks or call the admin API")


class _InProcessConnection:
    """Replaces a client's connection and the gateway behind it. Each operation runs as soon as it is submitted."""

    address = ""
    watch = further_line = _reject_unsupported
    identified = property(_reject_unsupported)

    def __init__(self, principal: str, execute: Execute) -> None:
        self._principal = principal
        self._execute = execute
        self.additions: dict[tuple[str, str, str], Any] = {}

    def check_use(self) -> None:
        """Accept any event loop, because a simulation starts one for each attempt."""

    def submit(self, intent: Intent) -> asyncio.Future[Reply]:
        """See `Connection.submit`."""
        future: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
        try:
            future.set_result(self._execute(self._operation(intent)))
        except RejectedError as error:
            future.set_result(Reply(0, failure=failure_of(error)))
        return future

    def _operation(self, intent: Intent) -> Operation:
        kind = Kind(intent.kind)
        channel = intent.channel
        payload = intent.payload
        document = wire.Document(space=intent.space, key=intent.key)
        if channel == UPLOAD_CHANNEL:
            return upload_operation(intent.space, intent.key, payload, self._principal)
        if kind is Kind.READ:  # a single node serves every consistency level with the latest state
            return read_operation(document, wire.CONSISTENCY_LINEARIZABLE, None, self._principal, payload, channel)
        if kind is Kind.ANSWER:
            channel, payload = "", answer_payload(channel, payload)
        return write_operation(kind, document, channel, payload, b"", self._principal, _LIMITS)


class InProcessClient(Client):
    """A `Client` that writes and reads documents, and uploads and downloads files, without a network."""

    def __init__(self, principal: str, execute: Execute) -> None:
        super().__init__(cast(Connection, _InProcessConnection(principal, execute)), call_timeout_ms=0)
        self._principal = principal
        self._execute = execute

    async def _call(self, *_: object, **__: object) -> NoReturn:
        _reject_unsupported()

    async def _write_once(self, method: str, request: Message, response_type: object) -> Answer:
        match request:
            case wire.SendRequest():
                write = Kind.SEND, request.document, request.channel, request.payload
            case wire.CreateRequest():
                write = Kind.CREATE, request.document, "", request.payload
            case wire.AnswerRequest():
                write = Kind.ANSWER, request.document, "", answer_payload(request.ask, request.value)
            case _:
                assert isinstance(request, wire.RefuseRequest), method
                write = Kind.ANSWER, request.document, "", refusal_payload(request.ask, request.reason)
        return Answer(self._check(self._execute(write_operation(*write, request.idempotency_key, self._principal, _LIMITS))))
