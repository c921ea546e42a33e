"""The security state of a router in a secure cluster. Routers of a plain cluster do not import this module."""

from __future__ import annotations

import logging
import math
import ssl
from pathlib import Path

from cluster.errors import ConfigurationInvalid
from cluster.foundation.access import Access
from cluster.foundation.config import NodeConfig
from cluster.foundation.logs import log_event
from cluster.foundation.security.certificates import hosts_of
from cluster.foundation.security.issuers import IssuerTokenVerifier
from cluster.foundation.security.router_credential import RouterCredential, decode_token_keys, invalid_credential
from cluster.foundation.security.tls import gateway_context, peer_contexts
from cluster.foundation.security.tokens import TokenSigner, TokenVerifier
from cluster.ids import NodeId
from cluster.node.core.node_core import NodeCore
from cluster.node.router_issuers import DelegatedKeys
from cluster.node.security import ClientCertificate, gateway_names
from cluster.node.system_document import Ask
from cluster.node.transport.authentication import PeerAuthenticator
from cluster.router.auth.audit import refused_peer
from cluster.router.auth.token_identity import TokenIdentity
from cluster.shard.map.recoveries import predecessors

_log = logging.getLogger(__name__)


class RouterKeys:
    """A router's credential and TLS contexts, loaded from the configured files. Raises ConfigurationInvalid.

    certificate: the externally issued certificate for clients, if one is configured.
    """

    def __init__(self, config: NodeConfig) -> None:
        file = config.router_credential
        try:
            self.credential = RouterCredential.decode(Path(file).read_bytes(), file)
        except OSError as error:
            raise ConfigurationInvalid(f"cannot read {file}: {error.strerror}", field="router_credential") from None
        try:
            self.peers = peer_contexts(self.credential.peer, self.credential.authority)
            own = gateway_context(self.credential.gateway)
        except (ssl.SSLError, ValueError):
            raise invalid_credential(file) from None
        self.certificate = ClientCertificate(config) if config.client_certificate else None
        self.clients = own if self.certificate is None else self.certificate.context_beside(own)


class RouterSecurity:
    """The authenticators of one router. The attributes are those of `NodeSecurity`."""

    def __init__(self, config: NodeConfig, keys: RouterKeys, core: NodeCore, ask: Ask) -> None:
        cluster = core.context.cluster_id.hex()
        metadata = core.metadata
        page_key = keys.credential.page_key

        def access() -> Access:
            return metadata.current.access

        def key_of(node: NodeId) -> bytes:
            known = access().node(node)
            return known.key if known is not None else b""

        self._keys = keys
        self._number = -1
        self.proof = PeerAuthenticator(keys.peers, cluster, key_of, lambda: access().distrusted, refused=refused_peer)
        self.issuer_keys = DelegatedKeys(core, ask)
        self._verifier = TokenVerifier(
            [], cluster, IssuerTokenVerifier(self.issuer_keys), lambda: predecessors(metadata.current.recoveries)
        )
        self.identity = TokenIdentity(
            self._verifier,
            access,
            signer=TokenSigner(page_key, cluster),
            removed=lambda: [each.name for each in metadata.current.removed_authorities],
            selections=lambda: metadata.current.claims,
        )
        self.host = config.secure_client_host
        self.names = (*hosts_of(keys.credential.gateway.certificate), *gateway_names(config))
        self.tls = keys.clients

    def take_token_keys(self, text: str) -> None:
        """Verify tokens with the public keys that a member has sent, unless newer ones are known."""
        number, keys = decode_token_keys(text)
        if number > self._number:
            self._number = number
            self._verifier.replace_keys([*keys, (self._keys.credential.page_key.public_key(), math.inf)])
            self.identity.revalidate_streams()
            if number > self._keys.credential.number:
                _log.warning(
                    "the cluster's secrets were rotated; restart this router with a new credential (`moot secrets router`)",
                    log_event("router_credential_outdated"),
                )

    def expiries(self) -> dict[str, float]:
        """See `NodeSecurity.expiries`."""
        certificate = self._keys.certificate
        return {} if certificate is None else {"client_certificate": certificate.expires_s}
