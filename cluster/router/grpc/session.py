"""A session over a bidirectional gRPC stream, with one reader task and one writer task."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from cluster.errors import InvalidRequest
from cluster.foundation.http2.server.call import Call
from cluster.foundation.http2.server.queued_call import QueuedCall
from cluster.foundation.session.spreading import BALANCING
from cluster.ids import check_key, check_space
from cluster.router.auth.identity import Caller
from cluster.router.auth.stream_token import StreamToken
from cluster.router.grpc.events import LARGE_BYTES, encode_events, encode_large
from cluster.router.grpc.stream import GrpcStream, nobody_reads
from cluster.router.port_state import PortState
from cluster.router.sessions.anonymous_throttle import AnonymousSessionThrottle
from cluster.router.sessions.resumption import superseded_error
from cluster.router.sessions.session import MOVING_S, Session, goaway
from cluster.v1 import documents_pb2 as wire


class GrpcSession(GrpcStream):
    """The gRPC transport of one client session. `run` serves the stream from its first frame to its end."""

    def __init__(self, entrance: PortState, caller: Caller, call: Call, proof: StreamToken | None) -> None:
        super().__init__(entrance.limits, call)
        self._proof = proof
        self._caller = caller
        self._resumable = entrance.resumable
        self._is_detached = False
        """Whether another stream has taken the session over."""
        self._tasks: list[asyncio.Task[None]] = []

        self._dependencies = entrance.dependencies
        self._session = Session(entrance.backend, entrance.limits, caller, entrance.clock_ms)
        self._backlog = call.backlog if isinstance(call, QueuedCall) else None
        """The response budget, if the caller has no account."""
        self._throttle: AnonymousSessionThrottle | None = None
        if self._backlog is not None:
            self._throttle = AnonymousSessionThrottle(self._session, self._backlog)

        self._reading_done = False
        self._goodbye: wire.SessionResponse | None = None
        """A GoAway that has not been written yet."""
        self._moving: asyncio.TimerHandle | None = None
        self._leader_gateway: Callable[[], str] | None = None
        """Locates the leader of `Open.near`, if the client has set it."""
        self._renewed = False
        """Whether the client has renewed its token and has not yet been sent the new expiry time."""
        self.since_s = self._loop.time()
        """When the client connected or was last asked to move."""

    async def run(self) -> None:
        """Serve the stream until the client is done. Raises ClusterError to end it with that error's status."""
        is_lost = False
        try:
            first = await self._first_frame()
            if first.open.HasField("near"):
                self._follow(first.open.near)
            if self._throttle is None:
                self._session = self._resumable.resume(self._caller, first.open) or self._session
            await self._greet(self._session.open(first, self._dependencies(), self._arrived.set, self._end, self._proof))
            await self._serve(first)
        except asyncio.CancelledError:
            is_lost = True
            raise
        finally:
            self._tasks = []  # avoids a reference cycle through their exceptions
            if self._moving is not None:
                self._moving.cancel()
            if not self._is_detached:
                self._resumable.release(self._session, is_lost=is_lost)

    def _detach(self) -> None:
        self._is_detached = True
        for task in self._tasks:
            task.cancel()
        self._end(superseded_error())

    def _follow(self, document: wire.Document) -> None:
        """Tell the client from now on where a document's leader is. Raises InvalidName."""
        check_space(document.space)
        check_key(document.key)
        self._leader_gateway = partial(self._dependencies().leader_gateway, document.space, document.key)

    async def _greet(self, opened: wire.SessionResponse) -> None:
        """Write the `opened` response before any request can end the stream."""
        try:
            async with asyncio.timeout(self._limits.write_timeout_ms / 1000):
                await self._call.write(opened)
        except TimeoutError:
            raise nobody_reads() from None

    async def _serve(self, first: wire.SessionRequest) -> None:
        tasks = [asyncio.ensure_future(self._read(first)), asyncio.ensure_future(self._write())]
        self._tasks = tasks
        if self._backlog is not None:
            self._backlog.wakes.add(self._drained.set)
        try:
            await asyncio.wait([*tasks, self._ended], return_when=asyncio.FIRST_COMPLETED)
            if not self._ended.done() and tasks[0].done() and tasks[0].exception() is None:
                # The client has half-closed. Write its outstanding responses, then end the stream.
                await asyncio.wait([tasks[1], self._ended], return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            if self._backlog is not None and self._throttle is not None:
                self._backlog.wakes.discard(self._drained.set)
                self._throttle.close()
        self._raise_error_of(tasks)

    def leave(self, reason: str) -> None:
        """Redirect the client to other gateways, and end the stream once the GoAway is written."""
        self._goodbye = goaway(reason, self._dependencies().gateways)
        self._end_soon()

    def send_on(self, gateway: str) -> None:
        """Ask the client to move to another gateway, and end the stream after a grace period."""
        self.since_s = self._loop.time()
        self._goodbye = goaway(BALANCING, [gateway])
        self._arrived.set()
        if self._moving is not None:
            self._moving.cancel()
        self._moving = self._loop.call_later(MOVING_S, self._end_soon)

    def _end_soon(self) -> None:
        self._leaving = True
        self._arrived.set()

    async def _first_frame(self) -> wire.SessionRequest:
        try:
            async with asyncio.timeout(self._limits.open_timeout_ms / 1000):
                first: wire.SessionRequest | None = await self._call.read()
        except TimeoutError:
            raise InvalidRequest("the session was not opened in time") from None
        if first is None:
            return wire.SessionRequest()
        return first

    async def _read(self, first: wire.SessionRequest) -> None:
        frame: wire.SessionRequest | None = first
        while frame is not None:
            if self._is_retry:
                self._check_replay(frame)
            while self._session.crowded:
                self._drained.clear()
                await self._drained.wait()
            if frame.token and self._proof is not None:
                self._proof.renew(frame.token)
                self._renewed = True
                self._arrived.set()
            if self._throttle is None:
                self._session.take(frame)
                if frame.open.resumes:
                    self._resumable.keep(self._caller, frame.open, self._session, self._detach)
            else:
                await self._ration(self._throttle, frame)
            frame = await self._call.read()

        self._reading_done = True
        self._arrived.set()

    async def _ration(self, throttle: AnonymousSessionThrottle, frame: wire.SessionRequest) -> None:
        throttle.put(frame)
        throttle.go_on()
        while not throttle.is_empty:
            self._drained.clear()
            await self._drained.wait()
            throttle.go_on()

    async def _write(self) -> None:
        session = self._session
        while not (self._reading_done and session.idle):
            await self._arrived.wait()
            self._arrived.clear()
            while True:
                events, size = session.take_events()
                if not events:
                    break
                frame = wire.SessionResponse()
                rest: tuple[bytes, ...] = ()
                if size > LARGE_BYTES and len(events) == 1 and events[0].failure is None:
                    rest = encode_large(events[0])
                else:
                    encode_events(frame, events, session.runs)
                if self._leader_gateway is not None:
                    frame.leader_gateway = self._leader_gateway()
                del events  # otherwise their payloads are held three times while the client is not reading
                if self._throttle is not None:
                    self._throttle.count()
                await self._write_frame(frame, *rest)
                del frame, rest
                session.note_written(size)
                if self._throttle is not None:
                    self._throttle.count()
                if not session.crowded:
                    self._drained.set()

            if self._renewed and self._proof is not None:
                self._renewed = False
                await self._write_frame(session.build_opened(self._dependencies(), self._proof))
            if self._goodbye is not None:
                goodbye = self._goodbye
                self._goodbye = None
                await self._write_frame(goodbye)
            if self._leaving:
                return
