"""Client-side coalescing of tally increments: while one sum is in flight, further increments accumulate into the next.

An application can increment a tally a hundred thousand times per second, yet the document receives one message per round trip.

Invariant: each sum is one session message, which is retried until it has executed. An acknowledged increment therefore counts
exactly once, even if the gateway or the leader fails.
"""

from __future__ import annotations

import asyncio
import operator
from collections import deque
from collections.abc import Callable
from typing import Generic, TypeVar

from cluster.documents.state.values.tally import ADDED_MAX
from cluster.errors import InvalidPayload
from cluster.foundation.session.operations import Reply

AnswerT = TypeVar("AnswerT")


class _Sum(Generic[AnswerT]):
    """A batch of tally increments that is sent as one message.

    answer: the pending result, shared by all callers that contributed to the batch.
    """

    __slots__ = ("amount", "answer", "reply")

    def __init__(self, reply: asyncio.Future[Reply], answer: AnswerT) -> None:
        self.amount = 0
        self.reply = reply
        self.answer = answer


class TallyCoalescer(Generic[AnswerT]):
    """A coalescer for the pending increments to one tally of one document.

    send: sends a sum to the document.
    answer: wraps the future of a reply in the object that the application receives.
    done: called when no increments remain.
    """

    __slots__ = ("_answer", "_done", "_loop", "_send", "_waiting")

    def __init__(
        self,
        send: Callable[[int], asyncio.Future[Reply]],
        answer: Callable[[asyncio.Future[Reply]], AnswerT],
        done: Callable[[], object],
    ) -> None:
        self._send = send
        self._answer = answer
        self._done = done
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[_Sum[AnswerT]] = deque()
        self._loop.call_soon(self._next)  # deferred, to batch all increments of this event loop iteration

    def add(self, amount: int) -> AnswerT:
        """Add to the next sum to be sent, and return its pending result. Raises InvalidPayload."""
        if type(amount) not in (int, bool) and hasattr(amount, "__index__"):  # such as a NumPy integer
            amount = operator.index(amount)
        if type(amount) is not int or not 1 <= amount <= ADDED_MAX:
            raise InvalidPayload(f"an increment must be an int from 1 to {ADDED_MAX}, not {amount!r:.40}", field="by")
        waiting = self._waiting
        if not waiting or waiting[-1].amount > ADDED_MAX - amount:
            reply = self._loop.create_future()
            waiting.append(_Sum(reply, self._answer(reply)))
        newest = waiting[-1]
        newest.amount += amount
        return newest.answer

    def _next(self) -> None:
        if not self._waiting:
            self._done()
            return
        sent = self._waiting.popleft()

        def on_reply(future: asyncio.Future[Reply]) -> None:
            sent.reply.set_result(future.result())
            self._next()

        self._send(sent.amount).add_done_callback(on_reply)
