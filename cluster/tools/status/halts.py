"""The remedies for halted replicas (see `Halted.kind` in admin.proto) and for frozen documents."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from typing import Any, Final

FROZEN_SHOWN_MAX: Final = 5
_ISOLATE: Final = "moot shards isolate {shard} {raft_index} {offset} --reason TEXT"

REMEDIES: Final = {
    "command": _ISOLATE,
    "asking": "wait a few seconds: the node is checking whether other replicas have applied the command",
    "rebuilding": "wait: the replica is being rebuilt from one that has applied the command",
    "isolating": "wait: the command is being isolated",
    "quorum": "start the nodes that are down; without a majority the command cannot be isolated",
    "system": "remove the cause (memory, release), delete suspects.json in the data directory of {node_id}, and restart it",
    "code": "restart {node_id} with a release, packages and memory that can run the code",
    "log": "restart {node_id}; if this recurs, replace its replica: moot shards move {shard} --from {node_id} --to NODE",
    "failed": "restart {node_id}, and report the traceback in its log as a bug: moot support bundle",
    "damaged": "wait: the shard's leader rebuilds the replica",
    "only_copy": "no other voter can rebuild it: keep the data directory of {node_id}, and see moot backup restore --help",
    "diverged": "moot doc divergences",
    "stalled": "wait; if this persists, start the nodes that are down: they may have the code",
    "parked": f"start the nodes that are down; if they are gone or lost power, accept the loss: {_ISOLATE} --unsafe",
    "split": "wait: it resumes when the parked document does",
    "lost": "wait: the shard's leader replaces the replica",
    "only_voter": "copy the data directory of {node_id}, then: {recovery}",
    "lagging": "see the log of {node_id}",
}


def recovery_command(what: str, archive_options: str) -> str:
    """Return the command that previews a recovery. `what` is its --lost or --shard option."""
    return " ".join(filter(None, ("moot shards recover", what, archive_options, "--dry-run")))


def remedy_of(row: dict[str, Any], archive_options: str = "") -> str:
    """Return the next step for a row of `halted`. Nodes before release 0.4 report no kind."""
    without_kind = _ISOLATE if row.get("document") else "moot shards list --halted"
    recovery = recovery_command(f"--shard {row['shard']}", archive_options)
    return REMEDIES.get(row.get("kind") or "", without_kind).format(**row, recovery=recovery)


def text_of(row: dict[str, Any]) -> str:
    """Describe a row of `halted` in one sentence."""
    if row.get("kind") == "parked":
        return f"{row['document']} is parked at entry {row['raft_index']} of shard {row['shard']}: {row['cause']}"
    return f"shard {row['shard']} halted on {row['node_id']} at entry {row['raft_index']}: {row['cause']}"


def frozen_warnings(documents: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield a message and a next step for each document that was frozen after aborts or an isolation."""
    for document in documents[:FROZEN_SHOWN_MAX]:
        cause = f"moot space errors {document.partition('/')[0]}"
        thaw = f"moot doc repair {shlex.quote(document)} --thaw --reason TEXT"
        yield f"{document} is frozen: its commands were aborted or isolated", f"fix the cause ({cause}), then: {thaw}"
    if len(documents) > FROZEN_SHOWN_MAX:
        yield "more documents are frozen", "moot status --json lists them as `frozen`"
