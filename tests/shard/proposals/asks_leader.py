"""A leader's `Asks` task over fake documents, and the requests of its workers."""

from __future__ import annotations

from itertools import count
from types import SimpleNamespace

import msgspec

from cluster.documents.runtime import OpenAsk
from cluster.foundation.session.operations import Kind, Operation
from cluster.shard.accounting.traces import Traces
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.cluster_metadata import HeldAlarms
from cluster.shard.proposals import asks
from cluster.shard.proposals.asks import Asks
from tests.shard.proposals.documents import ONE, Documents

MAILER, PRINTER = "mailer@service", "printer@service"
A = ("shop", "a")


class OpenAsks:
    """The open asks of one document. See `Pending`."""

    def __init__(self):
        self.serial, self.open, self.new, self.gated, self.last = 0, {}, [], False, 0

    def add(self, ask, who=MAILER, request=b"{}"):
        self.last += 1
        self.open[ask] = (self.last, who, OpenAsk(ask, "mail", request, 99))
        self.new.append(who)

    @property
    def asked(self):
        return sorted({who for _, who, _ in self.open.values()})

    def newly_asked(self):
        new, self.new = self.new, []
        return new

    def next_ask(self, principal, after):
        return next(((n, ask) for n, who, ask in self.open.values() if who == principal and n > after), (self.last, None))

    def find_ask(self, ask):
        return self.open[ask][2] if ask in self.open else None

    def is_gated(self, ask):
        return self.gated


class Leader:
    def __init__(self):
        self.documents, self.turn, self.closed, self.numbers = Documents(), ReadyBuilder(), set(), count(1)
        self.current, self.admitted, self.now_ms = SimpleNamespace(held_alarms=HeldAlarms(), closed=()), True, 100_000
        metadata = SimpleNamespace(current=self.current)
        usage = SimpleNamespace(closed=self.closed.__contains__)
        self.task = Asks(
            self.documents,
            self.documents.damage,
            self.documents.checks,
            metadata,
            usage,
            Traces("n1"),
            lambda live, who: self.admitted,
            lambda: self.now_ms,
            lambda live: False,
        )

    def ask(self, *ids, who=MAILER, space="shop", saved=True, announced=True, request=b"{}"):
        """Open asks. The first letter of each ID is the key of its document."""
        for ask in ids:
            live = self.documents.all.get((space, ask[0])) or self.documents.add(ask[0], space, saved=saved, pending=OpenAsks())
            live.waiting = live.instance.pending
            live.instance.pending.add(ask, who, request)
            if announced:
                self.task.on_change(live, self.turn)
        return live

    def answer(self, ask):
        del self.documents.all["shop", ask[0]].instance.pending.open[ask]

    def build(self, who=MAILER, key="", **order):
        return Operation(next(self.numbers), Kind.WORK, "shop", key, who, payload=msgspec.json.encode(order))

    def send(self, stream=ONE, **order):
        """Return the work, the failure, or None if the worker waits."""
        operation = self.build(**order)
        self.task.run(stream, operation, self.now_ms, self.turn, self.documents.begin_slice())
        replies = [reply for reply in self.turn.replies.pop(stream, ()) if reply.id == operation.id]
        assert len(replies) <= 1
        return read_reply(replies[0]) if replies else None

    def take(self, stream=ONE, take=100, **order):
        return [work.ask for work in self.send(stream, take=take, **order).work]

    def wait(self, stream=ONE, **order):
        assert self.send(stream, wait=True, **order) is None

    def advance(self, passed_ms=0):
        """Return what each waiting worker has been told by then: `more`, or the reason of a failure."""
        self.now_ms += passed_ms
        self.task.step(0.0, self.now_ms, self.turn)
        told = {stream: read_reply(reply) for stream, (reply,) in self.turn.take().replies.items()}
        return {stream: "more" if each == asks.LeasedWork(more=True) else each.reason for stream, each in told.items()}


def read_reply(reply):
    return reply.failure or msgspec.json.decode(bytes(reply.payload), type=asks.LeasedWork)
