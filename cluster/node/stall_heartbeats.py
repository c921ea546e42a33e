"""Sends heartbeats while one step of the pump takes long.

A node works in turns, in one thread. Some steps cannot be divided: the view of a document with 250,000 rows, or loading it. If
its heartbeats stopped meanwhile, every shard that the node leads would elect another leader, and the next read of that document
would stop that one too.

So a thread looks a few times within an election timeout whether the pump is still in the step that it was in. Then it repeats
the last round of heartbeats. That claims nothing new. Answers to it count from the time at which the round was first sent, so a
repeated round confirms no read and prolongs no lease. Peers promise not to vote for longer than the leader counts on.

A node that is stuck for good must lose its shards: after `step_ms_max` the thread is silent. Only steps of the pump count, and
what operators' calls do with `NodeLoop.run_long`. While the node waits for its disk, nothing is repeated.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable

from cluster.core.frames import pack_liveness
from cluster.core.lanes import Lane
from cluster.core.liveness import Repeatable
from cluster.logs import log_event
from cluster.transport.peer import PeerTransport

LOOKS_PER_TIMEOUT = 5
"""How often the thread looks within an election timeout. It is all that an idle node pays."""
LOOK_MS_MAX = 200.0
"""The thread looks at least this often, so that it sees what a long turn does."""
_log = logging.getLogger(__name__)


class StallHeartbeater:
    """clock_ms: the clock of the loop. election_timeout_ms: of this node's replicas. step_ms_max: see above."""

    def __init__(
        self, transport: PeerTransport, clock_ms: Callable[[], float], election_timeout_ms: float, step_ms_max: float
    ) -> None:
        self.repeated = 0
        """How many rounds were repeated."""
        self.on_look: Callable[[float], None] = lambda now_ms: None
        """Called with the time at each look, in the thread."""
        self._transport = transport
        self._clock_ms = clock_ms
        self._look_ms = min(election_timeout_ms / LOOKS_PER_TIMEOUT, LOOK_MS_MAX)
        self._step_ms_max = step_ms_max
        self._lock = threading.Lock()
        """Held while the thread sends. The loop ends a step only outside of that, and then uses the transport itself."""
        self._step: tuple[float, Repeatable] | None = None
        """When the step began that the loop is in, and what to repeat meanwhile."""
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="long steps", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        if self._thread.is_alive():
            self._thread.join(timeout=1)

    def begin(self, now_ms: float, repeatable: Repeatable | None) -> None:
        """The loop enters a step in which it does not touch the transport. All frames until now were handed to that."""
        self._step = (now_ms, repeatable) if repeatable is not None else None

    def end(self) -> None:
        """The loop leaves the step. The thread sends nothing from now on."""
        with self._lock:
            self._step = None

    def look(self) -> None:
        """Repeat the heartbeats if the loop is in a long step."""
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
                    "heartbeats cannot be repeated, so a long step costs this node its shards", log_event("heartbeats_failed")
                )
                return
