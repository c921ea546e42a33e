"""Runs the author's checks and workers, and reports their failures.

Every failure becomes a Violation that names the check and has the author's original exception as its cause.
"""

from __future__ import annotations

import linecache
import os
import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Any, Final, NamedTuple

import chaos
import cluster
from chaos.checkers.violation import Violation
from chaos.determinism.guard import AmbientAccess
from cluster.chaos.declaration import Chaos, Declaration, Silent, Worker
from cluster.documents.state import Refused
from cluster.errors import ClusterError, InvalidPayload, TooLarge
from cluster.shard.model.failures import HandlerFailure
from cluster.simulate import Asked
from cluster.workers.functions import Final as End

_OURS: Final = tuple(f"{Path(str(package.__file__)).parent}{os.sep}" for package in (chaos, cluster))
_EXAMPLES: Final = f"{_OURS[1]}examples{os.sep}"


@contextmanager
def repeatable(who: Callable[[], str], instead: Callable[[str], str] | None = None) -> Iterator[None]:
    """Guard the author's code against nondeterminism. Raises Violation if it uses randomness, time or I/O that a seed cannot
    reproduce.

    who: returns the name of the code, for the violation.
    instead: returns advice on how to replace the offending function.
    """
    advice = instead or _instead
    before = random.getstate()
    try:
        yield
    except AmbientAccess as access:
        access.__traceback__ = _authors_frames(access.__traceback__)
        raise Violation(who(), f"it uses {access.what}: {advice(access.what)}") from access
    if random.getstate() != before:  # `from random import choice` bypasses the guard
        raise Violation(who(), f"it uses the module random: {advice('random')}")


def _instead(what: str) -> str:
    if what.startswith(("random", "secrets", "uuid", "os.urandom")):
        return "use me.random, which is reproducible from the seed"
    if what.startswith(("time", "datetime")):
        return "use me.now, the simulated clock"
    return "network access and threads are not allowed, because a run must be reproducible from its seed"


def made(declaration: Declaration) -> Chaos[Any]:
    """Instantiate the test class for one run. Raises Violation if the constructor is nondeterministic."""
    with repeatable(lambda: declaration.cls.__name__):
        return declaration.cls()


def check(test: Chaos[Any], checks: Sequence[Callable[..., object]], *given: Any) -> None:
    """Run checks of a test. Raises Violation for the first one that fails."""
    for each in checks:
        if test._moot_checked is not None:
            test._moot_checked(each.__name__)
        try:
            with repeatable(lambda name=each.__name__: name):  # type: ignore[misc]
                result = each(test, *given)
        except Violation:
            raise
        except Exception as error:
            raise blamed(each.__name__, error) from error
        if result is False:  # `return` in place of `assert`
            raise Violation(each.__name__, "it returned False")


class WorkerResponse(NamedTuple):
    """A worker's response to an ask: either a value, or in `refused` the reason for declining."""

    value: Any
    refused: str = ""

    def payload(self, ask: str) -> dict[str, Any]:
        """Return the payload that a client sends for this response."""
        return {"ask": ask, "refused": self.refused} if self.refused else {"ask": ask, "value": self.value}

    def __str__(self) -> str:
        return f"declines: {self.refused}" if self.refused else f"answers {self.value!r}"


def answer_of(test: Chaos[Any], worker: Worker, request: Any, ask: str) -> WorkerResponse | None:
    """Call a worker for the ask with the ID `ask`. Returns None if it does not respond. Raises Violation if it fails."""
    name = f"worker {worker.principal}"
    try:
        with repeatable(lambda: name):
            return WorkerResponse(worker.function(test, request, *([ask] if worker.takes_id else [])))
    except Violation:
        raise
    except Silent:
        return None
    except End as end:
        return WorkerResponse(None, str(end) or "no answer available")
    except Exception as error:
        raise blamed(name, error) from error


def give(worker: Worker, ask: Asked, answer: WorkerResponse) -> None:
    """Submit a worker's response. A refusal by the document is ignored. Raises Violation if the payload is invalid."""
    try:
        if answer.refused:
            ask.refuse(answer.refused)
        else:
            ask.answer(answer.value)
    except (InvalidPayload, TooLarge) as error:
        raise Violation(f"worker {worker.principal}", error.message) from error
    except (ClusterError, Refused):
        pass  # the node has already recorded any handler failure


def fail_handler(failure: HandlerFailure) -> None:
    """Raise Violation for a handler or a view that failed."""
    raise Violation(failure.channel, f"it fails for {failure.sender}\n{failure.traceback.rstrip()}")


def blamed(who: str, error: Exception, hint: str = "") -> Violation:
    """Convert an exception from the author's code into a violation. Strips Moot's leading frames from its traceback."""
    error.__traceback__ = _authors_frames(error.__traceback__)
    return Violation(who, _describe(error) + hint)


def _authors_frames(traceback: TracebackType | None) -> TracebackType | None:
    """Return the traceback from the first frame in the author's code."""
    at = traceback
    while at is not None and _is_ours(at.tb_frame.f_code.co_filename):
        at = at.tb_next
    return at or traceback


def _is_ours(file: str) -> bool:
    return file.startswith(_OURS) and not file.startswith(_EXAMPLES)


def _describe(error: Exception) -> str:
    """Describe an exception. A bare `assert` has no message, so its source line is used."""
    said = str(error).strip()
    if isinstance(error, AssertionError):
        return said.removeprefix("assert ") if said.startswith("assert ") else said or _last_line(error)
    return f"{type(error).__name__}: {said}" if said else type(error).__name__


def _last_line(error: Exception) -> str:
    at = error.__traceback__
    while at is not None and at.tb_next is not None:
        at = at.tb_next
    return linecache.getline(at.tb_frame.f_code.co_filename, at.tb_lineno).strip() if at is not None else ""
