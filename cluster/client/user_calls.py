"""One stream for all users of a client at a gateway.

A user's connection handles its part like a call of its own. All that users send in one turn of the event loop leaves in one
frame.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from cluster.client.codec import decode_error
from cluster.client.credentials import Metadata
from cluster.errors import Applied, Unavailable
from cluster.http2.client import Http2Channel
from cluster.session.failures import error_of
from cluster.v1 import documents_pb2 as wire

SESSIONS_METHOD: Final = "/cluster.v1.DocumentService/Sessions"
FRAME_BYTES: Final = 256 * 1024
"""A frame takes nothing further beyond this. What one user sends may be larger."""
WAITING_BYTES_MAX: Final = 1024 * 1024
"""With more than this waiting to leave, users wait before they send more."""


class SharedStream:
    """The stream. It ends with its last user. refused: called if the gateway ends it before it has answered anything."""

    def __init__(self, channel: Http2Channel, refused: Callable[[], None]) -> None:
        self._refused = refused
        self._call = channel.stream(SESSIONS_METHOD, bytes, wire.SessionsResponse.FromString)
        self._users: dict[int, UserCall] = {}
        self._last = 0
        self._waiting: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._wanted = asyncio.Event()
        self._room = asyncio.Event()
        self.is_over = False
        self._tasks = [asyncio.ensure_future(self._read()), asyncio.ensure_future(self._write())]

    def join(self, metadata: Metadata) -> UserCall:
        """The part of one more user. metadata: as of a call of their own."""
        self._last += 1
        user = self._users[self._last] = UserCall(self, self._last, metadata)
        return user

    def leave(self, number: int) -> None:
        """A user is done."""
        if self._users.pop(number, None) is None:
            return
        if self._users:
            self.send(wire.UserRequest(user=number, done=True))
        else:
            self._end()

    def _end(self) -> None:
        self.is_over = True
        for task in self._tasks:
            task.cancel()
        self._call.cancel()

    def send(self, part: wire.UserRequest) -> None:
        """Send something with the next frame."""
        # Frames that follow each other are one frame with all that they have.
        data = wire.SessionsRequest(users=(part,)).SerializeToString()
        self._waiting.append(data)
        self._waiting_bytes += len(data)
        self._wanted.set()

    async def room(self) -> None:
        """Wait while much waits to leave."""
        while self._waiting_bytes > WAITING_BYTES_MAX and not self.is_over:
            self._room.clear()
            await self._room.wait()

    async def _write(self) -> None:
        while True:
            await self._wanted.wait()
            self._wanted.clear()
            while self._waiting:
                parts = [self._waiting.popleft()]
                size = len(parts[0])
                while self._waiting and size + len(self._waiting[0]) <= FRAME_BYTES:
                    parts.append(self._waiting.popleft())
                    size += len(parts[-1])
                try:
                    await self._call.write(b"".join(parts))
                except Exception:
                    return  # whoever reads is told why
                self._waiting_bytes -= size
                self._room.set()

    async def _read(self) -> None:
        """Pass on what comes, until the stream ends."""
        heard = False
        end: object
        try:
            while (response := await self._call.read()) is not None:
                heard = True
                for part in response.users:
                    user = self._users.get(part.user)
                    if user is None:
                        continue  # it was on its way when the user left
                    if part.HasField("error"):
                        del self._users[part.user]
                        user.put(error_of(decode_error(part.error)))
                    else:
                        user.put(part.response)
                if not self._users:
                    break
            end = response
        except Exception as error:  # of the transport
            end = error
        if not heard:
            # Perhaps a proxy has led this stream to an older gateway than the one that said that it takes it.
            self._refused()
            end = Unavailable("the gateway did not take the users' stream", applied=Applied.UNKNOWN)
        users, self._users = self._users, {}
        for user in users.values():
            user.put(end)
        self._room.set()
        self._end()


class UserCall:
    """One user's part of a shared stream, with the methods of a call. At most one task reads, and one writes."""

    __slots__ = ("_came", "_metadata", "_number", "_stream", "_waiter")

    def __init__(self, stream: SharedStream, number: int, metadata: Metadata) -> None:
        self._stream = stream
        self._number = number
        self._metadata = metadata
        """Until it was sent."""
        self._came: deque[Any] = deque()
        self._waiter: asyncio.Future[None] | None = None

    async def write(self, request: wire.SessionRequest) -> None:
        """Send a request. Returns when it is about to leave."""
        part = wire.UserRequest(user=self._number, request=request)
        if self._metadata:
            shown, self._metadata = dict(self._metadata), ()
            part.authorization = shown.get("authorization", "")
            part.principal = shown.get("moot-principal", "")
        self._stream.send(part)
        await self._stream.room()

    async def read(self) -> Any:
        """The next response, or None when the gateway has ended the stream with OK. Raises the error with which the session
        has ended, or the stream.
        """
        while not self._came:
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter
        came = self._came.popleft()
        if isinstance(came, Exception):
            raise came.with_traceback(None)  # the same for all users
        return came

    def put(self, came: object) -> None:
        """Something came for this user: a response, or the end."""
        self._came.append(came)
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def cancel(self) -> None:
        """End the session of this user, and only that."""
        self._stream.leave(self._number)
        self.put(Unavailable("the stream was given up"))
