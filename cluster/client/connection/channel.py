"""Creation of gRPC channels to gateways, and detection of clients inherited across a fork.

A forked process inherits its parent's connections, and using them from both processes would break both. The child can open its
own clients, but using an inherited one raises ForkedProcess.
"""

from __future__ import annotations

import os
from typing import Final

from cluster.client.connection.proxies import proxy_for
from cluster.client.credentials import Credentials
from cluster.errors import RejectedError, Unavailable
from cluster.foundation.http2.client.channel import Http2Channel
from cluster.foundation.http2.client.dialling import UNIX, Dialer, split_target, without_resolver
from cluster.foundation.http2.limits import OF_CLIENTS, Http2Limits

RESPONSE_BYTES_MAX: Final = 64 * 1024 * 1024


class ForkedProcess(RejectedError):
    """The client was opened before a fork and cannot be used in the child process."""


class _Process:
    """The process-wide fork counter.

    generation: the number of forks between the original process and this one.
    """

    generation = 0


def _count_fork() -> None:
    _Process.generation += 1


if hasattr(os, "register_at_fork"):  # only on platforms that support fork
    os.register_at_fork(after_in_child=_count_fork)


def generation() -> int:
    """Return the fork generation of this process. An object from another generation belongs to an ancestor process."""
    return _Process.generation


def check_process(opened_in: int) -> None:
    """Raise ForkedProcess if the process has been forked since `generation` returned `opened_in`."""
    if opened_in != _Process.generation:
        raise ForkedProcess(
            "the client was opened before this process was forked, and connections cannot be shared; open a new client"
        )


def open_channel(address: str, credentials: Credentials, limits: Http2Limits = OF_CLIENTS) -> Http2Channel:
    """Create a channel to a gateway, with a dedicated connection that opens on the first call.

    Raises Unavailable if the address is malformed.
    """
    address = without_resolver(address)
    is_local = address.startswith(UNIX)
    try:
        host = "localhost" if is_local else split_target(address)[0]
    except ValueError as error:
        raise Unavailable(str(error)) from None

    proxy = proxy_for(address, os.environ)
    return Http2Channel(
        address,
        Dialer(address, credentials.tls(), credentials.server_name or host, proxy),
        scheme="https" if credentials.secure else "http",
        authority=credentials.server_name or (host if is_local else address),
        limits=limits,
        message_bytes_max=RESPONSE_BYTES_MAX,
    )
