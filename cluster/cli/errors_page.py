"""Prints docs/errors.md: every error with its meaning, gRPC status and next step.

    python -m cluster.cli.errors_page > docs/errors.md

The page is generated from the error classes in cluster/errors.py, the status codes in cluster/gateway/grpc_errors.py and the
CLI's next steps, so it cannot contradict them. A test compares the file with the output of this module.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import Final

from cluster import client
from cluster.errors import (
    AnsweredError,
    ClusterError,
    OperatorError,
    OutcomeUnknown,
    RejectedError,
    RetryableError,
    Unavailable,
)
from cluster.gateway.grpc_errors import CODES
from cluster.overview.next_steps import NEXT_STEPS

_HEAD: Final = """\
# Errors

Every failed call names its error: gRPC calls in `ErrorInfo.reason`, `moot` with `--json` in `error.reason`, the Python client
by the class of the exception, a `ClusterError`. An error also says whether the same request can succeed later (`retryable`) and
whether state was changed (`applied`). Where `retry_after_ms` is not 0, wait so long before you send the request again.

`INTERNAL` is a bug in Moot: state may have been changed, and the log of the node, or `moot space errors SPACE`, has more under
the `error_id` of the message. HTTP and the command `moot` have a few reasons of their own. Others that you do not find here are
of a newer release. For all of them, do what `retryable` and `applied` say.

This page is printed by `python -m cluster.cli.errors_page`.
"""
_BRANCHES: Final[dict[type[ClusterError], tuple[str, str]]] = {
    RetryableError: ("Retryable errors", "retry the same request"),
    RejectedError: ("Rejected requests", "correct the request"),
    AnsweredError: ("Commands that ran and were rolled back", "correct the message, or the document's code"),
    OutcomeUnknown: ("Unknown outcome", ""),
    OperatorError: ("Errors that need an operator", "read the message and the node's log"),
}
"""For each branch of the error hierarchy: its heading, and the default next step for its errors."""


def page() -> str:
    """Return docs/errors.md as Markdown."""
    lines = [_HEAD]
    for branch, (title, next_step) in _BRANCHES.items():
        errors = [*_below(branch)] or [branch]
        lines += [f"## {title}", "", *([] if branch in errors else [described(branch)[0], ""])]
        lines += [
            "| Reason | Meaning and details | Retryable | State changed | gRPC status | Next step |",
            "|---|---|---|---|---|---|",
        ]
        lines += [_row(error, next_step) for error in errors]
        lines.append("")
    return "\n".join([*lines, *_of_client(), ""])


def _of_client() -> list[str]:
    """Return the section on errors that originate in the Python client."""
    found = {error.__name__: error for error in _descendants(ClusterError)}
    lines = ["## Python client errors", "", "These classes exist only in `moot.client`. Their messages explain what to do.", ""]
    lines += ["| Class | Meaning and details |", "|---|---|"]
    return lines + [_cells(f"`{name}`", _meaning(found[name])) for name in sorted(found.keys() & set(client.__all__))]


def _descendants(error: type[ClusterError]) -> Iterator[type[ClusterError]]:
    for child in error.__subclasses__():
        yield child
        yield from _descendants(child)


def _below(error: type[ClusterError]) -> Iterator[type[ClusterError]]:
    """Yield the subclasses defined in cluster/errors.py, skipping those of other modules and of authors."""
    for child in error.__subclasses__():
        if child.__module__ == ClusterError.__module__:
            yield child
            yield from _below(child)


def _row(error: type[ClusterError], next_step: str) -> str:
    return _cells(
        f"`{error.reason}`",
        _meaning(error),
        "yes" if error.retryable else "no",
        "no or unknown" if issubclass(error, Unavailable) else error.applied.value,
        f"`{CODES[error].name}`",
        NEXT_STEPS.get(error.reason, next_step),
    )


def _cells(*cells: str) -> str:
    return f"| {' | '.join(cell.replace('|', '&#124;') for cell in cells)} |"


def _meaning(error: type[ClusterError]) -> str:
    message, details = described(error)
    return "<br>".join([message, *(f"`{name.replace(', ', '`, `')}`: {text}" for name, text in details.items())])


def described(error: type[ClusterError]) -> tuple[str, dict[str, str]]:
    """Parse the docstring of an error into its default message and the meaning of each detail."""
    message, *paragraphs = inspect.cleandoc(error.__doc__ or "").split("\n\n")
    details: dict[str, str] = {}
    for line in "\n".join(paragraphs).splitlines():
        name, colon, text = line.partition(": ")
        if colon and " " not in name.replace(", ", ""):
            details[name] = text
        else:
            message += f" {line}"
    return message, details


if __name__ == "__main__":
    print(page(), end="")
