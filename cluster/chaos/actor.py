"""The users of a run: what they see, do and have done.

Rules are coroutines, so that a user can wait for an answer while others go on. They await nothing but the messages of their
actor, so a run needs no event loop: whoever runs the test goes on with a rule when its answer is there.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from random import Random
from typing import Any, Final, Protocol

import msgspec

from cluster.documents.handlers.context import EPOCH
from cluster.documents.http.calls import Requests, Sent
from cluster.documents.http.requests import Request
from cluster.documents.runtime import OpenAsk
from cluster.errors import AskClosed
from cluster.ids import Position

DONE: Final = "done"
UNKNOWN: Final = "unknown"
ANSWERED, DECLINED = "ask.answer", "ask.refuse"
"""Stand for a channel where an actor answers a question, or ends it."""


@dataclass(slots=True, eq=False)
class Call:
    """One message of an actor.

    answer: what the handler returned. outcome: "done", the name of the refusal, or "unknown" if the actor never learned it.
    applied: whether the message took effect. Known once the run is over, whatever the outcome was for the actor.
    request: the payload of an HTTP request. Then the channel is its method and route: "DELETE /notes/{at}". For an answer to a
    question it is "ask.answer".
    """

    who: str
    channel: str
    parameters: dict[str, Any]
    answer: Any = None
    outcome: str = ""
    applied: bool = False
    error: Exception | None = None
    request: bytes = b""

    def __str__(self) -> str:
        given = ", ".join(f"{name}={value!r}" for name, value in self.parameters.items())
        return f"{self.channel}({given})" + (f" -> {self.outcome}" if self.outcome else "")


class Message:
    """A message that `await` sends. The result is the answer; a refusal is raised."""

    __slots__ = ("_send", "call", "sent")

    def __init__(self, call: Call, send: Callable[[Call], None]) -> None:
        self.call = call
        self.sent = False
        self._send = send

    def __await__(self) -> Generator[Message, None, Any]:
        self.sent = True
        self._send(self.call)
        while not self.call.outcome:
            yield self
        if self.call.error is not None:
            raise self.call.error
        return self.call.answer


class Question:
    """What the document asks an actor. id: stays the same. request: as JSON. deadline: when it ends without an answer."""

    def __init__(self, ask: OpenAsk, message: Callable[[str, dict[str, Any]], Message]) -> None:
        self.id = ask.id
        self.request: Any = msgspec.json.decode(ask.request)
        self.deadline = EPOCH + timedelta(milliseconds=ask.due_ms)
        self._message = message

    def answer(self, value: Any) -> Message:
        """`await` answers it, and gives what the handler returns. If the document refuses, the question stays open."""
        return self._message(ANSWERED, {"ask": self.id, "value": value})

    def refuse(self, reason: str) -> Message:
        """`await` ends it without an answer."""
        return self._message(DECLINED, {"ask": self.id, "refused": reason})


class Left:
    """What `leave` returns. Who awaits it means a message of that name."""

    def __await__(self) -> Generator[Message, None, None]:
        raise TypeError('me.leave() closes the window: await me.send("leave", {...}) sends the message of that name')
        yield


class Seat(Protocol):
    """The place in a run from which an actor uses the document."""

    @property
    def view(self) -> Any:
        """What the actor sees of the document now. None if it does not see it."""
        ...

    @property
    def position(self) -> Position:
        """That of the view. Asked only while there is one."""
        ...

    @property
    def now(self) -> datetime:
        """The time, as the document has it."""
        ...

    def asks(self) -> Sequence[OpenAsk]:
        """What the document asks the actor now."""
        ...

    def send(self, call: Call) -> None:
        """Send a message. `call.outcome` is set when its end is known, perhaps at once."""
        ...

    def leave(self) -> None:
        """Close the actor's window."""
        ...


class Actor:
    """A user. Each message of the document is a method: `await me.bid(cents=500)`.

    who: the principal. random: for every choice of a rule; the same seed draws the same. calls: what this actor has sent.
    route_of: the path with which the document has declared what takes a request, given its method and path.
    """

    def __init__(self, who: str, seat: Seat, route_of: Callable[[str, str], str] = lambda method, path: path) -> None:
        self.who = who
        self.random = Random(0)
        self.calls: list[Call] = []
        self._seat = seat
        self._route_of = route_of
        self._messages: list[Message] = []

    @property
    def view(self) -> Any:
        """What this actor sees now, as a client gets it. None if the document does not let it in."""
        return self._seat.view

    @property
    def position(self) -> Position | None:
        """That of the view, as a client has it: an edit of a `Text` names its `index` as `base`. None without a view."""
        return None if self._seat.view is None else self._seat.position

    @property
    def now(self) -> datetime:
        """The time, as the document has it. Simulated runs begin at noon on the first of January 2030."""
        return self._seat.now

    def send(self, channel: str, parameters: dict[str, Any] | None = None) -> Message:
        """A message whose name is also a name of this class: `await me.send("view", {...})`."""
        return self._message(Call(self.who, channel, dict(parameters or {})))

    def asks(self) -> list[Question]:
        """What the document asks this actor now, oldest first: `await me.asks()[0].answer("yes")`. The run may have seen it
        before the last answers, so what this actor knows to be closed is left out.
        """
        asks = [ask for ask in self._seat.asks() if not ask.is_undo]
        asked = [Question(ask, lambda name, given: self._message(Call(self.who, name, given))) for ask in asks]
        replies = [call for call in self.calls if call.channel in (ANSWERED, DECLINED)] if asked else []
        closed = {call.parameters["ask"] for call in replies if call.outcome in (DONE, AskClosed.__name__)}
        return [question for question in asked if question.id not in closed and question.deadline > self.now]

    @property
    def http(self) -> Requests[Message]:
        """Requests to the HTTP handlers of the document: `await me.http.post("/sign", form={"text": "hello"})`."""
        return Requests(self._request)

    def _request(self, request: Request, payload: bytes, sent: Sent) -> Message:
        route = self._route_of(request.method, request.path)
        named = {} if route == request.path else {"path": request.path}
        brought = {name: value for name, value in sent.items() if value is not None}
        query = {"query": request.query} if request.query else {}
        return self._message(Call(self.who, f"{request.method} {route}", named | query | brought, request=payload))

    def _message(self, call: Call) -> Message:
        message = Message(call, self._sent)
        self._messages.append(message)
        return message

    def leave(self) -> Left:
        """Close the window. The actor comes back with the next thing that it does."""
        self._seat.leave()
        return Left()

    def __getattr__(self, channel: str) -> Callable[..., Message]:
        if channel.startswith("_"):
            raise AttributeError(channel)

        def message(*unnamed: Any, **parameters: Any) -> Message:
            if unnamed:
                raise TypeError(f"parameters of messages have names: await me.{channel}(name=...)")
            return self.send(channel, parameters)

        return message

    def _sent(self, call: Call) -> None:
        self.calls.append(call)
        self._seat.send(call)

    def take_unsent(self) -> list[Message]:
        """The messages since the last call that nobody has awaited, so that they were never sent."""
        messages, self._messages = self._messages, []
        return [message for message in messages if not message.sent]


class Run:
    """A run that is over, for `@eventually`. actors: in the order in which the test names them."""

    def __init__(self, actors: Sequence[Actor], calls: Sequence[Call]) -> None:
        self.actors = actors
        self._calls = calls

    def calls(self, channel: str = "") -> list[Call]:
        """All messages of all actors in the order in which they were sent, or only those of one channel."""
        return [call for call in self._calls if not channel or call.channel == channel]
