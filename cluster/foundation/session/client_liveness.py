"""Failure detection for the gateway while operations await their replies.

A slow reply does not mean a dead connection. Under heavy load, requests are merely queued. Resending one over a new connection
costs ten times as much as serving it, so if all clients did that, none would get a reply. The client therefore first probes a
silent gateway, which responds itself, however slow the leaders are. If the probe also times out, the client tries a second
gateway in parallel, and switches only if that one responds first.

Invariants
- The client stays with a gateway that sends anything from time to time, unless one reply is so late that it must be lost.
- A silent gateway is probed after a fifth of `reply_timeout_ms`, and suspected after another fifth. If no other gateway is
  available, the connection is closed after three times `reply_timeout_ms`.
- A pause of this process does not count as silence, because the data received during the pause has not been read yet.
"""

from __future__ import annotations

import enum

from cluster.foundation.session.client_events import Settings
from cluster.foundation.session.client_writes import PendingOperation

SHARE = 0.2
"""The silence before a probe, and again before suspicion, as a fraction of `reply_timeout_ms`."""
LEFT = 3.0
"""The silence after which the client always disconnects, as a multiple of `reply_timeout_ms`."""
HELD_UP_MS = 500.0
"""A check that runs this late indicates that the process was paused. The check is repeated after the same interval."""
BYTES_PER_MS = 100
"""The assumed rate of a slow network, used to estimate when a large operation has been sent completely."""
WAITS_MAX = 8
"""Caps the effect of `PendingOperation.patience` on the disconnect timeouts.

The suspicion timeout is much shorter, so it may grow more.
"""


class LivenessAction(enum.Enum):
    """The action that a liveness check calls for: wait, probe the gateway (ASK), suspect it (DOUBT) or disconnect (LEAVE)."""

    WAIT = "wait"
    ASK = "ask"
    DOUBT = "doubt"
    LEAVE = "leave"


class Liveness:
    """A failure detector for the gateway, based on the oldest unanswered operation and the time of the last received message.

    questions: the number of unanswered probes.
    is_doubted: whether the gateway is suspected because the last probe timed out.
    """

    __slots__ = ("_again_ms", "_asked_ms", "_lost_ms", "_silence_ms", "_since_ms", "is_doubted", "questions")

    def __init__(self, settings: Settings) -> None:
        self._silence_ms = settings.reply_timeout_ms
        self._lost_ms = max(settings.lost_reply_ms, settings.reply_timeout_ms)
        self._since_ms = 0.0
        """When the last message arrived from the gateway."""
        self._asked_ms = 0.0
        self._again_ms = 0.0
        """When to repeat a check that ran late, or 0."""
        self.questions = 0
        self.is_doubted = False

    def note_message(self, at_ms: float) -> None:
        """Record that a message of any kind arrived from the gateway."""
        if at_ms > self._since_ms or at_ms >= self._asked_ms:
            self._since_ms = max(at_ms, self._since_ms)
            self.questions = 0
            self.is_doubted = False
            self._again_ms = 0.0

    def due_ms(self, oldest: PendingOperation) -> float:
        """When to check again, unless a message arrives first."""
        return min(self._next_ms(oldest), self._reply_lost_ms(oldest))

    def look(self, oldest: PendingOperation, now_ms: float) -> LivenessAction:
        """Decide what to do now. If the result is ASK, the probe is recorded as sent."""
        if now_ms >= self._reply_lost_ms(oldest):
            self.is_doubted = True
            return LivenessAction.LEAVE

        late_ms = now_ms - self._next_ms(oldest)
        if late_ms < 0:
            return LivenessAction.WAIT
        if not self.questions:
            self.questions = 1
            self._asked_ms = now_ms
            return LivenessAction.ASK
        if late_ms >= HELD_UP_MS and not self._again_ms:
            self._again_ms = now_ms + HELD_UP_MS
            return LivenessAction.WAIT

        self._again_ms = 0.0
        if self.is_doubted:
            return LivenessAction.LEAVE
        self.is_doubted = True
        return LivenessAction.DOUBT

    def _next_ms(self, oldest: PendingOperation) -> float:
        if self._again_ms:
            return self._again_ms
        sent_ms = oldest.sent_ms + len(oldest.intent.payload) // BYTES_PER_MS
        silent_since_ms = max(self._since_ms, sent_ms)
        if self.is_doubted:
            return silent_since_ms + LEFT * self._silence_ms * min(oldest.patience, WAITS_MAX)
        pause_ms = SHARE * self._silence_ms * oldest.patience
        if self.questions:
            return max(self._asked_ms, sent_ms) + pause_ms
        # Probe less often as the wait grows, so that many waiting clients do not add to the load.
        return silent_since_ms + max(pause_ms, min((self._since_ms - sent_ms) / 2, self._silence_ms))

    def _reply_lost_ms(self, oldest: PendingOperation) -> float:
        return oldest.sent_ms + self._lost_ms * min(oldest.patience, WAITS_MAX)
