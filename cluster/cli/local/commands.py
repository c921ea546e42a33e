"""`moot up`, `down`, `kill`, `pause`, `restart`: runs a cluster on this machine."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.live import Live

from cluster.cli.cluster_calls import open_client, run
from cluster.cli.local.dashboard import LocalDashboard
from cluster.cli.local.project_workers import has_workers, project_workers
from cluster.cli.local.supervisor import resume_supervisor, start_supervisor, stop_supervisor, supervise_nodes
from cluster.cli.output import command, if_json, note, out, print_line, say, suggest, table, wants_json
from cluster.cli.selection import with_selection
from cluster.cli.status.report import fetch_status, overview
from cluster.cli.target_options import DEFAULT_FOLDER, Folder
from cluster.client import Client
from cluster.documents.deploy.project import is_project
from cluster.errors import ClusterError
from cluster.foundation.command_errors import CommandFailed, Exit, WrongUsage
from cluster.foundation.config import SHARDS_MAX
from cluster.foundation.humanize import counted
from cluster.foundation.python_support import require_supported_python
from cluster.foundation.suggestions import moot, quoted
from cluster.ids import Principal
from cluster.tools.local.connections import access_to_local, principal_of
from cluster.tools.local.examples import deploy_examples
from cluster.tools.local.local_cluster import (
    NODES_MAX,
    PORT_BASE,
    AddressTaken,
    ClusterExists,
    LocalCluster,
    LocalNode,
    describe_exit,
)
from cluster.tools.local.ports import reserve_preferred
from cluster.tools.local.routers import wait_for_router
from cluster.tools.rpc.calls import ask_one
from cluster.tools.status.readiness import wait_healthy
from cluster.v1 import admin_pb2

HEALTHY_TIMEOUT_S: Final = 60.0
REFRESH_S: Final = 1.0
CONTEXT_VALID_S: Final = 365 * 86_400
CONTEXT_RENEW_S: Final = 30 * 86_400

NodeName = Annotated[str, typer.Argument(help="Node number or ID, such as 1 or n1, or a router such as r1.", metavar="NODE")]
Timeout = Annotated[float, typer.Option("--timeout", help="Time to wait for the cluster to become healthy, in seconds.", min=1)]


@command
def up(
    nodes: Annotated[
        int | None, typer.Option("--nodes", help="Number of nodes in a new cluster. Default: 3.", min=1, max=NODES_MAX)
    ] = None,
    folder: Folder = DEFAULT_FOLDER,
    detach: Annotated[
        bool, typer.Option("--detach", help="Return once the cluster is healthy, and leave the nodes running.")
    ] = False,
    shards: Annotated[
        int | None,
        typer.Option("--shards", help="Number of shards in a new cluster. Default: one per node.", min=1, max=SHARDS_MAX),
    ] = None,
    routers: Annotated[
        int | None,
        typer.Option("--routers", help="Number of stateless routers. Default: unchanged, initially 0.", min=0, max=NODES_MAX),
    ] = None,
    secure: Annotated[
        bool, typer.Option("--secure", help="Create a secure cluster, with TLS and authentication as in production.")
    ] = False,
    dashboard: Annotated[
        bool, typer.Option("--dashboard/--no-dashboard", help="Serve the web dashboard. Ignored with --detach.")
    ] = True,
    traces: Annotated[
        str, typer.Option("--traces", help="Endpoint to which newly started nodes export traces of all calls.", metavar="URL")
    ] = "",
    webhook_secrets: Annotated[
        Path | None,
        typer.Option("--webhook-secrets", help="TOML file of webhook secrets, for nodes started from now on.", metavar="FILE"),
    ] = None,
    timeout: Timeout = HEALTHY_TIMEOUT_S,
) -> None:
    """Start a local cluster and deploy the example document types.

    If the cluster already exists, its stopped nodes are started. The command shows the cluster's status until Ctrl-C, which
    stops all nodes. Data is kept for the next `moot up`.

    A node exits if document code runs too long and cannot be interrupted. Such a node is restarted automatically, even with
    --detach. In a project directory and without --detach, the command also runs the @worker functions, like `moot worker
    --reload`.

    With --secure, all commands work unchanged, because they read the secrets from the cluster's directory. Applications use the
    context file in that directory. With --routers, that file lists the routers instead of the nodes.

    Exit codes: 0 the cluster became healthy. 1 it did not become healthy in time. 2 the existing cluster has a different number
    of nodes, or is not secure. 3 another program uses one of the cluster's ports; nothing was started.

    Example: moot up --nodes 3 --detach && moot status
    """
    require_supported_python()
    if webhook_secrets is not None:
        from cluster.router.auth.webhook_secrets import WebhookSecrets

        WebhookSecrets(str(webhook_secrets))  # reports an invalid file before anything has changed
    with reserve_preferred(PORT_BASE) as near:
        local = _open_or_create(folder, nodes, shards, secure, near)
        if webhook_secrets is not None:
            local.use_webhook_secrets(webhook_secrets)
        if routers is not None:
            local.scale_routers(routers)
        local.check_ports(*local.servers)
        flags = ("--traces", traces, "--traces-permille", "1000") if traces else ()
        started = [node.node_id for node in local.servers if local.start(node, flags)]
        for node in local.servers:
            local.resume(node)
        note(f"starting {', '.join(started)} ..." if started else "all nodes are already running")
        if detach:
            try:
                deployed = run(_ready(local, timeout))
            except AddressTaken:
                for name in started:  # they would take the other cluster's nodes for their peers
                    local.stop(local.find(name))
                raise
            finally:
                start_supervisor(local)
            _tell_ready(local, started, deployed)
            if not wants_json() and has_workers(Path()):
                say("workers  do not run with --detach", hint="moot worker . --reload")
            return
        try:
            deployed = run(_ready(local, timeout))
            page = LocalDashboard(local) if dashboard and not wants_json() else None
            _tell_ready(local, started, deployed, page.url if page else "")
            run(_show(local, page))
        except KeyboardInterrupt:
            pass
        finally:
            try:
                note("\nstopping all nodes ...")
            finally:  # `note` fails if the reader of the output has exited
                stop_supervisor(local)
                local.stop_all()


def _tell_ready(local: LocalCluster, started: list[str], deployed: list[str], page: str = "") -> None:
    if wants_json():
        print_line({**_describe_cluster(local), "started": started, "deployed": deployed, "healthy": True})
    else:
        _print_nodes(local, deployed, page)


def _open_or_create(folder: Path, nodes: int | None, shards: int | None, secure: bool, near: int) -> LocalCluster:
    folder = folder.absolute()
    if not (folder / "cluster.json").exists():
        count = nodes or 3
        with contextlib.suppress(ClusterExists):  # a concurrent `moot up` created it
            return LocalCluster.create(folder, count, shards=shards or count, near=near, http=True, secure=secure)

    local = LocalCluster.open(folder)
    local.keep_private()
    if secure and not local.secure:
        raise WrongUsage(
            f"{folder} holds a plain cluster, which cannot be converted to a secure one",
            state="nothing was started",
            next_step="start another cluster elsewhere with --data DIR",
        )
    if nodes is not None and nodes != len(local.nodes):
        raise WrongUsage(
            f"{folder} holds a cluster of {counted(len(local.nodes), 'node')}, not {nodes}",
            state="nothing was started",
            next_step="omit --nodes, or start another cluster elsewhere with --data DIR",
        )
    return local


@contextlib.contextmanager
def _on_own_ports(local: LocalCluster, *nodes: LocalNode) -> Iterator[None]:
    """Raise AddressTaken after a wait for nodes if one has lost its port, which can make the wait either succeed or fail."""
    try:
        yield
    except CommandFailed:
        local.check_listeners(*nodes)
        raise
    local.check_listeners(*nodes)


async def _ready(local: LocalCluster, timeout_s: float) -> list[str]:
    access = access_to_local(local)
    with _on_own_ports(local, *local.servers):
        await wait_healthy(access.routes, timeout_s, dead=lambda: describe_exit(local))
        for router in local.routers:
            await wait_for_router(local, router, timeout_s)
    async with open_client(access) as client:
        await _write_context(local, client)
        return await deploy_examples(client)


async def _write_context(local: LocalCluster, client: Client) -> None:
    """Write the context file for applications, unless the existing one has the current certificate and a long-lived token."""
    from cluster.client.context_file import Context, ContextInvalid
    from cluster.client.credentials import claims_of
    from cluster.client.trust import cluster_authorities
    from cluster.tools.local.cluster_secrets import LocalClusterSecrets

    who = principal_of("")
    addresses = tuple([router.address for router in local.routers] or local.addresses)
    if not local.secure:
        Context(addresses, principal=who).save(local.context_path)
        return
    try:
        written = Context.load(local.context_path)
        lasts = claims_of(written.token).exp > time.time() + CONTEXT_RENEW_S
        if lasts and set(written.addresses) == set(addresses) and written.ca == LocalClusterSecrets(local).authority:
            return
    except ContextInvalid:
        pass
    await client.admin("AddAuthority", name=Principal.parse(who).authority, reason="moot up --secure")
    response: Any = await client.admin("CreateToken", principal=who, duration_ms=CONTEXT_VALID_S * 1000)
    Context(addresses, cluster_authorities(response.authority), response.token).save(local.context_path)


def _pages(local: LocalCluster, node: LocalNode) -> str:
    """Return the base URL of document pages. A plain cluster uses the client port, whose pages survive the node's failure."""
    return node.url if local.secure else node.url and f"http://{node.address}"


