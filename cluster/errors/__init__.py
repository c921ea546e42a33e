"""The errors that Moot raises deliberately.

An error's base class determines how the caller should handle it:

    RetryableError    The failure is transient. Retry the same request.
    RejectedError     The request was rejected and had no effect. Correct it before retrying.
    AnsweredError     The command was logged and executed, but its handler failed. Its changes were rolled back.
    OutcomeUnknown    The command may have been applied. Check before you repeat it.
    OperatorError     A node has a problem that requires an operator.

The first line of each class docstring is the error's default message. The remaining lines describe its details, each as
`name: meaning` on a new line, with continuation lines indented. `python -m cluster.cli.errors_page` generates docs/errors.md
from these docstrings.

not_ready.py  the internal errors for a document that is parked, busy, loading or cold
obstacles.py  the reasons why a document is not ready, and the base of the errors that name one
wording.py    clearer wording for error messages that are part of replicated responses
"""

from __future__ import annotations

import enum
import re
from collections.abc import Callable
from typing import ClassVar, Final

from cluster.errors.obstacles import DocumentNotReady, Obstacle
from cluster.errors.wording import reworded


class Applied(enum.Enum):
    """Whether a failed request changed any state."""

    NO = "no"
    YES = "yes"
    UNKNOWN = "unknown"


def shortened(text: str, characters_max: int = 8192) -> str:
    """Truncate text to a size limit by removing the middle, since the start and end of an error are the most informative."""
    if len(text) <= characters_max:
        return text
    gap = f" [... of {len(text):,} characters ...] "
    half = (characters_max - len(gap)) // 2
    return text[:half] + gap + text[-half:]


class ClusterError(Exception):
    """The base class of all Moot errors, which is not raised directly.

    reason: the error's stable name in the protocol (ErrorInfo.reason), derived from the class name.
    retryable: whether the same request can succeed later.
    applied: whether the request changed any state.
    retry_after_ms: how long to wait before retrying; 0 if unknown.
    details: additional information as string key-value pairs, sent as ErrorInfo metadata.
    """

    reason: ClassVar[str] = "INTERNAL"
    retryable: ClassVar[bool] = False
    applied: Applied = Applied.NO
    # the sandbox overrides this for errors that document code can create
    _moot_text_of: ClassVar[Callable[[object], str]] = str

    def __init__(self, message: str = "", *, retry_after_ms: int = 0, **details: object) -> None:
        super().__init__(message or (type(self).__doc__ or self.reason).partition("\n")[0])
        text_of = type(self)._moot_text_of
        self.message = reworded(type(self).__name__, text_of(self.args[0]))
        self.retry_after_ms = retry_after_ms
        self.details = {name: text_of(value) for name, value in details.items()}

    def __init_subclass__(cls, **kwargs: object) -> None:
        super().__init_subclass__(**kwargs)
        if "reason" not in cls.__dict__:
            cls.reason = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", cls.__name__).upper()


# -- retryable errors ------------------------------------------------------------------------------------------------


class RetryableError(ClusterError):
    """The request failed for a transient reason and may succeed if retried."""

    retryable = True


class NotLeader(RetryableError):
    """This replica is not the leader of the shard.

    shard: the shard ID.
    leader: the node believed to be the leader; empty if unknown.
    leader_gateway_address: that node's client address.
    """


class StaleRoute(RetryableError):
    """The request was routed with a shard map that is older than this node's.

    shard_map_version: the version of this node's shard map.
    leader: the node believed to be the shard's leader.
    split: a shard split that may be missing from the sender's map, as `shard:at:child:end`. The range of hashes from `at` to
        `end` has moved from `shard` to the new shard `child`.
    """


class Unavailable(RetryableError):
    """The shard's leader is currently unknown or unreachable.

    If the request was already in flight, `applied` is unknown.
    deadline: `exceeded` if the caller's deadline expired, in which case the gRPC status is DEADLINE_EXCEEDED.
    log_version: the version that the leader writes, if the request needs a later one.
    """

    def __init__(self, message: str = "", *, applied: Applied = Applied.NO, retry_after_ms: int = 0, **details: object) -> None:
        super().__init__(message, retry_after_ms=retry_after_ms, **details)
        self.applied = applied


