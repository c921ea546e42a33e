"""Opens channels to gateways: chooses the way, and refuses clients that another process has opened.

**Forks.** A process that was forked from one with an open client has a copy of its connections. If both used them, both would
fail. So the new process may open clients of its own, and those of its parent raise ForkedProcess there.
"""

from __future__ import annotations

import os
import re
from typing import Final

from cluster.client.credentials import Credentials
from cluster.client.proxies import proxy_for
from cluster.errors import RejectedError, Unavailable
from cluster.http2.client import Http2Channel
from cluster.http2.dialling import UNIX, Dialer, split_address
from cluster.http2.limits import OF_CLIENTS, Http2Limits

PORT_MAX: Final = 65_535
RESPONSE_BYTES_MAX: Final = 64 * 1024 * 1024
_RESOLVERS: Final = re.compile(r"dns:(//[^/]*/)?|ipv[46]:")
"""What gRPC's libraries allow before an address. It changes nothing here."""


class ForkedProcess(RejectedError):
    """This process was forked from the one that has opened the client."""


class _Process:
    """generation: how many forks lie between this process and the one that was started."""

    generation = 0


def _count_fork() -> None:
    _Process.generation += 1


if hasattr(os, "register_at_fork"):  # where processes can fork
    os.register_at_fork(after_in_child=_count_fork)


def generation() -> int:
    """Tells a forked process from its parent. What was opened in another generation belongs to the parent."""
    return _Process.generation


def check_process(opened_in: int) -> None:
    """Raises ForkedProcess if this process was forked after `opened_in`, which `generation` returned."""
    if opened_in != _Process.generation:
        raise ForkedProcess(
            "this process was forked from the one that has opened the client. Open another one here: a connection serves one "
            "process"
        )


def open_channel(address: str, credentials: Credentials, limits: Http2Limits = OF_CLIENTS) -> Http2Channel:
    """A channel to one gateway, with a connection of its own. It connects at the first call.

    Raises Unavailable for an address that cannot be one.
    """
    address = _RESOLVERS.sub("", address, count=1)
    is_local = address.startswith(UNIX)
    try:
        host, port = ("localhost", 0) if is_local else split_address(address)
    except ValueError as error:
        raise Unavailable(str(error)) from None
    if port > PORT_MAX:
        raise Unavailable(f"{address} cannot be reached: ports end at {PORT_MAX}")
    proxy = proxy_for(address, os.environ)
    return Http2Channel(
        address,
        Dialer(address, credentials.tls(), credentials.server_name or host, proxy),
        scheme="https" if credentials.secure else "http",
        authority=credentials.server_name or (host if is_local else address),
        limits=limits,
        message_bytes_max=RESPONSE_BYTES_MAX,
    )