def _describe_cluster(local: LocalCluster) -> dict[str, Any]:
    return {
        "folder": str(local.folder),
        "nodes": [
            {
                "node_id": node.node_id,
                "number": node.number,
                "address": node.address,
                "http": _pages(local, node),
                "state": local.state(node),
                "pid": node.pid if local.process(node) else None,
                "log": str(local.log_path(node)),
                "data": str(local.data_path(node)),
            }
            for node in local.nodes
        ],
        "routers": [
            {"name": each.node_id, "address": each.address, "pid": each.pid, "log": str(local.log_path(each))}
            for each in local.routers
        ],
    }


def _print_nodes(local: LocalCluster, deployed: list[str], page: str) -> None:
    grid = table("node", "gateway", *(("http",) if local.secure else ()), "pid", "log")
    for node in local.servers:
        http = (node.url or "off",) if local.secure else ()  # in a plain cluster, the gateway port also serves HTTP
        grid.add(node.node_id, node.address, *http, node.pid, _short(local.log_path(node)))
    out.print(grid)

    elsewhere = f"export MOOT_CLUSTER={quoted(str(_short(local.folder)))} lets commands find it"
    say(f"\ndata     {_short(local.folder)}", hint=elsewhere if local.folder != DEFAULT_FOLDER.absolute() else "")
    if deployed:
        say(f"spaces   {', '.join(deployed)} deployed")
    say(f'apps     connect(context="{_short(local.context_path)}")')
    suggest(f"look     {page or 'moot dashboard'}")

    if is_project(Path()):
        say(with_selection("project  moot deploy"), hint="builds and deploys this directory")
    suggest("try      moot doc create text/notes; moot doc watch text/notes", "dim")
    suggest("         moot kill n1; moot status", "dim")
    url = next((_pages(local, node) for node in local.nodes if node.url and not local.secure), "")
    say(f"         {url}/visitors/lobby/?as=ann@acme\n" if url else "", "dim")


