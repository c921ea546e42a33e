"""The `worker` decorator, which registers a function to answer the asks that documents send to a principal.

@worker("payments@acme", retry=Backoff(first=1, most=300), within=timedelta(hours=1))
async def charge(order: Order, ask: Ask) -> Receipt: ...

@charge.undo
async def refund(receipt: Receipt, order: Order, ask: Ask) -> None: ...
"""

from __future__ import annotations

import inspect
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, TypeVar
from typing import Final as Constant

from cluster.errors import InvalidName
from cluster.ids import DocumentId, Principal
from cluster.workers.calls import FunctionThread
from cluster.workers.requests import RequestType

if TYPE_CHECKING:
    from cluster.client import Client

P = ParamSpec("P")
R = TypeVar("R")
F = TypeVar("F", bound=Callable[..., Any])

PAUSE_MAX_S: Constant = 3_600.0
"""The longest delay for which a gateway postpones an ask."""
TIMEOUT_MAX: Constant = timedelta(minutes=55)
"""The maximum timeout of one attempt. It must be shorter than the longest lease, which is one hour."""
REASON_CHARACTERS_MAX: Constant = 1_000


class Final(Exception):
    """A non-retryable error that a worker function raises to close its ask without an answer.

    The document receives the error's message as `ctx.refused`.
    """


class _ClientSlot:
    """Keeps an ask's client out of its fields, so that an ask can be compared, pickled and serialized as plain data."""

    __slots__ = ("_client",)
    _client: Callable[[], Client]


@dataclass(frozen=True, slots=True)
class Ask(_ClientSlot):
    """The metadata of the ask that a worker function is handling.

    id: the ask's id. It is the same in all attempts, so use it as an idempotency key.
    document: the address of the document that sent the ask.
    deadline: when the ask times out.
    attempt: the attempt number, starting at 1, as far as the cluster knows.
    """

    id: str
    document: DocumentId
    deadline: datetime
    attempt: int

    @property
    def client(self) -> Client:
        """An asyncio client that acts as the worker's principal: `ask.client.document(*ask.document)`. Do not close it.

        It is available to `async` worker and undo functions. In tests and in `moot dev`, it cannot watch or query.
        """
        if not hasattr(self, "_client") or isinstance(threading.current_thread(), FunctionThread):
            raise RuntimeError("ask.client is available only in an `async` function that a worker calls")
        return self._client()


def with_client(ask: Ask, client: Callable[[], Client]) -> Ask:
    """Return a copy of an ask that has a client."""
    ask = replace(ask)
    object.__setattr__(ask, "_client", client)
    return ask


@dataclass(frozen=True, slots=True)
class Backoff:
    """A retry policy with exponential backoff and jitter.

    The delay doubles after each attempt, and is randomly shortened by up to half so that retries do not synchronize.

    first: the first delay, in seconds.
    most: the maximum delay, in seconds.
    """

    first: float = 1.0
    most: float = 300.0

    def __post_init__(self) -> None:
        if not 0 < self.first <= self.most <= PAUSE_MAX_S:
            raise ValueError(f"the backoff delays must satisfy 0 < first <= most <= {PAUSE_MAX_S:.0f} seconds")

    def pause_s(self, attempt: int, draw: float) -> float:
        """Return the delay in seconds after the given attempt.

        draw: a random number in [0, 1).
        """
        longest = min(self.most, self.first * 2.0 ** min(attempt - 1, 64))
        return longest * (1 - draw / 2)


class Function(Generic[P, R]):
    """A function decorated with `@worker`. It can still be called like the original function.

    name: its qualified name, for log messages.
    principal: the principal whose asks it answers.
    takes: the type of request that it accepts.
    undoes: the compensating function registered with `undo`, or None.
    retry, within, timeout: the arguments of `worker`.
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
        self.__name__ = function.__name__
        self.__doc__ = function.__doc__
        self.__module__ = function.__module__
        self.__wrapped__ = function
        parameters = _positional(function)
        if not 1 <= len(parameters) <= 2:
            raise TypeError(f"{self.name} must take the request, and optionally the Ask: (order: Order, ask: Ask)")
        self.takes = RequestType(parameters[0].annotation, function, self.name)
        self._takes_ask = len(parameters) == 2

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        return self.function(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<worker {self.name} for {self.principal}>"

    def undo(self, function: F) -> F:
        """Register a compensating function, which is called with `(answer, request, ask)` if an answer does not take effect.

        That happens if the answer is late, cannot be delivered, or is refused or dropped by the document. The function is also
        called when retries are exhausted. The answer is then None and the effects of the attempts are unknown, because a
        request that timed out may still have been executed.

        The function is retried until it succeeds and may run more than once, so it must be idempotent.
        """
        if len(_positional(function)) != 3:
            raise TypeError(f"{function.__qualname__} undoes {self.name}, so it must take the answer, the request and the Ask")
        self.undoes = function
        return function

    def arguments(self, request: Any, ask: Ask) -> tuple[Any, ...]:
        """Return the arguments with which to call the function."""
        return (request, ask) if self._takes_ask else (request,)

    def pause(self, attempt: int, age: timedelta | None, draw: float) -> timedelta | None:
        """Return the delay after a failed attempt, or None if a retry would exceed `within`.

        attempt: the number of the failed attempt.
        age: the time since the first attempt began, or None if `within` does not apply.
        """
        pause = timedelta(seconds=self.retry.pause_s(attempt, draw))
        return None if self.within is not None and age is not None and age + pause >= self.within else pause


def worker(
    principal: str,
    *,
    retry: Backoff = Backoff(),
    within: timedelta | None = None,
    timeout: timedelta = timedelta(minutes=5),
) -> Callable[[Callable[P, R]], Function[P, R]]:
    """Declare a function that answers the asks that documents send to `principal`. `moot worker` runs it outside the cluster.

    The function receives the request, converted to the type of its first parameter, and an `Ask` if it has a second parameter.
    Its return value is the answer. If a principal has several functions, the request's type selects one. A function that is not
    `async` runs in a thread. It runs at least once for each ask.

    retry: the backoff policy for attempts that raise an exception.
    within: the time limit for all attempts, or None to retry until the ask's deadline. When it expires, or when the function
    raises `Final`, the ask is closed without an answer.
    timeout: the time limit for one attempt. When it expires, an `async` function is cancelled. A synchronous function is
    abandoned; if it returns later, its value is delivered or undone.

    Raises InvalidName, TypeError or ValueError.
    """
    if not isinstance(principal, str):
        raise InvalidName(f"@worker requires a principal, such as payments@acme, not {principal!r}")
    Principal.parse(principal)
    if not timedelta() < timeout <= TIMEOUT_MAX:
        raise ValueError(f"`timeout` must be positive and at most {TIMEOUT_MAX}")
    if within is not None and within <= timedelta():
        raise ValueError("`within` must be a positive duration")

    def decorate(function: Callable[P, R]) -> Function[P, R]:
        return Function(function, principal, retry, within, timeout)

    return decorate


def check(functions: Sequence[Function[..., Any]]) -> None:
    """Raise ValueError if one request could match two functions."""
    for index, one in enumerate(functions):
        for other in functions[:index]:
            if one.principal == other.principal and one.takes.overlaps(other.takes):
                raise ValueError(
                    f"{other.name} and {one.name} both answer for {one.principal}, and a request could match both types, "
                    f"{other.takes.name} and {one.takes.name}: use records with different fields"
                )


def _positional(function: Callable[..., Any]) -> list[inspect.Parameter]:
    kinds = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
    return [each for each in inspect.signature(function).parameters.values() if each.kind in kinds]
