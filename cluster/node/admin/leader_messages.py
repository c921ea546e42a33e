"""The requests and responses of the admin calls that a node forwards to the leader of a shard.

They are encoded as JSON. Message and field names match admin.proto, but `Find` and `Store` messages exist only between nodes.
Adjacent releases interoperate because unknown fields are ignored and missing ones take their defaults. A field can therefore be
added with a default, but never renamed or removed. UNSET fields are not sent.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Generic, TypeVar

from msgspec import UNSET, Struct, UnsetType

from cluster.shard.apply.erasures import EraseOrder

RequestT = TypeVar("RequestT", bound=Struct)
ResponseT = TypeVar("ResponseT", bound=Struct)


@dataclass(frozen=True, slots=True)
class LeaderMethod(Generic[RequestT, ResponseT]):
    """A method that only a shard's leader can serve, with its request and response types."""

    name: str
    request: type[RequestT]
    response: type[ResponseT]


class MoveReplicaRequest(Struct, frozen=True):
    """A request to perform the next step of moving a shard's replica between two nodes."""

    shard_id: int = 0
    from_node: str = ""
    to_node: str = ""
    force: bool = False


class MoveReplicaResponse(Struct, frozen=True):
    """The progress of a replica move. stage: the name of a `MoveStage` value."""

    stage: str = "MOVE_STAGE_UNSPECIFIED"
    done: bool = False
    changed: bool = False
    waiting_for: str = ""
    lag_entries: int | None = None
    configuration_index: int = 0
    retry_after_ms: int = 0
    leader: str = ""


class TransferLeaderRequest(Struct, frozen=True):
    """A request to transfer a shard's leadership. to_node: the new leader, or empty for the most up-to-date voter."""

    shard_id: int = 0
    to_node: str = ""


class TransferLeaderResponse(Struct, frozen=True):
    """The result of a leadership transfer. done: whether `to_node` is now the leader."""

    from_node: str = ""
    to_node: str = ""
    leader: str = ""
    term: int = 0
    done: bool = False


class FindPendingRequest(Struct, frozen=True):
    """A query that asks which of `handlers` are the target of a pending alarm or ask in some document of `space`.

    end: the end of the shard's hash range in the caller's shard map.
    after: the key after which to continue the search.
    """

    shard_id: int = 0
    space: str = ""
    handlers: tuple[str, ...] = ()
    end: int = 0
    after: str = ""


class FindPendingResponse(Struct, frozen=True):
    """The queried handlers that are the target of a pending alarm or ask. after: where to continue, if documents remain."""

    handlers: tuple[str, ...] = ()
    after: str | UnsetType = UNSET


class FindHeldRequest(Struct, frozen=True):
    """A query that asks which of `fields` hold a value in at least one document of `space`.

    keys, prefix, percent: the rollout plan of the deployment that is being checked.
    deployments: `Space.deployments` in the caller's metadata.
    after: see `FindPendingRequest`.
    end: the end of the shard's hash range in the caller's shard map.
    """

    shard_id: int = 0
    space: str = ""
    fields: tuple[str, ...] = ()
    keys: tuple[str, ...] = ()
    prefix: str = ""
    percent: int = 100
    end: int = 0
    deployments: int = 0
    after: str = ""


class FindHeldResponse(Struct, frozen=True):
    """The queried fields that hold a value in at least one document. after: where to continue, if documents remain."""

    fields: tuple[str, ...] = ()
    after: str | UnsetType = UNSET


class FindFailuresRequest(Struct, frozen=True):
    """A query for the failed commands of one document, or without `key`, for a page of those of a space.

    end: the end of the shard's hash range in the caller's shard map.
    after: the key after which the page starts.
    """

    shard_id: int = 0
    space: str = ""
    key: str = ""
    end: int = 0
    after: str = ""


