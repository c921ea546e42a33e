"""Command output: text and tables for people, JSON for programs, and failures with their next steps.

`cluster.foundation.command_errors` defines the exit codes and the failures.

With --json, a command writes exactly one JSON value to stdout, or one per line if it streams. An error is also a value:
{"error": {...}}. Expected errors never print a traceback.

A command emits its result in both forms, and only the requested one is printed:

    if_json({"removed": name})
    say(f"{name} is deleted")

With --json, everything written to `out` is dropped. Use `wants_json` to skip work that only one form needs.

Users' text stays text: control characters are escaped, and each call prints one line, with any further lines indented.
Failures, hints and `suggest` add the options that select the cluster to the commands that they suggest.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import json
import os
import re
import sys
import textwrap
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Annotated, Any, Final, TextIO

import typer
from rich.console import Console, ConsoleDimensions, ConsoleOptions, RenderableType
from rich.json import JSON
from rich.segment import Segment
from rich.text import Text

from cluster.cli import startup
from cluster.cli.selection import selecting, with_selection
from cluster.cli.tables import INDENT, AdaptiveTable, indented
from cluster.cli.target_options import Folder, Target, add_target_options, keyword
from cluster.errors import (
    Applied,
    ClusterError,
    ConfigurationInvalid,
    HandlerRefused,
    InvalidBundle,
    OperatorError,
    OutcomeUnknown,
    PermissionDenied,
    Unavailable,
)
from cluster.foundation.command_errors import CommandFailed, Exit, Unreachable, WrongUsage
from cluster.foundation.humanize import duration, moment, visible
from cluster.foundation.suggestions import command_line
from cluster.tools.rpc.next_steps import Unreached, next_step, with_names

WIDTH_MAX: Final = 10_000
COLOURED_MAX: Final = 50_000
"""The length of the longest JSON text that is highlighted. Highlighting this many characters takes about a second."""

LINES_S: Final = 10.0
"""The interval between progress lines when there is no terminal."""


class _OutputFormat:
    """The output format of the running command. It is global because a process runs one command at a time."""

    as_json = False


def in_terminal() -> bool:
    """Whether stdin is a terminal, so that the command can prompt the user."""
    return sys.stdin.isatty()


def wants_json() -> bool:
    """Whether the running command was given --json."""
    return _OutputFormat.as_json


def only_text() -> None:
    """Switch to text output despite --json, for a result that has no JSON form."""
    _OutputFormat.as_json = False


class _Output(Console):
    """A Rich console that escapes control characters and wraps lines only on a terminal or if COLUMNS is set.

    Files and pipes receive unwrapped lines. The escape sequences of styles are preserved.
    """

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        """Escape control characters. All rendered output passes through this method."""
        for segment in super().render(renderable, options):
            yield segment if segment.control else Segment(visible(segment.text), segment.style)

    def print(self, *objects: Any, **options: Any) -> None:
        """Print, except to stdout under --json. Long tables bypass Rich's layout."""
        if wants_json() and not self.stderr:
            return
        if len(objects) == 1 and isinstance(objects[0], AdaptiveTable) and objects[0].is_long:
            for lines in objects[0].lines(self.width):
                self.file.write(visible(lines))
            return
        super().print(*[indented(each) if isinstance(each, str | Text) else each for each in objects], **options)

    def lines(self, text: str, style: str = "") -> None:
        """Print unwrapped lines without indenting them. The line breaks must not come from a user's text."""
        for line in text.split("\n"):
            self.print(line, style=style, soft_wrap=True)

    def on_broken_pipe(self) -> None:
        """Raise BrokenPipeError. The base class would exit with code 1."""
        raise BrokenPipeError

    @property
    def size(self) -> ConsoleDimensions:
        """The size from COLUMNS or the terminal. Without either, the width is effectively unlimited."""
        found = super().size
        columns = os.environ.get("COLUMNS", "")
        if columns.isdecimal() and int(columns):  # Rich ignores COLUMNS if TERM is not set, as under cron
            return ConsoleDimensions(int(columns), found.height)
        return found if self.is_terminal else ConsoleDimensions(WIDTH_MAX, found.height)

    @size.setter
    def size(self, new_size: tuple[int, int]) -> None:
        self._width, self._height = new_size


out: Final = _Output(highlight=False, emoji=False, markup=False)
err: Final = _Output(stderr=True, highlight=False, emoji=False, markup=False)
"""Markup is disabled on both consoles, because keys, payloads and reasons may contain brackets. Use `styled` for styles."""

Command = Callable[..., "Exit | None"]
"""A command function. It returns its exit code, or None for 0."""


