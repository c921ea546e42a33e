"""Requests and responses of the calls that one node passes on to the leader of a shard.

They travel as JSON. Names of messages and fields are those of admin.proto; those that begin with `Find` exist between nodes
only. Nodes of neighbouring releases work together: unknown fields are ignored and missing ones take their defaults, so a field
may be added with a default, and is never renamed or removed. A field that is UNSET is not sent.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Generic, TypeVar

from msgspec import UNSET, Struct, UnsetType

RequestT = TypeVar("RequestT", bound=Struct)
ResponseT = TypeVar("ResponseT", bound=Struct)


@dataclass(frozen=True, slots=True)
class LeaderMethod(Generic[RequestT, ResponseT]):
    """A method that only a shard's leader can answer, with the types of both ends."""

    name: str
    request: type[RequestT]
    response: type[ResponseT]


class MoveReplicaRequest(Struct, frozen=True):
    shard_id: int = 0
    from_node: str = ""
    to_node: str = ""
    force: bool = False


class MoveReplicaResponse(Struct, frozen=True):
    """stage: a name of the enum MoveStage."""

    stage: str = "MOVE_STAGE_UNSPECIFIED"
    done: bool = False
    changed: bool = False
    waiting_for: str = ""
    lag_entries: int | None = None
    configuration_index: int = 0
    retry_after_ms: int = 0
    leader: str = ""


class TransferLeaderRequest(Struct, frozen=True):
    """to_node: empty for the voter that is best prepared."""

    shard_id: int = 0
    to_node: str = ""


class TransferLeaderResponse(Struct, frozen=True):
    from_node: str = ""
    to_node: str = ""
    leader: str = ""
    term: int = 0
    done: bool = False


class FindPendingRequest(Struct, frozen=True, omit_defaults=True):
    """Asks which of `handlers` an alarm or an ask of a document in `space` names. end: of the shard, in the map of who asks."""

    shard_id: int = 0
    space: str = ""
    handlers: tuple[str, ...] = ()
    end: int = 0


class FindPendingResponse(Struct, frozen=True):
    handlers: tuple[str, ...] = ()


class FindHeldRequest(Struct, frozen=True):
    """Asks in which of `fields` a document in `space` holds a value. keys, prefix, percent: the plan of the deployment.
    end: of the shard, in the map of who asks.
    """

    shard_id: int = 0
    space: str = ""
    fields: tuple[str, ...] = ()
    keys: tuple[str, ...] = ()
    prefix: str = ""
    percent: int = 100
    end: int = 0


class FindHeldResponse(Struct, frozen=True):
    fields: tuple[str, ...] = ()


class FindMiddleRequest(Struct, frozen=True):
    """Asks for the key hash that divides the documents of a shard into halves of equal size."""

    shard_id: int = 0


class ShardContent(Struct, frozen=True):
    """What the leader found in the part of the shard that it read. complete: whether that is all of it."""

    documents: int = 0
    bytes: int = 0
    complete: bool = False
    below_permille: int = 0


class FindMiddleResponse(Struct, frozen=True):
    at: int = 0
    content: ShardContent | None = None


class SetMaintenanceRequest(Struct, frozen=True):
    """duration_ms: 0 ends the maintenance."""

    node_id: str = ""
    duration_ms: int = 0
    dry_run: bool = False


class Maintenance(Struct, frozen=True):
    node_id: str = ""
    until_ms: int = 0


class Blocker(Struct, frozen=True):
    """lack: a name of the enum ShardLack."""

    shard_id: int = 0
    lack: str = "SHARD_LACK_UNSPECIFIED"
    why: str = ""


class SetMaintenanceResponse(Struct, frozen=True):
    maintenance: Maintenance | None = None
    changed: bool = False
    blockers: tuple[Blocker, ...] = ()


class ExplainPlacementRequest(Struct, frozen=True):
    """shard_id: None for all shards."""

    shard_id: int | None = None


class ShardPlacement(Struct, frozen=True):
    shard_id: int = 0
    state: str = ""
    why: str = ""
    moving_ms: int | UnsetType = UNSET
    lag_entries: int | UnsetType = UNSET


class NodePlacement(Struct, frozen=True):
    node_id: str = ""
    replicas: int = 0
    leads: int = 0
    why: str = ""


class ExplainPlacementResponse(Struct, frozen=True):
    """Fields behind `frozen_shards` are UNSET until the controller has made a plan."""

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


MOVE_REPLICA: Final = LeaderMethod("MoveReplica", MoveReplicaRequest, MoveReplicaResponse)
TRANSFER_LEADER: Final = LeaderMethod("TransferLeader", TransferLeaderRequest, TransferLeaderResponse)
FIND_PENDING: Final = LeaderMethod("FindPending", FindPendingRequest, FindPendingResponse)
FIND_HELD: Final = LeaderMethod("FindHeld", FindHeldRequest, FindHeldResponse)
FIND_MIDDLE: Final = LeaderMethod("FindMiddle", FindMiddleRequest, FindMiddleResponse)
SET_MAINTENANCE: Final = LeaderMethod("SetMaintenance", SetMaintenanceRequest, SetMaintenanceResponse)
EXPLAIN_PLACEMENT: Final = LeaderMethod("ExplainPlacement", ExplainPlacementRequest, ExplainPlacementResponse)
