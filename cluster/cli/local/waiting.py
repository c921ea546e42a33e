"""Waits for the servers of a local cluster."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterator
from typing import Annotated, Final

import typer

from cluster.cli.output import note
from cluster.errors import ClusterError, OutcomeUnknown, RetryableError
from cluster.foundation.command_errors import CommandFailed, Exit
from cluster.tools.local.connections import access_to_local
from cluster.tools.local.local_cluster import LocalCluster, LocalNode, describe_exit
from cluster.tools.local.routers import wait_for_router
from cluster.tools.rpc.calls import ask_one
from cluster.tools.status.readiness import wait_healthy
from cluster.v1 import admin_pb2

HEALTHY_TIMEOUT_S: Final = 60.0
STANDING_TIMEOUT_S: Final = 10.0
"""How long the running nodes may take to tell whether a node that has exited was removed. They may still be starting."""
POLL_S: Final = 0.1

Timeout = Annotated[float, typer.Option("--timeout", help="Time to wait for the cluster to become healthy, in seconds.", min=1)]


async def wait_for_servers(local: LocalCluster, timeout_s: float) -> None:
    """Wait until the cluster is healthy and its routers serve. Raises CommandFailed and AddressTaken.

    A node exits when its decommission completes, which may be after the command that began it. Such a node is dropped.
    """
    while True:
        try:
            with _on_own_ports(local, *local.servers):
                await wait_healthy(access_to_local(local).routes, timeout_s, dead=lambda: describe_exit(local))
                for router in local.routers:
                    await wait_for_router(local, router, timeout_s)
                return
        except CommandFailed as failed:
            exited = next((node for node in local.nodes if local.process(node) is None), None)
            if failed.reason != "NODE_EXITED" or exited is None or not await _is_removed(local, exited):
                raise
        note(f"{exited.node_id} has left the cluster")
        local.forget(exited)


async def _is_removed(local: LocalCluster, node: LocalNode) -> bool:
    """Whether a running node knows that the cluster has removed this one."""
    access = access_to_local(local)
    deadline = time.monotonic() + STANDING_TIMEOUT_S
    unasked = list(local.nodes)
    while time.monotonic() < deadline and (unasked := [each for each in unasked if local.process(each)]):
        other = unasked.pop(0)
        try:
            answer = await ask_one(access.at(other.address), "ChangeStanding", node_id=node.node_id)
        except (RetryableError, OutcomeUnknown):
            unasked.append(other)
            await asyncio.sleep(POLL_S)
        except ClusterError:  # the node has never joined
            continue
        else:
            if answer.standing == admin_pb2.NODE_STANDING_REMOVED:
                return True
    return False


async def wait_until_back(local: LocalCluster, server: LocalNode, timeout_s: float) -> None:
    """Wait until a node has rejoined the cluster, or a router serves. Raises CommandFailed and AddressTaken."""
    with _on_own_ports(local, server):
        await (wait_for_router if server.is_router else _wait_until_seen)(local, server, timeout_s)


@contextlib.contextmanager
def _on_own_ports(local: LocalCluster, *nodes: LocalNode) -> Iterator[None]:
    """Raise AddressTaken after a wait for nodes if one has lost its port, which can make the wait either succeed or fail."""
    try:
        yield
    except CommandFailed:
        local.check_listeners(*nodes)
        raise
    local.check_listeners(*nodes)


async def _wait_until_seen(local: LocalCluster, node: LocalNode, timeout_s: float) -> None:
    """Wait until all running nodes on its side of the cuts consider this node alive."""
    deadline = time.monotonic() + timeout_s
    access = access_to_local(local)
    cuts = local.network.cuts_of(node.node_id)
    connected = [each for each in local.nodes if local.network.cuts_of(each.node_id) == cuts]
    others = [access.at(each.address) for each in connected if local.state(each) == "running"]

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
        await asyncio.sleep(POLL_S)