AsJson = Annotated[bool, typer.Option("--json", help="Print one JSON value with stable keys instead of text.")]
Reason = Annotated[str, typer.Option("--reason", help="Reason for the change, for the audit log.", metavar="TEXT")]
Overwrite = Annotated[bool, typer.Option("--force", help="Replace the file if it exists.")]


@contextlib.contextmanager
def named_file(verb: str, path: object, state: str = "") -> Iterator[None]:
    """Convert an OSError on a file named on the command line into WrongUsage."""
    try:
        yield
    except OSError as error:
        raise WrongUsage(f"cannot {verb} {path}: {error.strerror}", state=state) from None


def check_writable(path: Path | None, *, force: bool) -> None:
    """Raise WrongUsage if writing to a path would destroy data without consent.

    An empty file, as from `mktemp`, and a device or pipe hold no data.
    """
    if path is None or force:
        return
    with named_file("write", path, "nothing was written"):
        has_data = path.is_file() and path.stat().st_size > 0
    if has_data:
        raise WrongUsage(f"{path} already exists", state="nothing was written", next_step="replace it with --force")


def cannot_listen(host: str, port: int, error: OSError) -> WrongUsage:
    """Return the failure for a command that cannot bind its listening port."""
    return WrongUsage(
        f"cannot listen on {host}:{port}: {os.strerror(error.errno or 0)}",
        state="nothing was started",
        next_step="choose another port, or any free one with --port 0",
        reason="ADDRESS_TAKEN",
    )


_STATES: Final = {
    Applied.NO: "nothing changed",
    Applied.YES: "state was changed",
    Applied.UNKNOWN: "it may or may not have been applied",
}


def failure_of(error: ClusterError) -> CommandFailed:
    """Convert a cluster error into a command failure."""
    if isinstance(error, Unreached):
        return Unreachable(error.message, error.next_step)

    code = Exit.REFUSED
    if isinstance(error, ConfigurationInvalid):
        code = Exit.USAGE
    elif isinstance(error, Unavailable) and error.applied is Applied.NO:
        code = Exit.UNREACHABLE
    elif isinstance(error, OutcomeUnknown | Unavailable) or error.applied is Applied.UNKNOWN:
        code = Exit.UNKNOWN
    elif isinstance(error, OperatorError):
        code = Exit.OPERATOR

    message = error.message
    if isinstance(error, InvalidBundle):
        message = f"the code cannot be deployed:\n{error.message}"
    failed = CommandFailed(message, state=_STATES[error.applied], next_step=next_step(error), code=code, reason=error.reason)
    failed.details = {**error.details, "retryable": "true" if error.retryable else "false", "applied": error.applied.value}
    return failed


def report(failed: CommandFailed, as_json: bool) -> None:
    """Print a failure: as text to stderr, or as JSON to stdout."""
    is_refusal = failed.reason == HandlerRefused.reason
    is_denial = failed.reason == PermissionDenied.reason  # it suggests a command for someone else, who has another context
    what = failed.what if is_refusal or is_denial else with_selection(failed.what)
    step = with_selection(failed.next_step)
    if as_json:
        print_json(
            {
                "error": {
                    "reason": failed.reason,
                    "message": what,
                    "state": failed.state,
                    "next": step,
                    "exit_code": int(failed.code),
                    "details": failed.details,
                }
            }
        )
        return

    refusal = failed.details.get("name", "") if is_refusal else ""
    if refusal and refusal != what:
        what = f"{refusal}: {what}"
    err.print(styled("error:", "bold red") + f" {what}", soft_wrap=True)

    error_id = failed.details.get("error_id")
    facts = [("reason", failed.reason), ("error id", error_id), ("state", failed.state), ("next", step)]
    for name, text in facts:
        if text and text != "FAILED":
            err.print(styled(f"  {name:<8}", "dim") + f" {text}", soft_wrap=True)


def changing(look: str) -> Callable[[Command], Callable[..., None]]:
    """Like `command`, for a command that modifies a cluster.

    look: the command to suggest for checking an unknown outcome. Names in braces are replaced by the command's parameters.
    """
    return lambda function: command(function, look)


def without_json(function: Command) -> Callable[..., None]:
    """Like `command`, for a command without a --json option."""
    return command(function, has_json=False)


