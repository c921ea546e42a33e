"""A gRPC stream that several sessions share."""

from __future__ import annotations

import asyncio
from typing import Any

from cluster.v1 import documents_pb2 as wire
from tests.router.serving import EOF, Caller


def shared(caller: Caller) -> Any:
    """A stream. It has no metadata: its users say who they are."""
    return caller.stream("Sessions", metadata=())


def sends(number: int, *operations: wire.Operation, session: bytes = b"", principal: str = "") -> wire.UserRequest:
    request = wire.SessionRequest(operations=operations)
    if session:
        request.open.session = session
    return wire.UserRequest(user=number, request=request, principal=principal)


def frame(*parts: wire.UserRequest) -> wire.SessionsRequest:
    return wire.SessionsRequest(users=parts)


async def read(call: Any) -> list[wire.UserResponse]:
    response = await asyncio.wait_for(call.read(), 10)
    assert response is not EOF, await call.details()
    return list(response.users)


async def hear(call: Any, count: int) -> dict[int, list[wire.Event | str]]:
    """Read until there were so many events and errors. Returns them by user; an error is its reason."""
    heard: dict[int, list[wire.Event | str]] = {}
    while sum(map(len, heard.values())) < count:
        for part in await read(call):
            came = [part.error.reason] if part.HasField("error") else part.response.events
            heard.setdefault(part.user, []).extend(came)
    return heard
