"""Presents typed `Asks` and `Work` calls as the `WorkStream` of a worker of DocumentService."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Any

from google.protobuf.message import Message

from cluster.foundation.http2.server.call import Call
from cluster.router.grpc.typed.methods import MethodKind
from cluster.router.grpc.typed.translator import Translator
from cluster.router.grpc.typed.translators import Translators, is_quick
from cluster.router.grpc.worker_leases import FINISHED_MAX
from cluster.v1 import documents_pb2 as wire


class WorkCall:
    """A bidirectional `Work` call. translator: that of its requests. first: its first message, which has been read."""

    def __init__(self, translators: Translators, translator: Translator, space: str, call: Call, first: Any) -> None:
        self._translators = translators
        self._translator = translator
        self._space = space
        self._call = call
        self._first = first

    def peer(self) -> str:
        """See `WorkStream`."""
        return self._call.peer()

    def expect_silence(self) -> None:
        """See `WorkStream`."""
        self._call.expect_silence()

    async def read(self) -> wire.WorkRequest | None:
        """See `WorkStream`."""
        message = self._first
        self._first = None
        if message is None:
            if (data := await self._call.read()) is None:
                return None
            message = self._translator.frame(self._translator.api.space_methods[MethodKind.WORK.verb], data)

        frame = wire.WorkRequest(token=message.token, probe=message.probe)
        frame.finished.extend(_references(message.finished))
        frame.starting.extend(_references(message.starting))
        if message.HasField("open"):
            frame.open.CopyFrom(self._opening(message.open, undoes=message.open.undoes))
        return frame

    async def write(self, message: wire.WorkResponse, /) -> None:
        """See `WorkStream`."""
        requests = b",".join(ask.request for ask in message.asks)
        await self._call.write(await self._translate(Translator.work, message, requests))

    def _opening(self, given: Any, *, undoes: bool = False) -> wire.WorkOpen:
        opening = wire.WorkOpen(take=given.take, lease_ms=given.lease_ms, undoes=undoes)
        if given.key:
            opening.document.space = self._space
            opening.document.key = given.key
        else:
            opening.space = self._space
        return opening

    async def _translate(self, encode: Callable[[Translator, Any], bytes], message: Message, requests: bytes) -> bytes:
        """Encode asks for the newest code that has any, so that the stream outlasts deployments. requests: their JSON."""
        newest = await self._translators.load(self._space, self._call)
        if MethodKind.WORK.verb in newest.api.space_methods:
            self._translator = newest
        work = partial(encode, self._translator, message)
        if is_quick(requests):
            return work()
        return await self._translators.large.run(self._space, "", work)


class AsksCall(WorkCall):
    """A server-streaming `Asks` call. Its request is the worker's only frame, and each ask is a response."""

    async def read(self) -> wire.WorkRequest:
        """See `WorkStream`."""
        request = self._first
        self._first = None
        if request is None:
            await asyncio.Event().wait()  # until the call is canceled
        return wire.WorkRequest(open=self._opening(request))

    async def write(self, message: wire.WorkResponse, /) -> None:
        """See `WorkStream`."""
        for ask in message.asks:
            await self._call.write(await self._translate(Translator.ask, ask, ask.request))


def _references(given: Iterable[Any]) -> Iterator[wire.AskReference]:
    for each in islice(given, FINISHED_MAX + 1):  # enough for the worker to reject the frame
        yield wire.AskReference(document=wire.Document(key=each.key), ask=each.ask, after_ms=each.after_ms)
