"""Error reporting for author code: refusals and error IDs for clients, and tracebacks for operators."""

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
from cluster.documents.guards.origins import Passes
from cluster.documents.handlers.flow_calls import FLOWS_MAX, VARIABLES_BYTES_MAX
from cluster.documents.handlers.links import KEYS_MAX
from cluster.documents.handlers.refusals import carried_by, constructor_of, quotes_hidden, screened_arguments
from cluster.documents.meter import METER, Exhausted, Fault, with_allowance
from cluster.documents.runtime import ASKS_MAX_BEFORE_3, READ_BYTES_MAX, Invocation, Settings
from cluster.documents.sandbox.author_types import as_named
from cluster.documents.sandbox.costs import charge_traversal
from cluster.documents.sandbox.formatting import text_of
from cluster.documents.seeds import id_seed
from cluster.documents.state import Refused
from cluster.documents.state.errors import is_text_made
from cluster.documents.state.quoting import is_quotable
from cluster.documents.state.values.annotations import json_form
from cluster.documents.stored_formats.rules import ASK_SIZE_LIMIT, LIBRARY_STEPS, REDACTED_OUTCOMES

FRAMES_MAX: Final = 20
"""Maximum number of frames shown in a traceback. The innermost frames are kept."""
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
"""The name of the setting that configures each limit."""
_FIXED: Final = {"links": KEYS_MAX, "flows": FLOWS_MAX, "variables": VARIABLES_BYTES_MAX, "read": READ_BYTES_MAX}
"""Limits that are not configurable."""
_LACKED: Final = re.compile(r"^AttributeError: .* has no attribute '(\w+)'\Z")
_RETURNED_BY: Final = "_moot_returned_by"


def refusal_body(refusal: Exception, passes: Passes | None = None) -> dict[str, Any]:
    """Return the name, message, arguments and parameter names of a declared refusal, as clients receive them. Charges steps.

    Raises TypeError, ValueError or UnicodeEncodeError if the refusal carries a value that cannot be encoded as JSON.

    passes: the caller's checks for the stored values among the arguments, or None to disclose them.
    """
    assert isinstance(refusal, Refused)
    name = type(refusal).__name__
    if METER.semantics >= LIBRARY_STEPS:
        with_allowance(charge_traversal, refusal._moot_given)
        arguments = carried_by(refusal, passes)
        hides = is_text_made(refusal, METER.semantics) and (
            arguments != carried_by(refusal, whole=True)
            or (METER.semantics >= REDACTED_OUTCOMES and quotes_hidden(refusal, is_screened=passes is not None))
        )
        constructor = constructor_of(type(refusal))
        names = {"names": [one.name for one in constructor.parameters]} if constructor and constructor.parameters else {}
        return {"name": name, "message": name if hides else text_of(refusal), "arguments": arguments} | names
    message = text_of(refusal) if refusal.args else (type(refusal).__doc__ or name).strip().partition("\n")[0]
    whole = [json_form(argument) for argument in refusal.args]
    arguments = screened_arguments(refusal.args, whole, passes)
    return {"name": name, "message": message if arguments == whole else name, "arguments": arguments}


def check_no_fault() -> None:
    """Raise Fault if the running code hit one, even if a `finally` block replaced it with another exception."""
    if METER.fault is not None:
        raise Fault(str(METER.fault)) from METER.fault


def verdict_of(result: object) -> bool:
    """Validate the result of a gate or policy. Raises TypeError unless it is True or False, so other values deny access."""
    if result is not True and result is not False:
        raise TypeError(f"a policy must return True or False, not {type(result).__name__}")
    return result


def read_error_id(owner: str, what: str) -> str:
    """Return the error ID of a read-only member, such as `view best`, of a document or of a program."""
    return hashlib.blake2b(f"{owner}\0{what}".encode(), person=b"moot.view", digest_size=8).hexdigest()


def error_id_of(invocation: Invocation) -> str:
    """Return the ID that identifies a failed command to clients and operators. It is the same on every replica."""
    return error_id_at(invocation.seed, invocation.index)


