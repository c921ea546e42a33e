"""The output of commands: text and tables for people, JSON for programs, and failures with their next steps.

`cluster.command_errors` defines the exit codes and the failures.

With --json a command writes exactly one JSON value to stdout; commands that watch write one for each line. Errors are a value
too: {"error": {...}}. An expected error never shows a traceback.

So a command gives its result in both forms, one after the other, and only the wanted one is printed:

    if_json({"removed": name})
    say(f"{name} is deleted")

With --json all that goes through `out` is dropped. `wants_json` is for work that only one form needs.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import json
import os
import re
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Annotated, Any, Final, TextIO

import typer
from rich.console import Console, ConsoleDimensions, ConsoleOptions, RenderableType
from rich.json import JSON
from rich.segment import Segment
from rich.text import Text

from cluster.cli.tables import Rows, visible
from cluster.cli.target_options import keyword, targeted
from cluster.command_errors import CommandFailed, Exit, Unreachable, WrongUsage
from cluster.errors import (
    Applied,
    ClusterError,
    ConfigurationInvalid,
    HandlerRefused,
    InvalidBundle,
    OperatorError,
    OutcomeUnknown,
    Unavailable,
)
from cluster.overview.next_steps import Unreached, next_step

WIDTH_MAX: Final = 10_000
COLOURED_MAX: Final = 50_000
"""Characters of a JSON value. Colours take a second for about so many."""

LINES_S: Final = 10.0
"""Between two lines about the progress of a command, where there is no terminal."""


class _Form:
    """Of the command that runs: a process runs one at a time."""

    as_json = False


def in_terminal() -> bool:
    """Whether somebody can answer a question."""
    return sys.stdin.isatty()


def wants_json() -> bool:
    """Whether the command that runs has --json."""
    return _Form.as_json


def only_text() -> None:
    """For a command that goes on to something that has no form in JSON: print its text all the same."""
    _Form.as_json = False


class _Output(Console):
    """Fits tables to a terminal, or to COLUMNS. Files and other programs get whole lines. Nobody gets control characters but
    those of styles.
    """

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        """See Console. Everything that is printed comes through here."""
        for segment in super().render(renderable, options):
            yield segment if segment.control else Segment(visible(segment.text), segment.style)

    def print(self, *objects: Any, **options: Any) -> None:
        """See Console."""
        if wants_json() and not self.stderr:
            return
        if len(objects) == 1 and isinstance(objects[0], Rows) and objects[0].is_long:
            for lines in objects[0].lines(self.width):
                self.file.write(visible(lines))
            return
        super().print(*objects, **options)

    def on_broken_pipe(self) -> None:
        """See Console, which would end the command with exit code 1."""
        raise BrokenPipeError

    @property
    def size(self) -> ConsoleDimensions:
        """See Console."""
        found, columns = super().size, os.environ.get("COLUMNS", "")
        if columns.isdecimal() and int(columns):  # rich ignores it where TERM is not set, as in cron
            return ConsoleDimensions(int(columns), found.height)
        return found if self.is_terminal else ConsoleDimensions(WIDTH_MAX, found.height)

    @size.setter
    def size(self, new_size: tuple[int, int]) -> None:
        self._width, self._height = new_size


out: Final = _Output(highlight=False, emoji=False, markup=False)
err: Final = _Output(stderr=True, highlight=False, emoji=False, markup=False)
"""Neither reads markup: keys, payloads and reasons may hold brackets. For styles there is `styled`."""

Command = Callable[..., "Exit | None"]
"""Returns its exit code, or None for 0."""


AsJson = Annotated[bool, typer.Option("--json", help="Print one JSON value with stable keys instead of text.")]


@contextlib.contextmanager
def named_file(verb: str, path: object, state: str = "") -> Iterator[None]:
    """For reading or writing a file that the command line names. Raises WrongUsage if the system refuses."""
    try:
        yield
    except OSError as error:
        raise WrongUsage(f"cannot {verb} {path}: {error.strerror}", state=state) from None


def cannot_listen(host: str, port: int, error: OSError) -> WrongUsage:
    """The failure of a command that should serve a page there."""
    return WrongUsage(
        f"cannot listen on {host}:{port}: {os.strerror(error.errno or 0)}",
        state="nothing was started",
        next_step="choose another one: --port 0",
        reason="ADDRESS_TAKEN",
    )


_STATES: Final = {
    Applied.NO: "nothing changed",
    Applied.YES: "state was changed",
    Applied.UNKNOWN: "it may or may not have been applied",
}


def failure_of(error: ClusterError) -> CommandFailed:
    """The failure of a command that an error of the cluster caused."""
    if isinstance(error, Unreached):
        return Unreachable(error.message, error.next_step)
    code = Exit.REFUSED
    if isinstance(error, ConfigurationInvalid):
        code = Exit.USAGE
    elif isinstance(error, Unavailable) and error.applied is Applied.NO:
        code = Exit.UNREACHABLE
    elif isinstance(error, OutcomeUnknown) or error.applied is Applied.UNKNOWN:
        code = Exit.UNKNOWN
    elif isinstance(error, OperatorError):
        code = Exit.OPERATOR
    what = error.message
    if isinstance(error, InvalidBundle):
        what = f"the code cannot be deployed:\n{error.message}"
    failed = CommandFailed(what, state=_STATES[error.applied], next_step=next_step(error), code=code, reason=error.reason)
    failed.details = {**error.details, "retryable": "true" if error.retryable else "false", "applied": error.applied.value}
    return failed


def report(failed: CommandFailed, as_json: bool) -> None:
    """Print a failure: to stderr for people, to stdout for programs."""
    if as_json:
        print_json(
            {
                "error": {
                    "reason": failed.reason,
                    "message": failed.what,
                    "state": failed.state,
                    "next": failed.next_step,
                    "exit_code": int(failed.code),
                    "details": failed.details,
                }
            }
        )
        return
    err.print(styled("error:", "bold red"), end=" ")
    refusal = failed.details.get("name", "") if failed.reason == HandlerRefused.reason else ""
    named = refusal and refusal != failed.what
    err.print(f"{refusal}: {failed.what}" if named else failed.what, soft_wrap=True)
    error_id = failed.details.get("error_id")
    facts = [("reason", failed.reason), ("error id", error_id), ("state", failed.state), ("next", failed.next_step)]
    for name, text in facts:
        if text and text != "FAILED":
            err.print(styled(f"  {name:<8}", "dim"), end=" ")
            err.print(text, soft_wrap=True)


def changing(look: str) -> Callable[[Command], Callable[..., None]]:
    """`command` for one that changes a cluster. look: the command that shows whether it did, for when no answer comes. Names in
    braces are parameters.
    """
    return lambda function: command(function, look)


def without_json(function: Command) -> Callable[..., None]:
    """`command` for one that has no --json."""
    return command(function, has_json=False)


def command(function: Command, look: str = "", *, has_json: bool = True) -> Callable[..., None]:
    """Make a function a command: print expected errors, and turn them or the returned Exit into the exit code.

    It gets the option --json, unless it has the parameter `as_json` itself. For its parameter `cluster` it gets the options
    that name a cluster. look: see `changing`.
    """
    signature = inspect.signature(function, eval_str=True)
    added = [keyword("as_json", AsJson, False)] if has_json and "as_json" not in signature.parameters else []

    @functools.wraps(function)
    def run(**options: Any) -> None:
        as_json = _Form.as_json = options.pop("as_json") if added else options.get("as_json", False)
        try:
            code = function(**options)
        except CommandFailed as failed:
            report(failed, as_json)
            code = failed.code
        except ClusterError as error:
            told = failure_of(error)
            told.next_step = _with_names(told.next_step, options)
            if look and told.code is Exit.UNKNOWN:
                told.next_step = f"look before you repeat it: {look.format(**options)}"
            report(told, as_json)
            code = told.code
        except KeyboardInterrupt:
            code = Exit.INTERRUPTED
        except BrokenPipeError:  # the reader of our output has closed it (`moot ... | head`)
            _forget_unwritten(sys.stdout)
            _forget_unwritten(sys.stderr)
            code = Exit.DONE
        except OSError as error:
            told = _failure_of_system(error, look.format(**options))
            try:
                report(told, as_json)
            except OSError:  # it is stdout that cannot be written
                report(told, as_json=False)
            _forget_unwritten(sys.stdout)
            code = told.code
        finally:
            _Form.as_json = False
        if code:
            raise typer.Exit(int(code))

    run.__doc__ = unwrapped(function.__doc__ or "")
    run.__signature__ = signature.replace(parameters=[*signature.parameters.values(), *added])  # type: ignore[attr-defined]
    return targeted(run)


def _failure_of_system(error: OSError, look: str) -> CommandFailed:
    """The failure of a command to which the system refused something, as on a full disk. look: see `command`."""
    named = f"{error.filename}: " if error.filename else ""
    what = f"{named}{error.strerror or error}"
    if look:  # the output may have failed after the change
        return CommandFailed(what, next_step=f"look before you repeat it: {look}", code=Exit.UNKNOWN, reason="SYSTEM_REFUSED")
    return CommandFailed(what, code=Exit.USAGE, reason="SYSTEM_REFUSED")


def _forget_unwritten(stream: TextIO) -> None:
    """Drop output that cannot be written. Python would try again at exit, and report it."""
    try:
        stream.flush()
    except OSError:
        nowhere = os.open(os.devnull, os.O_WRONLY)
        os.dup2(nowhere, stream.fileno())
        os.close(nowhere)


def _with_names(next_step: str, options: Mapping[str, object]) -> str:
    """The next step as it can be typed: with the document of the command in the place of SPACE/KEY, SPACE and NAME.

    A fork has two documents, and an error does not say which of them it is about.
    """
    named = [str(options[name]) for name in ("document", "source", "to", "like") if "/" in str(options.get(name))]
    if len(named) != 1:
        return next_step
    (document,) = named
    space = document.partition("/")[0]
    placeholders = r"(?<!--context )\b(SPACE/KEY|SPACE|NAME)\b"
    return re.sub(placeholders, lambda found: document if "/" in found[0] else space, next_step)


def unwrapped(text: str) -> str:
    """A docstring with one line for each paragraph and list item: the help is wrapped to the width of the terminal."""
    return re.sub(r"(?<=\S)\n *(?=[^\s-])", " ", inspect.cleandoc(text))


def json_text(value: object, indent: int | None = None) -> str:
    """A value as JSON that every terminal only shows."""
    return visible(json.dumps(value, indent=indent, ensure_ascii=False))


def print_json(value: object) -> None:
    """Print one JSON value: indented on a terminal, else on one line."""
    typer.echo(json_text(value, indent=2 if sys.stdout.isatty() else None))


def if_json(value: object) -> None:
    """Print the result of a command for programs, if it has --json."""
    if wants_json():
        print_json(value)


def show_json(value: object) -> None:
    """Print a JSON value for people: indented, and with colours unless it is long."""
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
    """A sign for people, or what stands for it where stdout has an encoding without it, such as Latin-1."""
    try:
        wanted.encode(out.encoding)
    except UnicodeEncodeError:
        return plain
    return wanted


def say(text: str | Text, style: str = "", *, hint: str = "") -> None:
    """Print one line of text as it is. It is not wrapped. hint: stands dimmed at its end."""
    out.print(Text.assemble(text, (hint and f"   {hint}", "dim")), style=style, soft_wrap=True)


def note(text: str) -> None:
    """Tell people what goes on, beside the result: dimmed, on stderr, and not with --json."""
    if not wants_json():
        err.print(text, style="dim")


def table(*columns: str, title: str = "") -> Rows:
    """A table without a frame. A column whose name begins with `>` is aligned to the right, one with `=` is never wrapped."""
    return Rows(tuple(map(visible, columns)), visible(title))


def styled(text: str, style: str) -> Text:
    """A cell with a style, or the beginning of a line: what is added to it does not have that style."""
    return Text.assemble((visible(text), style))


def one_line(text: str) -> Text:
    """A cell of one line: it is cut where its column ends."""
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
    "dead": "red",
    "stopped": "red",
}


def state(text: str) -> Text:
    """A cell with a state, in the colour of that state."""
    return styled(text, _STATE_STYLES.get(text, ""))


@contextlib.contextmanager
def progress(what: str, total: int | None) -> Iterator[Callable[..., None]]:
    """Show a progress bar; elsewhere than in a terminal, write a line now and then. Gives a function that counts one more, or
    is told how many are done. total: None if it is not known. With --json nothing is shown.
    """
    if not (wants_json() or err.is_terminal):
        yield _counted_in_lines(what, total)
        return
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

    columns = (TextColumn(what), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with Progress(*columns, console=err, transient=True, disable=wants_json()) as shown:
        task = shown.add_task("", total=total)
        yield lambda done=None: shown.advance(task) if done is None else shown.update(task, completed=done)


def _counted_in_lines(what: str, total: int | None) -> Callable[..., None]:
    count, told_s = 0, time.monotonic()

    def advance(done: int | None = None) -> None:
        nonlocal count, told_s
        count = count + 1 if done is None else done
        if time.monotonic() - told_s >= LINES_S:
            told_s = time.monotonic()
            err.print(f"{what} {count:,}" + (f" of {total:,}" if total is not None else ""))

    return advance


def shortened(text: str, length: int = 60) -> str:
    """A text that fits into a cell of a table."""
    return text if len(text) <= length else text[: length - 1] + "…"


def shortened_apart(one: str, other: str, length: int = 60) -> tuple[str, str]:
    """Two texts that differ, for two cells of a table: if they are cut, then so that the first difference is shown."""
    if max(len(one), len(other)) > length:
        differ = (place for place, (left, right) in enumerate(zip(one, other, strict=False)) if left != right)
        begin = next(differ, min(len(one), len(other))) - length // 3
        if begin > 1:
            one, other = f"…{one[begin:]}", f"…{other[begin:]}"
    return shortened(one, length), shortened(other, length)
