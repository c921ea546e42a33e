"""`moot space restore-fields`: recovers the values of fields that a deployment or a rollback dropped.

The values are taken from each document's history and written back by one logged command, like any repair.

Invariant: later writes are preserved, so repeating the command resumes the recovery.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from cluster.cli.cluster_calls import AsPrincipal, Cluster, run
from cluster.cli.output import changing, if_json, progress, say, styled
from cluster.cli.space.commands import SpaceName, checked_space
from cluster.cli.space.fork import PAGE, call_with_retries, in_use, standing_in, used_record
from cluster.client import Client
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Program
from cluster.documents.state.operator_patch import OPERATIONS_MAX
from cluster.errors import ClusterError, InvalidRequest, PositionMoved
from cluster.foundation.command_errors import Exit
from cluster.foundation.humanize import counted
from cluster.ids import DocumentId
from cluster.replay.dropped_values import regained
from cluster.tools.admin.history import best_export
from cluster.tools.admin.versions import Versions
from cluster.tools.rpc.calls import NodeRoute
from cluster.tools.rpc.gateways import gateways
from cluster.tools.transfer.restoring import AT_ONCE

ATTEMPTS: Final = 10
"""The maximum number of attempts for a document that is modified concurrently."""
SHOWN_MAX: Final = 20
BEGINNING: Final = (1, 1)
"""The full history is needed. If the nodes have truncated it, the archive is read."""


@changing("moot space show {name}")
def restore_fields(cluster: Cluster, name: SpaceName, who: AsPrincipal = "") -> Exit:
    """Recover the values of fields that a deployment or a rollback dropped.

    First deploy code that has these fields: roll back, add them again, or declare `was="old name"` on the new fields. The
    command then finds in each document's history the values from just before the fields were dropped, and writes them back as a
    repair. A value that has been written since is not overwritten. You can repeat the command after an interruption.

    Exit codes: 0 success. 1 some documents were skipped (the reasons are printed). 3 no node is reachable. 4 no such space. 5
    outcome unknown: retry.

    Example: moot space restore-fields guestbook
    """
    checked_space(name)
    changed, left_out = run(_restore_documents(name, who, cluster))
    if_json({"space": name, "documents": changed, "left_out": left_out})
    say(styled(name, "bold") + f": {counted(changed, 'document')} got values back")
    if not changed and not left_out:
        say("only fields that the deployed code has get values back: if one is missing, deploy it first", "dim")
    for key, why in list(left_out.items())[:SHOWN_MAX]:
        say(f"{name}/{key}: {why}", "yellow")
    if len(left_out) > SHOWN_MAX:
        say(f"and {len(left_out) - SHOWN_MAX} more: --json has them all", "dim")
    return Exit.NO if left_out else Exit.DONE


async def _restore_documents(name: str, who: str, cluster: Cluster) -> tuple[int, dict[str, str]]:
    """Return the number of documents that changed, and why each skipped one was skipped."""
    left_out: dict[str, str] = {}
    changed: set[str] = set()
    routes = await gateways(cluster.routes)
    async with cluster.client(who) as client:
        shown = await call_with_retries(client, "GetSpace", space=name)
        codes = in_use(standing_in(shown))
        versions = Versions(partial(call_with_retries, client), shown)
        loader = BundleLoader()
        programs: dict[str, Program] = {}
        for code in codes:
            programs[code.hex()] = loader.load((await call_with_retries(client, "GetBundle", code_hash=code)).bundle)
        keys = [key async for key, _ in client.list(name, page_size=PAGE)]

        async def restore(key: str) -> None:
            try:
                count, why = await _restored_one(client, routes, DocumentId(name, key), programs, codes, versions)
            except ClusterError as error:
                count = 0
                why = error.message
            if count:
                changed.add(key)
            if why:
                left_out[key] = why
            advance()

        with progress("restoring", len(keys)) as advance:
            for first in range(0, len(keys), AT_ONCE):
                await asyncio.gather(*map(restore, keys[first : first + AT_ONCE]))
    return len(changed), dict(sorted(left_out.items()))


async def _restored_one(
    client: Client,
    routes: Mapping[str, NodeRoute],
    document: DocumentId,
    programs: dict[str, Program],
    codes: Mapping[bytes, Any],
    versions: Versions,
) -> tuple[int, str]:
    """Return the number of values restored to a document, and a description of any that were not. Raises ClusterError."""
    named = {"space": document.space, "key": document.key}
    written = 0
    conflicts = 0
    lists: dict[str, None] = {}
    finished: set[str] = set()

    while True:  # each round undoes the losses of one upgrade
        record = await used_record(client, *document, codes)
        if record.code_hash not in codes:
            return written, "it has older code, because it is frozen or its upgrade failed"
        if record.epoch == 1 and not record.upgraded_index:
            return 0, ""  # the document was never upgraded

        exported = (await best_export(routes, document, BEGINNING)).unwrap()
        await versions.fetch([record.code_hash, *map(bytes.fromhex, exported["bundles"])])
        try:
            found = regained(
                exported, programs[record.code_hash.hex()], record.state, programs, versions.renames, versions.line
            )
        except InvalidRequest as error:
            return written, error.message
        lists |= dict.fromkeys(found.left_out)
        if not found.patch or found.reason in finished:
            if lists:
                return written, f"{', '.join(lists)} changed since, and keeps its elements"
            return written, ""

        expected = {"epoch": record.epoch, "index": record.index}
        try:
            for first in range(0, len(found.patch), OPERATIONS_MAX):
                operations = found.patch[first : first + OPERATIONS_MAX]
                patch = json.dumps(operations).encode()
                answer: Any = await client.admin(
                    "RepairDocument", document=named, patch=patch, reason=found.reason, expected=expected
                )
                expected = {"epoch": answer.position.epoch, "index": answer.position.index}
                written += len(operations)
            finished.add(found.reason)
        except PositionMoved:
            conflicts += 1
            if conflicts == ATTEMPTS:
                raise
