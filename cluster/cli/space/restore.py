"""`moot space restore`: puts many documents back under their own keys, from their histories or from a restored node."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final, get_args

import typer

from cluster.cli.backup.commands import moment_ms
from cluster.cli.cluster_calls import AsPrincipal, Cluster, document_of, open_client
from cluster.cli.consent import Consent, Digest
from cluster.cli.doc.fork import WithAlarms, WithoutAlarms, check_alarm_options, say_alarms_left, say_failures_left, snapshot_at
from cluster.cli.doc.history import warn
from cluster.cli.document_plans import Force, Recreate, RecreateErased, accept_some, plan_json, say_planned
from cluster.cli.output import command, failure_of, if_json, named_file, progress, say
from cluster.cli.space.commands import SpaceName, checked_space
from cluster.cli.space.fork import PAGE
from cluster.client import Client
from cluster.errors import ClusterError, OutcomeUnknown, RetryableError, UnknownDocument
from cluster.foundation.access import NODE_OPERATOR
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.ids import DocumentId, Position
from cluster.replay.file import position_of
from cluster.tools.admin.history import exported_state, position_at_time
from cluster.tools.local.connections import access_to_node
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.transfer.calls import Admin, Backoff, Consents
from cluster.tools.transfer.restoring import Outcome, Restorer, Result, Snapshot, current_snapshot

_ABSENT: Final = Result("skipped", cause="it did not exist at that time")


@command
def restore(
    cluster: Cluster,
    name: SpaceName,
    at: Annotated[
        str, typer.Option("--at", help="Point in time with its zone, such as '2026-12-24 18:30+01:00'.", metavar="TIME")
    ] = "",
    restored: Annotated[
        Path | None,
        typer.Option(
            "--from",
            help="Data directory created by `moot backup restore`, instead of --at. Its node must be running on this machine.",
            metavar="DIRECTORY",
        ),
    ] = None,
    prefix: Annotated[str, typer.Option("--prefix", help="Restore only the keys with this prefix.")] = "",
    keys: Annotated[list[str] | None, typer.Option("--key", help="Restore only this key. Repeatable.", metavar="KEY")] = None,
    reason: Annotated[str, typer.Option("--reason", help="Reason, recorded in the histories.")] = "",
    thaw: Annotated[bool, typer.Option("--thaw", help="Also unfreeze documents, as in `moot doc repair`.")] = False,
    log: Annotated[
        Path | None, typer.Option("--log", help="File that records each result, for resuming.", metavar="FILE")
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Check each document without changing it.")] = False,
    who: AsPrincipal = "",
    with_alarms: WithAlarms = False,
    without_alarms: WithoutAlarms = False,
    force: Force = False,
    recreate: Recreate = False,
    recreate_erased: RecreateErased = False,
    digest: Digest = "",
) -> Exit:
    """Put the documents of a space back to their state at an earlier time.

    Each document gets its earlier fields and files with one logged command, as with `moot doc repair --back-to`. Its later
    writes are lost. Documents that did not exist at that time are skipped. Roll back bad code first.

    With --at, the states come from the documents' histories, and include a deleted document only if --key names it. With
    --from, they come from an archive, and include all deleted documents.

    A document whose state undoes a deletion, an erasure or a loss of access is restored last, and only with consent.

    To resume, repeat the command with the same --log. Documents that are done are skipped, and keep their newer writes.

    Exit codes: 0 success. 1 some documents failed (the causes are printed). 2 invalid usage. 3 no node is reachable. 4 the
    request was rejected. 5 outcome unknown: run it again.

    Example: moot space restore ledger --at '2026-12-21 18:30Z' --reason "version 2 was wrong" --log restore.jsonl
    """
    checked_space(name)
    check_alarm_options(with_alarms=with_alarms, without_alarms=without_alarms)
    _check_options(at, restored, prefix, keys, reason)
    named = {document_of(f"{name}/{key}") for key in keys or ()}
    at_ms = moment_ms(at) if at else 0.0
    access = None if restored is None else access_to_node(restored)
    results = _Results(log, at or str(restored), dry_run=dry_run)
    consent = Consent("Restore these documents too?", digest, force=force, recreate=recreate, recreate_erased=recreate_erased)
    consents = Consents()
    held: dict[DocumentId, Result] = {}

    def report(advance: Callable[[], None], document: DocumentId, result: Result) -> None:
        advance()
        if str(document) in consents.wanted and not dry_run:
            held[document] = result
        else:
            held.pop(document, None)
            results.add(document, result)

    async def put_back(client: Client) -> None:
        async with AsyncExitStack() as stack:
            past = None if access is None else await stack.enter_async_context(open_client(access, NODE_OPERATOR))
            documents = set(map(DocumentId.parse, consents.accepted)) or set(named)
            if not documents:
                for each in filter(None, (client, past)):
                    documents |= {DocumentId(name, key) async for key, _ in each.list(name, prefix=prefix, page_size=PAGE)}

            source = partial(_from_node, past.admin) if past else partial(_from_history, client.admin, cluster.routes, at_ms)
            remaining = sorted(each for each in documents if str(each) not in results.done)
            restorer = Restorer(
                client.admin, reason, thaw, dry_run, with_alarms=with_alarms, without_alarms=without_alarms, consents=consents
            )
            with progress("checking" if dry_run else "restoring", len(remaining)) as advance:
                await restorer.put_back_all(remaining, source, partial(report, advance))

    try:
        cluster.call(put_back, who)
        if not dry_run:
            accept_some(consents, consent)
        if consents.accepted:
            cluster.call(put_back, who)
    except ClusterError as error:
        failed = failure_of(error)
        if results.rows and not dry_run:
            failed.state = "some documents may have been restored; repeat the command to resume"
        raise failed from None
    for document, result in held.items():
        results.add(document, result)
    counts = Counter(row["outcome"] for row in results.rows)
    totals = {outcome: counts[outcome] for outcome in get_args(Outcome)} | {"done_before": len(results.done)}
    if_json({"space": name, "dry_run": dry_run, **totals, "documents": results.rows, **plan_json(consents, consent)})
    summary = ", ".join(f"{count:,} {what.replace('_', ' ')}" for what, count in totals.items() if count)
    say(f"{'dry run of ' if dry_run else ''}{name}: {summary or 'no documents'}")
    say_alarms_left(sum(row["alarms_left"] for row in results.rows))
    say_failures_left(sum(row["failures_left"] for row in results.rows))
    if dry_run:
        say_planned(consents, consent)
    return Exit.NO if counts["failed"] else Exit.DONE


def _check_options(at: str, restored: Path | None, prefix: str, keys: list[str] | None, reason: str) -> None:
    if bool(at) == (restored is not None):
        raise WrongUsage("exactly one of --at and --from is required", state="nothing was sent")
    if prefix and keys:
        raise WrongUsage("--prefix and --key are mutually exclusive", state="nothing was sent")
    if not reason.strip():
        raise WrongUsage("a restore requires a reason", state="nothing was sent", next_step="--reason TEXT")


class _Results:
    """Prints the result of each document, and appends it to the log file.

    source: the value of --at or --from. The file's lines about other sources are ignored.
    done: the documents that the file lists as finished by an earlier run.
    """

    def __init__(self, log: Path | None, source: str, *, dry_run: bool) -> None:
        self._log = None if dry_run else log
        self._source = source
        self.rows: list[dict[str, Any]] = []
        self.done: set[str] = set()
        text = b""
        if log is not None:
            with named_file("read", log, "nothing was sent"), suppress(FileNotFoundError):
                text = log.read_bytes()
        for line in text.splitlines():
            with suppress(ValueError, KeyError, TypeError):  # a crash can truncate a line
                row = json.loads(line)
                if row["source"] == source and row["outcome"] != "failed":
                    self.done.add(row["document"])
        self._append("\n" if text and not text.endswith(b"\n") else "")

    def add(self, document: DocumentId, result: Result) -> None:
        fields = [each["path"].removeprefix("/") for each in result.patch]
        row: dict[str, Any] = {"document": str(document), "outcome": result.outcome, "fields": fields, "cause": result.cause}
        row["alarms_left"] = result.alarms_left
        row["failures_left"] = result.failures_left
        self.rows.append(row)
        self._append(json.dumps(row | {"source": self._source}) + "\n")
        line = ": ".join(filter(None, (str(document), result.outcome, result.cause or ", ".join(fields))))
        say(line, "yellow" if result.outcome == "failed" else "dim")

    def _append(self, text: str) -> None:
        if self._log is not None:
            with named_file("write", self._log, "the restore has stopped"), self._log.open("a") as file:
                file.write(text)


async def _from_history(admin: Admin, routes: Sequence[NodeRoute], at_ms: float, document: DocumentId) -> Snapshot | Result:
    backoff = Backoff()
    while True:
        try:
            position = await position_at_time(routes, document, at_ms)
            if position is None:
                return _ABSENT
            with suppress(UnknownDocument):
                if (current := await current_snapshot(admin, document)).position == position:
                    return current  # most documents need no replay
            return await _replay_to(routes, document, position)
        except UnknownDocument:
            return _ABSENT
        except (RetryableError, OutcomeUnknown) as error:
            await backoff.wait(error)


async def _replay_to(routes: Sequence[NodeRoute], document: DocumentId, position: Position) -> Snapshot | Result:
    exported = await exported_state(routes, document, (position.epoch, position.index), warn)
    try:
        return snapshot_at(exported, position.index, position.epoch)
    except UnknownDocument as error:
        is_known = position == position_of(exported) or position in map(position_of, exported["commands"])
        return _ABSENT if is_known else Result("failed", cause=error.message)


async def _from_node(origin: Admin, document: DocumentId) -> Snapshot | Result:
    try:
        return (await current_snapshot(origin, document))._replace(origin=origin)
    except UnknownDocument:
        return _ABSENT
