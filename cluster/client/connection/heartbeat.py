"""End-to-end failure detection for long-lived streams.

HTTP/2 pings travel one hop, so a proxy answers them even if the node behind it is dead. A proxy may also route the streams of
one connection to different nodes. Each stream therefore carries its own probes, which only a gateway can answer.
`cluster.foundation.session.client_liveness` detects a failure sooner, but only while operations await their replies.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from cluster.foundation.http2.client.call import StreamCall
from cluster.foundation.http2.messages import Outcome
from cluster.foundation.http2.status import StatusCode
from cluster.v1 import documents_pb2 as wire

QUIET_S: Final = 5.0
"""The silence after which a stream is probed."""
CHECK_S: Final = 1.0
CHECKS: Final = 8
"""How often to check for the answer. Checks are counted instead of time, so that a pause of this process is not a timeout."""
BYTES_PER_CHECK: Final = 10_000
"""The assumed rate of a very slow network, on which the probe waits behind earlier requests."""

SESSION_PROBE: Final = wire.SessionRequest(operations=[wire.Operation(unwatch=wire.Unwatch())])
"""Closes the watch with ID 0, which never exists. The gateway itself acknowledges that."""
_SILENT: Final = Outcome(StatusCode.UNAVAILABLE, "the gateway has stopped responding")


async def monitor(call: StreamCall, probe: Callable[[], None]) -> None:
    """Call `probe` whenever an open stream is silent, and fail the stream if it stays so. Returns once the stream has ended."""
    loop = asyncio.get_running_loop()
    while call.outcome is None:
        heard_s = call.heard_s
        await asyncio.sleep(heard_s + QUIET_S - loop.time())
        if call.heard_s > heard_s or call.outcome is not None:
            continue
        probe()
        for _ in range(CHECKS + call.unanswered_bytes // BYTES_PER_CHECK):
            await asyncio.sleep(CHECK_S)
            if call.heard_s > heard_s:
                break
        else:
            call.cancel(_SILENT)
