"""Hands out asks to a worker, under lease: those that documents of a space address to its principal.

Documents are split into parts, and the leader of a part knows the asks of its documents. So the gateway keeps an operation
waiting at every part. When a part has asks, the gateway takes as many as the worker has room for, from one part at a time. So
asks never wait in the gateway.

Invariant: the worker never has more than `take` unfinished asks. When the stream ends, it gives all of them back. Answers are
sent with other calls.
"""

from __future__ import annotations

import asyncio
import json
from collections import OrderedDict
from typing import Any, Final

import msgspec

from cluster.documents.runtime import UNDO_PREFIX
from cluster.errors import InvalidRequest, TooLarge, Unavailable
from cluster.gateway.backend import Backend, Stream
from cluster.gateway.identity import Caller
from cluster.gateway.stream_token import StreamToken
from cluster.http2.call import Call
from cluster.ids import check_key, check_space
from cluster.session.operations import Delta, Kind, Operation, Reply
from cluster.v1 import documents_pb2 as wire

TAKE_MAX: Final = 1_000
LEASE_MS_DEFAULT: Final = 60_000
LEASE_MS_MIN: Final = 1_000
LEASE_MS_MAX: Final = 3_600_000
RETRY_S: Final = 0.05
"""Pause before a part that failed is asked again. It may have no leader."""
UNDO_AGAIN_MS: Final = 60_000
"""An undo ask is postponed for this time if the client does not take those: it would mistake it for new work."""
FINISHED_MAX: Final = 10_000
"""Asks in one frame."""
FRAME_BYTES: Final = 1024 * 1024
"""A frame of asks takes no further one beyond this. Clients of gRPC take 4 MiB by default."""

Ask = tuple[str, str]
"""(document key, ask id)."""


class _Work(msgspec.Struct):
    """An ask as the leader of a part hands it out: see `cluster.shard.proposals.asks`."""

    key: str
    ask: str
    handler: str
    request: msgspec.Raw
    due_ms: int
    attempt: int
    age_ms: int = 0
    traceparent: str = ""


class _HandedOut(msgspec.Struct):
    work: list[_Work] = []
    more: bool = False


_decode = msgspec.json.Decoder(_HandedOut).decode