class LeaderOutOfReach(Unavailable):
    """This gateway cannot reach the leader of the document's shard, but another gateway may; nothing was changed.

    gateways: the comma-separated addresses of the gateways to try instead, in order of preference. Empty from a router.
    nodes: the node IDs of those gateways, in the same order.
    leader: the shard's leader; empty if unknown.
    """


class Overloaded(RetryableError):
    """A capacity or rate limit was reached, so the request was not queued.

    bound: the name of the limit.
    limit: the value of the limit. Some errors have no `bound` and give the limit's name here instead.
    """


class StorageFull(RetryableError):
    """The node is low on disk space and rejects writes until space is freed; reads are still served."""


class Transferring(RetryableError):
    """A leadership transfer is in progress on the shard, so the request was not queued.

    successor: the replica that is taking over as leader.
    """


class ChangePending(RetryableError):
    """The shard's membership cannot change until the previous change, or the new leader's first entry, is committed."""


class LearnerBehind(RetryableError):
    """The learner is too far behind to be promoted to voter; it would delay commits until it caught up."""


class StaleConfiguration(RetryableError):
    """The shard's Raft configuration has changed since the caller read it; read it again before retrying.

    index: the Raft index of the latest configuration. During a recovery from quorum loss, it is instead the last index in the
        surviving replica's log.
    """


class StaleRegistry(RetryableError):
    """The cluster's membership has changed since the caller read it; read it again before retrying.

    members_epoch: the version of the current node list.
    """


class SequenceGap(RetryableError):
    """The session skipped a sequence number for this document; resend its commands in order, from the expected one.

    expected: the next sequence number that the document expects from the session.
    """


class TokenExpired(RetryableError):
    """The stream's token has expired; reopen the stream with a new token to resume without loss."""


class CodeMissing(RetryableError, DocumentNotReady):
    """This node has not fetched or compiled the document's code yet."""

    obstacle = Obstacle.CODE


# -- rejected requests -----------------------------------------------------------------------------------------------


class RejectedError(ClusterError):
    """The request was rejected and had no effect; retrying it unchanged will not help.

    requires: `upgrade` if the request needs a newer release on the node, or a finished upgrade.
    """


class InvalidName(RejectedError):
    """The name of a space, key, channel, node or principal is not valid."""


class InvalidRequest(RejectedError):
    """The request is inconsistent or is missing a required field.

    sequence, acked_through: the request's sequence number, and the number up to which the client has acknowledged replies. They
        are present if they contradict each other.
    ahead_ms: how far ahead the client's clock is, if the timestamp in its session ID is in the future.
    header: the HTTP header that the request lacks.
    requires: `upgrade` if the request needs a finished upgrade.
    """


class InvalidPayload(RejectedError):
    """The payload is not valid JSON or does not match the channel's schema.

    field: the parameter whose value is invalid.
    parameters: has the value `other` if the payload omits a required parameter or includes an unknown one.
    """


class InvalidArguments(RejectedError):
    """The arguments of a read or watch refer to an unknown view or do not match the view's parameters.

    A message also fails with this error if an argument matches the schema, but exceeds the range of a TypeScript `int`.

    view: the view or table that the arguments refer to.
    argument: the parameter whose value is invalid.
    """


class InvalidPatch(RejectedError):
    """The patch cannot be applied to the document's state or does not match its class.

    The message identifies the failed operation, but never reveals the document's contents.
    """


class TooLarge(RejectedError):
    """A size limit was exceeded.

    limit: the limit that was exceeded.
    member: for a view, its largest field or view method.
    error_id: for a view, the ID under which `moot space errors` lists the failure.
    """


class UnknownSpace(RejectedError):
    """No space with this name is deployed.

    space: the name of the space.
    deleted: `true` if the space was deleted.
    """


class UnknownChannel(RejectedError):
    """The space's code has no handler for this channel."""


class UnknownRoute(RejectedError):
    """The document has no HTTP handler for this method and path.

    allow: the comma-separated methods that the path supports.
    """


class UnknownShard(RejectedError):
    """The cluster has no such shard."""


class UnknownNode(RejectedError):
    """The cluster has no such node."""


class UnknownDocument(RejectedError):
    """The document does not exist.

    In a secure cluster, a client can also receive this error for a document that exists but denies it access.
    """


class UnknownFailure(RejectedError):
    """The document has no failed command at this position: it has been repeated or dismissed, or never existed."""


