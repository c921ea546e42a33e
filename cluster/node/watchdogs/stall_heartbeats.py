"""Sends heartbeats while a long step of the node core blocks the event loop.

A node runs its turns in one thread, and some steps are indivisible, such as loading a document with 250,000 rows or computing
its view. If heartbeats stopped meanwhile, every shard that the node leads would elect a new leader, and the next read of that
document would stall the new leader too.

A thread therefore checks several times per election timeout whether the core is in a long step, and if so resends the last
round of heartbeats. This asserts nothing new. Responses are dated to the round's first transmission, so a resent round neither
confirms a read nor extends a lease. Peers merely withhold their votes for longer than the leader assumes.

A permanently stuck node must lose its shards, so the thread stops resending after `step_ms_max`. Only steps of the core and
admin work in `NodeLoop.run_long` are covered. Nothing is resent while the node waits for its disk.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable

from cluster.foundation.logs import log_event
from cluster.node.core.peers.frames import pack_liveness
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import LastHeartbeatRound
from cluster.node.transport.peer import PeerTransport

LOOKS_PER_TIMEOUT = 5
"""The number of checks per election timeout. They are the only cost on an idle node."""
LOOK_MS_MAX = 200.0
"""The maximum interval between checks, so that every slow turn is sampled."""
_log = logging.getLogger(__name__)


class StallHeartbeater:
    """A thread that resends heartbeats while the event loop is blocked, to prevent needless elections.

    clock_ms: the loop's clock.
    election_timeout_ms: the election timeout of this node's replicas.
    step_ms_max: the thread stops resending once a single call has blocked the event loop for this long.
    """

    def __init__(
        self, transport: PeerTransport, clock_ms: Callable[[], float], election_timeout_ms: float, step_ms_max: float
    ) -> None:
        self.repeated = 0
        """The number of rounds resent."""
        self.on_look: Callable[[float], None] = lambda now_ms: None
        """Called in the thread at each check, with the current time."""
        self._transport = transport
        self._clock_ms = clock_ms
        self._look_ms = min(election_timeout_ms / LOOKS_PER_TIMEOUT, LOOK_MS_MAX)
        self._step_ms_max = step_ms_max
        self._lock = threading.Lock()
        """Held while the thread sends. The loop acquires it to end a step, so the two never use the transport concurrently."""
        self._step: tuple[float, LastHeartbeatRound] | None = None
        """The start time of the current step, and the heartbeats to resend during it."""
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="long steps", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        if self._thread.is_alive():
            self._thread.join(timeout=1)

    def begin(self, now_ms: float, repeatable: LastHeartbeatRound | None) -> None:
        """Begin a step that does not use the transport. All earlier frames must already have been passed to the transport."""
        self._step = (now_ms, repeatable) if repeatable is not None else None

    def end(self) -> None:
        """End the step. The thread sends nothing after this returns."""
        with self._lock:
            self._step = None

    def look(self) -> None:
        """Resend the heartbeats if the loop is in a long step."""
        self.on_look(self._clock_ms())
        with self._lock:
            if self._step is None:
                return
            began_ms, repeatable = self._step
            if self._look_ms / 2 <= self._clock_ms() - began_ms <= self._step_ms_max:
                self.repeated += 1
                frame = pack_liveness([repeatable.beat])
                for node in repeatable.peers:
                    self._transport.send_now(node, Lane.LIVENESS, frame)

    def _watch(self) -> None:
        while not self._stopped.wait(self._look_ms / 1000):
            try:
                self.look()
            except Exception:
                _log.exception(
                    "cannot resend heartbeats during stalls; a long step will now cause this node to lose leadership",
                    log_event("heartbeats_failed"),
                )
                return
