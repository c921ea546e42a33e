"""`moot doc create`, `send`, `identify`, `read`, `blob`, `watch`, `list`, `delete`: client operations on documents."""

from __future__ import annotations

import json
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from rich.text import Text

from cluster.cli.cluster_calls import AsPrincipal, Cluster, document_of, run
from cluster.cli.output import (
    Overwrite,
    changing,
    check_writable,
    command,
    failure_of,
    if_json,
    named_file,
    out,
    print_line,
    say,
    show_json,
    table,
    wants_json,
)
from cluster.client import Answer, Change, Client, Consistency
from cluster.errors import DocumentExists, UnknownDocument
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.humanize import counted
from cluster.foundation.suggestions import moot
from cluster.foundation.text_files import json_of, text_of
from cluster.ids import DocumentId, Position
from cluster.tools.transfer.calls import pages_of

Address = Annotated[str, typer.Argument(help="Document address: SPACE/KEY.", metavar="DOCUMENT")]
Payload = Annotated[
    str,
    typer.Argument(
        help="Parameters as a JSON object. Use @FILE to read a file, or - to read stdin.", metavar="JSON", show_default=False
    ),
]


_CURLY_QUOTES: Final = frozenset("\u201c\u201d\u201e\u00ab\u00bb")
"""Phones and word processors substitute these for straight quotes."""


def _payload(text: str) -> bytes:
    """Read the parameters. Raises CommandFailed unless they are a JSON object; the cluster validates the rest."""
    subject = "the parameters are"
    file = text[1:] if text.startswith("@") else ""
    if text == "-":
        raw = sys.stdin.buffer.read()
    elif file:
        subject = f"{file} is"
        with named_file("read", file, "nothing was sent"):
            raw = Path(file).read_bytes()
    else:
        raw = text.encode("utf-8", "surrogateescape")

    try:
        written = text_of(raw)
    except UnicodeDecodeError as error:
        raise WrongUsage(
            f"{subject} not valid UTF-8 at byte {error.start}", state="nothing was sent", next_step="save the file as UTF-8"
        ) from None

    try:
        decoded = json_of(written)
    except (ValueError, RecursionError) as error:
        next_step = "correct the file" if file else """quote them for the shell: '{"text": "hello"}'"""
        if not _CURLY_QUOTES.isdisjoint(written):
            next_step = "replace the curly quotes with straight quotes"
        raise WrongUsage(f"{subject} not JSON: {error}", state="nothing was sent", next_step=next_step) from None
    if not isinstance(decoded, dict):
        raise WrongUsage(
            f"{subject} not a JSON object", state="nothing was sent", next_step="""for example '{"text": "hello"}'"""
        )
    return written.encode()


def position_of(text: str) -> Position:
    """Parse `EPOCH.INDEX`. Raises CommandFailed."""
    epoch, dot, index = text.partition(".")
    if not dot or not epoch.isdecimal() or not index.isdecimal():
        raise WrongUsage(f"{text!r} is not a position", next_step="write EPOCH.INDEX, for example 1.42")
    return Position(int(epoch), int(index))


def position_json(position: Position) -> dict[str, int]:
    return {"epoch": position.epoch, "index": position.index}


def _show_answer(document: DocumentId, answer: Answer, done: str) -> None:
    if_json({"document": str(document), "position": position_json(answer.position), "answer": answer.value})
    out.print(f"{done} at {answer.position}", style="dim" if answer.value is not None else "")
    if answer.value is not None:
        show_json(answer.value)


@changing("moot doc read {document}")
def create(
    cluster: Cluster,
    document: Address,
    payload: Payload = "{}",
    who: AsPrincipal = "",
    if_not_exists: Annotated[
        bool, typer.Option("--if-not-exists", help="Succeed if the document already exists, and leave it unchanged.")
    ] = False,
) -> None:
    """Create a document.

    Exit codes: 0 created, or already exists (--if-not-exists). 2 invalid usage. 3 no node is reachable. 4 rejected, nothing
    changed. 5 outcome unknown: read the document.

    Example: moot doc create chat/lobby '{"title": "tea"}' --as alice@acme
    """
    target = document_of(document)
    body = _payload(payload)
    try:
        answer = cluster.call(lambda client: client.create(target.space, target.key, body), who)
    except DocumentExists:
        if not if_not_exists:
            raise
        if_json({"document": str(target), "position": None, "answer": None})
        say(f"{target} already exists")
    else:
        _show_answer(target, answer, f"{target} created")


@changing("moot doc read {document}")
def send(
    cluster: Cluster,
    document: Address,
    channel: Annotated[
        str, typer.Argument(help="Channel (handler name), as listed by `moot space show SPACE`.", metavar="CHANNEL")
    ],
    payload: Payload = "{}",
    who: AsPrincipal = "",
) -> None:
    """Send a message to a document and print the handler's result.

    When the command returns, the message is durable on a majority of the replicas.

    Exit codes: 0 success. 2 invalid usage. 3 no node is reachable. 4 rejected by the cluster or refused by the document,
    nothing changed. 5 outcome unknown: read the document before you retry.

    Example: moot doc send chat/lobby say '{"text": "hello"}' --as alice@acme
    """
    target = document_of(document)
    body = _payload(payload)
    answer = cluster.call(lambda client: client.send(target.space, target.key, channel, body), who)
    _show_answer(target, answer, "committed")