def command(function: Command, look: str = "", *, has_json: bool = True) -> Callable[..., None]:
    """Turn a function into a CLI command that prints expected errors and exits with the matching code.

    The command gets a --json option unless the function declares `as_json` itself. A `cluster` parameter is replaced by the
    options that select a cluster. `look` is described in `changing`.
    """
    signature = inspect.signature(function, eval_str=True)
    added = [keyword("as_json", AsJson, False)] if has_json and "as_json" not in signature.parameters else []

    is_local = "folder" in signature.parameters and signature.parameters["folder"].annotation == Folder

    @functools.wraps(function)
    def run(**options: Any) -> None:
        startup.resume_collection()
        _OutputFormat.as_json = options.pop("as_json") if added else options.get("as_json", False)
        target = Target(folder=options["folder"]) if is_local else options.get("cluster")
        try:
            with selecting(target if isinstance(target, Target) else None, _documents(options)):
                code = _run_reporting(function, options, look)
        finally:
            _OutputFormat.as_json = False

        if code:
            raise typer.Exit(int(code))

    run.__doc__ = unwrap_paragraphs(function.__doc__ or "")
    run.__signature__ = signature.replace(parameters=[*signature.parameters.values(), *added])  # type: ignore[attr-defined]
    return add_target_options(run)


def _run_reporting(function: Command, options: Mapping[str, Any], look: str) -> Exit | None:
    """Run a command, print its failure if that is an expected one, and return its exit code."""
    as_json = wants_json()
    try:
        return function(**options)
    except CommandFailed as failed:
        report(failed, as_json)
        return failed.code
    except ClusterError as error:
        failure = failure_of(error)
        failure.next_step = with_names(failure.next_step, _documents(options), error.message)
        if look and failure.code is Exit.UNKNOWN and error.applied is not Applied.YES:
            failure.next_step = _check_first(look, options)
        report(failure, as_json)
        return failure.code
    except KeyboardInterrupt:
        return Exit.INTERRUPTED
    except BrokenPipeError:  # the reader closed the pipe, as in `moot ... | head`
        _forget_unwritten(sys.stdout)
        _forget_unwritten(sys.stderr)
        return Exit.DONE
    except OSError as error:
        failure = _failure_of_system(error, look and _check_first(look, options))
        try:
            report(failure, as_json)
        except OSError:  # stdout itself is not writable
            report(failure, as_json=False)
        _forget_unwritten(sys.stdout)
        return failure.code


def _documents(options: Mapping[str, object]) -> list[str]:
    """Return the documents that a command's parameters name."""
    values = [str(options.get(name)) for name in ("document", "source", "target", "to", "like")]
    return [value for value in dict.fromkeys(values) if "/" in value]


def _check_first(look: str, options: Mapping[str, object]) -> str:
    """Return the next step after an unknown outcome. `look` is described in `changing`."""
    _, *words = look.split()
    return f"check before you retry: {command_line(word.format(**options) for word in words)}"


def _failure_of_system(error: OSError, check: str) -> CommandFailed:
    """Convert an operating system error, such as a full disk, into a command failure.

    check: the next step if the command changes the cluster.
    """
    named = f"{error.filename}: " if error.filename else ""
    message = f"{named}{error.strerror or error}"
    if check:  # writing the output may have failed after the change was applied
        return CommandFailed(message, next_step=check, code=Exit.UNKNOWN, reason="SYSTEM_REFUSED")
    return CommandFailed(message, code=Exit.USAGE, reason="SYSTEM_REFUSED")


def _forget_unwritten(stream: TextIO) -> None:
    """Drop output that cannot be written. Otherwise Python would retry at exit and print an error."""
    try:
        stream.flush()
    except OSError:
        nowhere = os.open(os.devnull, os.O_WRONLY)
        os.dup2(nowhere, stream.fileno())
        os.close(nowhere)


def unwrap_paragraphs(text: str) -> str:
    """Join each paragraph and list item of a docstring into one line, so that the help can wrap to the terminal width."""
    return re.sub(r"(?<=\S)\n *(?=[^\s-])", " ", inspect.cleandoc(text))


def json_text(value: object, indent: int | None = None) -> str:
    """Serialize a value as JSON, with terminal control characters escaped."""
    return visible(json.dumps(value, indent=indent, ensure_ascii=False))


def print_json(value: object) -> None:
    """Print one JSON value: indented on a terminal, and on one line otherwise."""
    typer.echo(json_text(value, indent=2 if sys.stdout.isatty() else None))


def if_json(value: object) -> None:
    """Print the command's result as JSON if --json is set."""
    if wants_json():
        print_json(value)


def show_json(value: object) -> None:
    """Print a JSON value in text mode: indented, and highlighted unless it is long."""
    if wants_json():
        return
    text = json_text(value, indent=2)
    if len(text) <= COLOURED_MAX:
        out.print(JSON(text))
    else:
        typer.echo(text)


def print_line(value: object) -> None:
    """Print one JSON value on one line, and flush it."""
    typer.echo(json_text(value))
    sys.stdout.flush()


