"""Selects the proxy for a gateway address, using the environment variables that gRPC libraries read.

`http_proxy` and `https_proxy` are ignored, because web proxies tend to block a cluster's ports or cut off long-lived streams.
Only `grpc_proxy` is used, with the exclusions in `no_grpc_proxy` or, if that is unset, `no_proxy`. Connections to this machine
never use a proxy.
"""

from __future__ import annotations

import ipaddress
import logging
from collections.abc import Mapping
from typing import Final
from urllib.parse import unquote, urlsplit

from cluster.foundation.http2.client.dialling import PORT_DEFAULT, UNIX, Proxy, split_target

logger = logging.getLogger(__name__)

PROXY_VARIABLE: Final = "grpc_proxy"
EXCEPTIONS_VARIABLES: Final = ("no_grpc_proxy", "no_proxy")


def proxy_for(address: str, environment: Mapping[str, str]) -> Proxy | None:
    """Return the proxy for a gateway, or None to connect directly."""
    proxy_url = environment.get(PROXY_VARIABLE)
    if not proxy_url or address.startswith(UNIX):
        return None

    host = split_target(address)[0]
    exceptions = next((environment[name] for name in EXCEPTIONS_VARIABLES if name in environment), "")
    if _is_loopback(host) or any(_covers(each.strip(), host) for each in exceptions.split(",")):
        return None

    try:
        url = urlsplit(proxy_url)
        proxy_host = url.hostname
        port = url.port or PORT_DEFAULT
    except ValueError:
        proxy_host = None
    if not proxy_host or url.scheme != "http":
        logger.error(
            "ignoring %s, because it is not the URL of an HTTP proxy", PROXY_VARIABLE
        )  # the value may contain a password
        return None

    user = unquote(url.netloc.rpartition("@")[0])
    return Proxy(proxy_host, port, user)


def _covers(exception: str, host: str) -> bool:
    """Whether a `no_proxy` entry matches the host, by name suffix or by IP network."""
    if not exception:
        return False
    if host.lower().endswith(exception.lower()):
        return True
    try:
        return ipaddress.ip_address(host) in ipaddress.ip_network(exception, strict=False)
    except ValueError:
        return False


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
