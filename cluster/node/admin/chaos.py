"""Injects temporary faults into this node for chaos tests of a staging cluster, if the setting `chaos` allows it.

The node applies and ends each fault itself, so the fault ends even if the caller disappears.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
import time
from functools import partial
from typing import Final

from cluster.errors import InvalidRequest
from cluster.foundation.logs import log_event
from cluster.node.admin.context import AdminContext, Row
from cluster.node.transport.delayed_links import NOTHING_PASSES

DURATION_MS_MAX: Final = 30_000
ANSWER_S: Final = 0.1
"""The delay before a fault begins, which lets the response be sent first."""
CUT: Final = "NODE_FAULT_CUT"
DELAY: Final = "NODE_FAULT_DELAY"
PAUSE: Final = "NODE_FAULT_PAUSE"
KILL: Final = "NODE_FAULT_KILL"
ALLOWED: Final = {"off": (), "network": (CUT, DELAY), "pause": (CUT, DELAY, PAUSE), "kill": (CUT, DELAY, PAUSE, KILL)}
"""The faults that each value of the setting `chaos` allows."""
_AWAKE: Final = "import os, sys, time; time.sleep(float(sys.argv[1])); os.execv(sys.argv[2], sys.argv[2:])"
_log = logging.getLogger(__name__)


async def cause_fault(context: AdminContext, request: Row, principal: str) -> Row:
    """AdminService.CauseFault. Raises InvalidRequest if the fault is not allowed, is too long, or has no valid target."""
    fault = request["fault"]
    duration_ms = request["duration_ms"]
    peers = request["peers"]
    what = fault.removeprefix("NODE_FAULT_").lower()
    if fault not in ALLOWED[context.chaos]:
        allowed = f"its setting `chaos`, intended for staging clusters, is {context.chaos}"
        raise InvalidRequest(f"{context.core.node} does not allow the fault {what}: {allowed}")
    if duration_ms > DURATION_MS_MAX:
        raise InvalidRequest(f"the duration of a fault must be at most {DURATION_MS_MAX} ms")
    if duration_ms and fault in (CUT, DELAY) and not peers:
        raise InvalidRequest(f"the fault {what} requires at least one peer")
    if unknown := set(peers) - {status.node for status in context.nodes()}:
        raise InvalidRequest(f"there is no node {min(unknown)}")
    if duration_ms:
        targets = f" to {', '.join(peers)}" if peers else ""
        _log.warning(
            "%(principal)s injected a fault: %(fault)s%(whom)s for %(duration_ms)d ms",
            log_event("fault_caused", principal=principal, fault=fault, whom=targets, duration_ms=duration_ms),
        )
        delay_s = request["delay_ms"] / 1000 if fault == DELAY else NOTHING_PASSES
        hold = partial(context.delayed_links.hold, peers, delay_s)
        # A pause sleeps in the event loop, so that it blocks the whole node.
        act = {KILL: _crash, PAUSE: time.sleep}.get(fault, hold)
        asyncio.get_running_loop().call_later(ANSWER_S, act, duration_ms / 1000)
    return {}


def _crash(away_s: float) -> None:
    """Simulate a crash, without flushing or closing anything: exec a process that sleeps and then restarts the node."""
    os.execv(sys.executable, [sys.executable, "-c", _AWAKE, str(away_s), sys.executable, *sys.orig_argv[1:]])
