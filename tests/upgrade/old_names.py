"""The names that earlier releases had for today's modules and types, so that record.py runs under every release."""

from __future__ import annotations

import importlib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

_RENAMED_SINCE_4: Mapping[str, str] = {
    "AcceptedRecovery": "Agreed",
    "AccessChange": "Change",
    "AppliedBoundRecord": "AmnesiaNote",
    "ArchiveProgress": "Archived",
    "BlobReply": "ShownBlob",
    "ChangePage": "NextChanges",
    "CurrentSecrets": "SecretsInForce",
    "DedupState": "Memory",
    "DeliveryResult": "Conclusion",
    "EraseResult": "Erased",
    "ExportedDocument": "Exported",
    "GossipCipher": "Seal",
    "IncrementBatch": "Additions",
    "IncrementResult": "Added",
    "IndexQuery": "Question",
    "IntroductionResponse": "Introduced",
    "IsolatedCommand": "Isolated",
    "IsolationRecord": "IsolationNote",
    "LeasedWork": "WorkHandedOut",
    "MembershipState": "Standing",
    "MissingHistory": "Lacking",
    "PartialResult": "Part",
    "chunked_deploy.Part": "parts.Part",
    "PartialSnapshot": "Partial",
    "PendingQuery": "Question",
    "PlacementReport": "Place",
    "PurgeBounds": "Floor",
    "PurgeRecord": "PurgeNote",
    "RelocatedCopyRecord": "Aside",
    "ReplicaRecord": "Held",
    "Resolution": "Remedy",
    "SplitReport": "Divided",
    "SubscribeOrder": "FollowOrder",
    "TargetStatus": "Standing",
}

_RENAMED_SINCE_3: Mapping[str, str] = {
    **_RENAMED_SINCE_4,
    "CheckpointHead": "RecordHead",
    "ClusterMetadata": "Decisions",
    "Cursor.basis": "recoveries",
    "DedupEntry": "Heard",
    "DocumentCheckpoint": "Record",
    "IntroductionResponse.metadata": "decisions",
    "LogCommand": "Command",
    "MetadataReply": "DecisionsReply",
    "MetadataReply.metadata": "decisions",
    "MetadataRequest": "DecisionsRequest",
    "SplitChild": "Heir",
}

RENAMED: Mapping[str, Mapping[str, str]] = {
    "0.1.0": {
        **_RENAMED_SINCE_3,
        "RequestVote": "VoteRequest",
        "RequestVoteReply": "VoteReply",
        "AppendEntries": "Append",
        "AppendEntriesReply": "AppendReply",
        "SplitEntry": "Division",
        "Heartbeat.store_id": "store",
        "HeartbeatReply.store_id": "store",
        "Fenced.known_store_id": "known_store",
    },
    "0.2.0": {**_RENAMED_SINCE_3, "Grant.scope": "space"},
    "0.3.0": _RENAMED_SINCE_3,
    "0.4.0": _RENAMED_SINCE_4,
}
"""Names are not in the bytes, so they may change. The names that a release had, by today's names."""

PLACES_IN_4 = {
    "cluster.documents.handlers.increments": "cluster.documents.handlers.additions",
    "cluster.foundation.config": "cluster.config",
    "cluster.foundation.security": "cluster.security",
    "cluster.foundation.security.gossip_encryption": "cluster.security.sealing",
    "cluster.foundation.session": "cluster.session",
    "cluster.node.core": "cluster.core",
    "cluster.node.core.peers": "cluster.core",
    "cluster.node.transport": "cluster.transport",
    "cluster.node.watchdogs": "cluster.node",
    "cluster.router.sessions": "cluster.gateway",
    "cluster.shard.apply.cold_storage": "cluster.shard.apply.shelving",
    "cluster.shard.archive": "cluster.archive",
    "cluster.shard.archive_progress": "cluster.shard.archived",
    "cluster.shard.faults": "cluster.shard",
    "cluster.shard.faults.power_loss": "cluster.shard.amnesia",
    "cluster.shard.map": "cluster.shardmap",
    "cluster.shard.model.outbox_queries": "cluster.shard.messages.items",
    "cluster.shard.model.purge_summary": "cluster.shard.model.floors",
    "cluster.shard.storage": "cluster.storage",
    "cluster.tools.local": "cluster.local",
}
"""Where release 0.4.0 had the modules and packages that record.py uses."""

