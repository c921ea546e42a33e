"""Both sides of the call with which a router asks a member to refresh the keys of an OpenID Connect issuer.

A router must not store keys in the cluster metadata itself, because it could then forge an operator's token. The request is
the authority's name. The response is the metadata version that has the keys, in decimal.
"""

from __future__ import annotations

import logging

from cluster.errors import ClusterError, Unavailable
from cluster.foundation.access import Authority
from cluster.foundation.logs import log_event
from cluster.foundation.security.issuers import ASKED_AGAIN_S
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE
from cluster.node.admin.leader_calls import LeaderCalls
from cluster.node.core.node_core import NodeCore
from cluster.node.core.routers import REFRESH_ISSUER
from cluster.node.issuer_keys import KeyRefresher
from cluster.node.system_document import Ask, SystemDocumentClient, send_until_answered
from cluster.shard.model.metadata_cache import MetadataCache

_log = logging.getLogger(__name__)


class DelegatedKeys(KeyRefresher):
    """A router's refresher, which delegates to the leader of the system shard."""

    def __init__(self, core: NodeCore, ask: Ask) -> None:
        super().__init__()
        self._ask = ask
        self._system_document = SystemDocumentClient(core, ask)

    async def _renew(self, authority: Authority) -> bool:
        operation = Operation(1, Kind.CONTROL, SYSTEM_SPACE, SYSTEM_KEY, "", REFRESH_ISSUER, authority.name.encode())
        try:
            reply = await send_until_answered(self._ask, operation, keyed=False)
            await self._system_document.wait_for_version(int(reply.payload))
        except ClusterError as error:
            _log.warning(
                "cannot refresh the signing keys of %(authority)s; keeping the current ones: %(why)s",
                log_event("issuer_keys_unavailable", authority=authority.name, why=error.message),
            )
            return False
        return True


def serve_refreshes(leaders: LeaderCalls, metadata: MetadataCache, keys: KeyRefresher) -> None:
    """Serve the requests of routers on a member."""

    async def serve(name: bytes) -> bytes:
        authority = metadata.current.access.authority(name.decode(errors="replace"))
        if authority is not None and not await keys.refresh_and_wait(authority, ASKED_AGAIN_S):
            raise Unavailable("the member could not refresh them either; see its log")
        return b"%d" % metadata.current.version

    leaders.serve_bytes(REFRESH_ISSUER, serve)
