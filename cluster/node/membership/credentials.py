"""The secrets with which a node of a secure cluster proves itself, and where a new node gets them:

    secrets_file   the same file on all nodes of a new cluster, or on a node that joins one, or comes back to it
    --init         makes new ones, if other machines can reach the node, or with --secure
    invitation     the cluster sends them, once it has registered the node

If they are replaced, nodes give each other the new ones: see `shared_secrets`.

A directory that began without secrets stays without. Only nodes of secure clusters import this module.

Invariant: the secrets are durable before the directory knows its cluster, so an interrupted start never goes on without them.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass, field, replace
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec

from cluster.access import SecretsInForce
from cluster.config import NodeConfig
from cluster.errors import ConfigurationInvalid, InvitationInvalid
from cluster.logs import log_event
from cluster.node.membership.bootstrap import Introduce, JoinAnswer, Shown, introduce_to
from cluster.security.certificates import certificate_fingerprint, key_fingerprint
from cluster.security.invitation import Invitation
from cluster.security.secrets import Secrets, SecretsFolder
from cluster.security.tls import PeerContexts, newcomer_context, peer_contexts
from cluster.text_files import text_of
from cluster.transport.introduction import fetch_authority

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Credentials:
    """secrets: those of the cluster. key: this node's own."""

    secrets: Secrets
    key: ec.EllipticCurvePrivateKey = field(repr=False)

    def contexts(self, cluster_id: bytes, node: str, *, former: bool = True) -> PeerContexts:
        """TLS with a certificate of this node. It is signed when it is needed, so none expires while a machine is off.

        cluster_id: empty for a node that joins and does not know it yet. former: also for nodes that have older secrets.
        """
        own = self.secrets.sign_node(cluster_id.hex(), node, self.key)
        older = b"".join(each.authority for each in self.secrets.former) if former else b""
        return peer_contexts(own, self.secrets.authority.certificate_pem, older)

    def shown(self, cluster_id: bytes, node: str) -> Shown:
        """What the node shows when it introduces itself before it knows the keys of the others."""
        tls = self.contexts(cluster_id, node, former=False).dialling
        return Shown(tls, key_fingerprint(self.key).hex(), secrets=self.secrets.number)

    def renewed(self, path: Path, answer: JoinAnswer) -> Credentials:
        """With the secrets that another node has sent, if it has. See `with_newer`."""
        secrets = read_newer(answer.secrets, answer.metadata.access.secrets) if answer.secrets else None
        return self if secrets is None else self.with_newer(path, secrets)

    def with_newer(self, path: Path, secrets: Secrets) -> Credentials:
        """With these secrets, which are in the data directory `path` then. Without room there the node starts with its old
        ones, and asks for the new ones later. If the old ones may be stolen, it must not: then this raises OSError.
        """
        try:
            SecretsFolder(path).store(secrets)
        except OSError as error:
            own = self.secrets.authority.certificate_pem
            if not any(each.authority == own and each.clients_until_s for each in secrets.former):
                raise
            _log.warning(
                "this node goes on with its old secrets until it can write the new ones: %(why)s",
                log_event("secrets_not_saved", why=error.strerror),
            )
            return self
        return replace(self, secrets=secrets)


def read_newer(text: str, wanted: SecretsInForce) -> Secrets | None:
    """The secrets that another node has sent; None if they are not the wanted ones. That node may be behind, too."""
    try:
        secrets = Secrets.decode(text, "what another node has sent")
    except ConfigurationInvalid as error:
        _log.warning("the newest secrets are still missing: %(why)s", log_event("secrets_missing", why=error.message))
        return None
    return secrets if secrets.fingerprint == wanted.fingerprint else None


def load_credentials(path: Path) -> Credentials | None:
    """Those in the data directory `path`; None if its cluster is plain. Raises StorageDamaged."""
    folder = SecretsFolder(path)
    secrets = folder.load()
    return Credentials(secrets, folder.node_key()) if secrets is not None else None


