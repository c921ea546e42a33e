"""grpc.health.v1: reports whether the backend is ready for clients."""

from __future__ import annotations

import asyncio
from typing import Final

from grpc_health.v1 import health_pb2

from cluster.foundation.http2.server.call import Call, Method
from cluster.foundation.http2.status import StatusCode
from cluster.router.backend import Backend
from cluster.router.calls import decode_message, serialize, single
from cluster.router.grpc.unauthenticated_streams import UnauthenticatedStreamLimiter

SERVICE: Final = health_pb2.DESCRIPTOR.services_by_name["Health"].full_name
WATCH_INTERVAL_MS: Final = 250
"""The polling interval of a health watch, which bounds how late it reports a change."""


class Health:
    """The gRPC health service. It reports one status for the server ("") and all its services, and needs no authentication."""

    def __init__(self, backend: Backend, services: tuple[str, ...], limiter: UnauthenticatedStreamLimiter) -> None:
        self._backend = backend
        self._limiter = limiter
        self._known = frozenset(("", *services))
        self._stopping = False

    def stop(self) -> None:
        """Report NOT_SERVING from now on."""
        self._stopping = True

    def methods(self) -> dict[str, Method]:
        """The service's handlers, by method name."""
        return {"Check": single("Check", self._check), "Watch": single("Watch", self._watch)}

    def _status(self, service: str) -> health_pb2.HealthCheckResponse.ServingStatus:
        if service not in self._known:
            return health_pb2.HealthCheckResponse.SERVICE_UNKNOWN
        if self._backend.ready and not self._stopping:
            return health_pb2.HealthCheckResponse.SERVING
        return health_pb2.HealthCheckResponse.NOT_SERVING

    async def _check(self, data: bytes, call: Call) -> None:
        status = self._status(decode_message(health_pb2.HealthCheckRequest, data).service)
        if status == health_pb2.HealthCheckResponse.SERVICE_UNKNOWN:
            call.finish(StatusCode.NOT_FOUND, "unknown service")
        else:
            call.answer(serialize(health_pb2.HealthCheckResponse(status=status)))

    async def _watch(self, data: bytes, call: Call) -> None:
        request = decode_message(health_pb2.HealthCheckRequest, data)
        reported = None
        async with self._limiter.hold_slot(call):
            while True:
                status = self._status(request.service)
                if status != reported:
                    await call.write(health_pb2.HealthCheckResponse(status=status))
                    reported = status
                await asyncio.sleep(WATCH_INTERVAL_MS / 1000)