class UnknownBlob(RejectedError):
    """No blob with this hash appears in the caller's view, although it may exist elsewhere in the document."""


class UploadLost(RejectedError):
    """The upload was interrupted by a leader change, was idle for too long, or expired after an hour; upload the file again."""


class FileGone(RejectedError):
    """The file is not on any node or in the archive: it was garbage-collected as unreferenced, or lost in a disaster."""


class DocumentDeleted(RejectedError):
    """The document was deleted; creating it again starts a new epoch, unless its key is retired."""


class KeyRetired(RejectedError):
    """The key belonged to a deleted document that decided on access to others, so a client cannot create it again."""


class DocumentExists(RejectedError):
    """A document with this key already exists.

    same: set if an import finds the document that it would have created.
    """


class DocumentFrozen(RejectedError):
    """The document is frozen and rejects commands until an operator repairs it; reads are still served.

    why: the reason why it was frozen.
    """


class DocumentSuspended(RejectedError):
    """The document is left with code that may not serve: its access rules are not the deployed ones, or are too old.

    Its upgrade has failed, it is frozen, or an earlier release deployed the code. The message names the cause and the remedy.
    The document is intact, and can still be exported, replayed, repaired and erased. Its alarms, asks and messages wait.
    space: the name of the space.
    """


class PermissionDenied(RejectedError):
    """The document's access policy denied the request.

    by: the check that denied the request: `allow` (the handler's policy), `delete` (the delete handler), `listing` (the
        policy for listing keys), `feed` (an aggregate's feed policy), `guests` (guests are not admitted) or `verdict` (the
        handler needs the verdict of another document, which abstains). It is absent if the gate denied the request.
    error_id: the ID of the traceback in the space's error log, if the gate or policy raised an exception.
    consumed: `yes` if the command was logged before it was denied, so the session must not reuse its sequence number.
    role: the role that the caller needs, if a secure cluster rejected an AdminService call.
    names: the host names that the gateway serves, if it rejected an HTTP request for another host.
    spaces: the spaces that the caller's token is valid for, if they do not include the requested space.
    """


class Unauthenticated(RejectedError):
    """The request has no valid credentials.

    cause: why a secure cluster rejected the token, for example `missing`, `expired`, `signature` or `other_cluster`.
    listens: `loopback` if a plain cluster, which accepts only local clients, rejected a remote one.
    webhook: why a delivery was not verified: `unknown`, `header`, `signature`, `timestamp` or `document`.
    """


PASSING: Final = frozenset(("authority", "issuer", "key", "not_yet_valid", "too_many_failures"))
"""The transient causes of `Unauthenticated`, for which a gateway may reject a valid token.

The gateway has just started and does not know the latest authority or issuer key, its clock is behind, or another client is
sending forged tokens from the same address.
"""
PASSING_WITH_SOURCE: Final = PASSING | {"expired", "revoked_lately"}
"""The causes that are transient for a client that fetches a token before each attempt, as browser pages do.

Its token source may have returned a stale token, or one issued so soon after a revocation that it counts as revoked.
"""


class AskClosed(RejectedError):
    """No open ask with this ID is addressed to this principal: it was already answered, has expired, or never existed."""


class BalanceExhausted(RejectedError):
    """The space has exhausted its prepaid quota and rejects writes until it is topped up; reads are still served.

    space: the name of the space.
    """


class NotArmed(RejectedError):
    """The command had no effect, because the document is no longer waiting for the alarm, ask or link that triggered it.

    Clients never receive this error: it applies only to commands that a leader generates.
    """


class ConnectionUnchanged(RejectedError):
    """The command had no effect, because the document has already recorded this connect or disconnect event.

    Clients never receive this error: it applies only to commands that a leader generates.
    """


class KeyReused(RejectedError):
    """The sequence number or idempotency key was already used with a different payload.

    expected: the next sequence number that the document expects from the session.
    """


class PositionRewound(RejectedError):
    """The position belongs to a different epoch of the document.

    current: the document's current position.
    """


class PositionMoved(RejectedError):
    """The document is not at the position that the caller expected.

    current: the document's current position.
    """


class HistoryTrimmed(RejectedError):
    """The position is older than the document's retained history, or a feed cannot resume from its token.

    epoch: the requested epoch.
    earliest: the earliest retained index.
    """


