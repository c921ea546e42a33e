"""How errors of author code are reported: refusals to clients, ids of failures to clients, tracebacks to operators."""

from __future__ import annotations

import hashlib
import inspect
import linecache
import re
import sys
from collections.abc import Callable, Mapping
from dataclasses import replace
from types import CodeType, FrameType, TracebackType
from typing import Any, Final

from cluster.documents.canonical_json import encodable
from cluster.documents.declaration.refusals import carried_by, constructor_of, quotes_hidden
from cluster.documents.handlers.flow_calls import FLOWS_MAX, VARIABLES_BYTES_MAX
from cluster.documents.handlers.links import KEYS_MAX
from cluster.documents.meter import METER, Exhausted, Fault
from cluster.documents.runtime import ASKS_MAX_BEFORE_3, READ_BYTES_MAX, Invocation, Settings
from cluster.documents.sandbox.author_types import as_named
from cluster.documents.sandbox.costs import charge_traversal
from cluster.documents.sandbox.formatting import text_of
from cluster.documents.state import Refused
from cluster.documents.state.annotations import json_form
from cluster.documents.state.errors import is_text_made

FRAMES_MAX: Final = 20
"""Frames of a traceback that are shown: the innermost."""
_LIMITS: Final = {
    "steps": "steps_max",
    "depth": "call_depth_max",
    "state": "state_bytes_max",
    "answer": "answer_bytes_max",
    "request": "answer_bytes_max",
    "alarms": "alarms_max",
    "asks": "asks_bytes_max",
    "connections": "connections_max",
    "outbox": "outbox_bytes_max",
}
"""The setting of each limit of the budget."""
_FIXED: Final = {"links": KEYS_MAX, "flows": FLOWS_MAX, "variables": VARIABLES_BYTES_MAX, "read": READ_BYTES_MAX}
"""Limits that no setting changes."""
_LACKED: Final = re.compile(r"^AttributeError: .* has no attribute '(\w+)'\Z")
_RETURNED_BY: Final = "_moot_returned_by"


def refusal_body(refusal: Exception) -> dict[str, Any]:
    """Name, message and arguments of a declared refusal, with the names of its parameters, as clients get them. Charges for
    the work.

    Raises TypeError, ValueError or UnicodeEncodeError when the refusal carries something that has no JSON form.
    """
    assert isinstance(refusal, Refused)
    name = type(refusal).__name__
    if METER.semantics >= 2:
        charge_traversal(refusal._moot_given)
        arguments = carried_by(refusal)
        hides = is_text_made(refusal, METER.semantics) and (
            arguments != carried_by(refusal, whole=True) or (METER.semantics >= 4 and quotes_hidden(refusal))
        )
        constructor = constructor_of(type(refusal))
        names = {"names": [one.name for one in constructor.parameters]} if constructor and constructor.parameters else {}
        return {"name": name, "message": name if hides else text_of(refusal), "arguments": arguments} | names
    message = text_of(refusal) if refusal.args else (type(refusal).__doc__ or name).strip().partition("\n")[0]
    return {"name": name, "message": message, "arguments": [json_form(argument) for argument in refusal.args]}


def check_no_fault() -> None:
    """Raise Fault if the running code has met one, however it has ended: a `finally` block may raise something else."""
    if METER.fault is not None:
        raise Fault(str(METER.fault)) from METER.fault


def error_id_of(invocation: Invocation) -> str:
    """The id under which clients and operators talk about a failed command. It is the same on every replica."""
    return error_id_at(invocation.seed, invocation.index)


def error_id_at(seed: bytes, index: int) -> str:
    """The same, from the command's seed and its index in the document."""
    identity = seed + index.to_bytes(8, "little")
    return hashlib.blake2b(identity, person=b"moot.error", digest_size=8).hexdigest()


def budget_error(error: Exhausted, files: Mapping[str, str], settings: Settings, steps: int = 0) -> str:
    """The end of a budget as operators are told: the limit, and the author's line or function at which it was reached.

    steps: the steps that were allowed, if not those of the settings.
    """
    if error.limit == "asks" and METER.semantics < 3:
        settings = replace(settings, asks_bytes_max=settings.asks_max or ASKS_MAX_BEFORE_3)
    most = (
        steps if steps and error.limit == "steps" else getattr(settings, _LIMITS.get(error.limit, ""), _FIXED.get(error.limit))
    )
    told = f"the limit of {error.limit} was reached" + ("" if most is None else f": {most}")
    where = [f"  in {error.inside}"] if error.inside else _frames(error, files)
    return "\n".join([*where, f"BudgetExceeded: {told}"])


def returned_by(function: Callable[..., Any], error: Exception) -> None:
    """Note that an error is about what the author's function returned. Its traceback ends where the function is defined."""
    vars(error)[_RETURNED_BY] = function


def traceback_of(error: BaseException, files: Mapping[str, str], handler: Callable[..., Any] | None = None) -> str:
    """The error with the author's frames and their source lines, outermost first. Frames of ours are left out.

    files: paths in the bundle, by the name that a code object has for the file. handler: is named if none of the
    author's lines failed, but the value that it returned.
    """
    text = as_named(text_of_error(error))
    frames, cause = _frames(error, files), error.__context__
    while not frames and cause is not None:  # a refusal that cannot be sent
        frames, cause = _frames(cause, files), cause.__context__
    frames = frames or _beginning(handler, files)
    lacked = _LACKED.search(text)
    if lacked is not None and frames and f"self.{lacked[1]}" in frames[-1]:
        text += "; the fields of a document are declared in its class"
    return "\n".join([*frames, *_beginning(vars(error).get(_RETURNED_BY), files), text])


def text_of_error(error: BaseException) -> str:
    """The class of an error, and its text, which can be sent. It may be made by the author's code, so call this within a
    budget.
    """
    try:
        return encodable(f"{type(error).__name__}: {error}")
    except (Exception, Exhausted, Fault):
        return f"{type(error).__name__}, whose own text cannot be made"


def _beginning(function: Callable[..., Any] | None, files: Mapping[str, str]) -> list[str]:
    """Where the author defined a function, as a frame."""
    code = getattr(function and inspect.unwrap(function), "__code__", None)
    if code is None or code.co_filename not in files:
        return []
    line = code.co_firstlineno
    while linecache.getline(code.co_filename, line).lstrip().startswith("@"):
        line += 1
    return _shown(files[code.co_filename], code, line)


def _shown(path: str, code: CodeType, line: int) -> list[str]:
    return [f"  {path}, line {line}, in {code.co_name.strip('@')}", f"    {linecache.getline(code.co_filename, line).strip()}"]


def author_line() -> TracebackType | None:
    """The line of the author that is running, for an error that is known later."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and "@meter" not in frame.f_builtins:
        frame = frame.f_back
    return None if frame is None else TracebackType(None, frame, frame.f_lasti, frame.f_lineno)


def _frames(error: BaseException, files: Mapping[str, str]) -> list[str]:
    """The author's frames, two lines for each."""
    frames: list[tuple[CodeType, int]] = []
    traceback: TracebackType | None = error.__traceback__
    while traceback is not None:
        code = traceback.tb_frame.f_code
        if code.co_filename in files:
            frames.append((code, traceback.tb_lineno))
        traceback = traceback.tb_next
    return [text for code, line in frames[-FRAMES_MAX:] for text in _shown(files[code.co_filename], code, line)]
