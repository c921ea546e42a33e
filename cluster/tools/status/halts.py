"""The remedies for halted replicas (see `Halted.kind` in admin.proto), for frozen documents and for failed commands."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from cluster.foundation.suggestions import moot
from cluster.tools.rpc.rows import Row

FROZEN_SHOWN_MAX: Final = 5
SPACES_SHOWN_MAX: Final = 5
KEYS_SHOWN_MAX: Final = 3

REMEDIES: Final = {
    "command": "{isolation}",
    "asking": "wait a few seconds: the node is checking whether other replicas have applied the command",
    "rebuilding": "wait: the replica is being rebuilt from one that has applied the command",
    "isolating": "wait: the command is being isolated",
    "quorum": "start the nodes that are down; without a majority the command cannot be isolated",
    "system": "remove the cause (memory, release), delete suspects.json in the data directory of {node_id}, and restart it",
    "code": "restart {node_id} with a release, packages and memory that can run the code",
    "log": "restart {node_id}; if this recurs, replace its replica: {replacement}",
    "failed": "restart {node_id}, and report the traceback in its log as a bug: moot support bundle",
    "damaged": "wait: the shard's leader rebuilds the replica",
    "only_copy": "no other voter can rebuild it: keep the data directory of {node_id}, and see moot backup restore --help",
    "diverged": "moot doc divergences",
    "stalled": "wait; if this persists, start the nodes that are down: they may have the code",
    "parked": "start the nodes that are down; if they are gone or lost power, accept the loss: {isolation}",
    "split": "wait: it resumes when the parked document does",
    "lost": "wait: the shard's leader replaces the replica",
    "only_voter": "copy the data directory of {node_id}, then: {recovery}",
    "lagging": "see the log of {node_id}",
}


def recovery_command(*, lost: Iterable[str] = (), shard: int | None = None) -> str:
    """Return the command that previews the recovery of one shard, or from the loss of nodes."""
    return moot("shards recover", lost=",".join(sorted(lost)) or None, shard=shard, dry_run=True)


def remedy_of(row: Row) -> str:
    """Return the next step for a row of `halted`."""
    shard = row["shard"]
    command = (shard, row.get("raft_index"), row.get("offset"))
    return REMEDIES.get(row["kind"], "moot shards list --halted").format(
        node_id=row["node_id"],
        isolation=moot("shards isolate", *command, reason="TEXT", unsafe=row["kind"] == "parked"),
        replacement=moot("shards move", shard, from_=row["node_id"], to="NODE"),
        recovery=recovery_command(shard=shard),
    )


def text_of(row: dict[str, Any]) -> str:
    """Describe a row of `halted` in one sentence."""
    if row["kind"] == "parked":
        return f"{row['document']} is parked at entry {row['raft_index']} of shard {row['shard']}: {row['cause']}"
    return f"shard {row['shard']} halted on {row['node_id']} at entry {row['raft_index']}: {row['cause']}"


def frozen_warnings(documents: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield a message and a next step for each document that was frozen after aborts or an isolation."""
    for document in documents[:FROZEN_SHOWN_MAX]:
        cause = moot("space errors", document.partition("/")[0])
        thaw = moot("doc repair", document, thaw=True, reason="TEXT")
        yield f"{document} is frozen: its commands were aborted or isolated", f"fix the cause ({cause}), then: {thaw}"
    if len(documents) > FROZEN_SHOWN_MAX:
        yield "more documents are frozen", "`moot status --json` lists them as `frozen`"


def failing_spaces(statuses: Iterable[Any]) -> list[Row]:
    """Merge the `failing_spaces` of the nodes' GetStatus responses."""
    rows: dict[str, Row] = {}
    for each in [space for status in statuses for space in status.failing_spaces]:
        row = rows.setdefault(each.space, {"space": each.space, "keys": [], "kept": False})
        row["keys"] = sorted({*row["keys"], *each.keys})
        row["kept"] |= each.kept
    return [rows[space] for space in sorted(rows)]


def failure_warnings(spaces: Sequence[Row]) -> Iterator[tuple[str, str]]:
    """Yield a message and a next step for each row of `failing_spaces`."""
    for row in spaces[:SPACES_SHOWN_MAX]:
        space = row["space"]
        names = ", ".join(f"{space}/{key}" for key in row["keys"][:KEYS_SHOWN_MAX]) or f"documents of {space}"
        others = " and others" if len(row["keys"]) > KEYS_SHOWN_MAX else ""
        text = f"alarms or other unattended commands have failed in {names}{others}, and are not retried"
        if row["kept"]:
            yield (
                text,
                f"list them: {moot('doc failures', space)}; fix the cause, then: {moot('doc failures', space, repeat=True)}",
            )
        else:
            durable = "to make later failures durable and repeatable: moot node finish-upgrade"
            yield text, f"find them before the nodes restart: {moot('space errors', space)}; {durable}"
    if len(spaces) > SPACES_SHOWN_MAX:
        yield "more spaces have failed commands", "`moot status --json` lists them as `failing_spaces`"
