"""Every error that Moot raises on purpose.

The branch that an error belongs to says what the caller can do:

    RetryableError    Nothing is wrong with the request. Send the same request again.
    RejectedError     The request is wrong. Nothing changed. Change the request.
    AnsweredError     The command was logged and ran, but its handler ended with an error. Its changes were rolled back.
    OutcomeUnknown    The command may have been applied. Find out before you repeat it.
    OperatorError     A node has a problem that a person must solve.

Each class describes its error: first one sentence, which is also the default message, then the details that it carries
(`name: meaning`). docs/errors.md shows all of it as a table, with gRPC status codes and next steps; it is printed by
`python -m cluster.cli.errors_page`.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Callable
from typing import ClassVar, Final

from cluster.rewording import reworded


class Applied(enum.Enum):
    """Whether the request that failed changed any state."""

    NO = "no"
    YES = "yes"
    UNKNOWN = "unknown"


def shortened(text: str, characters_max: int = 8192) -> str:
    """The text of a failure within a size limit. Its beginning and its end say most, so the middle is left out."""
    if len(text) <= characters_max:
        return text
    gap = f" [... of {len(text):,} characters ...] "
    half = (characters_max - len(gap)) // 2
    return text[:half] + gap + text[-half:]


class ClusterError(Exception):
    """Base of all errors; not raised itself.

    reason: the stable name of the error in the protocol (ErrorInfo.reason), made from the class name.
    retryable: whether the same request can succeed later.
    applied: whether state was changed.
    retry_after_ms: how long to wait before the request is sent again; 0 when it is not known.
    details: further facts, text by name. They travel as ErrorInfo metadata.
    """

    reason: ClassVar[str] = "INTERNAL"
    retryable: ClassVar[bool] = False
    applied: Applied = Applied.NO
    _moot_text_of: ClassVar[Callable[[object], str]] = str  # the sandbox replaces it for errors that documents can make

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


# -- send the same request again -------------------------------------------------------------------------------------


class RetryableError(ClusterError):
    """Nothing is wrong with the request; the same request may succeed later."""

    retryable = True


class NotLeader(RetryableError):
    """This replica does not lead the shard.

    shard: the shard's number.
    leader: the node that probably leads the shard; empty when it is not known.
    leader_gateway_address: where clients reach that node.
    """


class StaleRoute(RetryableError):
    """The sender's shard map is older than this node's.

    shard_map_version: the version of this node's map.
    leader: the node that probably leads the shard.
    split: a split that the sender's map may lack, as shard:at:child:end.
    """


class Unavailable(RetryableError):
    """No leader is known or reachable at the moment. `applied` is unknown if the request was already on its way.

    deadline: `exceeded` when the caller's time was up first; the gRPC status is DEADLINE_EXCEEDED then.
    """

    def __init__(self, message: str = "", *, applied: Applied = Applied.NO, retry_after_ms: int = 0, **details: object) -> None:
        super().__init__(message, retry_after_ms=retry_after_ms, **details)
        self.applied = applied


class LeaderOutOfReach(Unavailable):
    """This gateway does not reach the leader of the document's shard, and others do or may: nothing changed here.

    gateways: addresses of gateways to try instead, the best first, separated by commas.
    nodes: the node ids of these gateways, in the same order.
    leader: the node that leads the shard; empty when it is not known.
    """


class Overloaded(RetryableError):
    """A named bound was reached; nothing was queued.

    bound: the name of the bound.
    limit: its value. Without `bound`, its name.
    """


class StorageFull(RetryableError):
    """The disk's high-water mark was reached; nothing was queued. Reads go on, and writes when somebody has made room."""


class Transferring(RetryableError):
    """The shard's leadership is being handed over; nothing was queued.

    successor: the replica that is to lead next.
    """


class ChangePending(RetryableError):
    """Another change of the shard's replicas, or its leader's first entry, is not committed yet; one comes at a time."""


class LearnerBehind(RetryableError):
    """A replica that should become a voter lacks too much of the log; it would hold up commits until it has caught up."""


class StaleConfiguration(RetryableError):
    """The shard's configuration is not the one that the caller saw. Read it again, then decide.

    index: the log index of the newest configuration, or, in a recovery, the last index of the survivor's log.
    """


class StaleRegistry(RetryableError):
    """The cluster's nodes are not those that the caller saw. Read them again, then decide.

    members_epoch: the version of the newest list of nodes.
    """


class SequenceGap(RetryableError):
    """The session skipped a sequence at this document. Send its commands again, in order, from the expected one.

    expected: the next sequence of the session at this document.
    """


