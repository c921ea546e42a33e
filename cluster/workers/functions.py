"""`worker`: makes a function answer what documents ask a principal.

@worker("payments@acme", retry=Backoff(first=1, most=300), within=timedelta(hours=1))
async def charge(order: Order, ask: Ask) -> Receipt: ...

@charge.undo
async def refund(receipt: Receipt, order: Order, ask: Ask) -> None: ...
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Generic, ParamSpec, TypeVar
from typing import Final as Constant

import msgspec

from cluster.documents.state import Record
from cluster.documents.state.annotations import json_form
from cluster.errors import InvalidName
from cluster.ids import DocumentId, Principal
from cluster.workers.requests import RequestType

P = ParamSpec("P")
R = TypeVar("R")
F = TypeVar("F", bound=Callable[..., Any])

PAUSE_MAX_S: Constant = 3_600.0
"""Gateways postpone a question by no longer time."""
TIMEOUT_MAX: Constant = timedelta(minutes=55)
"""Of one attempt. A question is leased for an hour at most."""
REASON_CHARACTERS_MAX: Constant = 1_000


class Final(Exception):
    """Ends a question without an answer: there are no more attempts, and the document gets the text as `ctx.refused`."""


@dataclass(frozen=True, slots=True)
class Ask:
    """The question that a function works on.

    id: the same in all attempts, so it is the idempotency key for whatever must not happen twice. document: who asks.
    deadline: when the document no longer waits. attempt: which one this is, from 1 on, as far as the cluster knows.
    """

    id: str
    document: DocumentId
    deadline: datetime
    attempt: int


@dataclass(frozen=True, slots=True)
class Backoff:
    """The pauses between attempts, in seconds: the first, then twice as long each time, up to `most`. Each is made shorter at
    random, by up to half: what failed together does not come together again.
    """

    first: float = 1.0
    most: float = 300.0

    def __post_init__(self) -> None:
        if not 0 < self.first <= self.most <= PAUSE_MAX_S:
            raise ValueError(f"pauses take more than 0 and at most {PAUSE_MAX_S:.0f} seconds, and the first is the shortest")

    def pause_s(self, attempt: int, draw: float) -> float:
        """The pause after this attempt. draw: a random number in [0, 1)."""
        longest = min(self.most, self.first * 2.0 ** min(attempt - 1, 64))
        return longest * (1 - draw / 2)


class Function(Generic[P, R]):
    """A function that answers questions. It can still be called as what it was.

    name: where it is, for people. principal: whom it answers for. takes: the requests that it takes. undoes: what undoes an
    answer that did not count. The others are the arguments of `worker`.
    """

    def __init__(
        self,
        function: Callable[P, R],
        principal: str,
        retry: Backoff,
        within: timedelta | None,
        timeout: timedelta,
    ) -> None:
        self.function = function
        self.name = f"{function.__module__}.{function.__qualname__}"
        self.principal = principal
        self.retry = retry
        self.within = within
        self.timeout = timeout
        self.undoes: Callable[..., Any] | None = None
        self.__name__, self.__doc__, self.__module__ = function.__name__, function.__doc__, function.__module__
        self.__wrapped__ = function
        parameters = _positional(function)
        if not 1 <= len(parameters) <= 2:
            raise TypeError(f"{self.name} takes the request, and perhaps the Ask: (order: Order, ask: Ask)")
        self.takes = RequestType(parameters[0].annotation, function, self.name)
        self._takes_ask = len(parameters) == 2

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        return self.function(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<worker {self.name} for {self.principal}>"

    def undo(self, function: F) -> F:
        """Call a function with (answer, request, ask) when an answer did not count: it came late, could not be delivered, or
        the document refused or dropped it.

        Also when there are no more attempts. Then the answer is None, and nobody knows what they have done: a request that
        timed out may have been carried out. Like the worker, it is called until it succeeds, and perhaps more than once.
        """
        if len(_positional(function)) != 3:
            raise TypeError(f"{function.__qualname__} undoes {self.name}: it takes the answer, the request and the Ask")
        self.undoes = function
        return function

    def arguments(self, request: Any, ask: Ask) -> tuple[Any, ...]:
        """The arguments of a call."""
        return (request, ask) if self._takes_ask else (request,)

    def pause(self, attempt: int, age: timedelta, draw: float) -> timedelta | None:
        """How long to wait after an attempt that failed. None if the time for all attempts is over then.

        attempt: which one failed. age: the time since the first one began.
        """
        pause = timedelta(seconds=self.retry.pause_s(attempt, draw))
        return None if self.within is not None and age + pause >= self.within else pause


def worker(
    principal: str,
    *,
    retry: Backoff = Backoff(),
    within: timedelta | None = None,
    timeout: timedelta = timedelta(minutes=5),
) -> Callable[[Callable[P, R]], Function[P, R]]:
    """Let a function answer what documents ask this principal. `moot worker` runs it, outside of the documents.

    It gets the request as the type of its first parameter, and an Ask if it has a second one. What it returns is the answer.
    Of several functions for a principal, the type of the request chooses one. The function may be `async` or not; then it runs
    in a thread. It runs at least once for each question.

    retry: the pauses after attempts that raise something. within: the time for all attempts; None for as long as the document
    waits. Then, or when it raises Final, the question ends without an answer. timeout: the time for one attempt. After that an
    `async` function is stopped. Any other function is abandoned; if it returns later, its value is delivered or undone.
    Raises InvalidName, TypeError or ValueError.
    """
    if not isinstance(principal, str):
        raise InvalidName(f"a worker answers for a principal, such as payments@acme, not for {principal!r}")
    Principal.parse(principal)
    if not timedelta() < timeout <= TIMEOUT_MAX:
        raise ValueError(f"one attempt takes at most {TIMEOUT_MAX}")
    if within is not None and within <= timedelta():
        raise ValueError("all attempts together need some time")

    def made(function: Callable[P, R]) -> Function[P, R]:
        return Function(function, principal, retry, within, timeout)

    return made


def check(functions: Sequence[Function[..., Any]]) -> None:
    """Raise ValueError if two functions may take the same question."""
    for place, one in enumerate(functions):
        for other in functions[:place]:
            if one.principal == other.principal and one.takes.overlaps(other.takes):
                raise ValueError(
                    f"{other.name} and {one.name} both answer for {one.principal}, and a request may be of both types, "
                    f"{other.takes.name} and {one.takes.name}: ask them with records that have different fields"
                )


def _positional(function: Callable[..., Any]) -> list[inspect.Parameter]:
    kinds = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
    return [each for each in inspect.signature(function).parameters.values() if each.kind in kinds]


def encoded(answer: object) -> bytes:
    """An answer as JSON. Raises TypeError or ValueError."""
    return msgspec.json.encode(answer, enc_hook=_plain)


def _plain(value: object) -> object:
    if isinstance(value, Record | Principal):
        return json_form(value)
    raise TypeError(f"{type(value).__name__} is no answer: return a Record or a plain value")
