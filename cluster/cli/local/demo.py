"""`moot demo`: kills leaders while a client writes, and checks that nothing is lost. The demo itself is in chaos/demo/."""

from __future__ import annotations

import secrets
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from rich.progress import Progress, ProgressColumn, Task, TaskID, TextColumn, TimeElapsedColumn
from rich.text import Text

from cluster.cli.cluster_calls import run
from cluster.cli.output import command, err, if_json, out, say, styled, table, wants_json
from cluster.foundation.command_errors import CommandFailed, Exit, WrongUsage
from cluster.foundation.humanize import counted

if TYPE_CHECKING:
    from chaos.demo.concurrent_recording import ConcurrentRecording
    from chaos.demo.concurrent_run import ConcurrentResult
    from chaos.demo.recording import Recording
    from chaos.demo.run import Result

SEED_MAX: Final = 2**32
LINES: Final = 10


@command
def demo(
    nodes: Annotated[
        int, typer.Option("--nodes", help="Number of nodes. With fewer than 3, no leader is killed.", min=1, max=7)
    ] = 3,
    trace: Annotated[Path | None, typer.Option("--trace", help="Editing trace to replay. Default: the bundled trace.")] = None,
    messages: Annotated[
        int, typer.Option("--messages", help="Maximum number of transactions to replay; 0 for all.", min=0)
    ] = 0,
    seed: Annotated[
        int | None,
        typer.Option("--seed", help="Random seed for the timing of leader kills. It is printed on failure."),
    ] = None,
) -> Exit:
    """Start a cluster, kill leaders while a client writes, and verify that no write is lost.

    A client replays a recorded editing trace into one document. Each edit (transaction) in the trace is one message, and
    messages are sent in order with hundreds in flight. A second client watches from the start and applies only patches. The
    document's leader is killed (SIGKILL) at a random point in the first third of the trace, and again in the last third. At the
    end, every node must have the same checkpoint and history, with each message exactly once and in order. Then all nodes are
    killed simultaneously, restarted and checked again. The demo uses a temporary directory and deletes it.

    A trace with two authors (kind "concurrent") is replayed by two concurrent clients, and the leader is killed once. Both
    clients and all nodes must converge on the same text, with each character exactly once.

    Exit codes: 0 no write was lost, duplicated or reordered, and all replicas match. 1 a check failed. 2 the file is not a
    valid trace.

    Example: moot demo; moot demo --trace sveltecomponent.json.gz --json
    """
    from chaos.demo.concurrent_recording import ConcurrentRecording
    from chaos.demo.concurrent_run import run_concurrent
    from chaos.demo.recording import NotARecording
    from chaos.demo.run import run_demo
    from chaos.live.processes import NotReached

    try:
        recording = _recording(trace)
    except NotARecording as error:
        raise WrongUsage(str(error), state="nothing was started") from None
    except OSError as error:
        raise WrongUsage(f"cannot read {trace}: {error.strerror}", state="nothing was started") from None
    if messages:
        recording = recording.first(messages)
    seed = secrets.randbelow(SEED_MAX) if seed is None else seed
    spectator: TerminalProgress | PlainProgress = (
        PlainProgress() if wants_json() or not out.is_terminal else TerminalProgress(recording.count)
    )
    result: Result | ConcurrentResult
    with tempfile.TemporaryDirectory(prefix="moot-demo-") as folder, spectator:
        try:
            if isinstance(recording, ConcurrentRecording):
                result = run(run_concurrent(recording, Path(folder), spectator, nodes=nodes, seed=seed))
            else:
                result = run(run_demo(recording, Path(folder), spectator, nodes=nodes, seed=seed))
        except NotReached as error:
            raise CommandFailed(
                f"the cluster did not recover: {error}",
                next_step=f"the same command with --seed {seed} kills at the same moments",
                reason="NOT_RECOVERED",
            ) from None
    if_json(result.to_dict())
    (_report_together if isinstance(recording, ConcurrentRecording) else _report)(result.to_dict())
    _verdict(result)
    return Exit.DONE if result.passed else Exit.NO


def _recording(trace: Path | None) -> Recording | ConcurrentRecording:
    """Load the editing trace to replay. Raises NotARecording or OSError."""
    from chaos.demo.concurrent_recording import is_concurrent, load_concurrent
    from chaos.demo.recording import DEFAULT, load

    if trace is None:
        return load(DEFAULT)
    return load_concurrent(trace) if is_concurrent(trace) else load(trace)


