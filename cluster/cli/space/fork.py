"""`moot space fork`: copies the documents of a space from a restored node into a running cluster.

The copies go into a separate space whose newest code is that of the restored node. Later code, which may have corrupted the
documents, therefore does not run on them.

Invariant: existing documents are never modified, so repeating the command resumes the copy.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Container
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from cluster.cli.cluster_calls import Cluster, open_client, run
from cluster.cli.consent import Consent, Digest
from cluster.cli.doc.fork import WithAlarms, WithoutAlarms, check_alarm_options, say_alarms_left, say_failures_left
from cluster.cli.document_plans import Force, Recreate, RecreateErased, accept_some, plan_json
from cluster.cli.output import changing, err, if_json, progress, say, styled
from cluster.cli.selection import with_selection
from cluster.cli.space.commands import SpaceName, checked_space, plan_text
from cluster.client import Client
from cluster.documents.deploy.bundle import code_hash
from cluster.documents.deploy.restamping import restamped
from cluster.errors import (
    ClusterError,
    ConsentRequired,
    DocumentExists,
    FileGone,
    InvalidRequest,
    OutcomeUnknown,
    RetryableError,
    TooLarge,
    UnknownSpace,
)
from cluster.foundation.access import NODE_OPERATOR
from cluster.foundation.command_errors import Exit, Refused
from cluster.foundation.humanize import counted
from cluster.foundation.suggestions import moot
from cluster.ids import DocumentId, Position
from cluster.shard.model.document import DocumentCheckpoint, decode_record
from cluster.shard.model.purge_summary import Markers
from cluster.tools.local.connections import NamedCluster, access_to_node
from cluster.tools.rpc.consent import consenting
from cluster.tools.transfer.calls import Admin, Consents, Problem, Report
from cluster.tools.transfer.deployments import restamp
from cluster.tools.transfer.importing import copy_retired_keys, import_markers
from cluster.tools.transfer.restoring import AT_ONCE, Restorer, Result, Snapshot

PAGE: Final = 1_000
ATTEMPTS: Final = 30
PAUSE_S: Final = 1.0
"""The delay before a retry, for example after a leader failure or on a full disk."""
READS_MAX: Final = 20
"""The maximum number of reads that try to trigger a document's upgrade. The node may need to compile the code first."""


@changing("moot doc list {to}")
def fork(
    cluster: Cluster,
    name: SpaceName,
    to: Annotated[str, typer.Argument(help="Target space.", metavar="NEW")],
    restored: Annotated[
        Path,
        typer.Option(
            "--from",
            help="Data directory created by `moot backup restore`. Its node must be running on this machine.",
            metavar="DIRECTORY",
        ),
    ],
    with_alarms: WithAlarms = False,
    without_alarms: WithoutAlarms = False,
    force: Force = False,
    recreate: Recreate = False,
    recreate_erased: RecreateErased = False,
    digest: Digest = "",
) -> Exit:
    """Copy all documents of a space from a restored node into a new space of a running cluster.

    The new space gets the code that the original had at the restored point in time. The copies have no asks or flows.
    Retired keys stay retired. A document that undoes a deletion, an erasure or a loss of access is copied only with consent.

    Existing documents are left unchanged, so you can repeat an interrupted command. To put documents back under their own keys,
    use `moot space restore`.

    Exit codes: 0 all documents were copied. 1 some were skipped (the reasons are printed). 2 not a node's data directory. 3 no
    node is reachable. 4 the target space has different code, nothing changed. 5 outcome unknown: retry.

    Example: moot space fork ledger ledger-before --from /var/lib/moot/before
    """
    checked_space(name)
    checked_space(to)
    check_alarm_options(with_alarms=with_alarms, without_alarms=without_alarms)
    access = access_to_node(restored)
    consent = Consent("Copy these documents too?", digest, force=force, recreate=recreate, recreate_erased=recreate_erased)
    consents = Consents()
    restorer_of = partial(Restorer, with_alarms=with_alarms, without_alarms=without_alarms, consents=consents)
    count, results, erased = run(_fork_space(access, cluster, name, to, restorer_of))
    accept_some(consents, consent)
    if consents.accepted:
        results |= run(_fork_space(access, cluster, name, to, restorer_of))[1]
    if erased:
        cluster.call(lambda client: import_markers(client.admin, to, erased))
    left_out = {key: result.cause for key, result in results.items() if result.outcome == "failed"}
    alarms_left = sum(result.alarms_left for result in results.values())
    failures_left = sum(result.failures_left for result in results.values())
    if_json(
        {
            "space": name,
            "to": to,
            "documents": count,
            "left_out": left_out,
            "alarms_left": alarms_left,
            "failures_left": failures_left,
            **plan_json(consents, consent),
        }
    )
    say(styled(to, "bold") + f" has {counted(count - len(left_out), 'document')} of {name} as they were")
    say_alarms_left(alarms_left)
    say_failures_left(failures_left)
    for key, why in left_out.items():
        say(f"{name}/{key} is left out: {why}", "yellow")
    return Exit.NO if left_out else Exit.DONE


