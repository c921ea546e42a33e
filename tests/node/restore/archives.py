"""Fills an archive, and removes parts of it."""

from __future__ import annotations

from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, ShardId
from cluster.shard.archive.logs import decode_log, encode_log
from cluster.shard.archive.names import LOGS
from tests.node.core.archiving.store import Store
from tests.node.core.recoveries import recover
from tests.node.core.tally import session_id
from tests.node.core.world import Client
from tests.node.restore.restored import NODE

KEYS = "abcdefghijkl"


def fill(client: Client, store: Store, times: int, first: int = 1, keys: str = KEYS) -> None:
    """Let each document take some messages of one session, and create those that are not there."""
    for key in keys:
        if first == 1 and key != "a":
            assert client.insist(Kind.CREATE, key).failure is None
        for sequence in range(first, first + times):
            reply = client.insist(
                Kind.SEND, key, "add", {"amount": sequence}, session=session_id(1), sequence=sequence, acked_through=0
            )
            assert reply.failure is None
        store.run(20)


def recover_from_the_first(world, store) -> None:
    """The first node comes back, and the others are lost."""
    for name in ("n2", "n3"):
        world.nodes[name].crash()
    world.nodes[NODE].boot()
    store.run(1_000)
    recover(world, "n2", "n3", dated=True)
    store.run(500)


def forget_deployments(store: Store) -> None:
    """Remove the entries of the system shard that its newest base contains."""
    point = store.bases(SYSTEM_SHARD)[-1][0].point
    for name in store.names(LOGS):
        pieces = decode_log(name, store.objects[name], "")
        kept = [each for each in pieces if each[0].shard != SYSTEM_SHARD or each[0].last > point]
        store.objects[name] = encode_log("", 1, kept)


def forget_bases(store: Store, shard: ShardId, behind: int = 0) -> None:
    """Take the bases of a shard that stand behind this entry out of the archive."""
    for base, _, _ in store.bases(shard):
        if base.point > behind:
            del store.objects[base.end]


def lose(store: Store, shard: ShardId, behind: int) -> None:
    """Take the entries of a shard out of the archive that were shipped together with later ones than this."""
    for name in store.names(LOGS):
        pieces = decode_log(name, store.objects[name], "")
        kept = [piece for piece in pieces if piece[0].shard != shard or piece[0].last <= behind]
        store.objects[name] = encode_log("", 1, kept)
