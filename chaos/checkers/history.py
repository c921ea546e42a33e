"""The history of all client calls and their responses, in simulated time order."""

from __future__ import annotations

from dataclasses import dataclass, field

from cluster.foundation.session.operations import Consistency, Kind, Reply

Name = tuple[str, str]
"""(space, key) of a document."""
Revision = tuple[int, int]
"""(epoch, index) of a document."""
NOWHERE: Revision = (0, 0)


@dataclass(slots=True)
class Call:
    """One client operation in a simulated run, with its response.

    number: its index among all calls.
    unary: whether it was sent outside the client's session.
    floor: the newest position of the target document that any client knew when the call began.
    own_floor: the newest position of that document that the calling client knew when the call began.
    patience_ms: the client's timeout, after which the outcome is unknown.
    in_doubt: whether an attempt was lost before the final response arrived.
    """

    number: int
    client: str
    kind: Kind
    name: Name
    channel: str
    payload: bytes
    consistency: Consistency
    unary: bool
    began_ms: float
    floor: Revision
    own_floor: Revision
    patience_ms: float = float("inf")
    ended_ms: float | None = None
    reply: Reply | None = None
    in_doubt: bool = False

    @property
    def ok(self) -> bool:
        return self.reply is not None and self.reply.failure is None

    @property
    def gave_up(self) -> bool:
        """Whether the client ended the call because it timed out."""
        return self.ended_ms is not None and self.ended_ms >= self.began_ms + self.patience_ms

    @property
    def reported_unchanged(self) -> bool:
        """Whether the client's session reported that this write has not run and never will."""
        failure = self.reply.failure if self.reply is not None else None
        return not self.unary and failure is not None and failure.reason == "UNAVAILABLE" and failure.applied == "no"

    @property
    def place(self) -> Revision:
        assert self.reply is not None
        return (self.reply.epoch, self.reply.index)

    def __str__(self) -> str:
        what = f"{self.channel}{self.payload.decode()}" if self.channel or self.payload else ""
        text = f"{self.began_ms:8.1f} {self.client:<4} {self.kind.name.lower():<7} {'/'.join(self.name)} {what}"
        if self.reply is None:
            return f"{text} ... no answer"
        failure = self.reply.failure
        result = (
            f"{self.reply.epoch}.{self.reply.index} {self.reply.payload.decode()[:60]}" if failure is None else failure.reason
        )
        return f"{text} -> {self.ended_ms:.1f} {result}"


@dataclass(slots=True)
class History:
    """The record of all client calls in a run, and of the positions that clients have observed.

    observed: the newest position of each document that any client has observed.
    observed_by: the newest position that each client has observed, by client and document.
    """

    calls: list[Call] = field(default_factory=list)
    observed: dict[Name, Revision] = field(default_factory=dict)
    observed_by: dict[tuple[str, Name], Revision] = field(default_factory=dict)

    def begin(
        self,
        client: str,
        kind: Kind,
        name: Name,
        channel: str,
        payload: bytes,
        consistency: Consistency,
        unary: bool,
        now_ms: float,
        patience_ms: float,
    ) -> Call:
        floor = self.observed.get(name, NOWHERE)
        own = self.observed_by.get((client, name), NOWHERE)
        call = Call(len(self.calls), client, kind, name, channel, payload, consistency, unary, now_ms, floor, own, patience_ms)
        self.calls.append(call)
        return call

    def end(self, call: Call, reply: Reply, now_ms: float) -> None:
        assert call.reply is None, "a call ends once"
        call.reply, call.ended_ms = reply, now_ms

    def learn(self, client: str, name: Name, place: Revision) -> None:
        """Record that a client has observed the document at `place`."""
        self.observed[name] = max(self.observed.get(name, NOWHERE), place)
        key = (client, name)
        self.observed_by[key] = max(self.observed_by.get(key, NOWHERE), place)

    @property
    def open(self) -> list[Call]:
        return [call for call in self.calls if call.reply is None]
