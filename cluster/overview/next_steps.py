"""What a person can do about an error."""

from __future__ import annotations

from typing import Final

from cluster.errors import ClusterError, HandlerFailed, InvalidBundle, PermissionDenied, Unauthenticated, Unavailable


class Unreached(Unavailable):
    """No node answered. next_step: what a person can do."""

    def __init__(self, message: str, next_step: str) -> None:
        super().__init__(message)
        self.next_step = next_step


NEXT_STEPS: Final = {
    "UNKNOWN_SPACE": "deploy it: moot space deploy NAME FILE; deployed ones: moot space list",
    "UNKNOWN_SHARD": "moot shards list shows what there is",
    "UNKNOWN_NODE": "moot nodes shows what there is",
    "INVALID_MOVE": "moot shards list shows who holds what, moot shards show SHARD what is under way",
    "UNDER_MAINTENANCE": "wait, or end it when that node is back: moot node maintenance NODE --end",
    "NODE_DOWN": "moot status; if it only looks so from there, --force begins nevertheless",
    "NODE_ALIVE": "leave out who answers; for one that died just now, wait until all nodes of `moot nodes --why NODE` say dead",
    "LOSS_INCOMPLETE": "start it, and nothing is lost; if it is gone for good too, name it: --lost",
    "QUORUM_STANDS": "a node that is gone for good: moot node decommission NODE",
    "NOT_HALTED": "moot shards list --halted shows what has",
    "COMMAND_APPLIED": "moot status shows what the halted replicas need",
    "ISOLATION_UNSAFE": "start the nodes that do not answer; or accept the loss: --unsafe",
    "NOTHING_SURVIVES": "start one of the nodes that hold it: moot shards list",
    "UNKNOWN_DOCUMENT": "create it: moot doc create SPACE/KEY",
    "UPLOAD_LOST": "upload the file again, and send its new name; the clients of this release do so by themselves",
    "FILE_GONE": "upload the file again if you still have it",
    "UNKNOWN_BLOB": "moot doc read SPACE/KEY shows the hashes of the blobs that you may see",
    "UNKNOWN_ROUTE": "moot space schema NAME lists the paths",
    "UNKNOWN_CHANNEL": "moot space show NAME lists the channels",
    "INVALID_PAYLOAD": "moot space show NAME lists the parameters of each channel",
    "DOCUMENT_EXISTS": "read it: moot doc read SPACE/KEY",
    "DOCUMENT_DELETED": "moot doc create SPACE/KEY makes a new one in a later epoch",
    "DOCUMENT_FROZEN": "reads go on; moot status says why, and how to thaw it",
    "UNSUPPORTED_PYTHON": "run it on a supported Python; client commands, such as moot status, work on this one",
    "BALANCE_EXHAUSTED": "an operator can pay for more: moot space fund SPACE STEPS",
    "INVALID_BUNDLE": "moot space explain CODE has an example",
    "INVALID_PATCH": "moot doc show SPACE/KEY shows the whole state, --dry-run what the patch would change",
    "POSITION_MOVED": "look what happened since: moot doc log SPACE/KEY",
    "BUDGET_EXCEEDED": "moot space errors SPACE shows where the limit was reached",
    "HANDLER_FAILED": "moot space errors SPACE shows the traceback under this error id",
    "PERMISSION_DENIED": "act as somebody else: --as agent@authority, or another --context",
    "UNAUTHENTICATED": "a secure cluster wants a token: --context NAME, or on a machine with a node --node-data DIR; "
    "a plain one believes --as agent@authority, from the same machine",
    "TOKEN_EXPIRED": "connect again, with a new token",
    "HISTORY_TRIMMED": "start later, or ask another node with --address",
    "STORAGE_FULL": "make room on that node's disk; what was refused may then be sent again",
    "OUTCOME_UNKNOWN": "read before you repeat it",
    "DIRECTORY_IN_USE": "another process runs on this directory: stop it first",
    "WRONG_CLUSTER": "give the node an empty data_dir, or the one that belongs to this cluster",
    "IDENTITY_FENCED": "start it under a new name, in an empty directory; if the old node is gone: moot node decommission",
    "NODE_REMOVED": "empty its data_dir and start it under a new name, with --join",
    "INVITATION_INVALID": "ask for a new one, which any node of the cluster prints: moot node invite",
    "CLOCK_SKEWED": "set the clock (NTP) and start it again",
    "RELEASE_MISMATCH": "start a release that is nearer to that of the cluster: moot nodes shows it",
    "LOG_LOST": "its shard's leader replaces that replica; moot shards list --halted shows how far that is",
    "ARCHIVE_DAMAGED": "moot backup verify STORE names everything that is wrong",
    "FOREIGN_ARCHIVE": "repeat the command without --archive; keep the archive, it can still be restored",
    "STORAGE_DAMAGED": "keep the directory for repair; the other nodes have everything that was acknowledged",
    "LEADER_OUT_OF_REACH": "send the same to one of `gateways`",
    "STALE_CONFIGURATION": "read the shard's configuration again, then decide",
    "STALE_REGISTRY": "read the list of nodes again, then decide",
    "SEQUENCE_GAP": "send the session's commands again, in order, from `expected`",
    "ASK_CLOSED": "drop the answer",
    "NOT_ARMED": "nothing",
    "CONNECTION_UNCHANGED": "nothing",
    "KEY_REUSED": "use a new sequence or key for a new command",
    "POSITION_REWOUND": "read or watch again without a position",
    "NO_REPLICA": "ask one of `holders`",
    "NODE_HOLDS": "wait until its replicas are on other nodes: moot node decommission NODE --status",
    "INVALID_SPLIT": "moot shards show SHARD shows what is under way",
    "POISONED": "repair the document: moot doc repair SPACE/KEY --thaw",
    "APPLY_HALTED": "moot status shows the remedy",
    "CONFIGURATION_INVALID": "correct the setting: moot config show",
    "FORMAT_TOO_NEW": "start the release that wrote the directory, or a newer one",
}


_NO_TOKEN: Final = ("plain_text", "missing", "header")
"""Causes of Unauthenticated for callers who have shown no token."""


def next_step(error: ClusterError) -> str:
    """What a person can do about an error; empty if its message says it."""
    own = getattr(error, "next_step", None)
    if isinstance(own, str):
        return own
    if isinstance(error, PermissionDenied) and error.details.get("role"):
        return ""
    if isinstance(error, PermissionDenied) and error.details.get("error_id"):
        return NEXT_STEPS[HandlerFailed.reason]
    if isinstance(error, Unauthenticated) and error.details.get("cause", "plain_text") not in _NO_TOKEN:
        return ""
    if isinstance(error, InvalidBundle):
        first = error.details.get("first", "")
        return NEXT_STEPS[error.reason].replace("CODE", first) if first else ""
    if error.retryable and error.reason not in NEXT_STEPS:
        return "send the same again" + (f" after {error.retry_after_ms} ms" if error.retry_after_ms else "")
    return NEXT_STEPS.get(error.reason, "")
