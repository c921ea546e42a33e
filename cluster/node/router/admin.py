"""Refers admin calls to the members.

A router does not forward them. Members would have to trust its claim that the caller is an operator, and a stolen router
credential could then create an invitation and obtain the cluster's secrets.
"""

from __future__ import annotations

from typing import Any, Final, NoReturn

from cluster.errors import MemberRequired
from cluster.node.core.node_core import NodeCore

NAMED_MAX: Final = 5


class AdminReferral:
    """A router's implementation of `cluster.node.backend.Admin`, which rejects every call."""

    def __init__(self, core: NodeCore) -> None:
        self._core = core

    async def call(self, method: str, request: dict[str, Any], principal: str) -> NoReturn:
        core = self._core
        members = sorted(core.peers, key=lambda node: not core.clients.routes.reaches(node))[:NAMED_MAX]
        addresses = [core.metadata.current.client_address(node) for node in members]
        raise MemberRequired(
            f"this is a router, which serves only documents; send admin calls to a member: {', '.join(addresses)}",
            gateways=",".join(addresses),
        )

    async def call_at(self, node: str, method: str, request: dict[str, Any], principal: str) -> NoReturn:
        await self.call(method, request, principal)