def error_id_at(seed: bytes, index: int) -> str:
    """Return a command's error ID, given its seed and its index in the document."""
    identity = id_seed(seed) + index.to_bytes(8, "little")
    return hashlib.blake2b(identity, person=b"moot.error", digest_size=8).hexdigest()


def budget_error(error: Exhausted, files: Mapping[str, str], settings: Settings, steps: int = 0) -> str:
    """Describe an exhausted budget for operators: the limit, and the author's line or function that reached it.

    steps: the step budget, if it differs from the settings.
    """
    if error.limit == "asks" and METER.semantics < ASK_SIZE_LIMIT:
        settings = replace(settings, asks_bytes_max=settings.asks_max or ASKS_MAX_BEFORE_3)
    most = (
        steps if steps and error.limit == "steps" else getattr(settings, _LIMITS.get(error.limit, ""), _FIXED.get(error.limit))
    )
    message = f"the {error.limit} limit was reached" + ("" if most is None else f": {most}")
    where = [f"  in {error.inside}"] if error.inside else _frames(error, files)
    return "\n".join([*where, f"BudgetExceeded: {message}"])


def returned_by(function: Callable[..., Any], error: Exception) -> None:
    """Attribute an error to the return value of an author's function, so that its traceback ends at the definition."""
    vars(error)[_RETURNED_BY] = function


def traceback_of(error: BaseException, files: Mapping[str, str], handler: Callable[..., Any] | None = None) -> str:
    """Format an error with the author's frames and source lines, outermost first. Moot's own frames are omitted.

    files: maps the file names of code objects to paths in the bundle.
    handler: shown as the location if the error was caused by its return value rather than by a line of author code.
    """
    text = as_named(text_of_error(error))
    frames = _frames(error, files)
    cause = error.__context__
    while not frames and cause is not None:  # a refusal that could not be serialized
        frames = _frames(cause, files)
        cause = cause.__context__
    frames = frames or _beginning(handler, files)
    lacked = _LACKED.search(text)
    if lacked is not None and frames and f"self.{lacked[1]}" in frames[-1]:
        text += "; a document's fields must be declared in its class"
    return "\n".join([*frames, *_beginning(vars(error).get(_RETURNED_BY), files), text])


def text_of_error(error: BaseException) -> str:
    """Return an error's class name and message as an encodable string. This may run author code, so call it while metering."""
    try:
        if not is_quotable(error):
            return f"{type(error).__name__} (its message is too large)"
        return encodable(f"{type(error).__name__}: {error}")
    except (Exception, Exhausted, Fault):
        return f"{type(error).__name__} (its message could not be formatted)"


def _beginning(function: Callable[..., Any] | None, files: Mapping[str, str]) -> list[str]:
    """Format the definition of an author's function as a traceback frame."""
    code = getattr(function and inspect.unwrap(function), "__code__", None)
    if code is None or code.co_filename not in files:
        return []
    line = code.co_firstlineno
    while linecache.getline(code.co_filename, line).lstrip().startswith("@"):
        line += 1
    return _format_frame(files[code.co_filename], code, line)


def _format_frame(path: str, code: CodeType, line: int) -> list[str]:
    return [f"  {path}, line {line}, in {code.co_name.strip('@')}", f"    {linecache.getline(code.co_filename, line).strip()}"]


def author_line() -> TracebackType | None:
    """Capture the author's currently executing line, for an error that is detected later."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and "@meter" not in frame.f_builtins:
        frame = frame.f_back
    return None if frame is None else TracebackType(None, frame, frame.f_lasti, frame.f_lineno)


def _frames(error: BaseException, files: Mapping[str, str]) -> list[str]:
    """Format the author's frames, two lines each."""
    frames: list[tuple[CodeType, int]] = []
    traceback: TracebackType | None = error.__traceback__
    while traceback is not None:
        code = traceback.tb_frame.f_code
        if code.co_filename in files:
            frames.append((code, traceback.tb_lineno))
        traceback = traceback.tb_next
    return [text for code, line in frames[-FRAMES_MAX:] for text in _format_frame(files[code.co_filename], code, line)]
