"""Takes a member or router into and out of the rotation of load balancers, through `/-/ready` and grpc.health.v1."""

from __future__ import annotations

import logging
from collections.abc import Callable

from cluster.foundation.logs import log_event
from cluster.node.core.node_core import NodeCore
from cluster.node.core.readiness import Readiness, Status, logged_by
from cluster.node.loop import monotonic_ms

_log = logging.getLogger(__name__)


class Rotation:
    """The driver of `Readiness` for a running process. It logs every change.

    isolated: returns whether a router is attached to no member.
    """

    def __init__(self, core: NodeCore, election_timeout_ms: float, isolated: Callable[[], bool] = lambda: False) -> None:
        self._core = core
        self._readiness = Readiness(election_timeout_ms, logged_by(core))
        self._isolated = isolated
        self._logged = self._readiness.status

    def check(self) -> bool:
        """Return whether the node is ready. Call this regularly too, because it times how long leaders have been missing."""
        seen = self._readiness.look(self._core, monotonic_ms())
        status = self._readiness.update(seen._replace(cut_off=seen.cut_off or self._isolated()), monotonic_ms())
        if status is not self._logged:
            self._logged = status
            _log.info("this node is %(why)s", log_event("readiness_changed", status=status.name.lower(), why=status.value))
        return status is Status.READY

    def leave(self) -> None:
        """Report that the node is not ready, from now on."""
        self._readiness.stop()
        self.check()
