"""The client side of an introduction: a node presents itself to a member, and validates the response."""

from __future__ import annotations

import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import msgspec

import cluster
from cluster.errors import (
    ClockSkewed,
    Unavailable,
    WrongCluster,
)
from cluster.foundation.config import NodeConfig
from cluster.foundation.session.failures import error_of
from cluster.node.core.deploy.metadata import read_metadata
from cluster.node.membership.join_server import wall_ms
from cluster.node.transport.initial_settings import InitialSettings
from cluster.node.transport.introduction import IntroductionResponse, IsNode, introduce, is_any_node
from cluster.node.transport.peer_wire import (
    PROTOCOL_VERSION_MAX,
    PROTOCOL_VERSION_MIN,
    Introduction,
    NameClaim,
)
from cluster.shard.model.cluster_metadata import ClusterMetadata

SLOW_ANSWER_MS = 500.0
"""Clock skew is trusted only if the round trip was faster than this, because a delayed request looks like a slow clock."""


@dataclass(frozen=True, slots=True)
class JoinCredentials:
    """The credentials that a node of a secure cluster presents to a peer when it asks to join or to update its address.

    key: the fingerprint of the node's key, in hexadecimal.
    invitation: the invitation's secret, in hexadecimal; empty if the node has the cluster's secrets.
    secrets: the sequence number of the node's cluster secrets.
    is_node: checks that the peer's TLS-verified certificate belongs to a node that may receive these credentials.
    """

    tls: ssl.SSLContext
    key: str
    invitation: str = field(default="", repr=False)
    secrets: int = 0
    is_node: IsNode = is_any_node


@dataclass(frozen=True, slots=True)
class JoinResponse:
    """A cluster member's response to a node's request to join or to update its address.

    encoded: the cluster metadata as received.
    secrets: the cluster secrets, if the requesting node needs them.
    settings: the member's initial settings, if it knows them.
    """

    cluster_id: bytes
    metadata: ClusterMetadata
    encoded: bytes
    secrets: str = field(default="", repr=False)
    settings: InitialSettings | None = None


Introduce = Callable[[str, int], Awaitable[JoinResponse]]
"""Introduces this node to the node at (host, peer port). Raises like `introduce_to`."""


async def introduce_to(
    host: str,
    port: int,
    config: NodeConfig,
    cluster_id: bytes,
    store: bytes,
    *,
    shown: JoinCredentials | None = None,
    starting: bool = False,
    claim: NameClaim | None = None,
    settings: InitialSettings | None = None,
) -> JoinResponse:
    """Introduce this node to another one. Raises Unavailable if that node cannot respond now, or its error if it rejects.

    shown: the credentials to present, or None in a plain cluster.
    starting, claim, settings: see `Introduction`.
    """
    introduction = introduction_of(config, cluster_id, store, wall_ms())
    introduction = msgspec.structs.replace(introduction, starting=starting, claim=claim, settings=settings)
    if shown is not None:
        introduction = msgspec.structs.replace(introduction, key=shown.key, invitation=shown.invitation, secrets=shown.secrets)
    tls, is_node = (shown.tls, shown.is_node) if shown is not None else (None, is_any_node)
    answer, took_ms = await introduce(host, port, introduction, tls, is_node)
    return check_answer(answer, took_ms, f"{host}:{port}", cluster_id)


async def probe(host: str, port: int, introduction: Introduction, shown: JoinCredentials | None) -> None:
    """Send the result of `make_probe` to a node of any cluster that has the same secrets. Raises like `introduce_to`.

    shown: credentials that trust only the current CA, or None in a plain cluster.
    """
    tls = None if shown is None else shown.tls
    check_accepted(*await introduce(host, port, introduction, tls), f"{host}:{port}")


def make_probe(introduction: Introduction, claim: NameClaim | None, settings: InitialSettings | None = None) -> Introduction:
    """Return a variant of an introduction that registers nothing and fetches nothing."""
    return msgspec.structs.replace(introduction, claim=claim, settings=settings, probe=True)


def introduction_of(config: NodeConfig, cluster_id: bytes, store: bytes, now_ms: int) -> Introduction:
    """Build a node's introduction. cluster_id: empty for a joining node. now_ms: the node's wall clock."""
    return Introduction(
        PROTOCOL_VERSION_MIN,
        PROTOCOL_VERSION_MAX,
        cluster.__version__,
        cluster_id.hex(),
        config.node_id,
        store.hex(),
        config.advertised_host,
        config.advertised_peer_port,
        config.advertised_gossip_port,
        config.client_port,
        config.labels.get("host", ""),
        config.labels.get("zone", ""),
        now_ms,
        client_address=config.advertise_clients,
        region=config.labels.get("region", ""),
    )


def check_accepted(answer: IntroductionResponse, took_ms: float, address: str) -> None:
    """Raise the error in a response, or Unavailable if a retry may succeed."""
    if answer.failure is not None:
        error = error_of(answer.failure)
        if error.retryable or (isinstance(error, ClockSkewed) and took_ms > SLOW_ANSWER_MS):
            raise Unavailable(f"{address}: {error.message}")
        raise error


def check_answer(answer: IntroductionResponse, took_ms: float, address: str, cluster_id: bytes) -> JoinResponse:
    """Validate and decode the response from the node at `address`. Raises like `introduce_to`."""
    check_accepted(answer, took_ms, address)
    try:
        found = bytes.fromhex(answer.cluster_id)
    except ValueError:
        raise Unavailable(f"{address} sent a response that this release cannot decode") from None
    if cluster_id and found != cluster_id:
        raise WrongCluster(f"{address} belongs to cluster {found.hex()}", found=found.hex())
    return JoinResponse(found, read_metadata(answer.metadata), answer.metadata, answer.secrets, answer.settings)
