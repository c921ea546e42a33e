"""Calls to the cluster that a command talks to. target_cluster.py finds it.

Nodes are tried one after the other, each for a short time: a node that hangs delays a command by seconds and does not stop it.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Coroutine, Sequence
from typing import Annotated, Any, Final, TypeVar

import typer
import uvloop

from cluster.cli.target_cluster import way_to
from cluster.cli.target_options import Target
from cluster.client import Client, connect
from cluster.client.proxies import proxy_for
from cluster.command_errors import Unreachable, WrongUsage
from cluster.errors import ClusterError, InvalidName, Unavailable
from cluster.ids import DocumentId
from cluster.local.connections import NamedCluster, checked_principal
from cluster.local.local_cluster import AddressTaken, forget_removed
from cluster.overview.calls import REFUSALS, Place, ask_all, ask_one
from cluster.transport.dialling import dial

OPEN_TIMEOUT_MS: Final = 2_000
CHANGE_TIMEOUT_S: Final = 20.0
"""For a call that waits until other nodes know of a change."""

T = TypeVar("T")

Who = Annotated[
    str,
    typer.Option(
        "--as",
        help="Who acts in a plain cluster. Default: your login @local. Elsewhere the token says it.",
        metavar="AGENT@AUTHORITY",
        envvar="MOOT_PRINCIPAL",
    ),
]


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a command's coroutine to its end."""
    return uvloop.run(coroutine)


class Cluster(Target):
    """The cluster that the command line names. It is looked for at each use, so mistakes in the arguments are told first.

    Whatever uses it raises CommandFailed if nothing says where a cluster is. Calls raise Unreachable, or what the cluster said.
    who: the principal; empty for the default one.
    """

    @property
    def way(self) -> NamedCluster:
        """Where it is, and how to prove who acts."""
        return way_to(self)

    @property
    def places(self) -> list[Place]:
        """Where to try, in order."""
        return self.way.places

    def node_id(self, name: str) -> str:
        """The id of a node; nodes of a local cluster may be named by their number. Raises InvalidRequest."""
        local = self.way.local
        return name if local is None else local.find(name).node_id

    def forget(self, removed: Collection[str]) -> None:
        """Let a local cluster forget nodes that were removed from it."""
        if self.way.local:
            forget_removed(removed, self.folder)

    def client(self, who: str = "", **options: Any) -> contextlib.AbstractAsyncContextManager[Client]:
        """A client, for an `async with` block. options: see `connect`."""
        return reached(self.way, who, **options)

    def call(self, use: Callable[[Client], Awaitable[T]], who: str = "", **options: Any) -> T:
        """Do one thing with a client."""

        async def connected() -> T:
            async with self.client(who, **options) as client:
                return await use(client)

        return run(connected())

    def ask(self, method: str, who: str = "", /, **fields: Any) -> Any:
        """The answer to one admin call."""
        return self.call(lambda client: client.admin(method, **fields), who)

    async def ask_all(self, method: str, **fields: Any) -> dict[str, Any]:
        """The answer or the error of each node, by its id."""
        from cluster.overview.gateways import gateways

        return await ask_all(await gateways(self.places), method, **fields)

    def answers(self, method: str, **fields: Any) -> list[Any]:
        """The answers of all nodes that give one. A node that refuses the caller speaks for all."""
        found, trouble = [], ""
        for node, answer in run(self.ask_all(method, **fields)).items():
            if isinstance(answer, REFUSALS):
                raise answer
            if isinstance(answer, ClusterError):
                trouble = f"{node}: {answer.message}"
            else:
                found.append(answer)
        if not found:
            raise Unreachable(f"no node answered: {trouble}", "moot status")
        return found


def document_of(text: str) -> DocumentId:
    """A document's address from the command line. Raises CommandFailed."""
    try:
        return DocumentId.parse(text)
    except InvalidName as error:
        raise WrongUsage(
            error.message,
            state="nothing was sent",
            next_step="write SPACE/KEY, for example chat/lobby",
            reason=error.reason,
        ) from None


@contextlib.asynccontextmanager
async def reached(way: NamedCluster, who: str = "", **options: Any) -> AsyncIterator[Client]:
    """A client at the first address that answers. Later it may use the other addresses too.

    who: the principal; empty for the default one. options: see `connect`.
    Raises Unreachable, AddressTaken, or what the cluster said.
    """
    tried: list[str] = []
    proof = way.proof(checked_principal(who) if who else "")
    addresses, taken = [], None
    for address in way.addresses:
        try:
            way.check(address)
            addresses.append(address)
        except AddressTaken as error:
            taken = taken or error
    for place, address in enumerate(addresses):
        refusal = await _refusal(address)
        if refusal:
            tried.append(f"{address}: {refusal}")
            continue
        others = [*addresses[place + 1 :], *addresses[:place]]
        opening = connect(address, *others, **proof, open_timeout_ms=OPEN_TIMEOUT_MS, in_order=True, **options)
        try:
            client = await opening.__aenter__()
        except Unavailable as error:
            tried.append(f"{address}: {error.message}")
            continue
        try:
            yield client
        finally:
            await opening.__aexit__(None, None, None)
        return
    if taken is not None:
        raise taken
    raise Unreachable(f"no node answered ({'; '.join(tried)})", "look: moot status; start nodes: moot up, moot restart N")


async def _refusal(address: str) -> str:
    """Why an address takes no connections; empty if it does, or if only a proxy can tell.

    A client waits for a gateway that may be starting. A command asks first, so that it can try the next node at once.
    """
    if proxy_for(address, os.environ) is not None:
        return ""
    host, _, port = address.rpartition(":")
    try:
        async with asyncio.timeout(OPEN_TIMEOUT_MS / 1000):
            _, writer = await dial(host.strip("[]"), int(port), OPEN_TIMEOUT_MS, asyncio.open_connection)
    except OSError as error:  # also TimeoutError
        return error.strerror or "it does not answer"
    writer.transport.abort()
    return ""


async def ask_first(places: Sequence[Place], method: str, *, but_not: str = "", **fields: Any) -> Any:
    """The answer of the first node that can be reached. There is no session with it, so the call may make the token void by
    which it came. but_not: a node that must not be asked. Raises Unreachable, or what the node said.
    """
    tried: list[str] = []
    refused: ClusterError | None = None
    for place in places:
        trouble = await _refusal(place.address)
        if but_not and not trouble:
            try:
                if (await ask_one(place, "GetStatus")).node_id == but_not:
                    trouble = f"this is {but_not} itself"
            except ClusterError as error:  # nothing was changed yet, so another node may do it
                trouble = f"it does not say who it is: {error.message}"
                refused = error if isinstance(error, REFUSALS) else refused
        if not trouble:
            return await ask_one(place, method, timeout_s=CHANGE_TIMEOUT_S, **fields)
        tried.append(f"{place}: {trouble}")
    if refused is not None:
        raise refused
    raise Unreachable(f"no node answered ({'; '.join(tried)})", "look: moot status; or name another node by --address")
