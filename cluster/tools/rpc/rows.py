"""Converts admin responses to the JSON rows that `--json` and the dashboard show.

A row has its message's fields under their names in admin.proto, so a new field appears automatically. Programs depend on the
keys, so the tables in this module preserve those that differ from the message.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

Row = dict[str, Any]

KEYS: Final = {
    "shard_id": "shard",
    "child_shard_id": "child",
    "Blocker.lack": "lacks",
    "ChangeStandingResponse.node_id": "node",
    "ExplainPlacementResponse.node_id": "controller",
    "GetShardConfigurationResponse.node_id": "asked",
    "InspectDocumentResponse.dirty": "unsaved",
    "Space.name": "space",
    "TransferLeaderResponse.from_node": "from",
    "TransferLeaderResponse.to_node": "to",
}
"""The fields that have a different name in a row. An entry without a message name applies to all messages."""

NULL_IF_EMPTY: Final = {
    "ArchiveProgress": ("trouble", "ended"),
    "ExplainPlacementResponse": ("standstill", "callers"),
    "FailureDomain": ("why",),
    "GetShardConfigurationResponse": ("leader", "transferring_to"),
    "Member": ("node_id",),
    "NodePlacement": ("why",),
    "SplitShardResponse": ("child_shard_id", "leader", "child_leader"),
    "TimeSpent": ("name", "principal"),
    "TransferLeaderResponse": ("leader",),
}

LEFT_OUT: Final = {
    "ChangeStandingResponse": ("standing_since_ms",),
    "Divergence": ("node_id",),
    "ExplainNodeResponse": ("node_id",),
    "GetShardConfigurationResponse": ("leader_gateway_address",),
    "InspectDocumentResponse": ("record",),
    "Node": ("peer_address", "standing_since_ms", "vitals"),
    "ShardRecovery": ("replica_id", "term", "last_term"),
}


def row_of(message: Any) -> Row:
    """Convert an admin.proto message to JSON. See `value_of` for the values."""
    kind = message.DESCRIPTOR
    return {
        KEYS.get(f"{kind.name}.{field.name}") or KEYS.get(field.name, field.name): value_of(message, field.name)
        for field in kind.fields
        if field.name not in LEFT_OUT.get(kind.name, ())
    }


def rows_of(messages: Iterable[Any]) -> list[Row]:
    """Convert several messages to JSON."""
    return [row_of(message) for message in messages]


def value_of(message: Any, name: str) -> Any:
    """Convert one field to JSON: bytes to hex, NODE_STATE_ALIVE to "alive", a document to "chat/lobby", a position to "1.42".

    An unset message or optional field becomes None, except that an unset position becomes "0.0".
    """
    field = message.DESCRIPTOR.fields_by_name[name]
    value = getattr(message, name)
    inner = field.message_type
    if inner is not None and inner.name == "Position":
        return f"{value.epoch}.{value.index}"
    if inner is not None and inner.GetOptions().map_entry:
        return dict(value)
    if field.is_repeated:
        return [_single(field, each) for each in value]
    if field.has_presence and not message.HasField(name):
        return None
    if not value and name in NULL_IF_EMPTY.get(message.DESCRIPTOR.name, ()):
        return None
    return _single(field, value)


def _single(field: Any, value: Any) -> Any:
    if field.enum_type is not None:
        names = field.enum_type.values_by_number
        return names[value].name.removeprefix(names[0].name.removesuffix("UNSPECIFIED")).lower()
    if field.message_type is not None:
        return f"{value.space}/{value.key}" if field.message_type.name == "Document" else row_of(value)
    return value.hex() if isinstance(value, bytes) else value
