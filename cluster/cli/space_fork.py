"""`moot space fork`: copies the documents of a space from a restored node into a running cluster, as they were.

The copies are in a space of their own, whose newest code is the newest that the restored node has. So later code, which may
have damaged the documents, does not run on them.

Invariant: a document that is there is left alone. So the command can be repeated, and then goes on where it ended.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Container
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from cluster.cli.output import changing, if_json, progress, say, styled
from cluster.cli.reach import Cluster, reached, run
from cluster.cli.space import SpaceName, checked_space, plan_text
from cluster.client import Client
from cluster.command_errors import Exit, Refused
from cluster.errors import (
    ClusterError,
    DocumentExists,
    InvalidRequest,
    OutcomeUnknown,
    RetryableError,
    TooLarge,
    UnknownSpace,
)
from cluster.local.connections import NamedCluster, way_of_node
from cluster.overview.words import counted
from cluster.shard.model.document import DocumentCheckpoint, decode_record

AT_ONCE: Final = 8
"""Documents that are copied at a time, so that the cluster has room for its clients."""
PAGE: Final = 1_000
ATTEMPTS: Final = 30
PAUSE_S: Final = 1.0
"""Before a call is repeated: a leader may have died, or a disk is full."""
READS_MAX: Final = 20
"""Reads of a document that has older code. The node may have to compile the new one first."""


@changing("moot doc list {to}")
def fork(
    cluster: Cluster,
    name: SpaceName,
    to: Annotated[str, typer.Argument(help="The space that gets the copies.", metavar="NEW")],
    restored: Annotated[
        Path,
        typer.Option(
            "--from",
            help="The data directory that `moot backup restore` made. Its node runs on this machine.",
            metavar="DIRECTORY",
        ),
    ],
) -> Exit:
    """Copy all documents of a space from a restored node, as they were, into a new space of a running cluster.

    The new space gets the code that the old one had at that moment. Nothing is armed in the copies: no alarms, and no asks.

    Documents that are there already stay as they are. So repeat the command if it was interrupted. To get back documents that
    were deleted, name the same space twice: this works as long as it has no code that was deployed later.

    Exit codes: 0 all documents are there. 1 some are left out, and the command says why. 2 the directory is not that of a node.
    3 no node answers. 4 the new space has other code, nothing changed. 5 not known: repeat it.

    Example: moot space fork ledger ledger-before --from /var/lib/moot/before
    """
    checked_space(name)
    checked_space(to)
    count, left_out = run(_forked(way_of_node(restored), cluster, name, to))
    if_json({"space": name, "to": to, "documents": count, "left_out": left_out})
    say(styled(to, "bold") + f" has {counted(count - len(left_out), 'document')} of {name} as they were")
    for key, why in left_out.items():
        say(f"{name}/{key} is left out: {why}", "yellow")
    return Exit.NO if left_out else Exit.DONE


async def _forked(way: NamedCluster, cluster: Cluster, name: str, to: str) -> tuple[int, dict[str, str]]:
    """How many documents the restored space has, and why some are left out."""
    left_out: dict[str, str] = {}
    async with reached(way) as past, cluster.client() as present:
        codes = await _deployed(past, present, name, to)
        there = {key async for key, _ in present.list(to, page_size=PAGE)}
        keys = [key async for key, _ in past.list(name, page_size=PAGE)]

        async def copy(key: str) -> None:
            why = await _copied(past, present, name, to, key, codes)
            if why:
                left_out[key] = why
            advance()

        lacking = [key for key in keys if key not in there]
        with progress("copying", len(lacking)) as advance:
            for first in range(0, len(lacking), AT_ONCE):
                await asyncio.gather(*map(copy, lacking[first : first + AT_ONCE]))
    return len(keys), left_out


async def ask_patiently(client: Client, method: str, **fields: Any) -> Any:
    """An admin call that waits until the cluster can answer. Every call here may be made twice."""
    for _ in range(ATTEMPTS):
        with contextlib.suppress(RetryableError, OutcomeUnknown):
            return await client.admin(method, **fields)
        await asyncio.sleep(PAUSE_S)
    return await client.admin(method, **fields)


# -- code --------------------------------------------------------------------------------------------------------------------


async def _deployed(past: Client, present: Client, name: str, to: str) -> frozenset[bytes]:
    """Make the new space with the code that documents of the old one have when they are used. Returns the hashes.

    Raises CommandFailed if there is such a space, and its documents would get other code.
    """
    standing = standing_in(await ask_patiently(past, "GetSpace", space=name))
    wanted = in_use(standing)
    try:
        found = {each.code_hash for each in standing_in(await ask_patiently(present, "GetSpace", space=to))}
    except UnknownSpace:
        for code, each in wanted.items():
            bundle = (await ask_patiently(past, "GetBundle", code_hash=code)).bundle
            await ask_patiently(present, "DeploySpace", space=to, bundle=bundle, plan=each.plan, drop_fields=True)
    else:
        if found - {each.code_hash for each in standing} or wanted.keys() - found:
            raise Refused(
                f"{to} has other code than the restored {name}, and it would run on the copies",
                next_step=f"name a new space; or if the code of {to} is wrong: moot space rollback {to}",
                reason="OTHER_CODE",
            )
    return frozenset(wanted)


def in_use(standing: list[Any]) -> dict[bytes, Any]:
    """The deployments whose code documents have when they are used, by its hash."""
    newest = max([place for place, each in enumerate(standing) if plan_text(each.plan) == "all"], default=0)
    return {each.code_hash: each for each in standing[newest:]}


def standing_in(shown: Any) -> list[Any]:
    """The deployments of a space that were not rolled back."""
    return [each for each in shown.timeline if not each.withdrawn]


# -- documents ---------------------------------------------------------------------------------------------------------------


async def _copied(past: Client, present: Client, name: str, to: str, key: str, codes: frozenset[bytes]) -> str:
    """Copy a document. Returns why that is not possible, or an empty text."""
    record = await used_record(past, name, key, codes)
    if record.code_hash not in codes:
        return "it has older code, because it is frozen or its upgrade failed"
    try:
        await ask_patiently(
            present,
            "ForkDocument",
            document={"space": to, "key": key},
            source=f"{name}/{key}",
            position={"epoch": record.epoch, "index": record.index},
            code_hash=record.code_hash,
            state=record.state,
        )
    except DocumentExists:
        return ""
    except (InvalidRequest, TooLarge) as error:
        return error.message
    return ""


async def used_record(past: Client, name: str, key: str, codes: Container[bytes]) -> DocumentCheckpoint:
    """The record of a document. If nobody has used it since a deployment, it gets its code by being read."""
    for reads in range(READS_MAX):
        answer = await ask_patiently(past, "InspectDocument", document={"space": name, "key": key}, with_record=True)
        record = decode_record(answer.record)
        if record.code_hash in codes or record.frozen or record.upgrade_failed:
            break
        await asyncio.sleep(reads * 0.1)
        with contextlib.suppress(ClusterError):  # its gate may say no, after the upgrade
            await past.read(name, key)
    return record