def newest_credentials(config: NodeConfig, path: Path) -> Credentials | None:
    """Those in the data directory `path`, with the secrets of its `secrets_file` if these have replaced its own while the node
    was away. So it need not ask anybody who may have stolen the old ones. Raises StorageDamaged.
    """
    found = load_credentials(path)
    if found is None or not config.secrets_file:
        return found
    try:
        secrets = _read_secrets(config.secrets_file)
    except ConfigurationInvalid as error:
        _log.info("this node goes on with the secrets that it has: %(why)s", log_event("secrets_kept", why=error.message))
        return found
    # If no other node got its own secrets, the newer ones were made from those before them.
    own = {found.secrets.authority.certificate_pem, *(each.authority for each in found.secrets.former)}
    if secrets.number <= found.secrets.number or own.isdisjoint(each.authority for each in secrets.former):
        return found
    newer = found.with_newer(path, secrets)
    if newer is not found:
        _log.info(
            "this node has the newer secrets (number %(number)d) of %(secrets_file)s",
            log_event("secrets_renewed", number=secrets.number, secrets_file=config.secrets_file),
        )
    return newer


def first_credentials(config: NodeConfig, path: Path) -> Credentials:
    """Those of a node that has no cluster yet: from its `secrets_file`, else new ones for a new cluster. Raises
    ConfigurationInvalid.

    The file counts more than what an earlier start has stored: a cluster may have refused that.
    """
    found = load_credentials(path)
    if config.secrets_file:
        try:
            secrets = _read_secrets(config.secrets_file)
        except ConfigurationInvalid as error:
            if found is None:
                raise
            _log.warning(
                "this node goes on with the secrets that it has: %(why)s", log_event("secrets_kept", why=error.message)
            )
            return found
    elif found is None:
        secrets = Secrets.create()
        _log.info(
            "this new cluster is secure; for further nodes: moot --node-data %(path)s node invite",
            log_event("secure_cluster_begun", path=path),
        )
    else:
        return found
    SecretsFolder(path).store(secrets)
    return Credentials(secrets, SecretsFolder(path).node_key())


def _read_secrets(file: str) -> Secrets:
    try:
        return Secrets.decode(Path(file).read_bytes(), file)
    except OSError as error:
        raise ConfigurationInvalid(f"cannot read the secrets in {file}: {error.strerror}", field="secrets_file") from None


def read_invitation(given: str) -> Invitation:
    """Read the setting `invitation`: what `moot node invite` printed, or a file that has it. Raises ConfigurationInvalid."""
    try:
        text = text_of(Path(given).read_bytes())  # first, because a file may be named like an invitation
    except (OSError, ValueError):
        if "moot-invitation-" not in given:
            raise ConfigurationInvalid(
                "the invitation is neither what `moot node invite` prints nor a file that has it", field="invitation"
            ) from None  # it may be a part of one, so it is not shown
        text = given
    return Invitation.parse(text)


def introduce_with_invitation(config: NodeConfig, path: Path, store: bytes) -> Introduce:
    """Introduces a new node, which then has the secrets of the cluster in its directory. Raises ConfigurationInvalid.

    It asks for the certificate of the cluster's authority first, and shows the invitation only to a node that proves itself by
    that, so a false node learns nothing.
    """
    invitation, folder = read_invitation(config.invitation), SecretsFolder(path)
    key = key_fingerprint(folder.node_key()).hex()

    async def introduce_at(host: str, port: int) -> JoinAnswer:
        authority = await fetch_authority(host, port)
        _check_authority(authority, invitation, f"{host}:{port}")
        shown = Shown(newcomer_context(authority), key, invitation.secret.hex())
        answer = await introduce_to(host, port, config, b"", store, shown=shown)
        secrets = Secrets.decode(answer.secrets, f"the answer of {host}:{port}")
        _check_authority(secrets.authority.certificate_pem, invitation, f"{host}:{port}")
        folder.store(secrets)
        return answer

    return introduce_at


def _check_authority(certificate: bytes, invitation: Invitation, where: str) -> None:
    """Raises InvitationInvalid."""
    try:
        found = certificate_fingerprint(certificate)
    except ValueError:
        found = b""
    if found != invitation.authority:
        raise InvitationInvalid(f"{where} does not belong to the cluster that the invitation is for; it was not shown there")
