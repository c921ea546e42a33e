"""The interface of a node's loop that AdminService depends on. The simulator implements it too."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol, TypeVar

from cluster.foundation.session.operations import Operation, Reply
from cluster.node.core.node_core import NodeCore
from cluster.node.monitoring.call_latency import LatencyHistogram
from cluster.shard.messages.ready import StreamKey

Result = TypeVar("Result")


class AdminLoop(Protocol):
    """The subset of `cluster.node.loop.NodeLoop` that the AdminService handlers use."""

    core: NodeCore
    turns: int
    sync_times: LatencyHistogram
    on_control: Callable[[StreamKey, Operation], None]

    def wake(self) -> None: ...

    def answer_control(self, stream: StreamKey, reply: Reply) -> None: ...

    def run_long(self, work: Callable[[], Result]) -> Result: ...
