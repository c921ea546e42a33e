"""Finds the proxy for the address of a gateway, by the variables that gRPC's libraries read.

`http_proxy` and `https_proxy` are for web pages. Such a proxy refuses the ports of a cluster, or cuts long streams. So they are
ignored. Only `grpc_proxy` is obeyed, which is set for gRPC alone, with the exceptions of `no_grpc_proxy`, or else `no_proxy`.
Calls to this machine never use a proxy.
"""

from __future__ import annotations

import ipaddress
import logging
from collections.abc import Mapping
from typing import Final
from urllib.parse import unquote, urlsplit

from cluster.http2.dialling import PORT_DEFAULT, UNIX, Proxy, split_address

logger = logging.getLogger(__name__)

PROXY_VARIABLE: Final = "grpc_proxy"
EXCEPTIONS_VARIABLES: Final = ("no_grpc_proxy", "no_proxy")


def proxy_for(address: str, environment: Mapping[str, str]) -> Proxy | None:
    """The proxy for a gateway; None if it is called directly."""
    named = environment.get(PROXY_VARIABLE)
    if not named or address.startswith(UNIX):
        return None
    host = split_address(address)[0]
    exceptions = next((environment[name] for name in EXCEPTIONS_VARIABLES if name in environment), "")
    if _is_loopback(host) or any(_covers(each.strip(), host) for each in exceptions.split(",")):
        return None
    try:
        url = urlsplit(named)
        found, port = url.hostname, url.port or PORT_DEFAULT
    except ValueError:
        found = None
    if not found or url.scheme != "http":
        logger.error("%s is not the URL of an HTTP proxy, and is not used", PROXY_VARIABLE)  # it may have a password
        return None
    user = unquote(url.netloc.rpartition("@")[0])
    return Proxy(found, port, user)


def _covers(exception: str, host: str) -> bool:
    """Whether a host is an exception: by the end of its name, or by its network."""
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