@changing("moot doc read {document}")
def identify(
    cluster: Cluster,
    document: Address,
    email: Annotated[str, typer.Option("--email", help="Email address to claim. Only in a plain cluster.")] = "",
    groups: Annotated[
        list[str] | None, typer.Option("--group", help="Group to claim; repeatable. Only in a plain cluster.")
    ] = None,
    who: AsPrincipal = "",
) -> None:
    """Send your email address and groups to a document's identify handler.

    In a secure cluster, they come from your token.

    Exit codes: 0 success. 2 invalid usage. 3 no node is reachable. 4 no such document, or access denied. 5 outcome unknown:
    retry.

    Example: moot doc identify orgs/acme --email ben@example.com --group leads --as ben@acme
    """
    target = document_of(document)
    answer = cluster.call(lambda client: client.identify(target.space, target.key, email=email, groups=groups or ()), who)
    _show_answer(target, answer, "identified")


@command
def read(
    cluster: Cluster,
    document: Address,
    who: AsPrincipal = "",
    at_least: Annotated[
        str, typer.Option("--at-least", help="Read from any replica that has reached this position, EPOCH.INDEX.")
    ] = "",
    stale: Annotated[
        bool, typer.Option("--any", help="Allow a stale read from the contacted node. Works without a quorum.")
    ] = False,
) -> None:
    """Read your view of a document.

    By default, the read is linearizable: it reflects every previously acknowledged write.

    Exit codes: 0 success. 2 invalid usage. 3 no node is reachable. 4 no such document, or access denied.

    Example: moot doc read chat/lobby --as alice@acme
    """
    target = document_of(document)
    consistency = Consistency.AT_LEAST if at_least else Consistency.ANY if stale else Consistency.LINEARIZABLE
    position = position_of(at_least) if at_least else None
    answer = cluster.call(lambda client: client.read(target.space, target.key, consistency=consistency, at_least=position), who)
    if_json({"document": str(target), "position": position_json(answer.position), "view": answer.value})
    say(f"{target} at {answer.position}", "dim")
    show_json(answer.value)


@command
def blob(
    cluster: Cluster,
    document: Address,
    hash: Annotated[str, typer.Argument(help="Blob hash, as shown in the view.", metavar="HASH")],
    output: Annotated[Path, typer.Option("--output", "-o", help="Output file.")],
    who: AsPrincipal = "",
    force: Overwrite = False,
) -> None:
    """Save a blob of a document to a file.

    Exit codes: 0 success. 2 invalid usage, or the file cannot be written. 3 no node is reachable. 4 no such document, or your
    view does not contain the blob.

    Example: moot doc blob album/wall 9f86d081884c7d65... --output wall.png --as alice@acme
    """
    target = document_of(document)
    check_writable(output, force=force)
    found = cluster.call(lambda client: client.blob(target.space, target.key, hash), who)
    with named_file("write", output):
        output.write_bytes(found.data)
    summary = {"hash": found.hash, "size": found.size, "media_type": found.media_type, "output": str(output)}
    if_json({"document": str(target), **summary})
    say(f"{output}: {counted(found.size, 'byte')} of {found.media_type}")


@command
def watch(
    cluster: Cluster,
    document: Address,
    who: AsPrincipal = "",
    count: Annotated[int, typer.Option("--count", help="Number of changes after which to exit; 0 for no limit.", min=0)] = 0,
    resume_after: Annotated[
        str, typer.Option("--after", help="Position (EPOCH.INDEX) to resume after. If it is too old, the full view is printed.")
    ] = "",
    wait: Annotated[
        bool, typer.Option("--wait", help="Wait for the document to be created, if it does not exist yet.")
    ] = False,
) -> None:
    """Stream the changes to a document until Ctrl-C.

    The command prints the full view, then each change and event as it is committed. It reconnects when nodes restart.

    With --json, each update is one line: {"position", "reset", "view"} or {"position", "reset", "patch"}, plus "events" if
    there are any.

    Exit codes: 0 --count was reached. 3 no node is reachable. 4 no such document, or access denied. 130 interrupted.

    Example: moot doc watch chat/lobby --as alice@acme
    """
    target = document_of(document)
    after = position_of(resume_after) if resume_after else None

    async def follow() -> None:
        printed = 0
        last = after
        async with cluster.client(who) as client, client.watch(*target, resume_after=after, wait=wait) as changes:
            async for change in changes:
                if change.position == last and not (change.reset or change.patch or change.events):
                    continue  # the watch only moved to another node
                last = change.position
                _show_change(change, wants_json())
                printed += 1
                if printed == count:
                    return

    run(follow())


