"""Makes calls to the cluster that a command targets, as resolved by target_cluster.py.

Nodes are tried sequentially with a short timeout, so a hung node delays a command by seconds instead of blocking it.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Coroutine, Sequence
from typing import Annotated, Any, Final, TypeVar

import typer
import uvloop

from cluster.cli.target_cluster import resolve_cluster
from cluster.cli.target_options import Target
from cluster.client import Client, connect
from cluster.client.connection.proxies import proxy_for
from cluster.errors import ClusterError, InvalidName, Unavailable
from cluster.foundation.command_errors import Unreachable, WrongUsage
from cluster.foundation.http2.client.dialling import split_target
from cluster.ids import DocumentId
from cluster.node.transport.dialling import dial
from cluster.tools.local.connections import NamedCluster, checked_principal
from cluster.tools.rpc.calls import REFUSALS, NodeRoute, ask_all, ask_one

OPEN_TIMEOUT_MS: Final = 2_000
CHANGE_TIMEOUT_S: Final = 20.0
"""The timeout of a call that waits for a change to reach other nodes."""

T = TypeVar("T")

AsPrincipal = Annotated[
    str,
    typer.Option(
        "--as",
        help="Principal to act as. Default: your login @local. A secure cluster accepts it only with a node's secrets, as with "
        "--node-data, and the default is that node. Otherwise the token determines it.",
        metavar="AGENT@AUTHORITY",
        envvar="MOOT_PRINCIPAL",
    ),
]


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a command's coroutine to completion."""
    return uvloop.run(coroutine)


class Cluster(Target):
    """A CLI command's handle on the cluster that the command-line options select.

    The options are resolved only when the handle is used, so that errors in the command's other arguments are reported first.
    Every method and property raises CommandFailed if no cluster is specified. Methods that call the cluster raise Unreachable
    or the error that the cluster returns. The `who` parameter of a method is the principal to act as, or empty for the default
    principal.
    """

    @property
    def access(self) -> NamedCluster:
        """The addresses and credentials of the cluster."""
        return resolve_cluster(self)

    @property
    def routes(self) -> list[NodeRoute]:
        """The nodes to try, in order."""
        return self.access.routes

    def node_id(self, name: str) -> str:
        """Resolve a node name to its ID. Nodes of a local cluster can also be named by number. Raises InvalidRequest."""
        local = self.access.local
        return name if local is None else local.find(name).node_id

    def forget(self, removed: Collection[str]) -> None:
        """Drop removed nodes from the registry of a local cluster."""
        if self.access.local:
            from cluster.tools.local.local_cluster import forget_removed

            forget_removed(removed, self.folder)

    def client(self, who: str = "", **options: Any) -> contextlib.AbstractAsyncContextManager[Client]:
        """Return a client as an async context manager. `options` are passed to `connect`."""
        return open_client(self.access, who, **options)

    def call(self, use: Callable[[Client], Awaitable[T]], who: str = "", **options: Any) -> T:
        """Connect, run `use` with the client, and return its result."""

        async def run_with_client() -> T:
            async with self.client(who, **options) as client:
                return await use(client)

        return run(run_with_client())

    def ask(self, method: str, who: str = "", /, **fields: Any) -> Any:
        """Make one admin call and return its response."""
        return self.call(lambda client: client.admin(method, **fields), who)

    async def ask_all(self, method: str, **fields: Any) -> dict[str, Any]:
        """Call every node, and return each response or error by node ID."""
        from cluster.tools.rpc.gateways import gateways

        return await ask_all(await gateways(self.routes), method, **fields)

    def answers(self, method: str, **fields: Any) -> list[Any]:
        """Return the responses of all nodes that respond. If any node denies the caller, raise that error."""
        found = []
        last_error = ""
        for node, answer in run(self.ask_all(method, **fields)).items():
            if isinstance(answer, REFUSALS):
                raise answer
            if isinstance(answer, ClusterError):
                last_error = f"{node}: {answer.message}"
            else:
                found.append(answer)
        if not found:
            raise Unreachable(f"no node answered: {last_error}", "moot status")
        return found


def document_of(text: str) -> DocumentId:
    """Parse a document address. Raises CommandFailed."""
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
async def open_client(access: NamedCluster, who: str = "", **options: Any) -> AsyncIterator[Client]:
    """Yield a client connected to the first reachable address. It can later fail over to the other addresses.

    who: the principal, or empty for the default.
    options: passed to `connect`.

    Raises Unreachable, AddressTaken or the cluster's own error.
    """
    tried: list[str] = []
    proof = access.proof(checked_principal(who) if who else "")
    addresses = []
    taken = None
    for address in access.addresses:
        try:
            access.check(address)
            addresses.append(address)
        except Unavailable as error:
            taken = taken or error

    for index, address in enumerate(addresses):
        refusal = await _refusal(address)
        if refusal:
            tried.append(f"{address}: {refusal}")
            continue
        others = [*addresses[index + 1 :], *addresses[:index]]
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
    raise Unreachable(f"no node answered ({'; '.join(tried)})", access.start_advice)


async def _refusal(address: str) -> str:
    """Return why an address does not accept connections, or "" if it does or is behind a proxy.

    A client waits for a gateway that may be starting. A command probes first, so that it can try the next node immediately.
    """
    try:
        host, port = split_target(address)
    except ValueError as error:
        return str(error)
    if proxy_for(address, os.environ) is not None:
        return ""
    try:
        async with asyncio.timeout(OPEN_TIMEOUT_MS / 1000):
            _, writer = await dial(host, port, OPEN_TIMEOUT_MS, asyncio.open_connection)
    except OSError as error:  # includes TimeoutError
        return error.strerror or "it does not answer"
    writer.transport.abort()
    return ""


async def ask_first(routes: Sequence[NodeRoute], method: str, *, but_not: str = "", **fields: Any) -> Any:
    """Call the first reachable node other than `but_not`, and return its response.

    No session is opened, so the call can safely invalidate its own token. Raises Unreachable or the node's own error.
    """
    tried: list[str] = []
    refused: ClusterError | None = None
    for route in routes:
        last_error = await _refusal(route.address)
        if but_not and not last_error:
            try:
                if (await ask_one(route, "GetStatus")).node_id == but_not:
                    last_error = f"this is {but_not} itself"
            except ClusterError as error:  # nothing has changed yet, so it is safe to try another node
                last_error = f"cannot identify the node: {error.message}"
                refused = error if isinstance(error, REFUSALS) else refused
        if not last_error:
            return await ask_one(route, method, timeout_s=CHANGE_TIMEOUT_S, **fields)
        tried.append(f"{route}: {last_error}")

    if refused is not None:
        raise refused
    raise Unreachable(f"no node answered ({'; '.join(tried)})", "check moot status, or select another node with --address")
