"""The credentials with which a node of a secure cluster authenticates. A new node gets the secrets from one of:

    secrets_file   a file shared by all nodes of a new cluster, or given to a node that joins or rejoins
    init           generates new secrets, if other machines can reach the node or --secure is given
    invitation     the cluster sends the secrets after it has registered the node

After a rotation, nodes distribute the new secrets to each other; see `shared_secrets`.

A directory that was created without secrets stays plain. Only nodes of secure clusters import this module.

Invariant: the secrets are durable before the cluster ID is, so an interrupted start never resumes without them.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass, field, replace
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec

from cluster.errors import ConfigurationInvalid, InvitationInvalid
from cluster.foundation.access import CurrentSecrets
from cluster.foundation.config import NodeConfig
from cluster.foundation.logs import log_event
from cluster.foundation.security.certificates import certificate_fingerprint, key_fingerprint
from cluster.foundation.security.invitation import Invitation
from cluster.foundation.security.secrets import Secrets, SecretsDirectory
from cluster.foundation.security.tls import PeerContexts, newcomer_context, peer_contexts
from cluster.foundation.suggestions import command_line
from cluster.foundation.text_files import text_of
from cluster.node.membership.join_client import Introduce, JoinCredentials, JoinResponse, introduce_to
from cluster.node.transport.introduction import fetch_authority

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Credentials:
    """A node's credentials in a secure cluster: the shared cluster secrets and the node's own private key."""

    secrets: Secrets
    key: ec.EllipticCurvePrivateKey = field(repr=False)

    def contexts(self, cluster_id: bytes, node: str, *, former: bool = True) -> PeerContexts:
        """Create TLS contexts for this node. Its certificate is signed on demand, so it cannot expire while the machine is off.

        cluster_id: empty for a joining node that does not know it yet.
        former: whether to also trust nodes with older secrets.
        """
        own = self.secrets.sign_node(cluster_id.hex(), node, self.key)
        older = b"".join(each.authority for each in self.secrets.former) if former else b""
        return peer_contexts(own, self.secrets.authority.certificate_pem, older)

    def for_introduction(self, cluster_id: bytes, node: str) -> JoinCredentials:
        """Return the credentials for an introduction, for use before the node knows its peers' keys."""
        tls = self.contexts(cluster_id, node, former=False).dialling
        return JoinCredentials(tls, key_fingerprint(self.key).hex(), secrets=self.secrets.number)

    def renew(self, path: Path, answer: JoinResponse) -> Credentials:
        """Return these credentials updated with the secrets in a peer's response, if any; see `with_newer`."""
        secrets = read_newer(answer.secrets, answer.metadata.access.secrets) if answer.secrets else None
        return self if secrets is None else self.with_newer(path, secrets)

    def with_newer(self, path: Path, secrets: Secrets) -> Credentials:
        """Store newer secrets in the data directory `path`, and return credentials that use them.

        If the disk is full, the node starts with its old secrets and requests the new ones later. If the old ones may have been
        stolen, this raises OSError instead.
        """
        try:
            SecretsDirectory(path).store(secrets)
        except OSError as error:
            own = self.secrets.authority.certificate_pem
            if not any(each.authority == own and each.clients_until_s for each in secrets.former):
                raise
            _log.warning(
                "cannot store the new secrets; this node keeps using the old ones for now: %(why)s",
                log_event("secrets_not_saved", why=error.strerror),
            )
            return self
        return replace(self, secrets=secrets)


def read_newer(text: str, wanted: CurrentSecrets) -> Secrets | None:
    """Decode secrets from a peer, or return None if they are not the wanted ones, as happens when the peer is also behind."""
    try:
        secrets = Secrets.decode(text, "the response of another node")
    except ConfigurationInvalid as error:
        _log.warning("cannot obtain the latest secrets: %(why)s", log_event("secrets_missing", why=error.message))
        return None
    return secrets if secrets.fingerprint == wanted.fingerprint else None


def load_credentials(path: Path) -> Credentials | None:
    """Load the credentials in the data directory `path`, or return None in a plain cluster. Raises StorageDamaged."""
    folder = SecretsDirectory(path)
    secrets = folder.load()
    return Credentials(secrets, folder.node_key()) if secrets is not None else None