class TokenExpired(RetryableError):
    """The token of this stream has expired. Open the stream again with a new one; nothing is lost."""


class CodeMissing(RetryableError):
    """This node has not fetched or compiled the document's code yet."""


# -- change the request ----------------------------------------------------------------------------------------------


class RejectedError(ClusterError):
    """The request is wrong and changed nothing; sending it again will not help."""


class InvalidName(RejectedError):
    """A space, key, channel, node or principal is not a legal name."""


class InvalidRequest(RejectedError):
    """The request contradicts itself or lacks a field.

    sequence, acked_through: the two numbers of the session that contradict each other.
    ahead_ms: how far the client's clock is ahead, where the name of its session lies in the future.
    """


class InvalidPayload(RejectedError):
    """The payload is not JSON as Moot takes it, or not of the channel's schema.

    field: the parameter whose value does not fit.
    parameters: `other` when the channel has other parameters than were given.
    """


class InvalidArguments(RejectedError):
    """The arguments of a read or watch name no view, or do not fit the view's parameters.

    view: the view or table that was named.
    argument: the parameter that does not fit.
    """


class InvalidPatch(RejectedError):
    """The patch does not fit the document's state or class. The message names the operation and never shows what is there."""


class TooLarge(RejectedError):
    """A named size bound was exceeded.

    limit: the bound.
    """


class UnknownSpace(RejectedError):
    """No such space is deployed.

    space: its name.
    """


class UnknownChannel(RejectedError):
    """The space's code has no such handler."""


class UnknownRoute(RejectedError):
    """The document has no handler for HTTP requests of this method and path.

    allow: the methods that the path has handlers for, separated by commas.
    """


class UnknownShard(RejectedError):
    """The cluster has no such shard."""


class UnknownNode(RejectedError):
    """The cluster has no such node."""


class UnknownDocument(RejectedError):
    """The document was never created. In a secure cluster strangers are told so of each document that does not admit them."""


class UnknownBlob(RejectedError):
    """The part of the document that the caller may see shows no blob of this hash. The document may have one elsewhere."""


class UploadLost(RejectedError):
    """The upload is over: the leader of its document has changed, it paused, or its hour has passed. Upload the file again."""


class FileGone(RejectedError):
    """Neither a node nor the archive has this file: it was erased when no document named it any more, or a disaster lost it."""


class DocumentDeleted(RejectedError):
    """The document was deleted; create makes a new one in a later epoch."""


class DocumentExists(RejectedError):
    """A document with this key exists already."""


class DocumentFrozen(RejectedError):
    """The document waits for an operator's repair; reads go on.

    why: why it was frozen.
    """


class PermissionDenied(RejectedError):
    """The document's gate says no.

    by: what said no, if not the gate: `allow`, the message's policy; `delete`, the handler; `listing`, for keys of a space.
    error_id: finds the traceback among the errors of the space, if the gate or policy failed.
    consumed: `yes` when the command was logged, so that its sequence is used up.
    role: the missing role, if a secure cluster refuses a call of AdminService.
    names: the names to which a gateway answers, if it refuses an HTTP request to another one.
    spaces: those that the caller's token is for, if it is not for the one that was asked for.
    """


class Unauthenticated(RejectedError):
    """No acceptable principal was given.

    cause: what is wrong with the token in a secure cluster, for example `missing`, `expired`, `signature`, `other_cluster`.
    listens: `loopback` if a plain cluster believes names of callers on its own machine only, and this one is elsewhere.
    """


PASSING: Final = frozenset(("authority", "issuer", "key", "not_yet_valid", "too_many_failures"))
"""Causes for which a gateway may refuse a good token: it has just started and does not know the newest authority, or the newest
key of an issuer, its clock is behind, or somebody else sends forged tokens from this address.
"""
PASSING_WITH_SOURCE: Final = PASSING | {"expired", "revoked_lately"}
"""Causes that pass if the client asks for a token before each attempt, as pages do: its source may have given an old one,
or one that was made so soon after others were revoked that it may be one of them.
"""


class AskClosed(RejectedError):
    """No ask of this id waits for an answer of this principal: it was answered, its time is up, or it never existed."""


class BalanceExhausted(RejectedError):
    """The space has used up its balance: it takes no writes until more is paid. Reads go on.

    space: its name.
    """


class NotArmed(RejectedError):
    """The document does not wait for the alarm, ask or link that the leader found due where the command ran: nothing changed.

    Clients never receive this error: it answers commands that leaders write themselves.
    """