class Worker:
    """One stream. `run` serves it from the first frame to the end."""

    def __init__(self, backend: Backend, caller: Caller, call: Call, proof: StreamToken | None = None) -> None:
        self._proof = proof
        self._backend = backend
        self._caller = caller
        self._call = call
        self.peer: str = call.peer()
        self._stream: Stream | None = None
        self._space = ""
        self._take = 1
        self._undoes = False
        self._lease_ms = LEASE_MS_DEFAULT
        self._held: dict[Ask, int] = {}
        """Unfinished asks of the worker, with the parts from which they came."""
        self._released: dict[int, list[Ask]] = {}
        """Asks that are to be released at their parts: finished ones, and those given back."""
        self._postponed: dict[int, list[tuple[str, str, int]]] = {}
        """The same for those that nobody is to have for some milliseconds."""
        self._next_id = 1
        self._waiting: dict[int, int] = {}
        """Operations that wait until a part has asks, with their parts."""
        self._available: OrderedDict[int, None] = OrderedDict()
        """Parts that have asks, in the order in which they said so."""
        self._taking: tuple[int, int] | None = None
        """The operation that takes asks now, and its part."""
        self._outgoing: list[wire.LeasedAsk] = []
        self._arrived = asyncio.Event()
        self._done = False
        self._closing = False
        """Whether the worker is gone, and only the asks that are being taken for it are still to be given back."""

    async def run(self) -> None:
        """Serve the stream until the worker ends it. Raises ClusterError to end it with that error's status."""
        first = await self._call.read()
        if first is None or not first.HasField("open"):
            raise InvalidRequest("the first frame of a worker must carry `open`")
        self._open(first.open)
        await self._call.write(wire.WorkResponse(postpones=True))
        self._stream = self._backend.open(self._deliver, self._caller.principal)
        tasks = [asyncio.ensure_future(self._read()), asyncio.ensure_future(self._write())]
        try:
            self._request_work()
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._done = True
            for task in tasks:
                task.cancel()
            self._close()
        for task in tasks:
            if task.done() and not task.cancelled() and (error := task.exception()) is not None:
                raise error

    def leave(self) -> None:
        """End the stream, so that the worker uses another gateway."""
        self._done = True
        self._arrived.set()

    def _open(self, request: wire.WorkOpen) -> None:
        check_space(request.space)
        self._caller.check(request.space)
        self._space = request.space
        self._take = request.take or 1
        self._undoes = request.undoes
        self._lease_ms = request.lease_ms or LEASE_MS_DEFAULT
        if self._take > TAKE_MAX:
            raise TooLarge(f"a worker takes at most {TAKE_MAX} asks", limit="take_max")
        if not LEASE_MS_MIN <= self._lease_ms <= LEASE_MS_MAX:
            raise InvalidRequest(f"a lease lasts {LEASE_MS_MIN} to {LEASE_MS_MAX} ms")

    async def _read(self) -> None:
        while (frame := await self._call.read()) is not None:
            if frame.HasField("open") or len(frame.finished) > FINISHED_MAX:
                raise InvalidRequest(f"a worker opens once, and finishes at most {FINISHED_MAX} asks in a frame")
            if frame.token and self._proof is not None:
                self._proof.renew(frame.token)
            for finished in frame.finished:
                check_key(finished.document.key)
                ask = (finished.document.key, finished.ask)
                if finished.after_ms > LEASE_MS_MAX:
                    raise InvalidRequest(f"an ask is postponed by at most {LEASE_MS_MAX} ms")
                part = self._held.pop(ask, None)
                if part is not None and finished.after_ms:
                    self._postponed.setdefault(part, []).append((*ask, finished.after_ms))
                elif part is not None:
                    self._released.setdefault(part, []).append(ask)
            self._request_work()

    async def _write(self) -> None:
        while not self._done:
            await self._arrived.wait()
            self._arrived.clear()
            while self._outgoing:
                await self._call.write(wire.WorkResponse(asks=self._take_asks()))
        raise Unavailable("this gateway is about to stop")

    def _take_asks(self) -> list[wire.LeasedAsk]:
        """The asks of the next frame: as many as fit, and at least one."""
        size = end = 0
        for ask in self._outgoing:
            size += ask.ByteSize()
            if end and size > FRAME_BYTES:
                break
            end += 1
        asks, self._outgoing = self._outgoing[:end], self._outgoing[end:]
        return asks

    # -- the parts ---------------------------------------------------------------------------------------------------

    def _request_work(self) -> None:
        """Take asks from one part that has some, wait at all others, and release finished asks."""
        if self._done:
            return
        self._postpone()
        room = self._take - len(self._held)
        if room > 0 and self._taking is None and self._available:
            part, _ = self._available.popitem(last=False)
            self._taking = (self._order(part, take=room, lease_ms=self._lease_ms), part)
        busy = {*self._available, *self._waiting.values(), *(self._taking or ())[1:]}
        for part in self._backend.parts:
            if part not in busy:
                self._waiting[self._order(part, wait=True)] = part
        for part in list(self._released):
            self._order(part)

    def _postpone(self) -> None:
        postponed, self._postponed = self._postponed, {}
        for part, asks in postponed.items():
            self._submit(part, {"postpone": asks})  # alone: leaders of releases before 0.3 refuse it

    def _order(self, part: int, **order: Any) -> int:
        """Submit a WORK operation, with the asks to release at that part. Returns its id."""
        released = self._released.pop(part, None)
        if released:
            order["release"] = released
        return self._submit(part, order)

    def _submit(self, part: int, order: dict[str, Any]) -> int:
        number = self._next_id
        self._next_id += 1
        payload = json.dumps(order).encode()
        assert self._stream is not None
        operation = Operation(number, Kind.WORK.value, self._space, "", self._caller.principal, payload=payload)
        self._stream.submit_to(part, operation)
        return number

    def _deliver(self, batch: list[Reply | Delta]) -> None:
        """Take everything that one turn of the backend produced for this stream. Never blocks."""
        for reply in batch:
            if isinstance(reply, Reply):
                self._answered(reply)
        if self._closing:
            self._close()
        else:
            self._request_work()

    def _answered(self, reply: Reply) -> None:
        waited = self._waiting.pop(reply.id, None)
        taken = self._taking[1] if self._taking is not None and self._taking[0] == reply.id else None
        part = waited if waited is not None else taken
        if taken is not None:
            self._taking = None
        if part is None:
            return
        if reply.failure is not None:
            self._waiting[-part - 1] = part  # a placeholder, so that the part is not asked before the pause is over
            asyncio.get_running_loop().call_later(RETRY_S, self._ask_again, part)
            return
        handed = _decode(reply.payload)
        if handed.more:
            self._available[part] = None
        for work in handed.work:
            if work.ask.startswith(UNDO_PREFIX) and not self._undoes:
                self._postponed.setdefault(part, []).append((work.key, work.ask, UNDO_AGAIN_MS))
                continue
            self._held[(work.key, work.ask)] = part
            leased = wire.LeasedAsk(
                ask=work.ask,
                request=bytes(work.request),
                handler=work.handler,
                deadline_ms=work.due_ms,
                attempt=work.attempt,
                age_ms=work.age_ms,
                traceparent=work.traceparent,
            )
            leased.document.space, leased.document.key = self._space, work.key
            self._outgoing.append(leased)
        if handed.work:
            self._arrived.set()

    def _ask_again(self, part: int) -> None:
        self._waiting.pop(-part - 1, None)
        self._request_work()

    def _close(self) -> None:
        """Give back all unfinished asks, so that other workers get them. Called again for those that are being taken."""
        for ask, part in self._held.items():
            self._released.setdefault(part, []).append(ask)
        self._held = {}
        self._postpone()
        self._closing = self._taking is not None
        for part in list(self._released):
            self._order(part)
        if not self._closing:
            assert self._stream is not None
            self._stream.close()
