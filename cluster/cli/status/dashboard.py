"""`moot dashboard`: serves the operator dashboard on this machine. The server is in cluster/tools/dashboard/."""

from __future__ import annotations

import asyncio
import contextlib
import os
import secrets
import socket
import sys
from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated, Final

import typer
from rich.text import Text

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.output import cannot_listen, command, print_line, say, wants_json
from cluster.cli.selection import with_selection
from cluster.foundation.http2.listening import disable_nagle
from cluster.tools.local.connections import NamedCluster
from cluster.tools.local.ports import HOST
from cluster.tools.rpc.calls import NodeRoute

PORT: Final = 7481
KEY_VARIABLE: Final = "MOOT_DASHBOARD_KEY"


@command
def dashboard(
    cluster: Cluster,
    port: Annotated[
        int | None, typer.Option("--port", help=f"Port on 127.0.0.1. Default: {PORT}, or a free one.", min=0, max=65535)
    ] = None,
    read_only: Annotated[
        bool, typer.Option("--read-only", help="Disable all actions, for example on a shared screen.")
    ] = False,
    inherited: Annotated[
        int, typer.Option("--socket", hidden=True, help="File descriptor of an inherited listening socket.")
    ] = -1,
) -> None:
    """Serve a web dashboard of a cluster's problems, nodes, shards, rates and documents.

    The dashboard runs until Ctrl-C and is reachable only from this machine. It acts with your permissions; for example, an
    observer sees no documents. For a secure cluster, the URL contains an access key, so do not share it. Every action in the
    dashboard runs a `moot` command, and the page shows that command.

    Exit codes: 0 normal exit. 2 the port is in use, or no such cluster.

    Example: moot dashboard --context prod
    """
    access = cluster.access
    listening = listening_at(port) if inherited < 0 else socket.socket(fileno=inherited)
    key = os.environ.get(KEY_VARIABLE, "") or key_for(access)
    url = url_of(listening, key)
    if wants_json():
        print_line({"url": url})
    elif inherited < 0:
        say(Text.assemble("the cluster is shown at ", (url, "bold")), hint="Ctrl-C ends it")
    with contextlib.suppress(KeyboardInterrupt):
        run(_serve(access, listening, key, None if read_only else cluster.options, tied=inherited >= 0))


def listening_at(port: int | None) -> socket.socket:
    """Open a listening socket. If `port` is None, use the default port or else a free one. Raises CommandFailed."""
    wanted = PORT if port is None else port
    try:
        return disable_nagle(socket.create_server((HOST, wanted)))
    except OSError as error:
        if port is None:
            return disable_nagle(socket.create_server((HOST, 0)))
        raise cannot_listen(HOST, port, error) from None


def key_for(access: NamedCluster) -> str:
    """Generate the dashboard's access key. A plain cluster needs none, because every local user already has full access."""
    return secrets.token_urlsafe(16) if "token" in access.proof("") else ""


def url_of(listening: socket.socket, key: str) -> str:
    """Return the URL of the dashboard."""
    return f"http://{HOST}:{listening.getsockname()[1]}/" + (f"#key={key}" if key else "")


async def _serve(access: NamedCluster, listening: socket.socket, key: str, target: list[str] | None, *, tied: bool) -> None:
    """Serve the dashboard.

    target: the options that select the cluster; None for a read-only dashboard.
    tied: exit when stdin closes, which happens when the parent process exits.
    """
    from cluster.tools.dashboard.actions import Actions
    from cluster.tools.dashboard.server import DashboardServer

    kept = replace(access, channels={})

    def current_routes() -> Sequence[NodeRoute]:
        if kept.local is None:
            return kept.routes
        kept.local.refresh()
        return [kept.at(each) for each in kept.local.addresses]

    actions = None if target is None else Actions(target)
    server = DashboardServer(current_routes, access.local, key, actions, with_selection)
    serving = asyncio.ensure_future(server.serve(listening))
    if tied:
        asyncio.get_running_loop().add_reader(sys.stdin.fileno(), serving.cancel)
    try:
        await serving
    except asyncio.CancelledError:
        pass
    finally:
        for channel in (kept.channels or {}).values():
            await channel.close()
