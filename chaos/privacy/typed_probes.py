"""The calls with which a principal probes each kind of typed gRPC method."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from chaos.privacy.typed_gateway import TypedGateway
from cluster.documents.state import Blob
from cluster.foundation.http2.status import StatusCode
from cluster.ids import DocumentId, Principal
from cluster.router.grpc.typed.methods import MethodKind, Rpc
from cluster.router.grpc.worker_leases import TAKE_MAX
from cluster.simulate.recording import ACTIVE

MEDIA_TYPE: Final = "text/plain"


class Target(NamedTuple):
    """A typed method, and the path at which the gateway serves it."""

    path: str
    rpc: Rpc


class TypedClient:
    """One principal's calls about one document, which the active recording receives in full.

    guesses: the contents of the files that it tries.
    asks: the IDs of the asks that it knows.
    """

    def __init__(self, gateway: TypedGateway, document: DocumentId, who: str, guesses: list[str]) -> None:
        self.translator = gateway.translator_of(document)
        self.key = document.key
        self.guesses = [guess.encode() for guess in guesses]
        self.asks: list[str] = []
        self._gateway = gateway
        self._document = document
        self.who = who

    async def call(self, target: Target, **fields: Any) -> list[Any]:
        """Send one request, and return the responses."""
        path, rpc = target
        classes = self.translator.classes
        request = classes[rpc.request.name](**fields).SerializeToString()
        call = await self._gateway.call(self.who, path, [request], half_closes=not rpc.kind.streams_responses)
        assert call.status is None or call.status[0] != StatusCode.INTERNAL, f"{path} failed in the gateway: {call.status}"
        if (recording := ACTIVE.get()) is not None:
            received = repr((path, call.responses, call.status))
            recording.note(Principal.parse(self.who), channel_of(rpc.kind), self._document, 0, received)
        return [classes[rpc.response.name].FromString(each) for each in call.responses]


def channel_of(kind: MethodKind) -> str:
    """The channel under which a recording has the calls of one kind."""
    return f"typed call ({kind.name.lower()})"


async def _with_key(client: TypedClient, target: Target) -> None:
    await client.call(target, key=client.key)


async def _with_nothing(client: TypedClient, target: Target) -> None:
    await client.call(target)


async def _read(client: TypedClient, target: Target) -> None:
    for consistency in ("linearizable", "any"):
        await client.call(target, key=client.key, consistency=consistency)


async def _page(client: TypedClient, target: Target) -> None:
    for page in await client.call(target, page_size=1):
        if page.next_page_token:
            await client.call(target, page_size=1, page_token=page.next_page_token)


async def _feed(client: TypedClient, target: Target) -> None:
    for batch in await client.call(target):
        await client.call(target, after=batch.after)


async def _asks(client: TypedClient, target: Target) -> None:
    for key in (client.key, ""):
        for delivery in await client.call(target, key=key, take=TAKE_MAX):
            client.asks.append(delivery.ask)


async def _work(client: TypedClient, target: Target) -> None:
    await client.call(target, open={"take": TAKE_MAX, "undoes": True})


async def _answer(client: TypedClient, target: Target) -> None:
    for ask in client.asks[:1] + client.asks[-1:]:
        await client.call(target, key=client.key, ask=ask, value="typed")


async def _refuse(client: TypedClient, target: Target) -> None:
    for ask in client.asks[:1] + client.asks[-2:-1]:
        await client.call(target, key=client.key, ask=ask, reason="typed")


async def _upload(client: TypedClient, target: Target) -> None:
    for guess in client.guesses:
        await client.call(target, key=client.key, media_type=MEDIA_TYPE, data=guess)


async def _download(client: TypedClient, target: Target) -> None:
    for guess in client.guesses:
        await client.call(target, key=client.key, hash=Blob(guess, MEDIA_TYPE).hash)


PROBES: Final[dict[MethodKind, Callable[[TypedClient, Target], Awaitable[None]]]] = {
    MethodKind.READ: _read,
    MethodKind.WATCH: _with_key,
    MethodKind.LIST: _page,
    MethodKind.FIND: _page,
    MethodKind.AGGREGATE: _with_nothing,
    MethodKind.WATCH_QUERY: _with_nothing,
    MethodKind.FEED: _feed,
    MethodKind.DOWNLOAD: _download,
    MethodKind.UPLOAD: _upload,
    MethodKind.ASKS: _asks,
    MethodKind.WORK: _work,
    MethodKind.SEND: _with_key,
    MethodKind.IDENTIFY: _with_key,
    MethodKind.ANSWER: _answer,
    MethodKind.REFUSE: _refuse,
    MethodKind.CREATE: _with_key,
    MethodKind.DELETE: _with_key,
}
"""The probe of each kind, in the order in which they run."""


async def probe_all(owner: TypedClient, viewer: TypedClient) -> None:
    """Call every method as the viewer. The owner makes each read first, so that a gateway could confuse the two."""
    api = viewer.translator.api
    methods = [(service, name, rpc) for service, named in api.services.items() for name, rpc in named.items()]
    targets = [Target(f"/{api.package}.{service}/{name}", rpc) for service, name, rpc in methods]
    viewer.asks = owner.asks  # the owner's come first, and the viewer tries to close one of those too
    for kind, probe in PROBES.items():
        for target in targets:
            if target.rpc.kind is not kind:
                continue
            if not kind.is_write:
                await probe(owner, target)
            await probe(viewer, target)