async def _fork_space(
    access: NamedCluster, cluster: Cluster, name: str, to: str, restorer_of: Callable[[Admin], Restorer]
) -> tuple[int, dict[str, Result], Markers]:
    """Return the number of documents and of refused retired keys, and the result for each one that the target space lacked.

    The markers of the erased keys come third.
    """
    results: dict[str, Result] = {}
    async with open_client(access, NODE_OPERATOR) as past, cluster.client() as present:
        codes = await _create_target_space(past, present, name, to)
        taken: list[Problem] = []
        erased = await copy_retired_keys(past.admin, name, present.admin, to, Report(taken.append))
        results |= {each.key: Result("failed", cause=each.cause) for each in taken}
        existing = {key async for key, _ in present.list(to, page_size=PAGE)}
        keys = [key async for key, _ in past.list(name, page_size=PAGE)]
        restorer = restorer_of(present.admin)

        async def copy(key: str) -> None:
            results[key] = await _copy_document(past, restorer, name, to, key, codes)
            advance()

        missing = [key for key in keys if key not in existing]
        with progress("copying", len(missing)) as advance:
            for first in range(0, len(missing), AT_ONCE):
                await asyncio.gather(*map(copy, missing[first : first + AT_ONCE]))
    return len(keys) + len(taken), results, erased


async def call_with_retries(client: Client, method: str, **fields: Any) -> Any:
    """Make an admin call, retrying until the cluster responds. The call must be idempotent."""
    for _ in range(ATTEMPTS):
        with contextlib.suppress(RetryableError, OutcomeUnknown):
            return await client.admin(method, **fields)
        await asyncio.sleep(PAUSE_S)
    return await client.admin(method, **fields)


# -- code --------------------------------------------------------------------------------------------------------------------


async def _create_target_space(past: Client, present: Client, name: str, to: str) -> frozenset[bytes]:
    """Create the target space with the code that is in use in the source space, and return the code hashes.

    Raises CommandFailed if the target space exists and its documents would get different code.
    """
    standing = standing_in(await call_with_retries(past, "GetSpace", space=name))
    wanted = in_use(standing)
    bundles = {code: (await call_with_retries(past, "GetBundle", code_hash=code)).bundle for code in wanted}

    try:
        found = {each.code_hash for each in standing_in(await call_with_retries(present, "GetSpace", space=to))}
    except UnknownSpace:
        for code, each in wanted.items():
            order = {"space": to, "bundle": bundles[code], "plan": each.plan}
            await consenting(partial(call_with_retries, present), "DeploySpace", **order, force=True, as_stored=True)
    else:
        same = {each.code_hash for each in standing} | {code_hash(restamped(bundle)) for bundle in bundles.values()}
        if found - same or wanted.keys() - found:
            raise Refused(
                f"the code of space {to} differs from that of the restored space {name}, and would run on the copied documents",
                next_step=f"name a new space; or if the code of {to} is wrong: {moot('space rollback', to)}",
                reason="OTHER_CODE",
            )

    if problem := await restamp(present.admin, to, bundles.values()):
        err.print(with_selection(problem), style="yellow", soft_wrap=True)
    return frozenset(wanted)


def in_use(standing: list[Any]) -> dict[bytes, Any]:
    """Return the deployments that documents upgrade to on their next use, by code hash."""
    newest = max([index for index, each in enumerate(standing) if plan_text(each.plan) == "all"], default=0)
    return {each.code_hash: each for each in standing[newest:]}


def standing_in(response: Any) -> list[Any]:
    """The deployments of a space that were not rolled back."""
    return [each for each in response.timeline if not each.withdrawn]


# -- documents ---------------------------------------------------------------------------------------------------------------


async def _copy_document(past: Client, restorer: Restorer, name: str, to: str, key: str, codes: frozenset[bytes]) -> Result:
    """Copy a document, unless the target space has it."""
    record = await used_record(past, name, key, codes)
    if record.code_hash not in codes:
        return Result("failed", cause="it has older code, because it is frozen or its upgrade failed")
    snapshot = Snapshot(
        DocumentId(name, key),
        Position(record.epoch, record.index),
        record.code_hash,
        record.state,
        past.admin,
        failed=record.failed,
    )
    try:
        return await restorer.create(DocumentId(to, key), snapshot)
    except DocumentExists:
        return Result("unchanged")
    except (ConsentRequired, FileGone, InvalidRequest, TooLarge) as error:
        return Result("failed", cause=error.message)


async def used_record(past: Client, name: str, key: str, codes: Container[bytes]) -> DocumentCheckpoint:
    """Return the checkpoint of a document, first reading the document to trigger any pending upgrade."""
    for reads in range(READS_MAX):
        answer = await call_with_retries(past, "InspectDocument", document={"space": name, "key": key}, with_record=True)
        record = decode_record(answer.record)
        if record.code_hash in codes or record.frozen or record.upgrade_failed:
            break
        await asyncio.sleep(reads * 0.1)
        with contextlib.suppress(ClusterError):  # the gate may deny the read, but only after the upgrade
            await past.read(name, key)
    return record
