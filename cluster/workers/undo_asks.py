"""Handles undo asks, in which a document returns an answer that it accepted and then dropped. See `runtime.UNDO_PREFIX`.

Invariant: the worker function itself never runs for an undo ask. The ask stays open until `undo` has succeeded, so the work
survives a crash of this process.
"""

from __future__ import annotations

import inspect
import typing
from contextlib import suppress
from dataclasses import replace
from typing import Any

import msgspec

from cluster.documents.runtime import UNDO_PREFIX
from cluster.workers.delivery import HOLD, AnswerResult, Job, answer_result, try_undo
from cluster.workers.functions import Function
from cluster.workers.requests import RequestType


async def undo_dropped(job: Job, value: Any) -> None:
    """Make one attempt to undo a dropped answer, and close the undo ask unless a retry is needed. value: the answer as JSON."""
    ask = job.ask
    backend = job.backend
    original = replace(job, ask=replace(ask, id=ask.id.removeprefix(UNDO_PREFIX)))
    pause = await try_undo(original, _convert_answer(job.function, value), "a flow dropped it", ask.attempt)
    if pause is not None:
        backend.give_back(ask, pause)
    elif answer_result(await backend.answer(job.function.principal, ask, b"null", backend.now())) in (
        AnswerResult.CONSUMED,
        AnswerResult.CLOSED,
    ):
        job.entry.closed = True
        backend.finish(ask)
    else:
        backend.give_back(ask, HOLD)


def _convert_answer(function: Function[..., Any], value: Any) -> Any:
    """Convert an answer to the function's return type, or else to `undo`'s parameter type. Falls back to plain JSON."""
    for owner in filter(None, (function.function, function.undoes)):
        try:
            name = "return" if owner is function.function else next(iter(inspect.signature(owner).parameters))
            annotation = typing.get_type_hints(owner)[name]
        except (KeyError, NameError, TypeError):
            continue
        with suppress(TypeError, ValueError):
            return RequestType(annotation, owner, function.name).read(value)
        with suppress(TypeError, ValueError):  # for classes that documents do not support, such as mutable dataclasses
            return msgspec.convert(value, annotation, strict=False)
    return value
