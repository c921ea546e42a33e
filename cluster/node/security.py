"""The security state of a node in a secure cluster: peer authentication, gossip encryption, and client TLS and tokens.

Nodes of a plain cluster do not import this module.
"""

from __future__ import annotations

import asyncio
import logging
import os
import ssl
import time
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Final

from cluster.errors import ConfigurationInvalid
from cluster.foundation.access import Access, ClaimSelection, CurrentSecrets
from cluster.foundation.config import NodeConfig, is_wildcard
from cluster.foundation.http2.addresses import split_or_empty
from cluster.foundation.logs import log_event
from cluster.foundation.security.certificates import (
    Certificate,
    CertificateIdentity,
    certificate_fingerprint,
    expires_s,
    key_fingerprint,
)
from cluster.foundation.security.gossip_encryption import GossipCipher
from cluster.foundation.security.host_certificates import HostCertificates
from cluster.foundation.security.issuers import IssuerTokenVerifier
from cluster.foundation.security.router_credential import encode_token_keys, valid_until_s
from cluster.foundation.security.secrets import Secrets, SecretsDirectory
from cluster.foundation.security.site_certificate import SiteCertificate
from cluster.foundation.security.tls import gateway_context, show
from cluster.foundation.security.tokens import TokenSigner, TokenVerifier
from cluster.foundation.text_files import plain_pem
from cluster.ids import NodeId
from cluster.node.admin.context import Security
from cluster.node.issuer_keys import IssuerKeys, ProposeMetadata
from cluster.node.membership.credentials import Credentials, read_newer
from cluster.node.membership.join_client import JoinCredentials
from cluster.node.transport.authentication import PeerAuthenticator
from cluster.router.auth.audit import refused_peer
from cluster.router.auth.token_identity import TokenIdentity

RENEWAL_CHECK_S: Final = 60.0
_log = logging.getLogger(__name__)