def sign(wanted: str, plain: str) -> str:
    """Return the symbol `wanted`, or `plain` if the encoding of stdout, such as Latin-1, cannot represent it."""
    try:
        wanted.encode(out.encoding)
    except UnicodeEncodeError:
        return plain
    return wanted


def say(text: str | Text, style: str = "", *, hint: str = "") -> None:
    """Print one unwrapped line of text, followed by a dimmed `hint`."""
    out.print(Text.assemble(text, (hint and f"   {with_selection(hint)}", "dim")), style=style, soft_wrap=True)


def suggest(text: str, style: str = "") -> None:
    """Like `say`, for a line that suggests a command."""
    say(with_selection(text), style)


def note(text: str) -> None:
    """Print a dimmed status message to stderr, unless --json is set."""
    if not wants_json():
        err.print(text, style="dim")


def table(*columns: str, title: str = "") -> AdaptiveTable:
    """Create a borderless table. A column name starting with `>` is right-aligned, and one starting with `=` never wraps."""
    return AdaptiveTable(tuple(map(visible, columns)), visible(title))


def styled(text: str, style: str) -> Text:
    """Return styled text for a cell or the start of a line. Text appended to it does not inherit the style."""
    return Text.assemble((visible(text), style))


def one_line(text: str) -> Text:
    """Return a single-line cell that is truncated to its column's width."""
    return Text(visible(text), no_wrap=True, overflow="ellipsis")


_STATE_STYLES: Final = {
    "alive": "green",
    "running": "green",
    "healthy": "green",
    "ok": "green",
    "suspect": "yellow",
    "paused": "yellow",
    "starting": "yellow",
    "draining": "yellow",
    "decommissioning": "yellow",
    "cut off": "red",
    "dead": "red",
    "stopped": "red",
}


def state(text: str) -> Text:
    """Return a cell that shows a state in that state's color."""
    return styled(text, _STATE_STYLES.get(text, ""))


@contextlib.contextmanager
def progress(label: str, total: int | None) -> Iterator[Callable[..., None]]:
    """Show a progress bar on a terminal, or periodic progress lines elsewhere. Nothing is shown with --json.

    Yields a function that advances the count by one, or sets it to its argument. `total` is None if it is unknown.
    The function also takes a `total` that has become known since.
    """
    if not (wants_json() or err.is_terminal):
        yield _counted_in_lines(label, total)
        return
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

    columns = (TextColumn(label), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with Progress(*columns, console=err, transient=True, disable=wants_json()) as bar:
        task = bar.add_task("", total=total)

        def advance(done: int | None = None, total: int | None = None) -> None:
            if done is None:
                bar.advance(task)
            else:
                bar.update(task, completed=done, total=total)

        yield advance


def _counted_in_lines(label: str, known_total: int | None) -> Callable[..., None]:
    count = 0
    began_s = time.monotonic()
    printed_s = began_s

    def advance(done: int | None = None, total: int | None = None) -> None:
        nonlocal count, known_total, printed_s
        count = count + 1 if done is None else done
        if total is not None:
            known_total = total
        now_s = time.monotonic()
        if now_s - printed_s < LINES_S:
            return

        printed_s = now_s
        line = f"{label} {count:,}"
        if known_total is not None:
            line += f" of {known_total:,}"
            if 0 < count < known_total:
                line += f", about {duration(1000 * (now_s - began_s) * (known_total - count) / count)} left"
        err.print(line)

    return advance


def shorten(text: str, length: int = 60) -> str:
    """Truncate a string to fit in a table cell."""
    return text if len(text) <= length else text[: length - 1] + "…"


def shortened_apart(one: str, other: str, length: int = 60) -> tuple[str, str]:
    """Truncate two different strings for table cells, keeping their first difference visible."""
    if max(len(one), len(other)) > length:
        differ = (index for index, (left, right) in enumerate(zip(one, other, strict=False)) if left != right)
        begin = next(differ, min(len(one), len(other))) - length // 3
        if begin > 1:
            one = f"…{one[begin:]}"
            other = f"…{other[begin:]}"
    return shorten(one, length), shorten(other, length)


def print_failure(error_id: str, time_ms: int, message: str, traceback: str) -> None:
    """Print one failure of author code. `message` describes the failed command."""
    out.print(styled(error_id, "bold red") + f"  {moment(time_ms)} UTC  {message}")
    quote(traceback.rstrip() + "\n", "dim")


def quote(text: str, style: str = "") -> None:
    """Print a user's text of several lines, such as a traceback, with every line indented."""
    out.lines(textwrap.indent(text, INDENT), style)
