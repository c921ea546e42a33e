"""Asks a starting node's peers whether it may start.

The start proceeds if none responds, because a whole cluster must be able to start. `split_brain` handles late peers.
"""

from __future__ import annotations

import asyncio
import logging
import os
import random
import ssl
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from cluster.errors import (
    ClusterError,
    IdentityFenced,
    InvitationInvalid,
    NodeRemoved,
    SettingsMismatch,
    Unavailable,
    WrongCluster,
)
from cluster.foundation.config import NodeConfig, join_address
from cluster.foundation.http2.addresses import address_text
from cluster.foundation.logs import log_event
from cluster.node.core import node_metadata
from cluster.node.membership.cluster_file import ClusterFile
from cluster.node.membership.data_directory import STORE, load_directory_identity
from cluster.node.membership.join_client import JoinCredentials, JoinResponse, introduce_to
from cluster.node.transport.patience import patience
from cluster.shard.map.map import BOOTSTRAP_NODES_MAX
from cluster.shard.storage.rocks import check_unused

if TYPE_CHECKING:
    from cluster.node.membership.credentials import Credentials

CHECK_S = 2.0
"""How long a starting node waits while no other node makes progress with its response."""
ASKED_MAX = BOOTSTRAP_NODES_MAX
"""The most peers that are asked whether this node may start. A new node asks all initial nodes."""
_log = logging.getLogger(__name__)


async def ask_to_start(
    config: NodeConfig, path: Path, cluster_file: ClusterFile, credentials: Credentials | None
) -> Credentials | None:
    """Ask peers whether this member or initial node may start.

    Returns the node's credentials, updated if the secrets were rotated while it was offline. An attacker who stole the old
    secrets could impersonate a peer, so the node trusts the majority rather than the first response.

    Raises DirectoryInUse, IdentityFenced if the name belongs to another directory or a running copy, or NodeRemoved. Raises
    WrongCluster if `join` names a node of another cluster, or if an empty node would create a cluster with such a node. Raises
    SettingsMismatch if this node is empty, and the other initial nodes have created the cluster with other settings.
    """
    check_unused(path / STORE)
    identity = load_directory_identity(path)
    if identity is None and (path / STORE).exists():
        return credentials

    store = identity.store if identity is not None else os.urandom(node_metadata.STORE_BYTES)
    check = _StartCheck(config, cluster_file, store, credentials, is_empty=identity is None)
    answers = await check.collect_answers()
    if identity is None and check.foreign and not answers:
        address, cause = min(check.foreign.items())
        raise WrongCluster(
            f"the initial node at {address} already has another cluster ({cause}), so {config.node_id} does not create a "
            f"second one; to add this node to that cluster, replace initial_nodes with --join {address}; the nodes of a new "
            "cluster need the same initial_nodes and the same secrets_file"
        )

    if credentials is None or not answers:
        return credentials
    agreed, _ = most_agreed(answers)
    return credentials.renew(path, agreed)


def most_agreed(answers: Sequence[JoinResponse]) -> tuple[JoinResponse, int]:
    """Return a response that names the most commonly reported secrets, and its count. Ties favour one that carries secrets."""
    counts = Counter(each.metadata.access.secrets for each in answers)
    found = max(answers, key=lambda each: (counts[each.metadata.access.secrets], bool(each.secrets)))
    return found, counts[found.metadata.access.secrets]


class _StartCheck:
    """One round of requests to the peers of a starting node.

    foreign: the addresses at which a node of another cluster has responded, each with the evidence.
    """

    def __init__(
        self, config: NodeConfig, cluster_file: ClusterFile, store: bytes, credentials: Credentials | None, *, is_empty: bool
    ) -> None:
        self.foreign: dict[str, str] = {}
        self._config = config
        self._cluster_id = cluster_file.cluster_id
        self._settings = cluster_file.settings
        self._store = store
        self._is_empty = is_empty
        self._credentials = credentials
        self._shown: JoinCredentials | None = None
        if credentials is not None:
            self._shown = credentials.for_introduction(self._cluster_id, config.node_id)

        self._join = [join_address(address) for address in config.join]
        own = config.advertised_host, config.advertised_peer_port  # a copy of this node may respond at its old address
        peers = [(each.host, each.peer_port) for each in cluster_file.peers if (each.host, each.peer_port) != own]
        self._addresses = {*self._join, *random.Random().sample(peers, min(len(peers), ASKED_MAX))}

    async def collect_answers(self) -> list[JoinResponse]:
        """Return the permissions that arrive in time. One suffices in a plain cluster, and a majority in a secure one."""
        requests: list[asyncio.Future[JoinResponse | None]] = []
        answers: list[JoinResponse] = []

        try:
            async with patience(CHECK_S):
                requests += [asyncio.ensure_future(self._ask(*address)) for address in self._addresses]
                for each in asyncio.as_completed(requests):
                    answer = await each
                    if answer is not None:
                        answers.append(answer)
                        if self._credentials is None or 2 * most_agreed(answers)[1] > len(requests):
                            break
        except TimeoutError:
            _log.info(
                "%(answers)d of %(asked)d peers confirmed in time that this node may start",
                log_event("start_allowed", answers=len(answers), asked=len(requests)),
            )
        finally:
            for request in requests:
                request.cancel()
            await asyncio.gather(*requests, return_exceptions=True)
        return answers

    async def _ask(self, host: str, port: int) -> JoinResponse | None:
        try:
            return await introduce_to(
                host,
                port,
                self._config,
                self._cluster_id,
                self._store,
                shown=self._shown,
                starting=True,
                settings=self._settings,
            )
        except Unavailable as error:
            await self._examine_failure(host, port, error)
        except (IdentityFenced, NodeRemoved):
            raise
        except SettingsMismatch:
            if self._is_empty:  # a node with data may have met a second cluster; see `Membership`
                raise
        except ClusterError as error:
            if (host, port) in self._join:
                raise
            if isinstance(error, WrongCluster | InvitationInvalid):
                cause = "its cluster ID differs" if isinstance(error, WrongCluster) else error.message
                self.foreign[address_text(host, port)] = str(error.details.get("differences", cause))
            _log.info(
                "%(host)s:%(port)d is not a node of this cluster: %(why)s",
                log_event("stranger_at_address", host=host, port=port, why=error.message),
            )
        return None

    async def _examine_failure(self, host: str, port: int, error: Unavailable) -> None:
        """Find out whether a request failed because the peer has other secrets, or none."""
        if isinstance(error.__cause__, ssl.SSLCertVerificationError):
            # If the secrets were never rotated, this node can verify every member of its own cluster.
            if (host, port) in self._join and self._credentials is not None and not self._credentials.secrets.former:
                raise WrongCluster(f"{error.message}; the data directory belongs to cluster {self._cluster_id.hex()}") from None
            self.foreign[address_text(host, port)] = "its secrets differ"
        elif isinstance(error.__cause__, ssl.SSLError) and await self._is_plain_node(host, port):
            self.foreign[address_text(host, port)] = "it has no secrets"
        _log.info(
            "cannot check with a peer whether this node may start: %(why)s", log_event("start_not_asked", why=error.message)
        )

    async def _is_plain_node(self, host: str, port: int) -> bool:
        try:
            await introduce_to(host, port, self._config, self._cluster_id, self._store, starting=True)
        except ClusterError as error:
            return not isinstance(error, Unavailable | InvitationInvalid)
        return True
