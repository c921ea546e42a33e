"""`moot kill`, `pause`, `restart`, `cut`, `heal`: injects faults into a local cluster by hand, and ends them."""

from __future__ import annotations

import time
from typing import Annotated

import typer

from cluster.cli.cluster_calls import run
from cluster.cli.local.relay import prepare_relay, put_behind_relay, update_relay
from cluster.cli.local.supervisor import resume_supervisor
from cluster.cli.local.waiting import HEALTHY_TIMEOUT_S, Timeout, wait_until_back
from cluster.cli.output import command, if_json, note, say
from cluster.cli.target_options import DEFAULT_FOLDER, Folder
from cluster.errors import InvalidRequest
from cluster.foundation.command_errors import CommandFailed, Exit, Refused, WrongUsage
from cluster.foundation.python_support import require_supported_python
from cluster.foundation.suggestions import moot
from cluster.tools.local.local_cluster import LocalCluster, LocalNode
from cluster.tools.status.outages import describe_cut

NodeName = Annotated[str, typer.Argument(help="Node number or ID, such as 1 or n1, or a router such as r1.", metavar="NODE")]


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
    _start_and_wait(local, [node], timeout)

    took_ms = (time.monotonic() - began) * 1000
    if_json({"node_id": node.node_id, "before": before, "state": local.state(node), "took_ms": round(took_ms)})
    say(f"{node.node_id} is back after {took_ms / 1000:.1f} s (it was {before})")


@command
def cut(
    name: Annotated[str, typer.Argument(help="A node or router, such as n1, or a region, such as b.", metavar="TARGET")],
    folder: Folder = DEFAULT_FOLDER,
    timeout: Timeout = HEALTHY_TIMEOUT_S,
) -> None:
    """Cut off a node or a region from the other nodes, to simulate a network partition.

    The nodes keep running, and clients can still reach them. The nodes of a region still reach each other. The cut lasts until
    `moot heal` or `moot down`.

    In a cluster without regions, the nodes connect directly, so the first cut restarts them behind a relay. They stay there
    until `moot down`.

    Exit codes: 0 cut off. 1 the cut would affect no link between running nodes. 2 no such node or region. 4 a paused node
    prevents the restart.

    Example: moot cut n1; moot status; moot heal
    """
    local = LocalCluster.open(folder)
    name, inside = _find_target(local, name)
    _check_affects_link(local, name, inside)
    if not local.network.relayed:
        _restart_behind_relay(local, timeout)
    with local.changing_network() as network:
        network.cuts[name] = inside
    update_relay(local)
    if_json({"cut": name, "nodes": inside})
    say(f"{describe_cut(name, inside)} is cut off", hint=f"`{moot('heal')}` reconnects it")


def _find_target(local: LocalCluster, name: str) -> tuple[str, list[str]]:
    """Return the proper name of a region or server, and the servers that it stands for. Raises WrongUsage."""
    regions: dict[str, list[str]] = {}
    for server in local.servers:
        relayed = local.network.relayed.get(server.node_id)
        if relayed is not None and relayed.region:
            regions.setdefault(relayed.region, []).append(server.node_id)
    if name.lower() in regions:
        return name.lower(), regions[name.lower()]
    try:
        found = local.find(name).node_id
    except InvalidRequest:
        known = ", ".join([*(server.node_id for server in local.servers), *sorted(regions)])
        raise WrongUsage(
            f"there is no node or region {name!r} in {local.folder}; there are {known}",
            next_step="" if local.network.regions else "for regions, start another cluster with --regions 30,70,140",
        ) from None
    return found, [found]


def _check_affects_link(local: LocalCluster, name: str, inside: list[str]) -> None:
    """Raise CommandFailed unless the cut would separate two running servers that can still communicate."""
    running = {server.node_id for server in local.running}
    pairs = [(one, other) for one in running.intersection(inside) for other in running.difference(inside)]
    if any(local.network.cuts_of(one) == local.network.cuts_of(other) for one, other in pairs):
        return
    why = "no other node is running"
    if pairs:
        why = "it is already cut off"
    elif running.isdisjoint(inside):
        why = "it is not running"
    raise CommandFailed(
        f"cutting off {describe_cut(name, inside)} would affect no link: {why}",
        state="nothing changed",
        next_step="moot status",
    )


def _restart_behind_relay(local: LocalCluster, timeout_s: float) -> None:
    """Restart the running servers together, because one that connected directly would bypass the relay."""
    require_supported_python()
    running = local.running
    for server in running:
        if local.state(server) == "paused":
            raise Refused(
                f"the first cut restarts the nodes behind a relay, but {server.node_id} is paused",
                next_step=f"resume it first: {moot('restart', server.node_id)}",
                reason="BLOCKED",
            )
    note("restarting the nodes behind a relay ...")
    local.stop_all()
    put_behind_relay(local)
    _start_and_wait(local, running, timeout_s)


def _start_and_wait(local: LocalCluster, servers: list[LocalNode], timeout_s: float) -> None:
    """Start those of the servers that are stopped, and wait until all are back."""
    prepare_relay(local)
    try:
        for server in servers:
            local.start(server)
        for server in servers:
            run(wait_until_back(local, server, timeout_s))
    finally:
        resume_supervisor(local)


@command
def heal(
    name: Annotated[str, typer.Argument(help="The node or region to reconnect. Default: all.", metavar="[TARGET]")] = "",
    folder: Folder = DEFAULT_FOLDER,
    timeout: Timeout = HEALTHY_TIMEOUT_S,
) -> None:
    """Reconnect the nodes and regions that `moot cut` has cut off.

    The command returns when the nodes consider each other alive.

    Exit codes: 0 reconnected. 1 there is no such cut, or timed out. 2 no such node or region.

    Example: moot heal
    """
    local = LocalCluster.open(folder)
    if name:
        name, _ = _find_target(local, name)
    with local.changing_network() as network:
        healed = {each: inside for each, inside in network.cuts.items() if name in ("", each)}
        if not healed:
            cuts = ", ".join(network.cuts)
            what = f"there is no cut named {name}, only {cuts}" if cuts else "nothing is cut off"
            raise CommandFailed(what, state="nothing changed", next_step=moot("heal") if cuts else "moot status")
        for each in healed:
            del network.cuts[each]
    update_relay(local)
    for server in local.servers:
        if local.state(server) == "running":
            run(wait_until_back(local, server, timeout))
    if_json({"healed": list(healed)})
    for each, inside in healed.items():
        say(f"{describe_cut(each, inside)} is reconnected")
