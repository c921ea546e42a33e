"""The next step to suggest to a user for each error."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from cluster.errors import (
    ClusterError,
    HandlerFailed,
    InvalidBundle,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
    UnknownSpace,
)
from cluster.foundation.suggestions import quoted


class Unreached(Unavailable):
    """Raised when no node of the cluster responds.

    next_step: the action to suggest to the user.
    """

    def __init__(self, message: str, next_step: str) -> None:
        super().__init__(message)
        self.next_step = next_step


NEXT_STEPS: Final = {
    "UNKNOWN_SPACE": "deploy it: moot space deploy NAME FILE; `moot space list` shows the deployed spaces",
    "CONSENT_REQUIRED": "repeat the command to review the current plan",
    "UNKNOWN_SHARD": "`moot shards list` shows the existing shards",
    "UNKNOWN_FAILURE": "`moot doc failures SPACE/KEY` lists the failed commands",
    "UNKNOWN_NODE": "`moot nodes` shows the existing nodes",
    "MEMBER_REQUIRED": "connect to one of these members: --address HOST:PORT",
    "INVALID_MOVE": "`moot shards list` shows the placement; `moot shards show SHARD` shows the changes in progress",
    "UNDER_MAINTENANCE": (
        "wait, or end that maintenance once its nodes are running again: moot node maintenance NODE --end (--host for a host)"
    ),
    "NODE_DOWN": "check moot status; if the node only appears to be down, pass --force",
    "NODE_ALIVE": (
        "declare only dead nodes lost; if the node has just died, wait until `moot nodes --why NODE` shows that all nodes "
        "consider it dead"
    ),
    "LOSS_INCOMPLETE": "start the unreachable nodes to avoid data loss; add any that are permanently lost to --lost",
    "QUORUM_STANDS": "to remove a permanently lost node: moot node decommission NODE",
    "NOT_HALTED": "`moot shards list --halted` shows the halted replicas",
    "COMMAND_APPLIED": "`moot status` shows how to resume the halted replicas",
    "ISOLATION_UNSAFE": "start the nodes that do not answer; or accept the loss: --unsafe",
    "NOTHING_SURVIVES": "start one of the nodes that have a replica: moot shards list",
    "UNKNOWN_DOCUMENT": "create it: moot doc create SPACE/KEY",
    "UPLOAD_LOST": "upload the file again and send the new reference; this release's clients do so automatically",
    "FILE_GONE": "upload the file again if you still have it",
    "UNKNOWN_BLOB": "`moot doc read SPACE/KEY` shows the hashes of the blobs that you may see",
    "UNKNOWN_ROUTE": "`moot space schema NAME` lists the paths",
    "UNKNOWN_CHANNEL": "`moot space show NAME` lists the channels",
    "INVALID_PAYLOAD": "`moot space show NAME` lists the parameters of each channel",
    "DOCUMENT_EXISTS": "read it: moot doc read SPACE/KEY",
    "DOCUMENT_DELETED": "`moot doc create SPACE/KEY` creates the document again, in a new epoch",
    "KEY_RETIRED": (
        "use another key; an operator can fill this one with `moot space restore SPACE --key KEY --at TIME` "
        "or `moot doc fork SOURCE --to DOCUMENT`"
    ),
    "DOCUMENT_FROZEN": "reads still work; `moot status` shows the cause and how to thaw the document",
    "UNSUPPORTED_PYTHON": "use a supported Python version; client commands, such as moot status, also work on the current one",
    "DOCUMENT_SUSPENDED": "apply the remedy in the message; `moot status` lists the spaces with suspended documents",
    "BALANCE_EXHAUSTED": "an operator can top up the balance: moot space fund SPACE STEPS",
    "INVALID_BUNDLE": "see an example: moot space explain CODE",
    "INVALID_PATCH": "`moot doc show SPACE/KEY` shows the whole state, and --dry-run previews the patch",
    "POSITION_MOVED": "review the newer commands: moot doc log SPACE/KEY",
    "BUDGET_EXCEEDED": "`moot space errors SPACE` shows where the limit was reached",
    "HANDLER_FAILED": "`moot space errors SPACE` shows the traceback under this error id",
    "PERMISSION_DENIED": "use another principal: --as agent@authority, or another --context",
    "UNAUTHENTICATED": (
        "a secure cluster requires a token: pass --context NAME, or --node-data DIR if a node runs on this machine; a plain "
        "cluster accepts --as agent@authority, but only from the node's own machine"
    ),
    "TOKEN_EXPIRED": "reconnect with a new token",
    "REPLAY_DIFFERS": (
        "`moot doc replay SPACE/KEY` lists the differences; use an earlier position, or the release that ran the command"
    ),
    "HISTORY_GAP": (
        "`moot status` shows whether the history is still arriving; `moot doc show SPACE/KEY` prints the current state"
    ),
    "HISTORY_TRIMMED": "start at a later position, or try another node with --address",
    "STORAGE_FULL": "free up disk space on that node, then retry",
    "OUTCOME_UNKNOWN": "read the current state before you retry",
    "DIRECTORY_IN_USE": "another process is using this directory: stop it first",
    "WRONG_CLUSTER": "correct node_id, data_dir, join or initial_nodes; keep existing data, which may be the only copy",
    "SETTINGS_MISMATCH": (
        "give this node the cluster's value, and start it again; if it has already run with other nodes that have its value, "
        "start it under a new name, in another directory, with --join"
    ),
    "IDENTITY_FENCED": (
        "keep existing data, which may be the only copy; start the node under a new name, in another directory, with --join; "
        "if the node with the old name is permanently lost, remove it: moot node decommission NODE"
    ),
    "NODE_REMOVED": (
        "start the node under a new name, in another directory, with --join; if a recovery removed the node, keep its old "
        "data_dir, which may have the last copy of some commands"
    ),
    "INVITATION_INVALID": "create a new invitation on any node of the cluster: moot node invite",
    "CLOCK_SKEWED": "synchronize the machine's clock, for example with NTP, and start the node again",
    "RELEASE_MISMATCH": "upgrade the older nodes; `moot nodes` shows the release of each node",
    "LOG_LOST": "the shard's leader replaces the replica automatically; `moot shards list --halted` shows the progress",
    "ARCHIVE_DAMAGED": "`moot backup verify STORE` lists all problems",
    "FOREIGN_ARCHIVE": "repeat the command with --without-archive; keep the archive, which can still be restored",
    "STORAGE_DAMAGED": "keep the data directory for repair; the other nodes have all acknowledged writes",
    "LEADER_OUT_OF_REACH": "retry on one of `gateways`",
    "STALE_CONFIGURATION": "read the shard's configuration again before you retry",
    "STALE_REGISTRY": "read the list of nodes again before you retry",
    "SEQUENCE_GAP": "resend the session's commands in order, starting at `expected`",
    "ASK_CLOSED": "drop the answer",
    "NOT_ARMED": "nothing",
    "CONNECTION_UNCHANGED": "nothing",
    "KEY_REUSED": "use a new sequence number or idempotency key for a new command",
    "POSITION_REWOUND": "read or watch again without a position",
    "NO_REPLICA": "retry on one of `holders`",
    "TOO_FEW_NODES": "start the nodes that are down, undo a drain, or add nodes: moot node invite",
    "NODE_HOLDS": "wait until its replicas are on other nodes: moot node decommission NODE --status",
    "INVALID_SPLIT": "`moot shards show SHARD` shows the changes in progress",
    "POISONED": "repair the document: moot doc repair SPACE/KEY --thaw --reason TEXT",
    "APPLY_HALTED": "`moot status` shows the remedy",
    "CONFIGURATION_INVALID": "correct the setting: moot config show",
    "FORMAT_TOO_NEW": "start the release that wrote the directory, or a newer one",
}


_NO_TOKEN: Final = ("plain_text", "missing", "header")
"""The causes of Unauthenticated for callers that presented no token."""


def next_step(error: ClusterError) -> str:
    """Return the next step to suggest for an error, or an empty string if its message already includes one."""
    own = getattr(error, "next_step", None)
    if isinstance(own, str):
        return own
    if isinstance(error, PermissionDenied) and error.details.get("role"):
        return ""
    if isinstance(error, PermissionDenied) and error.details.get("error_id"):
        return NEXT_STEPS[HandlerFailed.reason]
    if isinstance(error, Unauthenticated) and error.details.get("cause", "plain_text") not in _NO_TOKEN:
        return ""
    if isinstance(error, UnknownSpace) and error.details.get("deleted"):
        return "`moot space list` shows the deployed spaces"
    if isinstance(error, InvalidBundle):
        first = error.details.get("first", "")
        return NEXT_STEPS[error.reason].replace("CODE", first) if first else ""
    if error.retryable and error.reason not in NEXT_STEPS:
        return "retry the request" + (f" after {error.retry_after_ms} ms" if error.retry_after_ms else "")
    return NEXT_STEPS.get(error.reason, "")


def with_names(step: str, documents: Sequence[str], message: str = "") -> str:
    """Replace SPACE/KEY, SPACE and NAME in a step of `NEXT_STEPS` with a command's document, so that the step can be pasted.

    If the command has two documents, as a fork does, the error's message must name exactly one of them.
    """
    if len(documents) > 1:
        documents = [each for each in documents if f" {each} " in f" {message} "]
    if len(documents) != 1 or step not in NEXT_STEPS.values():
        return step
    (document,) = documents
    space = document.partition("/")[0]
    placeholders = r"(?<!--context )\b(SPACE/KEY|SPACE|NAME)\b"
    return re.sub(placeholders, lambda found: quoted(document if "/" in found[0] else space), step)
