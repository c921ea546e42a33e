"""`moot up` and `down`: runs a cluster on this machine."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.live import Live

from cluster.cli.chaos.topology import Regions
from cluster.cli.cluster_calls import open_client, run
from cluster.cli.local.dashboard import LocalDashboard
from cluster.cli.local.project_workers import has_workers, project_workers
from cluster.cli.local.regions import region_of, settings_for, topology_of
from cluster.cli.local.relay import prepare_relay, stop_relay
from cluster.cli.local.resize import resize
from cluster.cli.local.supervisor import start_supervisor, stop_supervisor, supervise_nodes
from cluster.cli.local.waiting import HEALTHY_TIMEOUT_S, Timeout, wait_for_servers
from cluster.cli.output import command, if_json, note, out, print_line, say, suggest, table, wants_json
from cluster.cli.selection import with_selection
from cluster.cli.status.report import fetch_status, overview
from cluster.cli.target_options import DEFAULT_FOLDER, Folder
from cluster.client import Client
from cluster.documents.deploy.project import is_project
from cluster.errors import ClusterError
from cluster.foundation.command_errors import CommandFailed, Exit, Refused, WrongUsage
from cluster.foundation.config import SHARDS_MAX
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
)
from cluster.tools.local.ports import PORT_STEP, reserve_preferred

REFRESH_S: Final = 1.0
CONTEXT_VALID_S: Final = 365 * 86_400
CONTEXT_RENEW_S: Final = 30 * 86_400

Nodes = Annotated[
    int | None, typer.Option("--nodes", help="Number of nodes. Default: unchanged, initially 3.", min=1, max=NODES_MAX)
]
Detach = Annotated[bool, typer.Option("--detach", help="Return once the cluster is healthy, and leave the nodes running.")]
Shards = Annotated[
    int | None,
    typer.Option("--shards", help="Number of shards in a new cluster. Default: one per node.", min=1, max=SHARDS_MAX),
]
Routers = Annotated[
    int | None,
    typer.Option("--routers", help="Number of stateless routers. Default: unchanged, initially 0.", min=0, max=NODES_MAX),
]
Port = Annotated[
    int | None,
    typer.Option(
        "--port",
        help=f"First port of a new cluster. Each node takes the next {PORT_STEP}. Default: {PORT_BASE} if free, otherwise any.",
        min=1024,
        max=65_000,
    ),
]
Secure = Annotated[
    bool, typer.Option("--secure", help="Create a secure cluster, with TLS and authentication as in production.")
]
Dashboard = Annotated[bool, typer.Option("--dashboard/--no-dashboard", help="Serve the web dashboard. Ignored with --detach.")]
Traces = Annotated[
    str, typer.Option("--traces", help="Endpoint to which newly started nodes export traces of all calls.", metavar="URL")
]
WebhookSecretsFile = Annotated[
    Path | None,
    typer.Option("--webhook-secrets", help="TOML file of webhook secrets, for nodes started from now on.", metavar="FILE"),
]


@command
def up(
    nodes: Nodes = None,
    folder: Folder = DEFAULT_FOLDER,
    detach: Detach = False,
    shards: Shards = None,
    routers: Routers = None,
    regions: Regions = "",
    port: Port = None,
    secure: Secure = False,
    dashboard: Dashboard = True,
    traces: Traces = "",
    webhook_secrets: WebhookSecretsFile = None,
    timeout: Timeout = HEALTHY_TIMEOUT_S,
) -> None:
    """Start a local cluster and deploy the example document types.

    If the cluster already exists, its stopped nodes are started. The command shows the cluster's status until Ctrl-C, which
    stops all nodes. Data is kept for the next `moot up`.

    With --nodes, an existing cluster grows or shrinks. Nodes are decommissioned before they are removed, and three nodes get
    a replication factor of 3. To shrink below the factor, first lower it with `moot shards replicate`. Repeat an interrupted
    command to complete it.

    With --regions, the nodes of a new cluster are assigned to the regions a, b and c in turn, and labeled with them. A relay
    delays the traffic between regions, but not that of clients.

    A node exits if document code runs too long and cannot be interrupted. Such a node is restarted automatically, even with
    --detach. In a project directory and without --detach, the command also runs the @worker functions, like `moot worker
    --reload`.

    With --secure, all commands work unchanged, because they read the secrets from the cluster's directory. Applications use the
    context file in that directory. With --routers, that file lists the routers instead of the nodes.

    The nodes ignore MOOT_* variables. For an archive or another setting, edit each node's moot.toml in that directory, and
    restart the cluster.

    Exit codes: 0 the cluster became healthy. 1 it did not become healthy in time. 2 the existing cluster has other regions or
    ports, or is not secure. 3 another program uses one of the cluster's ports; nothing was started. 4 the cluster cannot shrink
    that far, or a part of it is cut off.

    Example: moot up --nodes 3 --detach && moot status
    """
    require_supported_python()
    if webhook_secrets is not None:
        from cluster.router.auth.webhook_secrets import WebhookSecrets

        WebhookSecrets(str(webhook_secrets))  # reports an invalid file before anything has changed
    with reserve_preferred(port or PORT_BASE) as near:
        local, is_new = _open_or_create(folder, nodes, shards, secure, near, port, regions)
        was_running = bool(local.running)
        if not was_running:
            stop_relay(local)  # the nodes may have ended without `moot down`
        _check_not_cut(local)
        if webhook_secrets is not None:
            local.use_webhook_secrets(webhook_secrets)
        if routers is not None:
            local.scale_routers(routers)
        flags = ("--traces", traces, "--traces-permille", "1000") if traces else ()
        started = _start(local, flags)

        def get_ready() -> list[str]:
            if nodes is not None and not is_new:
                run(wait_for_servers(local, timeout))
                started.extend(run(resize(local, nodes, flags, timeout)))
            return run(_ready(local, timeout))

        if detach:
            _run_detached(local, started, get_ready)
        else:
            _run_in_foreground(local, started, get_ready, dashboard=dashboard, was_running=was_running)


def _check_not_cut(local: LocalCluster) -> None:
    if local.network.cuts:
        raise Refused(
            f"the cluster cannot become healthy or change its size while {' and '.join(local.network.cuts)} "
            f"{'is' if len(local.network.cuts) == 1 else 'are'} cut off",
            next_step=moot("heal"),
            reason="BLOCKED",
        )


def _start(local: LocalCluster, flags: Sequence[str]) -> list[str]:
    """Start the stopped servers and resume the paused ones. Returns the former. Raises AddressTaken."""
    try:
        prepare_relay(local)
        local.check_ports(*local.servers)
        started = [node.node_id for node in local.servers if local.start(node, flags)]
    except BaseException:
        if not local.running:
            stop_relay(local)
        raise
    for node in local.servers:
        local.resume(node)
    note(f"starting {', '.join(started)} ..." if started else "all nodes are already running")
    return started


def _run_detached(local: LocalCluster, started: list[str], get_ready: Callable[[], list[str]]) -> None:
    try:
        deployed = get_ready()
    except AddressTaken:
        for server in local.servers:
            if server.node_id in started:  # it would take the other cluster's nodes for its peers
                local.stop(server)
        raise
    finally:
        start_supervisor(local)
    _tell_ready(local, started, deployed)
    if not wants_json() and has_workers(Path()):
        say("workers  do not run with --detach", hint="moot worker . --reload")


def _run_in_foreground(
    local: LocalCluster, started: list[str], get_ready: Callable[[], list[str]], *, dashboard: bool, was_running: bool
) -> None:
    stops = True
    try:
        deployed = get_ready()
        page = LocalDashboard(local) if dashboard and not wants_json() else None
        _tell_ready(local, started, deployed, page.url if page else "")
        run(_show(local, page))
    except KeyboardInterrupt:
        pass
    except (CommandFailed, ClusterError) as error:
        # A resize that fails must not take down a cluster that is in use.
        stops = not was_running or isinstance(error, AddressTaken)
        raise
    finally:
        if stops:
            try:
                note("\nstopping all nodes ...")
            finally:  # `note` fails if the reader of the output has exited
                _stop(local)


def _stop(local: LocalCluster) -> bool:
    """Stop all processes of the cluster. Returns whether all servers stopped gracefully."""
    stop_supervisor(local)
    polite = local.stop_all()
    stop_relay(local)
    return polite


def _tell_ready(local: LocalCluster, started: list[str], deployed: list[str], page: str = "") -> None:
    if wants_json():
        print_line({**_describe_cluster(local), "started": started, "deployed": deployed, "healthy": True})
    else:
        _print_nodes(local, deployed, page)


def _open_or_create(
    folder: Path, nodes: int | None, shards: int | None, secure: bool, near: int, port: int | None = None, regions: str = ""
) -> tuple[LocalCluster, bool]:
    """Return the cluster, and whether it is new. Raises WrongUsage if an option cannot apply to the existing one."""
    folder = folder.absolute()
    topology = topology_of(regions)
    if not (folder / "cluster.json").exists():
        count = nodes or 3
        with contextlib.suppress(ClusterExists):  # a concurrent `moot up` created it
            created = LocalCluster.create(
                folder,
                count,
                shards=shards or count,
                settings=settings_for(topology),
                near=near,
                port=port or 0,
                regions=regions,
                http=True,
                secure=secure,
            )
            return created, True

    local = LocalCluster.open(folder)
    local.keep_private()
    if secure and not local.secure:
        raise _unchangeable(f"{folder} holds a plain cluster, which cannot be converted to a secure one", "--secure")
    if regions and topology != topology_of(local.network.regions):
        has = f"with --regions {local.network.regions}" if local.network.regions else "without regions"
        raise _unchangeable(f"{folder} holds a cluster {has}, and only a new cluster can be given regions", "--regions")
    if port is not None and port != local.first_port:
        first = local.nodes[0]
        raise _unchangeable(
            f"{folder} holds a cluster whose ports cannot change: {first.node_id} is at {first.address}", "--port"
        )
    return local, False


def _unchangeable(what: str, option: str) -> WrongUsage:
    next_step = f"omit {option}, or start another cluster elsewhere with --data DIR"
    return WrongUsage(what, state="nothing was started", next_step=next_step)


async def _ready(local: LocalCluster, timeout_s: float) -> list[str]:
    await wait_for_servers(local, timeout_s)
    async with open_client(access_to_local(local)) as client:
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


def _region(local: LocalCluster, server: LocalNode) -> str:
    return region_of(topology_of(local.network.regions), server.node_id)


def _describe_cluster(local: LocalCluster) -> dict[str, Any]:
    return {
        "folder": str(local.folder),
        "nodes": [
            {
                "node_id": node.node_id,
                "number": node.number,
                "address": node.address,
                "region": _region(local, node) or None,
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
    has_regions = bool(local.network.regions)
    grid = table("node", *(("region",) if has_regions else ()), "gateway", *(("http",) if local.secure else ()), "pid", "log")
    for node in local.servers:
        http = (node.url or "off",) if local.secure else ()  # in a plain cluster, the gateway port also serves HTTP
        region = (_region(local, node),) if has_regions else ()
        grid.add(node.node_id, *region, node.address, *http, node.pid, _short(local.log_path(node)))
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
    suggest(f"         {'moot cut a' if has_regions else 'moot kill n1'}; moot status", "dim")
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

    Data and regions are kept for the next `moot up`. Cuts are not.

    Exit codes: 0 all nodes stopped gracefully, or none was running. 1 a node had to be killed, which loses no data. 2 no local
    cluster.

    Example: moot down
    """
    local = LocalCluster.open(folder)
    running = [node.node_id for node in local.running]
    polite = _stop(local)
    if_json({"stopped": running, "killed": not polite})
    if not running:
        say("no node was running")
    else:
        out.print(f"stopped {', '.join(running)}" + ("" if polite else "; one had to be killed, which loses nothing"))
    return Exit.DONE if polite else Exit.NO
