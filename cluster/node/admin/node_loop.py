"""The interface of a node's loop that AdminService depends on. The simulator implements it too."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol, TypeVar

from cluster.node.call_times import CallTimes
from cluster.pump.pump import Pump
from cluster.session.operations import Operation, Reply
from cluster.shard.messages.turn import StreamKey

Result = TypeVar("Result")


class AdminLoop(Protocol):
    """See `cluster.node.loop.NodeLoop`."""

    pump: Pump
    turns: int
    sync_times: CallTimes
    on_control: Callable[[StreamKey, Operation], None]

    def wake(self) -> None: ...

    def answer_control(self, stream: StreamKey, reply: Reply) -> None: ...

    def run_long(self, work: Callable[[], Result]) -> Result: ...