class HistoryGap(RejectedError):
    """The request needs commands that are missing from the document's history. The current state is unaffected.

    first, last: the positions of the first and the last missing command.
    """


class ReplayDiffers(InvalidRequest):
    """A replayed command had a different outcome than the log records, so the states after it cannot be reconstructed.

    position: the position of that command.
    """


class NoReplica(RejectedError):
    """The queried node has no replica of the shard.

    holders: the nodes that have a replica, according to the queried node.
    """


class MemberRequired(RejectedError):
    """An admin call was sent to a router, which serves only documents.

    gateways: the comma-separated client addresses of some of the cluster's members.
    """


class InvalidMove(RejectedError):
    """The requested move does not match the current placement of the shard's replicas.

    The message lists the current placement and the available options.
    learner: the node on which another move has started to add a replica.
    """


class InvalidSplit(RejectedError):
    """The shard cannot be split at this key hash.

    at: the key hash of a split that is already in progress.
    child: the ID of the shard that the split in progress creates.
    """


class NodeDown(RejectedError):
    """The target node appears to be down, so no replica was moved to it; use `force` to start the move anyway."""


class NodeHolds(RejectedError):
    """The node cannot be removed, because it still hosts replicas.

    shards: the number of shards that have a replica on the node.
    """


class TooFewNodes(RejectedError):
    """The cluster has fewer nodes that are active and alive than the requested replication factor.

    nodes: the number of such nodes.
    """


class UnderMaintenance(RejectedError):
    """Another node or host is under maintenance, and only one can be under maintenance at a time.

    node: the node that is under maintenance, or the word `host` and the host's label.
    until_ms: when its maintenance expires, in Unix milliseconds.
    """


class NodeAlive(RejectedError):
    """A node that was declared permanently lost is still reachable, directly or from a peer, so its replicas are kept.

    node: the node that is still alive.
    """


class QuorumStands(RejectedError):
    """The shard still has a quorum, so recovery is unnecessary and could only lose log entries.

    shard: the shard ID.
    """


class NotHalted(RejectedError):
    """No reachable replica has halted at this command."""


class CommandApplied(RejectedError):
    """The command cannot be isolated (skipped), because another replica has applied it or is about to."""


class IsolationUnsafe(RejectedError):
    """Isolating (skipping) the command could lose acknowledged writes, because a replica may already have applied it.

    nodes: the nodes whose replicas may have applied it.
    """


class LossIncomplete(RejectedError):
    """Some nodes are unreachable but were not declared lost; they may restore the quorum or have a more recent replica.

    shard: the shard ID.
    missing: the unreachable nodes.
    """


class NothingSurvives(RejectedError):
    """Some shards have no reachable, usable replica to recover from.

    shards: the IDs of those shards.
    """


class ForeignArchive(RejectedError):
    """The archive given for the recovery conflicts with the surviving replicas, or cannot be verified against them.

    node: a surviving node whose data conflicts with the archive; empty if the archive could not be verified against any
        surviving node.
    """


class ConsentRequired(RejectedError):
    """The operation would lose data or widen access, and the request does not consent to its current plan.

    After its first line, the message has one line for each effect. `GetPlan` returns all of them if the message is truncated.
    digest: the digest of the plan. To accept the plan, repeat the request with this value in `consent`.
    kinds: the comma-separated kinds of the effects.
    """


class InvalidSetting(RejectedError):
    """The space setting does not exist, or its value is not valid.

    setting: the name of the setting.
    value: the rejected value.
    legal: the allowed values.
    """


class InvalidBundle(RejectedError):
    """The code failed validation and cannot be deployed.

    For each finding, the message gives the diagnostic code, file, line, reason and suggested replacement.
    findings: the number of findings.
    first: the diagnostic code of the first finding.
    classes: the document classes in the bundle, if there are several and none was selected.
    code_hash: the expected hash of the bundle, if its content does not match that hash.
    """


# -- commands that were executed and rolled back ---------------------------------------------------------------------


class AnsweredError(ClusterError):
    """The command was logged and executed, but its changes were rolled back.

    Its sequence number is consumed, and a retry returns the same error.
    code: the handler's outcome code. It is reported only to leaders that deliver messages between documents.
    """


class HandlerRefused(AnsweredError):
    """The handler refused the command with an application error.

    name: the name of the refusal class.
    arguments: the refusal's arguments, as a JSON array in the order of the class's parameters.
    names: the parameter names, as a JSON array. Unary calls omit `arguments` or `names` if it is too long for a gRPC status.
    """


