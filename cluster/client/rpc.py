"""Calls to a gateway: what the client needs of a transport. `channel.py` opens one.

Calls that end with another status than OK raise `cluster.http2.status.RpcError`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from cluster.http2.status import Metadata, StatusCode

Encode = Callable[[Any], bytes]
Decode = Callable[[bytes], Any]


class UnaryMethod(Protocol):
    """Makes a call with one message in each direction. timeout: in seconds."""

    def __call__(self, request: Any, *, metadata: Metadata = (), timeout: float | None = None) -> Awaitable[Any]: ...


class StreamCall(Protocol):
    """A call with messages in both directions. At most one task reads, and one writes."""

    async def write(self, message: Any) -> None:
        """Send a message. Returns when it is on its way."""

    async def read(self) -> Any:
        """The next message, or None when the gateway has ended the call with OK."""

    async def code(self) -> StatusCode:
        """The status of a call that has ended."""

    async def details(self) -> str:
        """The text of that status."""

    def cancel(self) -> None:
        """Give the call up."""


class StreamMethod(Protocol):
    """Begins a call with messages in both directions."""

    def __call__(self, requests: None = None, *, metadata: Metadata = ()) -> StreamCall: ...


class Channel(Protocol):
    """Calls to one gateway. It connects at the first one, and again after its connection has ended."""

    @property
    def heard_s(self) -> float:
        """When the gateway last sent anything, by the clock of the event loop. Below 0 if that is not known."""

    def unary_unary(self, method: str, *, request_serializer: Encode, response_deserializer: Decode) -> UnaryMethod:
        """A method by its path."""

    def stream_stream(self, method: str, *, request_serializer: Encode, response_deserializer: Decode) -> StreamMethod:
        """The same for streams."""

    async def close(self, grace: float | None = None) -> None:
        """End the connection, and the calls under way."""

    async def __aenter__(self) -> Channel: ...

    async def __aexit__(self, *_: object) -> None: ...