def _show_change(change: Change, as_json: bool) -> None:
    if as_json:
        step: dict[str, Any] = {"view": change.view} if change.patch is None else {"patch": change.patch}
        if change.events:
            step["events"] = [{"name": each.name, "value": each.value} for each in change.events]
        print_line({"position": position_json(change.position), "reset": change.reset, **step})
        return

    label = Text(f"{change.position!s:<10}", style="bold cyan")
    if change.patch is None:
        out.print(label, Text("the whole view", style="dim"))
        show_json(change.view)

    lines = [_format_operation(operation) for operation in change.patch or ()]
    lines += [Text.assemble((each.name, "magenta"), f" {_compact(each.value)}") for each in change.events]
    if not lines and not change.reset:
        lines = [Text("no visible change", style="dim")]
    for line in lines:
        out.print(label, line, soft_wrap=True)
        label = Text(" " * 10)


def _compact(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)


def _format_operation(operation: dict[str, Any]) -> Text:
    """Format one patch operation on one line."""
    if operation["op"] == "splice":
        text = Text(f"{operation['path']} at {operation['at']}: ")
        if operation["delete"]:
            text.append(f"-{operation['delete']} ", style="red")
        if operation["insert"]:
            text.append("+" + _compact(operation["insert"]), style="green")
        return text
    value = _compact(operation["value"]) if "value" in operation else ""
    return Text.assemble(
        (operation["op"], "yellow" if operation["op"] == "remove" else "green"), f" {operation['path']} {value}"
    )


@command
def list_(
    cluster: Cluster,
    space: Annotated[str, typer.Argument(help="Space name.", metavar="SPACE")],
    prefix: Annotated[str, typer.Option("--prefix", help="Key prefix to filter by.")] = "",
    limit: Annotated[int, typer.Option("--limit", help="Maximum number of documents; 0 for all.", min=0)] = 1000,
    who: AsPrincipal = "",
    remains: Annotated[bool, typer.Option("--remains", help="List the keys that have only a history instead.")] = False,
) -> None:
    """List the documents of a space.

    With --remains, owners and operators see what else `moot doc erase` can remove: the histories of deleted documents and of
    refused creations. The key of an erased document is listed until it is purged.

    Exit codes: 0 success. 3 no node is reachable. 4 rejected.

    Example: moot doc list chat --prefix room-
    """

    async def list_rows(client: Client) -> list[tuple[str, Position, str]]:
        found = []
        if remains:
            rows = _remains_of(client, space, prefix)
        else:
            rows = ((key, at, "") async for key, at in client.list(space, prefix, min(limit, 1000) or 1000))
        async for row in rows:
            found.append(row)
            if limit and len(found) > limit:
                break
        return found

    rows = cluster.call(list_rows, who)
    more = bool(limit) and len(rows) > limit
    rows = rows[:limit] if limit else rows
    documents = [
        {"document": f"{space}/{key}", "position": position_json(at)} | ({"status": status} if remains else {})
        for key, at, status in rows
    ]
    if_json({"documents": documents, "more": more})
    if not rows:
        which = f" whose keys begin with {prefix}" if prefix else ""
        say(f"there are no {'remains of ' if remains else ''}documents in {space}{which}", hint="moot space list")
        return
    grid = table("document", ">position", *["status"] * remains)
    for key, position, status in rows:
        grid.add(f"{space}/{key}", position, *[status] * remains)
    out.print(grid)
    if more:
        say("and more; --limit 0 lists all, --prefix narrows", "dim")


async def _remains_of(client: Client, space: str, prefix: str) -> AsyncIterator[tuple[str, Position, str]]:
    async for page in pages_of(client.admin, space, remains=True):
        for each in page:
            if each.problem and each.key.startswith(prefix):
                yield each.key, Position(each.position.epoch, each.position.index), each.problem


@contextmanager
def removing(target: DocumentId) -> Iterator[None]:
    """Suggest checking the key if the document to remove is unknown. The usual next step would be to create it."""
    try:
        yield
    except UnknownDocument as error:
        failure = failure_of(error)
        failure.next_step = f"check the key: {moot('doc list', target.space)}"
        raise failure from None


@changing("moot doc read {document}")
def delete(cluster: Cluster, document: Address, who: AsPrincipal = "") -> None:
    """Delete a document.

    The key can be reused, unless the space decides on access to other documents. A new document with the same key starts in a
    later epoch.

    Exit codes: 0 deleted. 3 no node is reachable. 4 the document's code forbids it, or no such document. 5 outcome unknown:
    read the document.

    Example: moot doc delete chat/lobby --as alice@acme
    """
    target = document_of(document)
    with removing(target):
        position = cluster.call(lambda client: client.delete(target.space, target.key), who)
    if_json({"document": str(target), "position": position_json(position), "deleted": True})
    say(f"{target} deleted at {position}")