class ConnectionUnchanged(RejectedError):
    """The document already knows that this connection came, or went: the command changed nothing.

    Clients never receive this error: it answers commands that leaders write themselves.
    """


class KeyReused(RejectedError):
    """The sequence or idempotency key was used before with a different payload.

    expected: the next sequence of the session at this document.
    """


class PositionRewound(RejectedError):
    """The position belongs to another epoch of the document.

    current: the document's position now.
    """


class PositionMoved(RejectedError):
    """The document is not at the position that the caller expects.

    current: the document's position now.
    """


class HistoryTrimmed(RejectedError):
    """The position is older than the earliest that is retained.

    epoch: the epoch that was asked for.
    earliest: the earliest index that is retained.
    """


class NoReplica(RejectedError):
    """The asked node holds no replica of the shard.

    holders: the nodes that hold one, as far as the asked node knows.
    """


class InvalidMove(RejectedError):
    """The shard's replicas are not where the move says. The message tells where they are, and what can be done.

    learner: the node of a replica that another move has begun to add.
    """


class InvalidSplit(RejectedError):
    """The shard cannot be split there.

    at: the key hash at which the shard is being split already.
    child: the number of the new shard of that split.
    """


class NodeDown(RejectedError):
    """The node looks dead to the one that was asked, so nothing was moved to it; `force` begins nevertheless."""


class NodeHolds(RejectedError):
    """The node cannot be removed, because it still holds replicas.

    shards: how many shards it holds replicas of.
    """


class UnderMaintenance(RejectedError):
    """Another node is under maintenance, and only one node at a time can be.

    node: that node.
    until_ms: when its maintenance ends at the latest, in Unix milliseconds.
    """


class NodeAlive(RejectedError):
    """A node that was said to be lost for good answers, or another node hears it. Its replicas are not given up.

    node: the node that is alive.
    """


class QuorumStands(RejectedError):
    """A majority of the shard's voters is there: nothing is to be recovered, and a recovery would only lose entries.

    shard: the shard's number.
    """


class NotHalted(RejectedError):
    """No replica that answers has halted at this command."""


class CommandApplied(RejectedError):
    """Another replica has applied the command or is about to, so its outcome stands and it is not isolated."""


class IsolationUnsafe(RejectedError):
    """A replica may have applied and acknowledged the command, so isolating it may lose acknowledged commands.

    nodes: the nodes of these replicas.
    """


class LossIncomplete(RejectedError):
    """Some nodes do not answer and were not named as lost. With them the shard may have its quorum, or a newer replica.

    shard: the shard's number.
    missing: these nodes.
    """


class NothingSurvives(RejectedError):
    """Some shards have no replica left that answers and can go on.

    shards: their numbers.
    """


class ForeignArchive(RejectedError):
    """A recovery was given an archive that holds another history than the survivors, or may do so.

    node: a survivor that contradicts the archive; empty if none does, and none can confirm it.
    """


class InvalidSetting(RejectedError):
    """A space has no such setting, or not with this value.

    setting: its name.
    value: the value.
    legal: what would be legal.
    """


class InvalidBundle(RejectedError):
    """The code may not be deployed. The message has code, file, line, reason and replacement of each finding.

    findings: how many findings there are.
    first: the code of the first finding.
    classes: the document classes, if there are several and none was named.
    code_hash: the hash that the bundle should have, where the bytes are not those of that hash.
    """


# -- the command ran and was rolled back -----------------------------------------------------------------------------


class AnsweredError(ClusterError):
    """The command was logged, ran, and was rolled back. Its sequence is consumed; the same answer comes for a repeat.

    code: how the handler ended. Only leaders are told, who bring what documents send to each other.
    """


class HandlerRefused(AnsweredError):
    """The document's code refused on purpose.

    name: the class of the refusal.
    arguments: what it carries, a JSON array in the order of the parameters of the class.
    names: those of these parameters, a JSON array. Single gRPC calls leave out either if it is too long for a status.
    """


class HandlerFailed(AnsweredError):
    """A bug in the document's code.

    error_id: finds the traceback among the errors of the space.
    kept: there if a flow has kept the answer that failed. It goes on with it later.
    """


