"""`moot doc inspect`, `log`, `replay`: compares the replicas of a document, and shows and replays its history."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.text import Text

from cluster.cli.cluster_calls import Cluster, document_of, run
from cluster.cli.doc.commands import Address, position_json
from cluster.cli.output import (
    Overwrite,
    check_writable,
    command,
    err,
    if_json,
    named_file,
    one_line,
    out,
    print_failure,
    print_json,
    progress,
    say,
    shorten,
    shortened_apart,
    styled,
    table,
    wants_json,
)
from cluster.errors import ClusterError, InvalidName
from cluster.foundation.command_errors import Exit, Unreachable, WrongUsage
from cluster.foundation.humanize import counted, moment
from cluster.foundation.private_directories import private
from cluster.foundation.suggestions import moot
from cluster.ids import DocumentId, Position
from cluster.replay.file import position_of, read_export
from cluster.replay.gaps import replayable
from cluster.replay.verify import replay as replay_export
from cluster.tools.admin.history import (
    Listing,
    archive_warning,
    best_export,
    can_start,
    exported_history,
    exported_state,
    holders_of,
    list_across_restores,
    list_commands,
    what_of,
)
from cluster.tools.rpc.calls import REFUSALS, NodeRoute, ask_all
from cluster.tools.rpc.gateways import gateways
from cluster.tools.rpc.rows import row_of

BEGINNING: Final = (1, 1)
"""The first position of every document."""
LIMIT: Final = 100
"""The default number of commands that `moot doc log` shows."""
SHOWN_MAX: Final = 20
"""The maximum number of differences, and of failures, that `moot doc replay` prints."""

Source = Annotated[str, typer.Argument(help="SPACE/KEY, or a file written by `moot doc log --export`.", metavar="DOCUMENT")]


@command
def inspect(cluster: Cluster, document: Address) -> Exit:
    """Compare the replicas of a document.

    The command shows each replica's position, checkpoint hash and hash chain (a running hash over the results of the document's
    commands). Replicas at the same position must have identical checkpoints.

    Exit codes: 0 replicas at the same position are equal. 1 they differ, or no replica has the document. 3 no node is
    reachable.

    Example: moot doc inspect chat/lobby
    """
    target = document_of(document)
    rows, errors = run(_inspect_replicas(cluster.routes, target))

    by_position: dict[str, set[str]] = {}
    for row in rows:
        by_position.setdefault(row["position"], set()).add(row["record_hash"])
    equal = all(len(hashes) == 1 for hashes in by_position.values())

    if_json({"document": str(target), "equal": equal, "replicas": rows, "errors": errors})
    grid = table("node", ">position", "checkpoint", "chain", ">state bytes", ">sessions", "code", "")
    for row in rows:
        notes = ", ".join(name for name in ("deleted", "frozen", "unsaved") if row[name])
        grid.add(*_replica_cells(row), notes)
    out.print(grid)

    for node, text in errors.items():
        out.print(Text(f"cannot query {node}: {text}", style="yellow"))
    if not equal:
        out.print(Text("replicas at the same position differ", style="bold red"))
    elif len(by_position) > 1:
        out.print(Text("replicas are at different positions: some are still applying", style="dim"))
    return Exit.DONE if equal and any(row["exists"] for row in rows) else Exit.NO


def _replica_cells(row: dict[str, Any]) -> list[object]:
    name = styled(row["node_id"], "bold")
    if not row["exists"]:
        return [name, "none", "", "", "", "", ""]
    hashes = [row["record_hash"][:12], row["chain"][:12]]
    return [name, row["position"], *hashes, row["state_bytes"], row["sessions"], row["code_hash"][:12]]


async def _inspect_replicas(addresses: list[NodeRoute], target: DocumentId) -> tuple[list[dict[str, Any]], dict[str, str]]:
    """Return a row for each replica that responded, and the error for each one that did not."""
    named = {"space": target.space, "key": target.key}
    routes, holders = await holders_of(addresses, target)
    answers = await ask_all({node: routes[node] for node in holders}, "InspectDocument", document=named)
    failed = {node: answer for node, answer in answers.items() if isinstance(answer, ClusterError)}
    if len(failed) == len(answers):
        refusal = next((error for error in failed.values() if isinstance(error, REFUSALS)), None)
        if refusal is not None:
            raise refusal
        why = "; ".join(f"{node}: {error.message}" for node, error in failed.items())
        raise Unreachable(f"no node with a replica of {target} answered ({why})", "moot status")
    rows = [row_of(answer) for node, answer in answers.items() if node not in failed]
    return rows, {node: error.message for node, error in failed.items()}


@command
def log(
    cluster: Cluster,
    document: Address,
    first: Annotated[int, typer.Option("--from", help="First index; 0 for the earliest retained.", min=0)] = 0,
    limit: Annotated[int, typer.Option("--limit", help="Maximum number of commands; 0 for all.", min=0)] = LIMIT,
    last: Annotated[int | None, typer.Option("--last", help="Number of most recent commands to show.", min=1)] = None,
    epoch: Annotated[int, typer.Option("--epoch", help="Epoch; 0 for the current one.", min=0)] = 0,
    export: Annotated[
        Path | None, typer.Option("--export", help="File to write the full history and its code to, for `moot doc replay`.")
    ] = None,
    force: Overwrite = False,
) -> Exit:
    """Show the history of a document: each command with its sender, time and outcome.

    Exit codes: 0 success. 1 some commands in the range are missing from every replica; the others are shown. 3 no node is
    reachable. 4 no such document, the requested range is no longer retained, or a gap prevents the export.

    Example: moot doc log chat/lobby --last 20; moot doc log chat/lobby --export lobby.json
    """
    target = document_of(document)
    if last is not None and (first or limit != LIMIT):
        raise WrongUsage("--last cannot be combined with --from or --limit")
    if export is not None:
        check_writable(export, force=force)
        _export(target, export, cluster)
        return Exit.DONE

    if epoch:
        listing = run(list_commands(cluster.routes, target, epoch, first, limit, last))
    else:
        listing = run(list_across_restores(cluster.routes, target, first, limit, last))
    answer = listing.answer
    rows = listing.rows
    if wants_json():
        gaps = [{"first": position_json(gap.first), "last": position_json(gap.last)} for gap in listing.gaps]
        head = {"document": str(target), "position": position_json(listing.position), "earliest": answer.earliest_index}
        print_json(head | {"commands": rows, "gaps": gaps})
    else:
        _print_commands(listing, epoch)
    if answer.archive_trouble:
        warn(archive_warning(answer.archive_trouble))
    for gap in listing.gaps:
        warn(gap.error(target).message)
    return Exit.NO if listing.gaps else Exit.DONE


def _print_commands(listing: Listing, epoch: int) -> None:
    grid = table(">position", "=time (UTC)", "=who", "what", "ended", "answer")
    for row in listing.rows:
        grid.add(
            str(position_of(row)),
            moment(row["time_ms"], seconds=True),
            row["sender"],
            one_line(shorten(what_of(row), 80)),
            styled(row["code"], "green" if row["code"] == "OK" else "yellow"),
            one_line(shorten(row["answer"], 40)),
        )
    out.print(grid)

    answer = listing.answer
    current = listing.position
    if listing.is_truncated and position_of(listing.rows[0]).epoch == answer.epochs[0] and not answer.archive_trouble:
        say("nothing older is kept", "dim")
    last = position_of(listing.rows[-1]).index if listing.rows else 0
    if last < current.index and epoch in (0, current.epoch) and all(gap.last != current for gap in listing.gaps):
        say(f"up to {current.index}: --from {last + 1}", "dim")


def _export(target: DocumentId, path: Path, cluster: Cluster) -> None:
    exported = run(exported_history(cluster.routes, target, BEGINNING, warn))
    if not can_start(exported):
        warn(f"the start of the history of {target} is missing, so the file cannot be replayed")
    write_export(exported, path)
    count = len(exported["commands"])
    if_json({"document": str(target), "file": str(path), "commands": count, "whole": exported["whole"]})
    say(f"{counted(count, 'command')} of {target} written to {path}", hint=moot("doc replay", path))


def write_export(exported: dict[str, Any], path: Path) -> None:
    """Write a history to a file. Raises CommandFailed."""
    content = {name: value for name, value in exported.items() if name != "erased_at"}  # no file format has it
    # A history contains private data.
    with named_file("write", path), open(path, "w", encoding="utf-8", opener=private) as file:
        if path.is_file():
            path.chmod(0o600)  # an existing file would keep its mode
        file.write(json.dumps(content, ensure_ascii=False) + "\n")


def warn(warning: str) -> None:
    """Warn that a history is incomplete."""
    err.print(Text(warning, style="yellow"), soft_wrap=True)


@contextmanager
def reading() -> Iterator[None]:
    """Convert errors in a history to usage errors (exit code 2), because the cluster did not reject anything."""
    try:
        yield
    except ClusterError as error:
        raise WrongUsage(error.message, state="nothing was changed", reason=error.reason) from None


def history_of(
    source: str, cluster: Cluster, back_to: tuple[int, int] | None = None, until: tuple[int, int] = (0, 0)
) -> dict[str, Any]:
    """Load a history from a file, or from the cluster if `source` is not a file. Raises CommandFailed and ClusterError.

    back_to, until: as in `best_export`.
    """
    if Path(source).is_file():
        return _from_file(source, until)
    document = _named_document(source)

    async def fetch() -> dict[str, Any]:
        return (await best_export(await gateways(cluster.routes), document, back_to, until)).unwrap(warn)

    return run(fetch())


def state_of(source: str, cluster: Cluster, epoch: int = 0, index: int = 0) -> dict[str, Any]:
    """Like `history_of`, for a command that needs only the state at one position. See `exported_state`."""
    if Path(source).is_file():
        return _from_file(source, (epoch, index))
    document = _named_document(source)
    return run(exported_state(cluster.routes, document, (epoch, index), warn))


def _from_file(source: str, until: tuple[int, int]) -> dict[str, Any]:
    with named_file("read", source), reading():
        exported, gaps = replayable(read_export(Path(source)), *until)
    for gap in gaps:
        warn(gap.error(exported["document"]).message)
    return exported


def _named_document(source: str) -> DocumentId:
    try:
        return DocumentId.parse(source)
    except InvalidName:
        raise WrongUsage(
            f"cannot read {source}: it is neither a file nor a SPACE/KEY address", state="nothing was changed"
        ) from None


@command
def replay(cluster: Cluster, source: Source) -> Exit:
    """Replay the history of a document locally, and compare the results with the recorded ones.

    The replay compares the outcome and the response of every command, and a running hash of all state changes. It prints the
    traceback of each failed command, even if the nodes no longer have that traceback. Replaying a file requires no cluster.

    Exit codes: 0 everything is equal. 1 something differs. 2 the history cannot be replayed. 3 no node is reachable. 4 no such
    document.

    Example: moot doc replay chat/lobby; moot doc log chat/lobby --export copy.json && moot doc replay copy.json
    """
    exported = history_of(source, cluster)
    with reading(), progress("replaying", len(exported["commands"])) as count:
        verdict = replay_export(exported, count)

    differences = [
        {"position": each.position, "what": each.what, "logged": each.logged, "replayed": each.replayed}
        for each in verdict.differences
    ]
    if_json(
        {
            "document": verdict.document,
            "commands": verdict.commands,
            "equal": verdict.equal,
            "differences": differences,
            "failures": [
                {key: each.row[key] for key in ("position", "kind", "channel", "sender", "time_ms")}
                | {"error_id": each.error_id, "traceback": each.traceback}
                for each in verdict.failures
            ],
            "chain": verdict.chain,
            "state_bytes": verdict.state_bytes,
        }
    )

    mark = styled("equal", "bold green") if verdict.equal else styled("differs", "bold red")
    say(mark + f"  {verdict.document}: {counted(verdict.commands, 'command')} run again; chain {verdict.chain}")
    if differences:
        grid = table(">position", "what", "logged", "replayed")
        for row in differences[:SHOWN_MAX]:
            grid.add(row["position"], row["what"], *shortened_apart(row["logged"], row["replayed"], 50))
        out.print(grid)
    if len(verdict.failures) > SHOWN_MAX:
        say(f"the last {SHOWN_MAX} of {len(verdict.failures)} failures; all: --json", "dim")
    for each in verdict.failures[-SHOWN_MAX:]:
        at = Position(**each.row["position"])
        who = each.row["sender"]
        print_failure(each.error_id, each.row["time_ms"], f"{at}, {shorten(what_of(each.row), 80)} by {who}", each.traceback)
    return Exit.DONE if verdict.equal else Exit.NO
