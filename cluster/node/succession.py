"""Lets a new node succeed one that was removed or lost its volume, on platforms that reuse the names of their pods.

With the setting `instance_id`, `node_id` names only the first node in its place. Each successor is an ordinary new node, with
its own name and an empty data directory, so the registry's rule that no identity is reused needs no exception.

Invariants:
- An instance that has run or named a node starts no successor. A pod whose node is decommissioned therefore stays out of the
  cluster, however often its container restarts.
- A node that has data is succeeded only if the cluster has removed it, and its files are kept as long as a safety copy.
- No node starts in a directory whose files were moved only in part.
"""

from __future__ import annotations

import logging
import re
import secrets
import tempfile
from contextlib import suppress
from dataclasses import replace
from hashlib import blake2b
from pathlib import Path
from typing import Final

from cluster.errors import ClusterError, NodeRemoved
from cluster.foundation.config import NodeConfig, is_wildcard
from cluster.foundation.durable_files import replace_file, sync_directory
from cluster.foundation.http2.addresses import address_text
from cluster.foundation.logs import log_event
from cluster.ids import NodeId
from cluster.node.membership.data_directory import (
    INSTANCE_FILE,
    PREDECESSORS,
    STORE,
    holds_node,
    identity_for_joining,
    load_directory_identity,
    own_entries,
)
from cluster.node.membership.join_server import wall_ms
from cluster.node.safety_copies import DAY_MS, KEEP_MS, copy_name
from cluster.shard.storage.reserve import RESERVE_FILE

SUFFIX_DIGITS: Final = 6
STEM_CHARACTERS_MAX: Final = 63 - len("-") - SUFFIX_DIGITS
UNFINISHED: Final = ".moving"
"""Ends the name of a predecessor's directory until all files are in it."""
_log = logging.getLogger(__name__)


def resolve_node(config: NodeConfig) -> NodeConfig:
    """Return the settings of the node that now fills the place of `config.node_id`. Finishes an interrupted move."""
    if not config.instance_id:
        return config
    path = Path(config.data_dir)
    _finish_moves(path)

    identity = load_directory_identity(path)
    name = config.node_id
    if identity is not None and _is_successor(identity.node_id, config.node_id):
        name = identity.node_id
    elif name in [each.node_id for each in config.initial_nodes]:
        return config

    # Unlike an initial node, a joining one waits for the cluster's verdict on its name before it creates a store.
    others = [address_text(each.host, each.peer_port) for each in config.initial_nodes if each.node_id != config.node_id]
    advertise = "" if is_wildcard(config.advertised_host) else config.advertised_host
    return replace(config, node_id=name, advertise=advertise, initial_nodes=(), join=(*config.join, *others))


def record_instance(config: NodeConfig) -> None:
    """Record that this instance has had its node."""
    if config.instance_id:
        replace_file(Path(config.data_dir, INSTANCE_FILE), config.instance_id.encode())


def prepare_successor(config: NodeConfig, refusal: ClusterError) -> bool:
    """Give the data directory to a new node if the invariants allow it, and return whether they do. Raises OSError.

    config: the settings before `resolve_node`.
    refusal: the NodeRemoved or IdentityFenced that ended the start.
    """
    path = Path(config.data_dir)
    if not config.instance_id or _read_instance(path) == config.instance_id.encode():
        return False
    identity = load_directory_identity(path)
    has_run = (path / STORE).exists() or (identity is not None and identity.boot_generation > 0)
    if has_run and not isinstance(refusal, NodeRemoved):
        return False

    predecessor = identity.node_id if identity is not None else config.node_id
    if holds_node(path):
        (path / PREDECESSORS).mkdir(exist_ok=True)
        tempfile.mkdtemp(prefix=f"{predecessor}.", suffix=UNFINISHED, dir=path / PREDECESSORS)
        sync_directory(path / PREDECESSORS)
        sync_directory(path)
        _finish_moves(path)

    successor = _name_successor(config)
    identity_for_joining(path, successor)
    record_instance(config)
    _log.warning(
        "the cluster rejects the name %(predecessor)s (%(reason)s), so this instance joins as the new node %(successor)s",
        log_event("node_succeeded", predecessor=predecessor, reason=refusal.reason, successor=successor),
    )
    return True


def _name_successor(config: NodeConfig) -> NodeId:
    suffix = blake2b(config.instance_id.encode(), digest_size=SUFFIX_DIGITS // 2).hexdigest()
    return NodeId(f"{config.node_id[:STEM_CHARACTERS_MAX]}-{suffix}")


def _is_successor(name: str, first: str) -> bool:
    return bool(re.fullmatch(f"{re.escape(first[:STEM_CHARACTERS_MAX])}-[0-9a-f]{{{SUFFIX_DIGITS}}}", name))


def _read_instance(path: Path) -> bytes:
    with suppress(FileNotFoundError):
        return (path / INSTANCE_FILE).read_bytes()
    return b""


def _finish_moves(path: Path) -> None:
    """Move the node's files into the unfinished directory of a predecessor, if there is one."""
    for target in path.glob(f"{PREDECESSORS}/*{UNFINISHED}"):
        (path / STORE / RESERVE_FILE).unlink(missing_ok=True)  # it holds no data, and the successor needs the space
        for entry in own_entries(path):
            entry.rename(target / entry.name)
        sync_directory(target)
        sync_directory(path)
        predecessor = target.with_suffix("").stem
        kept = target.rename(target.with_name(f"{predecessor}.{copy_name(secrets.randbits(64), wall_ms())}"))
        sync_directory(kept.parent)
        _log.warning(
            "the files of the previous node were moved to %(moved_to)s, and are deleted after %(days)d days",
            log_event("predecessor_kept", moved_to=kept, days=KEEP_MS // DAY_MS),
        )
