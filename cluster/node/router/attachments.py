"""Keeps a router attached to every member of its cluster.

A member forgets a router when either of them restarts or their connection fails. The router therefore introduces itself to
every member that is not sending it heartbeats. While all members respond, it sends no introductions.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from cluster.errors import ClusterError, ConfigurationInvalid
from cluster.foundation.logs import log_event
from cluster.ids import NodeId
from cluster.node.core.node_core import NodeCore
from cluster.node.membership.membership import Dialer
from cluster.shard.model.cluster_metadata import ClusterMetadata

RETRY_S_MIN: Final = 0.1
RETRY_S_MAX: Final = 1.0
WARN_AFTER_ATTEMPTS: Final = 5
_log = logging.getLogger(__name__)

Addresses = Mapping[NodeId, tuple[str, int]]


def members_of(metadata: ClusterMetadata) -> Addresses:
    """Return the peer address of each trusted member."""
    distrusted = metadata.access.distrusted
    return {each.node: (each.host, each.peer_port) for each in metadata.nodes if each.belongs and each.node not in distrusted}


class Attachments:
    """The tasks that attach one router to the members. Each member has its own task, so a slow one delays no other.

    attach: introduces the router at a host and port. Raises ClusterError.
    on_removed: called for each node that is no longer a member.
    fail: stops the router with a fatal error.
    """

    def __init__(
        self,
        core: NodeCore,
        transport: Dialer,
        attach: Callable[[str, int], Awaitable[None]],
        on_removed: Callable[[NodeId], None],
        fail: Callable[[BaseException], None],
    ) -> None:
        self._core = core
        self._transport = transport
        self._attach = attach
        self._on_removed = on_removed
        self._fail = fail
        self._members: Addresses = {}
        self._tasks: dict[NodeId, asyncio.Task[None]] = {}

    def follow(self, members: Addresses) -> None:
        """Adopt the current list of members. Called at startup and after every metadata change."""
        for node in sorted(self._members.keys() - members.keys()):
            self._transport.bar(node)
            self._on_removed(node)
        self._members = members
        self.repair()

    def repair(self) -> None:
        """Start attaching to the members that do not respond. Called after each heartbeat round and each disconnect."""
        for node in self.missing:
            if node not in self._tasks:
                self._tasks[node] = asyncio.create_task(self._attach_to(node))

    @property
    def missing(self) -> list[NodeId]:
        """The members to which the router is not attached."""
        return [node for node in self._members if not self._responds(node)]

    @property
    def isolated(self) -> bool:
        """Whether the router is attached to no member."""
        return not any(map(self._responds, self._members))

    def stop(self) -> None:
        self._members = {}
        for task in self._tasks.values():
            task.cancel()

    def _responds(self, node: NodeId) -> bool:
        return node in self._core.connected and self._core.liveness.responds(node)

    async def _attach_to(self, node: NodeId) -> None:
        attempts = 0
        pause_s = RETRY_S_MIN
        try:
            while node in self._members and not self._responds(node):
                why = await self._try(node)
                attempts += 1
                if attempts == WARN_AFTER_ATTEMPTS:
                    _log.warning(
                        "cannot attach to %(peer)s: %(why)s; retrying", log_event("router_not_attached", peer=node, why=why)
                    )
                await asyncio.sleep(pause_s)
                pause_s = min(RETRY_S_MAX, 2 * pause_s)
        except Exception as error:
            self._fail(error)
        finally:
            del self._tasks[node]

    async def _try(self, node: NodeId) -> str:
        """Make one attempt, and return the likely cause in case it has no effect. Raises ConfigurationInvalid."""
        try:
            await self._attach(*self._members[node])
        except ConfigurationInvalid:  # a revoked credential
            raise
        except ClusterError as error:
            return error.message
        if node in self._members:
            self._transport.connect(node, *self._members[node])
        return "it must be able to dial this router's advertised address and peer port"