class PlainProgress:
    """A progress reporter that writes plain lines to stderr, for logs and scripts."""

    def __init__(self) -> None:
        self._began_s = time.monotonic()

    def __enter__(self) -> PlainProgress:
        return self

    def __exit__(self, *_: object) -> None:
        return

    def _say(self, text: str) -> None:
        typer.echo(f"{time.monotonic() - self._began_s:6.1f} s  {text}", err=True)

    def phase(self, text: str) -> None:
        self._say(text)

    def on_acknowledged(self, count: int) -> None:
        return

    def on_killed(self, node: str, message: int) -> None:
        self._say(f"killed {node}, the leader, after message {message}")

    def on_repaired(self, node: str, unavailable_ms: float) -> None:
        self._say(f"{node} is back; the longest pause without an acknowledgement was {unavailable_ms:.0f} ms")


class _Bar(ProgressColumn):
    """A progress bar that marks the points at which a leader was killed."""

    WIDTH_MAX = 44
    OTHER_COLUMNS = 61
    """The width of the columns next to the bar."""

    def render(self, task: Task) -> Text:
        total = task.total or 1
        width = max(10, min(self.WIDTH_MAX, err.width - self.OTHER_COLUMNS))
        done = int(width * task.completed / total)
        text = Text("━" * done, style="green")
        text.append("━" * (width - done), style="grey23")
        for message in task.fields["kills"]:
            column = min(width - 1, int(width * message / total))
            text = Text.assemble(text[:column], ("✗", "bold red"), text[column + 1 :])
        return text


class TerminalProgress:
    """A progress reporter that draws a live progress bar on a terminal."""

    def __init__(self, total: int) -> None:
        self._kills: list[int] = []
        self._progress = Progress(
            _Bar(),
            TextColumn("{task.completed:>6,.0f}/{task.total:,.0f} messages"),
            TimeElapsedColumn(),
            TextColumn("{task.description}", style="dim", markup=False),
            console=err,
            transient=True,
        )
        self._task: TaskID = self._progress.add_task("", total=total, kills=self._kills)

    def __enter__(self) -> TerminalProgress:
        self._progress.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._progress.stop()

    def phase(self, text: str) -> None:
        self._progress.update(self._task, description=text)

    def on_acknowledged(self, count: int) -> None:
        self._progress.update(self._task, completed=count)

    def on_killed(self, node: str, message: int) -> None:
        self._kills.append(message)
        self._progress.print(styled("✗", "bold red") + f" {node} led the document and was killed after message {message:,}")

    def on_repaired(self, node: str, unavailable_ms: float) -> None:
        self._progress.print(styled("✓", "green") + f" {node} is back; writing had paused for {unavailable_ms:.0f} ms")


def _report(values: dict[str, Any]) -> None:
    after = values["after_restart"]
    out.print()
    grid = table("", "on every node", "after killing all nodes")
    for name, text in (
        ("lost", "messages lost"),
        ("duplicated", "messages duplicated"),
        ("in_order", "messages in order"),
        ("text_matches", "text as typed"),
        ("hashes_equal", "checkpoints identical on all replicas"),
    ):
        grid.add(text, _cell(values[name]), _cell(after[name]))
    grid.add("watcher's text as typed", _cell(values["watcher_matches"]), "")
    grid.add("watcher's view replaced", _cell(values["watcher_resets"]), "")
    out.print(grid)

    say(
        f"\n{counted(values['messages'], 'message')} in {values['seconds'] - values['held_s']:.1f} s "
        f"({values['messages_per_s']:,}/s), {counted(values['kills'], 'leader')} killed, pauses: {_pauses(values)}; "
        f"all nodes killed and back in {after['seconds']:.1f} s"
    )
    _trouble(values["trouble"] + after["trouble"])


def _report_together(values: dict[str, Any]) -> None:
    out.print()
    grid = table("", "")
    for name, text in (
        ("texts_equal", "same text for both authors and on every node"),
        ("characters_match", "every character that was typed and not deleted is there once"),
        ("hashes_equal", "checkpoints identical on all replicas"),
    ):
        grid.add(text, _cell(values[name]))
    out.print(grid)

    say(
        f"\n{counted(values['strokes'], 'stroke')} by {counted(values['authors'], 'author')} in "
        f"{counted(values['messages'], 'message')} and {values['seconds']:.1f} s ({values['strokes_per_s']:,}/s), "
        f"{counted(values['kills'], 'leader')} killed, pauses: {_pauses(values)}"
    )
    _trouble(values["trouble"])


def _pauses(values: dict[str, Any]) -> str:
    return ", ".join(f"{value:.0f} ms" for value in values["unavailable_ms"]) or "none"


def _trouble(lines: list[str]) -> None:
    for line in lines[:LINES]:
        out.print(Text(f"  {line}", style="red"))


def _verdict(result: Result | ConcurrentResult) -> None:
    if result.passed:
        say("nothing was lost", "bold green")
    else:
        out.print(
            Text(f"a check failed; to repeat the same schedule of kills, run again with --seed {result.seed}", style="bold red")
        )


def _cell(value: object) -> Any:
    good = value is True or (value == 0 and value is not False)
    text = "yes" if value is True else "no" if value is False else f"{value:,}"
    return styled(text, "green" if good else "bold red")
