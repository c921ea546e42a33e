"""The conditions under which a node or router may run without authentication."""

from __future__ import annotations

from cluster.errors import ConfigurationInvalid
from cluster.foundation.config import NodeConfig
from cluster.router.auth.identity import is_loopback_host


def needs_authentication(config: NodeConfig) -> bool:
    """Whether other machines can reach the node, and the operator has not accepted that they need no credentials."""
    is_local = is_loopback_host(config.host) and is_loopback_host(config.advertised_host)
    return not is_local and config.insecure == "off"


def check_may_be_plain(config: NodeConfig, to_secure: str) -> None:
    """Raise ConfigurationInvalid unless the settings allow running without credentials.

    to_secure: how to get authentication instead.
    """
    asks_for_security = {"secrets_file": config.secrets_file, "invitation": config.invitation, "init": config.init == "secure"}
    for name, is_set in asks_for_security.items():
        if is_set:
            raise ConfigurationInvalid(
                f"{config.data_dir} belongs to a plain cluster, which `{name}` cannot make secure; remove that setting, or "
                f"{to_secure}",
                field=name,
            )
    if needs_authentication(config):
        host = config.advertised_host if is_loopback_host(config.host) else config.host
        raise ConfigurationInvalid(
            f"{config.node_id} would run on {host} without authentication, so any machine that reaches it could read and "
            f'change all data; {to_secure}; or, for a plain cluster on a trusted network, set insecure = "on"',
            field="insecure",
        )
