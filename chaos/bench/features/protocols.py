"""The interfaces of `moot bench features` that use stock libraries: typed gRPC, HTTP, and the peer etcd."""

from __future__ import annotations

import asyncio
import json
from contextlib import AsyncExitStack, closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPResponse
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

_CALL: Final[Json] = {"metadata": tuple(METADATA.items()), "timeout": TIMEOUT_S}


class TypedGrpc(Interface):
    """The typed service, through grpcio and messages from server reflection."""

    async def open(self, exits: AsyncExitStack) -> None:
        self._channel = exits.enter_context(grpc.insecure_channel(self._address))
        self._pool = DescriptorPool(ProtoReflectionDescriptorDatabase(self._channel))
        self._stubs: dict[tuple[str, str], tuple[Any, Any]] = {}

    def _call(self, space: str, name: str, **fields: Any) -> Any:
        if (space, name) not in self._stubs:
            service = f"{space}.v1.{space.capitalize()}Service"
            method = self._pool.FindServiceByName(service).methods_by_name[name]
            request = GetMessageClass(method.input_type)
            response = GetMessageClass(method.output_type)
            kind = self._channel.unary_stream if method.server_streaming else self._channel.unary_unary
            self._stubs[space, name] = (kind(f"/{service}/{name}", request.SerializeToString, response.FromString), request)
        stub, request = self._stubs[space, name]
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