def _short(path: Path) -> str:
    cwd = Path.cwd()
    return str(path.relative_to(cwd)) if path.is_relative_to(cwd) else str(path)


async def _show(local: LocalCluster, page: LocalDashboard | None) -> None:
    """Show the cluster's status in the terminal and serve the dashboard until Ctrl-C or SIGTERM."""
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(number, stop.set)

    if wants_json():
        supervisor = supervise_nodes(local, lambda node: print_line({"restarted": node.node_id}))
        async with supervisor, project_workers(local, lambda line: print_line({"worker": line})):
            await stop.wait()
        return

    access = access_to_local(local)
    offered = page.serve_on_demand() if page is not None else contextlib.nullcontext()
    supervisor = supervise_nodes(
        local, lambda node: say(f"{node.node_id} was stuck, and is restarted", hint=_short(local.log_path(node)))
    )
    async with offered, supervisor, project_workers(local, lambda line: out.print(line, soft_wrap=True)):
        with Live(console=out, auto_refresh=False, transient=True) as live:
            while not stop.is_set():
                local.refresh()
                routes = [access.at(address) for address in local.addresses]
                live.update(overview(await fetch_status(routes, local), live_hint="Ctrl-C stops all nodes"), refresh=True)
                await _pause(stop)


async def _pause(stop: asyncio.Event) -> None:
    try:
        await asyncio.wait_for(stop.wait(), REFRESH_S)
    except TimeoutError:
        return


