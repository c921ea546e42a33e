"""The workload: concurrent clients that append to a few shared lists, read them, and record what they observe."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from contextlib import suppress
from functools import partial
from random import Random
from typing import Final

from chaos.live.history.callers import Caller, SessionCaller, UnaryCaller
from chaos.live.history.operations import Operation, Outcome
from chaos.live.processes import PRINCIPAL, LiveCluster, until
from chaos.live.workload import LiveWorkload
from cluster.errors import Applied, ClusterError, UnknownDocument
from cluster.foundation.http2.client.channel import Http2Channel
from cluster.foundation.session.client_events import Settings
from cluster.tools.rpc.calls import ClusterAccess

ACTIVE_KEYS: Final = 4
OPERATIONS_PER_KEY: Final = 400
"""A list is then replaced by a new one, which bounds the size of a read and the cost of the search."""
APPEND_SHARE: Final = 0.6
PAUSE_S_MAX: Final = 0.08
ROAMING: Final = Settings(operation_timeout_ms=5_000, reply_timeout_ms=1_000)
"""Long enough to retry at another node, which must not append the element again."""


class Clients(LiveWorkload):
    """The clients of a run. Each has one operation in flight at a time.

    Every node has three: one that fails over to other nodes, one that is pinned to it, and a pinned one that only reads. The
    last is never stuck in a write, so it keeps reading from an isolated node, which is where stale reads would come from.

    names: the description of each client, by number.
    keys: the lists that are in use.
    """

    def __init__(self, live: LiveCluster, source: Random) -> None:
        super().__init__(live)
        self._source = source
        self._uses: Counter[int] = Counter()
        self._channels: dict[str, Http2Channel] = {}
        self._stopping = False
        self._origin_ns = 0
        self.names: list[str] = []
        self.keys = list(range(ACTIVE_KEYS))
        self.history: list[Operation] = []

    def now_ns(self) -> int:
        """Return the time since the clients started."""
        return time.monotonic_ns() - self._origin_ns

    async def _begin(self) -> None:
        self._origin_ns = time.monotonic_ns()
        self._stack.push_async_callback(self._close_channels)
        way = ClusterAccess(self._live.addresses, lambda _: {"principal": PRINCIPAL}, channels=self._channels)
        for first, node in enumerate(self._live.nodes):
            pinned = UnaryCaller(way.at(node.address))
            self._add("any node", SessionCaller(await self._connect(PRINCIPAL, ROAMING, first)), APPEND_SHARE)
            self._add(node.node_id, pinned, APPEND_SHARE)
            self._add(f"{node.node_id}, reads", pinned, 0)

    async def _close_channels(self) -> None:
        for channel in self._channels.values():
            await channel.close()

    def _add(self, name: str, caller: Caller, append_share: float) -> None:
        self._start(self._work(len(self.names), caller, append_share))
        self.names.append(name)

    async def _work(self, number: int, caller: Caller, append_share: float) -> None:
        while not self._stopping:
            slot = self._source.randrange(ACTIVE_KEYS)
            key = self.keys[slot]
            self._uses[key] += 1
            if self._uses[key] == OPERATIONS_PER_KEY:
                self.keys[slot] += ACTIVE_KEYS
            await self._perform(number, caller, key, self._uses[key] if self._source.random() < append_share else None)
            await asyncio.sleep(self._source.uniform(0, PAUSE_S_MAX))

    async def _perform(self, number: int, caller: Caller, key: int, element: int | None) -> bool:
        """Append an element, or read if there is none, and record the operation. Returns whether it succeeded."""
        seen: tuple[int, ...] = ()
        # An append that is cancelled in flight must be recorded too, because a read may already contain it.
        outcome, reason = Outcome.FAILED if element is None else Outcome.UNKNOWN, "interrupted"
        began_ns = self.now_ns()
        try:
            if element is None:
                with suppress(UnknownDocument):  # this claims that nothing was appended, so it is checked as an empty list
                    seen = await caller.read(key)
            else:
                await caller.append(key, element)
            outcome, reason = Outcome.OK, ""
        except ClusterError as error:
            reason = type(error).__name__
            if error.applied is Applied.NO:
                outcome = Outcome.FAILED
        finally:
            self.history.append(Operation(number, key, began_ns, self.now_ns(), outcome, element, seen, reason))
        return outcome is Outcome.OK

    async def finish(self) -> None:
        """Stop the clients and read every list once more, so that no lost append goes unnoticed. Raises NotReached."""
        self._stopping = True
        await asyncio.gather(*self._tasks)
        number, caller = len(self.names), SessionCaller(await self._connect(PRINCIPAL, ROAMING))
        self.names.append("final reads")
        for key in self._uses:
            await until(partial(self._perform, number, caller, key, None), f"a final read of list {key}")
