"""A tool that extracts from the source code the strings that are part of replayed outcomes.

A command's answer and writes are hashed into its document's digest chain. If a string in them changes, replicas on different
releases diverge, and stored histories no longer replay. `replayed_strings.txt` pins these strings. After adding a new one, run
`python -m tests.upgrade.replayed_strings`, and check that the diff removes no line that a release has used.
"""

import ast
from pathlib import Path

from cluster.documents.handlers.flows.retained_answers import FlowBlocked
from cluster.documents.handlers.outbox import TAKEN_BACK
from cluster.documents.http.requests import BadRequest
from cluster.documents.sandbox.exception_messages import _SAME_EVERYWHERE, _WORDS_MAX
from cluster.documents.state.errors import Refused, StaleEdit
from cluster.errors import RejectedError

PINNED = Path(__file__).with_suffix(".txt")
SOURCE = Path(__file__).parents[2] / "cluster"

SYSTEM_DOCUMENT = (
    "shard/system/*.py",
    "shard/map/*.py",
    "shard/model/code/deployments.py",
    "shard/model/settings.py",
    "foundation/access.py",
    "ids.py",
)
"""The system document and the modules that it calls. Any of their strings may become an answer or a part of its state."""

HANDLER_RUNTIME = (
    *(f"documents/{package}/**/*.py" for package in ("state", "sandbox", "handlers", "http", "portable", "local_time")),
    "documents/stored_formats/*.py",
    "documents/guards/*.py",
    "documents/declaration/routes.py",
    "documents/execution/get_requests.py",
)
"""The modules that run inside a handler, which can catch their exceptions."""

OUTSIDE_HANDLERS = ("documents/state/operator_patch.py", "documents/state/patches/patch.py")
"""The exceptions to `HANDLER_RUNTIME`. No handler can catch their errors: an invalid repair is rejected without an outcome, and
an invalid patch from a WebAssembly guest fails the command, whose answer then holds only an error ID."""

PARTS_OF_REFUSALS = {
    "documents/http/multipart.py": "",
    "documents/stored_formats/multipart_format3.py": "",
    "documents/http/requests.py": "_misfit",
}
"""Code that builds parts of a `BadRequest` message: a function, or the whole module."""

READABLE = {"KeyError", "AssertionError", "StopIteration", "InvalidName", "BadRequest", "FlowBlocked", "ZoneInfoNotFoundError"}
"""Exceptions whose message a handler can always read."""


def template(node):
    """Return a string literal, with a placeholder for each interpolated value."""
    if isinstance(node, ast.Constant):
        return node.value
    if isinstance(node, ast.FormattedValue):
        conversion = f"!{chr(node.conversion)}" if node.conversion > 0 else ""
        return "{" + conversion + (f":{template(node.format_spec)}" if node.format_spec else "") + "}"
    return "".join(map(template, node.values))


def is_string(node):
    return isinstance(node, ast.JoinedStr) or (isinstance(node, ast.Constant) and isinstance(node.value, str))


def phrases(node, interpolated=False):
    """Yield the templates below a node, except docstrings, assertion messages and single words outside f-strings."""
    if isinstance(node, ast.Assert) or (isinstance(node, ast.Expr) and is_string(node.value)):
        return
    if not is_string(node):
        for child in ast.iter_child_nodes(node):
            yield from phrases(child, interpolated)
        return
    if interpolated or " " in template(node):
        yield template(node)
    for part in getattr(node, "values", ()):
        if isinstance(part, ast.FormattedValue):
            yield from phrases(part.value, interpolated=True)


def called(node):
    """Return the name that a call expression calls, or an empty string."""
    return getattr(node.func, "id", getattr(node.func, "attr", "")) if isinstance(node, ast.Call) else ""


def of_system_document(tree):
    raised = {phrase: called(node.exc) for node in ast.walk(tree) if isinstance(node, ast.Raise) for phrase in phrases(node)}
    for phrase in phrases(tree):
        yield raised.get(phrase, "text"), phrase


def is_observable(exception, message):
    """Whether a handler can read the message, or pays for its length. Each character beyond `_WORDS_MAX` costs steps."""
    quotes_value = "{!r}" in template(message) or any(called(node) in ("repr_of", "text_of") for node in ast.walk(message))
    shown = template(message).replace("{!r}", "x").replace("{}", "x")
    return exception in READABLE or quotes_value or len(shown) > _WORDS_MAX or bool(_SAME_EVERYWHERE.fullmatch(shown))


def of_handler_runtime(tree):
    raised = {id(node.exc) for node in ast.walk(tree) if isinstance(node, ast.Raise)}
    for node in ast.walk(tree):
        name = called(node)
        if isinstance(node, ast.Assert) and node.msg is not None:
            yield from (("AssertionError", phrase) for phrase in phrases(node.msg))
        elif isinstance(node, ast.ClassDef) and any(ast.unparse(base).endswith(("Error", "Exception")) for base in node.bases):
            yield "exception", node.name
        elif name and node.args and is_string(node.args[0]):
            if name == "known_as":
                yield "type", template(node.args[0])
            elif (id(node) in raised or name.endswith("Error") or name in READABLE) and is_observable(name, node.args[0]):
                yield from ((name, phrase) for phrase in phrases(node.args[0]))


def limits(tree):
    for node in ast.walk(tree):
        if called(node) in ("Exhausted", "exhaust") and node.args and is_string(node.args[0]):
            yield "limit", template(node.args[0])


def subclasses(base):
    for subclass in base.__subclasses__():
        yield subclass
        yield from subclasses(subclass)


def trees(*patterns, without=()):
    for pattern in patterns:
        paths = [path for path in SOURCE.glob(pattern) if path.relative_to(SOURCE).as_posix() not in without]
        assert paths, f"no module matches {pattern}"
        yield from (ast.parse(path.read_text(encoding="utf-8")) for path in paths)


def replayed_strings():
    """Return one line for each string: its kind or exception class, and its template."""
    found = {pair for tree in trees(*SYSTEM_DOCUMENT) for pair in of_system_document(tree)}
    found |= {pair for tree in trees(*HANDLER_RUNTIME, without=OUTSIDE_HANDLERS) for pair in of_handler_runtime(tree)}
    found |= {pair for tree in trees("documents/**/*.py") for pair in limits(tree)}
    for module, function in PARTS_OF_REFUSALS.items():
        (tree,) = trees(module)
        (scope,) = [node for node in tree.body if getattr(node, "name", "") == function] if function else [tree]
        found |= {("BadRequest", phrase) for phrase in phrases(scope)}
    found |= {(kind.__name__, kind.__doc__.partition("\n")[0]) for kind in (Refused, BadRequest, FlowBlocked, StaleEdit)}
    found |= {("StaleEdit", str(StaleEdit("", 0))), ("reason", TAKEN_BACK["reason"])}
    found |= {("reason", kind.reason) for kind in subclasses(RejectedError) if kind.__module__ == RejectedError.__module__}
    return sorted(f"{kind}: {phrase!r}" for kind, phrase in found)


if __name__ == "__main__":
    PINNED.write_text("".join(f"{line}\n" for line in replayed_strings()), encoding="utf-8")