class BudgetExceeded(AnsweredError):
    """The handler used up its budget of steps, call depth or sizes, or the node has interrupted it.

    limit: which of them; `time`, `memory`, `recursion` or `crash` after an interruption.
    where: the file and line at which it was interrupted, if that is known.
    error_id: of an interrupted read; `moot space errors` shows its line.
    kept: as in HandlerFailed.
    """

    ABORTS: ClassVar[frozenset[str]] = frozenset(("time", "memory", "recursion", "crash"))
    """The limits that only an abort reports. An aborted command has not run, so an ask that it answers stays open."""
    WAYS_OUT: ClassVar[dict[str, str]] = {
        "steps": "leave some of the work to an alarm",
        "state": "keep a part of it in documents of their own",
        "answer": "answer less, and show the rest in a view",
        "read": "get single rows, or keep a part of the field in documents of their own",
        "events": "emit one event with a list",
    }

    @classmethod
    def of(cls, limit: str, where: str = "") -> BudgetExceeded:
        """The error for a limit, with what the author can do about it."""
        if limit == "crash":
            error = cls(f"the handler ended the node's process{f' at {where}' if where else ''}, and was aborted", limit=limit)
            error.details |= {"where": where} if where else {}
            return error
        if where:
            return cls(f"the handler exceeded its budget of {limit} at {where}", limit=limit, where=where)
        way_out = f": {cls.WAYS_OUT[limit]}" if limit in cls.WAYS_OUT else ""
        return cls(f"the handler exceeded its budget of {limit}{way_out}", limit=limit)


class Poisoned(AnsweredError):
    """An operator isolated the command, and its document is frozen."""


# -- find out what happened ------------------------------------------------------------------------------------------


class OutcomeUnknown(ClusterError):
    """The command may have been applied. Read to find out, or repeat it under the same session and sequence.

    expected: the next sequence of the session at this document, where the session's answers are no longer kept.
    key: `forgotten` when the idempotency key was used before and its answer is no longer kept: do not repeat it.
    deadline: `exceeded` when the caller's time was up first; the gRPC status is DEADLINE_EXCEEDED then.
    """

    applied = Applied.UNKNOWN


# -- a person must look at a node ------------------------------------------------------------------------------------


class OperatorError(ClusterError):
    """Somebody must look at the node; what is on its disk is left as it was found."""


class StorageError(OperatorError):
    """The storage engine failed."""


class StorageDamaged(StorageError):
    """What was read is not what was written: checksum mismatch, gap or corrupt file.

    path, file, offset: where the damage is.
    shard, family, key: what was read.
    engine: what the storage engine says.
    """


class FormatTooNew(StorageError):
    """The data directory was written by a newer release; nothing was touched.

    found: the format of the directory.
    supported: the newest format that this release reads.
    """


class DirectoryInUse(StorageError):
    """Another process has the data directory open; nothing was touched.

    path: the directory.
    """


class SyncFailed(StorageError):
    """fsync failed. What is durable is unknown, so the node stops and never retries (ATC'20, fsync failures)."""


class LogLost(OperatorError):
    """This replica's log is shorter than what it acknowledged; it may not vote under this replica id again."""


class IdentityFenced(OperatorError):
    """Another data directory belongs to this node's name in the cluster; this one is a new node and needs a new name.

    node: the name.
    """


class NodeRemoved(OperatorError):
    """The node was removed from the cluster for good, or was stolen: neither its name nor its data directory is taken again.

    node: its name.
    """


class InvitationInvalid(OperatorError):
    """The invitation to join the cluster was used, has expired, or was never made; or the node came with replaced secrets."""


class ClockSkewed(OperatorError):
    """The node's clock is too far from that of the cluster it wants to join.

    skew_ms: how far it is ahead; negative when it is behind.
    """


class ReleaseMismatch(OperatorError):
    """The node's release and that of the cluster it wants to join speak no protocol in common.

    release: the release of the cluster's node that was asked.
    """


class ApplyHalted(OperatorError):
    """This shard's apply stopped on this node: a fault that is not an answer of a handler.

    suspect: the offset in its entry of the command that caused it.
    """


class WrongCluster(OperatorError):
    """The peer or the data directory belongs to another cluster.

    found: the id of that cluster, or the node that the directory belongs to.
    """


class ArchiveDamaged(OperatorError):
    """An object in the archive is missing, damaged, or of another cluster; nothing of it was used.

    object: its name below the folder of the cluster.
    """


class ConfigurationInvalid(OperatorError):
    """A setting is out of its range.

    field: the setting.
    value: its value.
    legal: what would be legal.
    source: where the value came from.
    """


class UnsupportedPython(ConfigurationInvalid):
    """This Python interpreter can run clients, but not nodes or documents.

    running: its implementation and version.
    supported: the interpreters that can.
    """