def newest_credentials(config: NodeConfig, path: Path) -> Credentials | None:
    """Load the credentials in `path`, preferring the secrets in `secrets_file` if they supersede the stored ones.

    A node that missed a rotation then need not contact a peer, which an attacker with the old secrets could impersonate. Raises
    StorageDamaged.
    """
    found = load_credentials(path)
    if found is None or not config.secrets_file:
        return found
    try:
        secrets = _read_secrets(config.secrets_file)
    except ConfigurationInvalid as error:
        _log.info(
            "cannot use secrets_file; continuing with the stored secrets: %(why)s", log_event("secrets_kept", why=error.message)
        )
        return found
    # If this node's secrets never reached a peer, the newer ones descend from their predecessors instead.
    own = {found.secrets.authority.certificate_pem, *(each.authority for each in found.secrets.former)}
    if own.isdisjoint([secrets.authority.certificate_pem, *(each.authority for each in secrets.former)]):
        _log.warning(
            "secrets_file has no effect: this node already has secrets, and those in %(secrets_file)s do not succeed them",
            log_event("secrets_ignored", secrets_file=config.secrets_file),
        )
    if secrets.number <= found.secrets.number or own.isdisjoint(each.authority for each in secrets.former):
        return found
    newer = found.with_newer(path, secrets)
    if newer is not found:
        _log.info(
            "loaded newer secrets (number %(number)d) from %(secrets_file)s",
            log_event("secrets_renewed", number=secrets.number, secrets_file=config.secrets_file),
        )
    return newer


def first_credentials(config: NodeConfig, path: Path) -> Credentials:
    """Return the credentials of a node without a cluster: from `secrets_file`, or newly generated for a new cluster.

    The file takes precedence over secrets stored by an earlier start, which the cluster may have rejected. Raises
    ConfigurationInvalid.
    """
    stored = load_credentials(path)
    if config.secrets_file:
        try:
            secrets = _read_secrets(config.secrets_file)
        except ConfigurationInvalid as error:
            if stored is None:
                raise
            _log.warning(
                "cannot use secrets_file; continuing with the stored secrets: %(why)s",
                log_event("secrets_kept", why=error.message),
            )
            return stored
    elif stored is None:
        secrets = Secrets.create()
        _log.info(
            "created a secure cluster; to add nodes, run: %(command)s",
            log_event("secure_cluster_begun", path=path, command=command_line(["--node-data", str(path), "node", "invite"])),
        )
    else:
        return stored

    SecretsDirectory(path).store(secrets)
    return Credentials(secrets, SecretsDirectory(path).node_key())


def _read_secrets(file: str) -> Secrets:
    try:
        return Secrets.decode(Path(file).read_bytes(), file)
    except OSError as error:
        raise ConfigurationInvalid(f"cannot read the secrets in {file}: {error.strerror}", field="secrets_file") from None


def read_invitation(given: str) -> Invitation:
    """Parse the setting `invitation`: the output of `moot node invite`, or a file containing it.

    Raises ConfigurationInvalid.
    """
    try:
        text = text_of(Path(given).read_bytes())  # tried first, because a file name can look like an invitation
    except (OSError, ValueError):
        if "moot-invitation-" not in given:
            raise ConfigurationInvalid(
                "the invitation must be the output of `moot node invite`, or a file that contains it", field="invitation"
            ) from None  # the value may be part of an invitation, so do not reveal it
        text = given
    return Invitation.parse(text)


def introduce_with_invitation(config: NodeConfig, path: Path, store: bytes) -> Introduce:
    """Return a function that introduces a new node with its invitation, and stores the secrets that it receives.

    It first fetches the cluster's CA certificate, and presents the invitation only to a node that this CA authenticates, so an
    impostor learns nothing. Raises ConfigurationInvalid.
    """
    invitation = read_invitation(config.invitation)
    folder = SecretsDirectory(path)
    key = key_fingerprint(folder.node_key()).hex()

    async def introduce_at(host: str, port: int) -> JoinResponse:
        authority = await fetch_authority(host, port)
        _check_authority(authority, invitation, f"{host}:{port}")
        shown = JoinCredentials(newcomer_context(authority), key, invitation.secret.hex())
        answer = await introduce_to(host, port, config, b"", store, shown=shown)
        secrets = Secrets.decode(answer.secrets, f"the response of {host}:{port}")
        _check_authority(secrets.authority.certificate_pem, invitation, f"{host}:{port}")
        folder.store(secrets)
        return answer

    return introduce_at


def _check_authority(certificate: bytes, invitation: Invitation, where: str) -> None:
    """Raise InvitationInvalid unless the CA certificate matches the fingerprint in the invitation."""
    try:
        found = certificate_fingerprint(certificate)
    except ValueError:
        found = b""
    if found != invitation.authority:
        raise InvitationInvalid(
            f"{where} does not belong to the cluster that issued the invitation, so the invitation was not sent to it"
        )