class HandlerFailed(AnsweredError):
    """The document's code raised an unexpected exception.

    error_id: the ID of the traceback in the space's error log.
    kept: present if a flow failed while processing the answer to an ask. The flow has stored that answer and will process it
        again later.
    """


class BudgetExceeded(AnsweredError):
    """The handler exceeded its limit on steps, call depth or data size, or was interrupted by the node.

    limit: the name of the limit that was exceeded. If the node interrupted the handler, it is `time`, `memory`, `recursion` or
        `crash`.
    where: the file and line at which the handler was interrupted, if known.
    error_id: for an interrupted read, the ID under which `moot space errors` shows the source line.
    kept: present if a flow has stored the answer that it was processing, as for `HANDLER_FAILED`.
    """

    ABORTS: ClassVar[frozenset[str]] = frozenset(("time", "memory", "recursion", "crash"))
    """The limits that only an abort reports. An aborted command has no effect, so an ask that it answers stays open."""
    WAYS_OUT: ClassVar[dict[str, str]] = {
        "steps": "defer some of the work to an alarm",
        "state": "move part of the state into separate documents",
        "answer": "return a smaller result, and expose the rest in a view",
        "read": "read individual rows, or move part of the field into separate documents",
        "events": "emit a single event that contains a list",
        "export": "an indexed export is limited to 64 KiB (4 KiB if `top` uses it too) and 50,000 steps, so export less",
    }

    @classmethod
    def of(cls, limit: str, where: str = "") -> BudgetExceeded:
        """Build the error for a limit, with advice for the document's author."""
        if limit == "crash":
            error = cls(f"the handler crashed the node's process{f' at {where}' if where else ''} and was aborted", limit=limit)
            error.details |= {"where": where} if where else {}
            return error
        if where:
            return cls(f"the handler exceeded its budget of {limit} at {where}", limit=limit, where=where)
        way_out = f": {cls.WAYS_OUT[limit]}" if limit in cls.WAYS_OUT else ""
        return cls(f"the handler exceeded its budget of {limit}{way_out}", limit=limit)


class Poisoned(AnsweredError):
    """An operator isolated the command so that all replicas skip it, and its document is frozen."""


# -- unknown outcomes ------------------------------------------------------------------------------------------------


class OutcomeUnknown(ClusterError):
    """The command may have been applied; read the document to check, or retry with the same session and sequence number.

    expected: the next sequence number that the document expects. It is present if the document no longer stores the results of
        the session's earlier commands.
    key: `forgotten` if the idempotency key was used before but its result is no longer stored. Do not retry in that case.
    deadline: `exceeded` if the caller's deadline expired, in which case the gRPC status is DEADLINE_EXCEEDED.
    """

    applied = Applied.UNKNOWN


# -- errors that require an operator ---------------------------------------------------------------------------------


class OperatorError(ClusterError):
    """The node requires operator intervention; its data on disk is left untouched."""


class StorageError(OperatorError):
    """The storage engine failed."""


class StorageDamaged(StorageError):
    """Stored data is corrupt: a checksum does not match, the log has a gap, or a file is invalid.

    path, file, offset: the location of the corruption.
    shard, family, key: the shard, column family and key that were being read.
    engine: the storage engine's error message.
    """


class FormatTooNew(StorageError):
    """The data directory was written by a newer release and has not been modified.

    found: the format version of the directory.
    supported: the newest format version that this release can read.
    """


class DirectoryInUse(StorageError):
    """The data directory is in use by another process and has not been modified.

    path: the data directory.
    """


class SyncFailed(StorageError):
    """An fsync call failed, so the node cannot determine which writes are durable and stops without retrying.

    See "Can Applications Recover from fsync Failures?" (USENIX ATC 2020).
    """


class LogLost(OperatorError):
    """The replica has lost log entries that it had acknowledged, so it must never vote under this replica ID again."""


class IdentityFenced(OperatorError):
    """The node's name is registered with a different data directory; start it as a new node under a new name.

    node: the name of the node.
    """


class NodeRemoved(OperatorError):
    """The node was permanently removed or reported as compromised, so its name and data directory cannot be reused.

    node: the name of the node.
    """