class ListedFailure(Struct, frozen=True):
    """A failed command, or a document's count of those that it has not kept."""

    key: str = ""
    position: dict[str, int] = {}
    time_ms: int = 0
    kind: str = ""
    channel: str = ""
    peer: str = ""
    error_id: str = ""
    dropped: int = 0


class FindFailuresResponse(Struct, frozen=True):
    """A page of failed commands. after: where to continue, or empty if the shard has no more."""

    failures: tuple[ListedFailure, ...] = ()
    after: str = ""


class FindPurgedRequest(Struct, frozen=True):
    """A query that asks whether a shard has any documents of a space, which may be deleted.

    end: the end of the shard's hash range in the caller's shard map.
    """

    shard_id: int = 0
    space: str = ""
    end: int = 0


class FindPurgedResponse(Struct, frozen=True):
    """Whether the shard's leader knows of the deletion and stores no document of the space.

    unused: whether the space still exists, and the shard has none of its documents.
    """

    purged: bool = False
    unused: bool = False


class StoreMarkersRequest(Struct, frozen=True):
    """A request to store the markers of erased keys that a fork or import brings into a space.

    end: the end of the shard's hash range in the caller's shard map.
    """

    shard_id: int = 0
    space: str = ""
    end: int = 0
    origin: str = ""
    markers: bytes = b""


class StoreMarkersResponse(Struct, frozen=True):
    """The confirmation that the shard has committed the markers."""


class FindRepeatedRequest(Struct, frozen=True):
    """A query that asks whether an order to erase a document repeats an erasure that was not confirmed."""

    shard_id: int = 0
    space: str = ""
    key: str = ""
    order: EraseOrder = EraseOrder("")


class LoggedErasure(Struct, frozen=True):
    """The position of an erasure in its document's history and in the log.

    changed_since: whether the history has later commands.
    is_key_reused: whether any of those belongs to a later epoch.
    """

    epoch: int = 0
    index: int = 0
    shard_id: int = 0
    entry: int = 0
    time_ms: int = 0
    changed_since: bool = False
    is_key_reused: bool = False


class FindRepeatedResponse(Struct, frozen=True):
    """The erasure that an order repeats, if any. is_unclear: whether an earlier leader may have confirmed that erasure."""

    erasure: LoggedErasure | None = None
    is_unclear: bool = False


class FindArchivedRequest(Struct, frozen=True):
    """A query that asks whether the archive has a shard's log up to `entry`, or if that is 0, up to the leader's last entry.

    is_erasure: whether an operator waits for the confirmation of an erasure in that entry.
    """

    shard_id: int = 0
    entry: int = 0
    is_erasure: bool = False


class FindArchivedResponse(Struct, frozen=True):
    """Whether the archive has a shard's log up to `entry`. obstacle: why it does not."""

    entry: int = 0
    is_archived: bool = False
    obstacle: str = ""


class FindExpiryRequest(Struct, frozen=True):
    """A query that asks the leader of the system shard whether objects expire from the archive."""


class FindExpiryResponse(Struct, frozen=True):
    """Whether the node is known to be able to delete expired objects, and whether the store keeps them as old versions."""

    deletes: bool = False
    keeps_versions: bool = False


class FindMiddleRequest(Struct, frozen=True):
    """A query for the key hash that divides a shard's documents into two halves of equal size."""

    shard_id: int = 0


class ShardContent(Struct, frozen=True):
    """The size of the part of a shard that its leader sampled. complete: whether the sample covers the whole shard."""

    documents: int = 0
    bytes: int = 0
    complete: bool = False
    below_permille: int = 0


class FindMiddleResponse(Struct, frozen=True):
    """The key hash at which to split a shard, and the sample from which it was computed."""

    at: int = 0
    content: ShardContent | None = None


class SetMaintenanceRequest(Struct, frozen=True):
    """A request to start or end the maintenance of a node or host. A `duration_ms` of 0 ends it."""

    node_id: str = ""
    duration_ms: int = 0
    dry_run: bool = False
    host: str | UnsetType = UNSET