class NodeSecurity:
    """The credentials and authenticators of one node in a secure cluster.

    It implements `RotatableSecrets`: when the cluster's secrets are rotated, all of its components switch to the new ones.

    access: returns the access configuration from this node's cluster metadata.
    decide: commits a change to the access configuration.
    certificate: the externally issued certificate for clients, if one is configured.
    removed: returns the names of removed authorities.
    predecessors: returns the IDs of the clusters from which this one was restored.
    make_durable: persists this node's cluster metadata.
    key: the fingerprint of this node's key.
    proof, shown, seal: the peer authenticator, the credentials that the node presents when it registers, and the gossip cipher.
    tls, identity, names, host, host_certificates: the gateway's security configuration.
    issuer_keys: the refresher of issuer keys, which must be stopped with the node.
    admin: the security state for `AdminService`.
    """

    def __init__(
        self,
        config: NodeConfig,
        cluster_id: bytes,
        credentials: Credentials,
        access: Callable[[], Access],
        decide: ProposeMetadata,
        certificate: ClientCertificate | None = None,
        *,
        removed: Callable[[], Iterable[str]],
        selections: Callable[[], Iterable[ClaimSelection]],
        predecessors: Callable[[], Collection[str]],
        make_durable: Callable[[], None],
    ) -> None:
        secrets = credentials.secrets
        cluster = cluster_id.hex()

        def key_of(node: NodeId) -> bytes:
            known = access().node(node)
            return known.key if known is not None else b""

        self._cluster_id = cluster_id
        self._access = access
        self._make_durable = make_durable
        self._node = config.node_id
        self._folder = SecretsDirectory(Path(config.data_dir))
        self._credentials = credentials
        self._waiting: Secrets | None = None
        """Newer secrets that could not be stored because the disk was full."""
        self.key = key_fingerprint(credentials.key)
        contexts = credentials.contexts(cluster_id, config.node_id)
        self.proof = PeerAuthenticator(
            contexts,
            cluster,
            key_of,
            lambda: access().distrusted,
            self._is_unaware,
            refused_peer,
            lambda shown: self.router_until_s(shown) > time.time(),
        )
        self.seal = GossipCipher(secrets.gossip_key, cluster, clock_us=lambda: time.time_ns() // 1000, entropy=os.urandom)
        self.issuer_keys = IssuerKeys(decide)
        self._signer = TokenSigner(secrets.token_key, cluster)
        self._verifier = TokenVerifier([], cluster, IssuerTokenVerifier(self.issuer_keys), predecessors)
        self.identity = TokenIdentity(self._verifier, access, signer=self._signer, removed=removed, selections=selections)
        self.host = config.secure_client_host
        self.names = gateway_names(config)
        self._hosts = (*self.names, config.advertised_host)
        """Can include 0.0.0.0, which a single node may advertise and its own machine can connect to."""
        self._own_tls = gateway_context(self._gateway_certificate(secrets, self._hosts))
        self.host_certificates = HostCertificates(
            self._own_tls, lambda names: self._gateway_certificate(self._credentials.secrets, names)
        )
        self._certificate = certificate
        self.tls = self._own_tls if certificate is None else certificate.context_beside(self._own_tls)
        self.admin = Security(self._signer, b"", secrets=self, site_roots=lambda: certificate.roots if certificate else "")
        self._use(secrets)

    def _gateway_certificate(self, secrets: Secrets, hosts: Iterable[str]) -> Certificate:
        return secrets.sign_gateway(self._cluster_id.hex(), self._node, hosts, time.time())

    def _is_unaware(self) -> bool:
        """Whether this node holds secrets that replaced stolen ones, but its metadata does not include that rotation yet.

        Usually the node was offline during the rotation.
        """
        secrets = self._credentials.secrets
        return secrets.replaced_stolen and secrets.number > self._access().secrets.number

    @property
    def shown(self) -> JoinCredentials:
        """The credentials with which this node introduces itself.

        While `_is_unaware` holds, it accepts peers with the same or later secrets. The secrets may have been rotated again, and
        then only those peers can update it.
        """
        return self._shown_unaware if self._is_unaware() else self._shown

    @property
    def shown_to_any_cluster(self) -> JoinCredentials:
        """The credentials that accept every node with the current secrets, whatever its cluster ID and key."""
        return self._shown_unaware

    def _use(self, secrets: Secrets) -> None:
        """Switch to these secrets. Connections stay open, except for client streams whose tokens are no longer valid.

        Raises OSError, because TLS loads certificates from files. In that case nothing has changed.
        """
        credentials = replace(self._credentials, secrets=secrets)
        contexts = credentials.contexts(self._cluster_id, self._node)
        shown_unaware = credentials.for_introduction(self._cluster_id, self._node)
        show(self._gateway_certificate(secrets, self._hosts), self._own_tls)
        self.host_certificates.discard()
        self._credentials = credentials
        self.proof.contexts = contexts
        self._shown = JoinCredentials(contexts.dialling, self.key.hex(), secrets=secrets.number, is_node=self.proof.is_node)
        self._shown_unaware = shown_unaware
        self.seal.replace_key(secrets.gossip_key)
        self._signer.replace_key(secrets.token_key)
        self._verifier.replace_keys(secrets.token_keys())
        self.identity.revalidate_streams()
        self.admin.authority_fingerprint = self.authority
        self.admin.client_authority = secrets.authority.certificate_pem.decode()

    def router_until_s(self, shown: CertificateIdentity) -> float:
        """Return the Unix time until which a certificate admits a router, or 0 if it does not."""
        return valid_until_s(self._credentials.secrets, shown)

    @property
    def token_keys(self) -> str:
        """The public token keys, encoded for routers."""
        return encode_token_keys(self._credentials.secrets)

    # -- RotatableSecrets --------------------------------------------------------------------------------------------------

    @property
    def number(self) -> int:
        return self._credentials.secrets.number

    @property
    def text(self) -> str:
        return self._credentials.secrets.encode()

    @property
    def authority(self) -> bytes:
        return certificate_fingerprint(self._credentials.secrets.authority.certificate_pem)

    @property
    def clients_until_s(self) -> int:
        former = self._credentials.secrets.former
        return former[0].clients_until_s if former else 0

    def expiries(self) -> dict[str, float]:
        """Return the expiry time, in Unix seconds, of each credential that needs renewal. Node certificates do not expire."""
        found = {} if self._certificate is None else {"client_certificate": self._certificate.expires_s}
        if self.clients_until_s > time.time():
            found["former_secrets"] = self.clients_until_s
        for authority in self._access().authorities:
            if authority.issuer is not None and authority.issuer.ca:
                found[f"issuer:{authority.name}"] = expires_s(authority.issuer.ca.encode())
        return found

    def take(self, text: str, wanted: CurrentSecrets) -> None:
        self._take(read_newer(text, wanted), wanted)

    def take_own(self, wanted: CurrentSecrets) -> None:
        if self._waiting is not None and self._waiting.fingerprint == wanted.fingerprint:
            self._take(self._waiting, wanted)  # if this node generated them, their `next-` file may be gone
        else:
            self._take(self._folder.load_next(wanted.number, wanted.fingerprint), wanted)

    def _take(self, secrets: Secrets | None, wanted: CurrentSecrets) -> None:
        """Store and use new secrets. If the disk is full, keep the old ones until the next attempt.

        If the old secrets were stolen, the node must not keep them, and this raises OSError instead.
        """
        if secrets is None:
            return
        # Persist the rotation first. After a power loss, the node would otherwise accept only peers with the new secrets, and
        # there may be none yet.
        self._make_durable()
        try:
            self._folder.store(secrets)
            self._use(secrets)
        except OSError as error:
            if self.number < wanted.safe_from:
                raise
            if self._waiting is None:
                _log.warning(
                    "cannot store the new secrets; this node keeps using the old ones for now: %(why)s",
                    log_event("secrets_not_saved", why=error.strerror),
                )
            self._waiting = secrets
            return
        self._waiting = None
        _log.info(
            "the cluster's secrets were rotated; this node now uses the new ones (number %(number)d)",
            log_event("secrets_renewed", number=secrets.number),
        )

    def make_next(self, after: CurrentSecrets, now_s: int, *, stolen: bool) -> CurrentSecrets:
        made = self._credentials.secrets.successor(after.number + 1, now_s, stolen=stolen or self.number < after.safe_from)
        self._folder.store_next(made)
        return CurrentSecrets(made.number, made.fingerprint, self._node)


class ClientCertificate:
    """An externally issued TLS certificate for the gateway, loaded from the files `client_certificate` and `client_key`.

    expires_s: the certificate's expiry time, in Unix seconds.

    Raises ConfigurationInvalid if the files cannot be loaded.
    """

    def __init__(self, config: NodeConfig) -> None:
        self._files = Path(config.client_certificate), Path(config.client_key)
        try:
            self._versions = self._now()
            self._newest = self._read()
        except (OSError, ValueError) as error:  # includes ssl.SSLError
            raise ConfigurationInvalid(
                f"{config.client_certificate} and {config.client_key} must be a certificate chain and its unencrypted key in "
                f"PEM format: {error}",
                field="client_certificate",
            ) from None

    @property
    def roots(self) -> str:
        """See `SiteCertificate`."""
        return self._newest.roots

    def context_beside(self, own: ssl.SSLContext) -> ssl.SSLContext:
        """Return the gateway's TLS context, which presents this certificate for its names and leaves all others to `own`."""

        def choose(connection: ssl.SSLObject, name: str | None, _: ssl.SSLContext) -> None:
            if self._newest.serves(name):
                connection.context = self._newest.context
                return
            connection.context = own
            if own.sni_callback is not None:  # OpenSSL calls only the first context's callback
                own.sni_callback(connection, name or "", own)

        # Each renewal gets a new context, because an existing context keeps its old certificate if the key type differs.
        first = self._newest.context
        first.sni_callback = choose
        return first

    def _now(self) -> list[tuple[int, int]]:
        return [(found.st_mtime_ns, found.st_size) for found in (each.stat() for each in self._files)]

    def _read(self) -> SiteCertificate:
        certificate, key = (plain_pem(each.read_bytes()).encode() for each in self._files)
        for file, pem, label in zip(self._files, (certificate, key), ("CERTIFICATE", "PRIVATE KEY"), strict=True):
            if f"{label}-----".encode() not in pem:  # OpenSSL would not say which file is wrong
                raise ValueError(f"{file} contains no {label.lower()}")
        site = SiteCertificate(Certificate(certificate, key))
        self.expires_s = expires_s(certificate)
        if self.expires_s < time.time():
            _log.error(
                "the certificate in %(path)s has expired, so clients will reject this node; renew it",
                log_event("client_certificate_expired", path=self._files[0]),
            )
        return site

    def renew(self) -> None:
        """Reload the files if they have changed. The old certificate stays in use while the new one is invalid."""
        try:
            now = self._now()
            if now != self._versions:
                self._newest = self._read()
                self._versions = now
                _log.info(
                    "using the renewed certificate in %(path)s for new client connections",
                    log_event("client_certificate_renewed", path=self._files[0]),
                )
        except (OSError, ValueError) as error:
            _log.warning(
                "cannot load the new certificate; still using the old one: %(why)s",
                log_event("client_certificate_wrong", why=error),
            )

    async def follow(self) -> None:
        """Poll for renewed certificates until cancelled."""
        while True:
            await asyncio.sleep(RENEWAL_CHECK_S)
            self.renew()


def gateway_names(config: NodeConfig) -> tuple[str, ...]:
    """The host names and IP addresses by which clients reach the gateway."""
    announced, _ = split_or_empty(config.advertise_clients)
    given = (config.advertised_host, config.host, config.client_host, announced, *config.client_names)
    local = ("localhost", "127.0.0.1", "::1")
    return tuple(dict.fromkeys(each.strip("[]") for each in (*given, *local) if each and not is_wildcard(each)))
