"""The interfaces of `moot bench features` that use stock libraries: typed gRPC, HTTP, and the peer etcd."""

from __future__ import annotations

import asyncio
import json
from contextlib import AsyncExitStack, closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPResponse
from itertools import chain
from pathlib import Path
from typing import Any, Final

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

from chaos.bench import etcd
from chaos.bench.features.interfaces import MEDIA_TYPE, TIMEOUT_S, Interface, Json, outline, revision_in
from chaos.bench.load import METADATA
from chaos.bench.measuring import RunFailed
from cluster.shard.storage.files import PART_BYTES

_CALL: Final[Json] = {"metadata": tuple(METADATA.items()), "timeout": TIMEOUT_S}


class TypedGrpc(Interface):
    """The typed service, through grpcio and messages from server reflection."""

    async def open(self, exits: AsyncExitStack) -> None:
        self._channel = exits.enter_context(grpc.insecure_channel(self._address))
        self._pool = DescriptorPool(ProtoReflectionDescriptorDatabase(self._channel))
        self._stubs: dict[tuple[str, str], tuple[Any, Any]] = {}
        self._asks: Any = None

    async def close_streams(self) -> None:
        await super().close_streams()
        self._asks = None

    def _stub(self, space: str, name: str) -> tuple[Any, Any]:
        """Return the stub of a method of either service, and the class of its request."""
        if (space, name) not in self._stubs:
            file = self._pool.FindFileContainingSymbol(f"{space}.v1.{space.capitalize()}Service")
            (method,) = (each for service in file.services_by_name.values() for each in service.methods if each.name == name)
            request = GetMessageClass(method.input_type)
            response = GetMessageClass(method.output_type)
            sides = ["stream" if streams else "unary" for streams in (method.client_streaming, method.server_streaming)]
            kind = getattr(self._channel, "_".join(sides))
            path = f"/{method.containing_service.full_name}/{name}"
            self._stubs[space, name] = (kind(path, request.SerializeToString, response.FromString), request)
        return self._stubs[space, name]

    def _call(self, space: str, name: str, **fields: Any) -> Any:
        stub, request = self._stub(space, name)
        members = {name: {"items": value} if isinstance(value, list) else value for name, value in fields.items()}
        return stub(request(**members), **_CALL)

    async def create(self, space: str, key: str, content: Json) -> None:
        self._call(space, "Create", key=key, **content)

    async def send(self, space: str, key: str, channel: str, payload: Json) -> None:
        self._call(space, channel.capitalize(), key=key, **payload)

    async def read(self, space: str, key: str) -> list[int]:
        view = self._call(space, "Read", key=key).view
        return [view.revision, len(view.comments.items)]

    async def watch(self, space: str, key: str) -> None:
        self._views = self._call(space, "Watch", key=key)
        self._streams.callback(self._views.cancel)

    async def see(self) -> Any:
        return next(self._views).view.revision

    async def find(self, space: str, start: int, limit: int) -> list[str]:
        return [row.key for row in self._call(space, "FindBoardQueue", start={"priority": start}, page_size=limit).rows]

    async def answer(self, space: str, _key: str, value: str) -> Any:
        if self._asks is None:
            self._asks = self._call(space, "Asks")
            self._streams.callback(self._asks.cancel)
        ask = next(self._asks)
        self._call(space, "AnswerReviewed", key=ask.key, ask=ask.ask, value=value)
        return {"text": ask.reviewed.text}

    async def upload(self, space: str, key: str, path: str) -> Any:
        stub, request = self._stub(space, "Upload")
        data = await asyncio.to_thread(Path(path).read_bytes)
        parts = (request(data=data[at : at + PART_BYTES]) for at in range(0, len(data), PART_BYTES))
        return stub(chain([request(key=key, media_type=MEDIA_TYPE, size=len(data))], parts), **_CALL).blob.hash