class Maintenance(Struct, frozen=True):
    """A node or host in maintenance, and the time at which its maintenance ends."""

    node_id: str = ""
    until_ms: int = 0
    host: str | UnsetType = UNSET


class Blocker(Struct, frozen=True):
    """A shard that prevents a node from entering maintenance. lack: the name of a `ShardLack` value."""

    shard_id: int = 0
    lack: str = "SHARD_LACK_UNSPECIFIED"
    why: str = ""


class SetMaintenanceResponse(Struct, frozen=True):
    """The node that is currently in maintenance, and the shards that prevented the requested maintenance from starting."""

    maintenance: Maintenance | None = None
    changed: bool = False
    blockers: tuple[Blocker, ...] = ()


class ExplainPlacementRequest(Struct, frozen=True):
    """A request to explain the placement of one shard, or of all shards if `shard_id` is None."""

    shard_id: int | None = None


class ShardPlacement(Struct, frozen=True):
    """The placement controller's state for one shard, with an explanation."""

    shard_id: int = 0
    state: str = ""
    why: str = ""
    moving_ms: int | UnsetType = UNSET
    lag_entries: int | UnsetType = UNSET


class NodePlacement(Struct, frozen=True):
    """One node's replica and leader counts in the placement plan, with an explanation."""

    node_id: str = ""
    replicas: int = 0
    leads: int = 0
    why: str = ""


class ExplainPlacementResponse(Struct, frozen=True):
    """The state of the placement controller. Fields after `frozen_shards` are UNSET until the controller has a plan."""

    node_id: str = ""
    term: int = 0
    automatic: bool = False
    settled: bool = False
    standstill: str = ""
    frozen: bool = False
    frozen_shards: tuple[int, ...] = ()
    shards: tuple[ShardPlacement, ...] | UnsetType = UNSET
    nodes: tuple[NodePlacement, ...] | UnsetType = UNSET
    moves_running: int | UnsetType = UNSET
    moves_waiting: int | UnsetType = UNSET
    moves_finished: int | UnsetType = UNSET
    remaining_ms: int | UnsetType = UNSET
    callers: str | UnsetType = UNSET


MOVE_REPLICA: Final = LeaderMethod("MoveReplica", MoveReplicaRequest, MoveReplicaResponse)
TRANSFER_LEADER: Final = LeaderMethod("TransferLeader", TransferLeaderRequest, TransferLeaderResponse)
FIND_PENDING: Final = LeaderMethod("FindPending", FindPendingRequest, FindPendingResponse)
FIND_HELD: Final = LeaderMethod("FindHeld", FindHeldRequest, FindHeldResponse)
FIND_PURGED: Final = LeaderMethod("FindPurged", FindPurgedRequest, FindPurgedResponse)
STORE_MARKERS: Final = LeaderMethod("StoreMarkers", StoreMarkersRequest, StoreMarkersResponse)
FIND_FAILURES: Final = LeaderMethod("FindFailures", FindFailuresRequest, FindFailuresResponse)
FIND_REPEATED: Final = LeaderMethod("FindRepeated", FindRepeatedRequest, FindRepeatedResponse)
FIND_ARCHIVED: Final = LeaderMethod("FindArchived", FindArchivedRequest, FindArchivedResponse)
FIND_EXPIRY: Final = LeaderMethod("FindExpiry", FindExpiryRequest, FindExpiryResponse)
FIND_MIDDLE: Final = LeaderMethod("FindMiddle", FindMiddleRequest, FindMiddleResponse)
SET_MAINTENANCE: Final = LeaderMethod("SetMaintenance", SetMaintenanceRequest, SetMaintenanceResponse)
EXPLAIN_PLACEMENT: Final = LeaderMethod("ExplainPlacement", ExplainPlacementRequest, ExplainPlacementResponse)
