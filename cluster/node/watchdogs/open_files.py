"""Divides the process's file descriptor limit (RLIMIT_NOFILE) among its consumers.

Without budgets, running out of descriptors would affect the storage engine and peers as readily as clients.
"""

from __future__ import annotations

import contextlib
import logging
import resource
from dataclasses import dataclass
from typing import Final

from cluster.foundation.http2.server.descriptor_reserve import are_short, limit, reserve_size
from cluster.foundation.logs import log_event

FEW: Final = 4096
"""Below this limit, the node warns about how few clients it can accept."""
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class DescriptorBudget:
    """The number of file descriptors that each part of a node may use.

    tables: table files of the storage engine.
    peers: inbound connections from other nodes.
    clients, http: connections on `client_port` and `http_port`.

    Invariant: three sixteenths of the process's file descriptor limit remain for outbound peer connections, gossip, metrics,
    logs and code.
    """

    tables: int
    peers: int
    clients: int
    http: int


def divide(files: int) -> DescriptorBudget:
    """Divide a file descriptor limit into budgets."""
    sixteenth = files // 16
    return DescriptorBudget(tables=4 * sixteenth, peers=2 * sixteenth, clients=6 * sixteenth, http=sixteenth)


def open_files() -> DescriptorBudget:
    """Return the budgets for this process's limit."""
    return divide(limit())


def raise_limit() -> None:
    """Raise the soft limit on open files to the hard limit."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(ValueError, OSError):  # some systems report a hard limit that they do not grant
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    allowed = limit()
    if allowed < FEW:
        _log.warning(
            "the open file limit is %(allowed)d, so this node accepts at most %(clients)d client connections; to accept "
            "more, raise the hard limit (LimitNOFILE in systemd, ulimit -Hn)",
            log_event("files_few", allowed=allowed, clients=divide(allowed).clients),
        )


class DescriptorMonitor:
    """A monitor that logs when the process runs short of file descriptors for new connections, and when it recovers."""

    def __init__(self) -> None:
        self._short = False

    def look(self) -> bool:
        """Return whether descriptors are short, and log any change."""
        short = are_short()
        if short != self._short:
            self._short = short
            if short:
                _log.error(
                    "rejecting new connections: only the %(kept)d file descriptors reserved for internal use remain of "
                    "%(limit)d; raise the hard limit (LimitNOFILE in systemd, ulimit -Hn)",
                    log_event("files_short", kept=reserve_size(limit()), limit=limit()),
                )
            else:
                _log.warning("file descriptors are available again; accepting new connections", log_event("files_enough"))
        return short