PLACES_IN_3 = {
    "cluster.command_errors": "cluster.cli.output",
    "cluster.core": "cluster.pump",
    "cluster.local.local_cluster": "cluster.cli.local",
    "cluster.shard.messages.ready": "cluster.shard.messages.turn",
    "cluster.shard.model.cluster_metadata": "cluster.shard.model.directory",
}
"""The same for releases 0.2.0 and 0.3.0, by the names of 0.4.0."""

PLACES_IN_1 = {
    "cluster.documents.deploy.bundle": "cluster.documents.bundle",
    "cluster.documents.execution.repairs": "cluster.documents.repairing",
    "cluster.node.membership.cluster_file": "cluster.node.origin",
    "cluster.node.membership.cluster_file:ClusterFile": "cluster.node.origin:Origin",
    "cluster.node.membership.cluster_file:store_cluster_file": "cluster.node.origin:store_origin",
    "cluster.node.membership.data_directory": "cluster.node.directory",
    "cluster.node.membership.data_directory:DirectoryIdentity": "cluster.node.directory:Remembered",
    "cluster.node.membership.data_directory:_store_directory_identity": "cluster.node.directory:_remember",
    "cluster.core.node_metadata": "cluster.pump.facts",
    "cluster.core.snapshot.sender": "cluster.pump.snapshot_sending",
    "cluster.shard.apply.forks": "cluster.shard.forking",
    "cluster.shard.apply.thaws": "cluster.shard.thawing",
    "cluster.shard.apply.upgrades": "cluster.shard.upgrades",
    "cluster.shard.messages.ready": "cluster.shard.turn",
    "cluster.shard.model.cluster_metadata": "cluster.shard.directory",
    "cluster.shard.model.document": "cluster.shard.document",
    "cluster.shard.model.entries": "cluster.shard.commands",
    "cluster.shard.model.entries:SplitEntry": "cluster.shard.commands:Division",
    "cluster.shard.model.entries:decode_split": "cluster.shard.commands:decode_division",
    "cluster.shard.model.entries:encode_split": "cluster.shard.commands:encode_division",
    "cluster.shard.persistence.snapshot": "cluster.shard.snapshot",
    "cluster.shard.persistence.split_data": "cluster.shard.leaving",
    "cluster.shard.proposals.asks": "cluster.shard.asks",
}
"""The same for release 0.1.0, which also had other names for some members."""


def places(place: str) -> Iterator[tuple[str, str]]:
    """The module and name of `module:name`: today's, then those of earlier releases."""
    module, _, name = place.partition(":")
    yield module, name
    moved = max((new for new in PLACES_IN_4 if f"{module}.".startswith(f"{new}.")), key=len, default="")
    module = PLACES_IN_4.get(moved, "") + module.removeprefix(moved)
    place = f"{module}:{_RENAMED_SINCE_4.get(name, name)}"
    yield module, _RENAMED_SINCE_4.get(name, name)
    name = _RENAMED_SINCE_3.get(name, name)
    yield from ((old + module.removeprefix(new), name) for new, old in PLACES_IN_3.items() if module.startswith(new))
    yield module, name
    first, _, first_name = PLACES_IN_1.get(place, PLACES_IN_1.get(module, module)).partition(":")
    yield first, first_name or name


def at(place: str) -> Any:
    """`module` or `module:name`, in the release that runs."""
    for module, name in places(place):
        with suppress(ImportError, AttributeError):
            found = importlib.import_module(module)
            return getattr(found, name) if name else found
    raise AttributeError(f"this release has no {place}")