class Http(Interface):
    """The ticket's routes and the built-in ones, over a persistent HTTP/1.1 connection. Watches use Server-Sent Events."""

    async def open(self, exits: AsyncExitStack) -> None:
        self._connection = exits.enter_context(closing(HTTPConnection(self._address, timeout=TIMEOUT_S)))

    async def close_streams(self) -> None:
        await super().close_streams()
        self._connection.close()  # the node would close it while other interfaces run

    def _request(self, path: str, body: bytes | None = None, media_type: str = "application/json") -> Any:
        content = _respond(self._connection, path, body, media_type).read()
        return json.loads(content) if content else None

    async def send(self, space: str, key: str, channel: str, payload: Json) -> None:
        self._request(f"/{space}/{key}/{channel}", json.dumps(payload).encode())

    async def read(self, space: str, key: str) -> list[int]:
        return outline(self._request(f"/{space}/{key}/page"))

    async def watch(self, space: str, key: str) -> None:
        connection = self._streams.enter_context(closing(HTTPConnection(self._address, timeout=TIMEOUT_S)))
        self._events = self._streams.enter_context(_respond(connection, f"/{space}/{key}/-watch", None, ""))

    async def see(self) -> Any:
        data = json.loads(next(line for line in self._events if line.startswith(b"data:")).removeprefix(b"data:"))
        return revision_in(data, None) if isinstance(data, dict) else revision_in(None, data)

    async def find(self, space: str, start: int, limit: int) -> list[str]:
        page = self._request(f"/{space}/any/-aggregate/Board/queue?start={start}&limit={limit}")
        return [row["document"] for row in page["rows"]]

    async def upload(self, space: str, key: str, path: str) -> Any:
        return self._request(f"/{space}/{key}/-upload", await asyncio.to_thread(Path(path).read_bytes), MEDIA_TYPE)["hash"]


def _respond(connection: HTTPConnection, path: str, body: bytes | None, media_type: str) -> HTTPResponse:
    """Send a GET, or a POST of the body. Raises RunFailed for an error status."""
    if body is None:
        connection.request("GET", path, headers=METADATA)
    else:
        connection.request("POST", path, body, {**METADATA, "content-type": media_type})
    response = connection.getresponse()
    if response.status >= HTTPStatus.BAD_REQUEST:
        raise RunFailed(f"{path} failed with status {response.status}: {response.read()[:600]!r}")
    return response


class Etcd(Interface):
    """etcd through grpcio. A ticket is a JSON value, and its revision is the key's version."""

    async def open(self, exits: AsyncExitStack) -> None:
        self._channel = exits.enter_context(grpc.insecure_channel(self._address))
        self._put = self._channel.unary_unary(f"/{etcd.PUT}", bytes, bytes)
        self._range = self._channel.unary_unary(f"/{etcd.RANGE}", bytes, etcd.decode)

    async def create(self, _space: str, key: str, content: Json) -> None:
        self._put(etcd.encode_put(key.encode(), json.dumps(content).encode()), **_CALL)

    async def send(self, space: str, key: str, _channel: str, payload: Json) -> None:
        await self.create(space, key, payload)

    async def read(self, _space: str, key: str) -> list[int]:
        """RangeResponse: kvs = 2."""
        return _outline_of(etcd.message(self._range(etcd.encode_range(key.encode()), **_CALL), 2))

    async def watch(self, _space: str, key: str) -> None:
        """WatchRequest: create_request = 1 (key = 1, start_revision = 3). It starts with the key's first value."""
        request = etcd.encode_field(1, etcd.encode_field(1, key.encode()) + b"\x18\x01")
        call: Any = self._channel.stream_stream(f"/{etcd.WATCH}", bytes, etcd.decode)
        self._events = call(iter([request]), **_CALL)
        self._streams.callback(self._events.cancel)
        next(self._events)  # the confirmation

    async def see(self) -> int:
        """WatchResponse: events = 11 (kv = 2)."""
        return _outline_of(etcd.message(etcd.message(next(self._events), 11), 2))[0]


def _outline_of(pair: dict[int, list[Any]]) -> list[int]:
    """KeyValue: version = 4, value = 5."""
    return outline(json.loads(pair[5][0]) | {"revision": etcd.number(pair, 4)})