class InvitationInvalid(OperatorError):
    """The invitation (join token) is unknown, expired or already used, or the joining node presented outdated secrets."""


class ClockSkewed(OperatorError):
    """The node cannot join, because its clock differs too much from the cluster's.

    skew_ms: how far ahead the node's clock is; negative if it is behind.
    """


class ReleaseMismatch(OperatorError):
    """The node cannot join, because its release and the cluster's have no protocol version in common.

    release: the release of the cluster node that was contacted.
    """


class SettingsMismatch(OperatorError):
    """The other initial nodes have created the cluster with a different value of a setting on which nodes must agree."""


class ApplyHalted(OperatorError):
    """The replica stopped applying the shard's log because of a fault other than an ordinary handler error.

    suspect: the command that caused the fault, as an offset into the batch of commands in its log entry.
    """


class WrongCluster(OperatorError):
    """The peer or the data directory belongs to a different cluster.

    found: the ID of the other cluster. If the directory belongs to a different node, it is that node's name instead.
    contested: a node that both clusters list, if the newer cluster must stop because of it.
    differences: the initial settings in which the two clusters differ, if they are known.
    """


class ArchiveDamaged(OperatorError):
    """An object in the archive is missing, corrupt or from a different cluster, and was not used.

    object: the object's name, relative to the cluster's prefix in the archive.
    """


class ConfigurationInvalid(OperatorError):
    """A configuration setting has an invalid value.

    field: the name of the setting.
    value: the rejected value.
    legal: the allowed values.
    source: the file, environment variable or flag that set the value.
    """


class UnsupportedPython(ConfigurationInvalid):
    """This Python interpreter can run clients, but not nodes or documents.

    running: the implementation and version of this interpreter.
    supported: the interpreters that can run nodes and documents.
    """


# -- warnings --------------------------------------------------------------------------------------------------------


__all__ = [
    "AnsweredError",
    "Applied",
    "ApplyHalted",
    "ArchiveDamaged",
    "AskClosed",
    "BalanceExhausted",
    "BudgetExceeded",
    "ChangePending",
    "ClockSkewed",
    "ClusterError",
    "CodeMissing",
    "CommandApplied",
    "ConfigurationInvalid",
    "ConnectionUnchanged",
    "ConsentRequired",
    "DirectoryInUse",
    "DocumentDeleted",
    "DocumentExists",
    "DocumentFrozen",
    "DocumentSuspended",
    "FileGone",
    "ForeignArchive",
    "FormatTooNew",
    "HandlerFailed",
    "HandlerRefused",
    "HistoryGap",
    "HistoryTrimmed",
    "IdentityFenced",
    "InvalidArguments",
    "InvalidBundle",
    "InvalidMove",
    "InvalidName",
    "InvalidPatch",
    "InvalidPayload",
    "InvalidRequest",
    "InvalidSetting",
    "InvalidSplit",
    "InvitationInvalid",
    "IsolationUnsafe",
    "KeyRetired",
    "KeyReused",
    "LeaderOutOfReach",
    "LearnerBehind",
    "LogLost",
    "LossIncomplete",
    "MemberRequired",
    "NoReplica",
    "NodeAlive",
    "NodeDown",
    "NodeHolds",
    "NodeRemoved",
    "NotArmed",
    "NotHalted",
    "NotLeader",
    "NothingSurvives",
    "OperatorError",
    "OutcomeUnknown",
    "Overloaded",
    "PermissionDenied",
    "Poisoned",
    "PositionMoved",
    "PositionRewound",
    "QuorumStands",
    "RejectedError",
    "ReleaseMismatch",
    "ReplayDiffers",
    "RetryableError",
    "SequenceGap",
    "SettingsMismatch",
    "StaleConfiguration",
    "StaleRegistry",
    "StaleRoute",
    "StorageDamaged",
    "StorageError",
    "StorageFull",
    "SyncFailed",
    "TokenExpired",
    "TooFewNodes",
    "TooLarge",
    "Transferring",
    "Unauthenticated",
    "Unavailable",
    "UnderMaintenance",
    "UnknownBlob",
    "UnknownChannel",
    "UnknownDocument",
    "UnknownFailure",
    "UnknownNode",
    "UnknownRoute",
    "UnknownShard",
    "UnknownSpace",
    "UnsupportedPython",
    "UploadLost",
    "WrongCluster",
    "shortened",
]
