"""An in-memory backend that has asks for workers."""

from __future__ import annotations

from typing import Any

import msgspec

from cluster.foundation.session.operations import Operation, Reply
from tests.router.echo_backend import EchoBackend, EchoStream


class Parts(EchoBackend):
    """Two parts that have asks, and hand them out as a shard's leader does. held: who waits, by part."""

    def __init__(self) -> None:
        super().__init__()
        self.free: dict[int, list[str]] = {1: [], 2: []}
        self.given: dict[int, list[str]] = {1: [], 2: []}
        self.held: dict[int, tuple[EchoStream, int]] = {}
        self.orders: list[tuple[int, dict[str, Any]]] = []

    @property
    def parts(self) -> list[int]:
        return [1, 2]

    def order(self, stream: EchoStream, part: int, operation: Operation) -> None:
        order = msgspec.json.decode(operation.payload)
        self.orders.append((part, order))
        for key, ask in order.get("release", ()):
            if ask in self.given[part]:
                self.given[part].remove(ask)
                self.free[part].append(ask)
            assert key == "talk"
        taken = [self.free[part].pop(0) for _ in range(min(order.get("take", 0), len(self.free[part])))]
        self.given[part] += taken
        if order.get("wait") and not self.free[part]:
            self.held[part] = (stream, operation.id)
            return
        work = [{"key": "talk", "ask": ask, "handler": "told", "request": {"n": 1}, "due_ms": 5, "attempt": 2} for ask in taken]
        stream.put(Reply(operation.id, payload=msgspec.json.encode({"work": work, "more": bool(self.free[part])})))

    def add(self, part: int, *asks: str) -> None:
        self.free[part] += asks
        if part in self.held:
            stream, number = self.held.pop(part)
            stream.put(Reply(number, payload=b'{"work":[],"more":true}'))