@command
def down(folder: Folder = DEFAULT_FOLDER) -> Exit:
    """Stop all nodes of the local cluster.

    Data is kept for the next `moot up`.

    Exit codes: 0 all nodes stopped gracefully, or none was running. 1 a node had to be killed, which loses no data. 2 no local
    cluster.

    Example: moot down
    """
    local = LocalCluster.open(folder)
    stop_supervisor(local)
    running = [node.node_id for node in local.servers if local.process(node)]
    polite = local.stop_all()
    if_json({"stopped": running, "killed": not polite})
    if not running:
        say("no node was running")
    else:
        out.print(f"stopped {', '.join(running)}" + ("" if polite else "; one had to be killed, which loses nothing"))
    return Exit.DONE if polite else Exit.NO


@command
def kill(name: NodeName, folder: Folder = DEFAULT_FOLDER) -> Exit:
    """Kill a node (SIGKILL) to simulate a crash.

    Exit codes: 0 killed. 1 it was not running. 2 no such node.

    Example: moot kill n1; moot status; moot restart n1
    """
    local = LocalCluster.open(folder)
    node = local.find(name)
    return _report(local, node, "killed", local.kill(node), f"`{moot('restart', node.node_id)}` brings it back")


@command
def pause(name: NodeName, folder: Folder = DEFAULT_FOLDER) -> Exit:
    """Pause a node (SIGSTOP) to simulate a hang: its connections stay open, but it does not respond.

    `moot restart` resumes the node.

    Exit codes: 0 paused. 1 it was not running. 2 no such node.

    Example: moot pause n2; moot status; moot restart n2
    """
    local = LocalCluster.open(folder)
    node = local.find(name)
    return _report(local, node, "paused", local.pause(node), f"`{moot('restart', node.node_id)}` resumes it")


def _report(local: LocalCluster, node: LocalNode, action: str, done: bool, hint: str) -> Exit:
    if_json({"node_id": node.node_id, action: done, "state": local.state(node)})
    if done:
        say(f"{node.node_id} {action}", hint=hint)
    else:
        say(f"{node.node_id} was not running")
    return Exit.DONE if done else Exit.NO


@command
def restart(name: NodeName, folder: Folder = DEFAULT_FOLDER, timeout: Timeout = HEALTHY_TIMEOUT_S) -> None:
    """Restart a running node, start a stopped node, or resume a paused node.

    The command returns when the other nodes consider the node alive.

    Exit codes: 0 the node rejoined. 1 timed out. 2 no such node. 3 another program uses its port. 6 the node exited again; see
    its log.

    Example: moot restart n1
    """
    local = LocalCluster.open(folder)
    node = local.find(name)
    before = local.state(node)

    began = time.monotonic()
    if before == "paused":
        local.resume(node)
    else:
        require_supported_python()  # check before stopping the node
        local.stop(node)
        local.start(node)
    try:
        with _on_own_ports(local, node):
            run((wait_for_router if node.is_router else _back)(local, node, timeout))
    finally:
        resume_supervisor(local)

    took_ms = (time.monotonic() - began) * 1000
    if_json({"node_id": node.node_id, "before": before, "state": local.state(node), "took_ms": round(took_ms)})
    say(f"{node.node_id} is back after {took_ms / 1000:.1f} s (it was {before})")


async def _back(local: LocalCluster, node: LocalNode, timeout_s: float) -> None:
    """Wait until all running nodes consider this node alive."""
    deadline = time.monotonic() + timeout_s
    access = access_to_local(local)
    others = [access.at(each.address) for each in local.nodes if local.state(each) == "running"]

    while True:
        if local.process(node) is None:
            raise CommandFailed(
                describe_exit(local) or f"{node.node_id} exited",
                state="the other nodes are still running",
                next_step=f"read {local.log_path(node)}",
                code=Exit.OPERATOR,
                reason="NODE_EXITED",
            )

        seen = 0
        for address in others:
            try:
                listed = await ask_one(address, "ListNodes")
            except ClusterError:
                break
            seen += any(each.node_id == node.node_id and each.state == admin_pb2.NODE_STATE_ALIVE for each in listed.nodes)
        if seen == len(others):
            return

        if time.monotonic() >= deadline:
            raise CommandFailed(
                f"{node.node_id} has not rejoined the cluster after {timeout_s:.0f} s",
                state="its process is running",
                next_step=f"moot status; read {local.log_path(node)}",
                reason="NOT_HEALTHY",
            )
        await asyncio.sleep(0.1)
