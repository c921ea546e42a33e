"""Tests that a leader whose state is older than the start of an upload does not reject its chunks because of that state."""

import hashlib

import pytest

from cluster.errors import UploadLost
from cluster.foundation.session.operations import Kind
from cluster.shard.files.state import HOLD_MS
from cluster.shard.messages.files import Hold
from cluster.shard.storage.files import PART_BYTES
from tests.node.core.alarm_cluster import authored
from tests.node.core.files.album import ALBUM, SOURCE, begin, film
from tests.node.core.world import failure_of

pytestmark = pytest.mark.slow

DATA = film(1)


def with_new_leader():
    """Start an upload, and crash all nodes. Returns it and the next leader, which has yet to apply the album's creation."""
    world, client = authored("album", SOURCE.replace(', on_missing="create"', ""))
    client.result(Kind.CREATE, "wall", **ALBUM)
    upload, _ = begin(client, "wall", len(DATA))

    shard = world.shard_of("wall", "album")
    old = world.leader_of(shard)
    old.crash()
    followers = world.others(old)
    for node in followers:
        node.crash()
        node.boot()

    world.run_until(lambda: any(node.core.replicas[shard].leads for node in followers))
    (new,) = (node for node in followers if node.core.replicas[shard].leads)
    assert not new.core.replicas[shard].cache.has_living("album", "wall")
    return upload, new


def send_chunk(node, upload):
    client = node.world.client(node.name)
    return client.call(Kind.UPLOAD, "wall", upload, DATA[:PART_BYTES], credit=len(DATA), index=0, **ALBUM)


def test_a_new_leader_lets_the_client_restart_an_upload():
    upload, leader = with_new_leader()
    assert failure_of(send_chunk(leader, upload)).reason == UploadLost.reason


def test_a_new_leader_accepts_a_repeated_chunk_of_a_file_that_it_holds():
    upload, leader = with_new_leader()
    until_ms = leader.world.wall_ms + HOLD_MS
    hold = Hold(upload, "album", "wall", "alice@acme", hashlib.sha256(DATA).hexdigest(), len(DATA), until_ms)
    leader.core.files.keep(hold, leader.core._turn.batch)
    assert send_chunk(leader, upload).failure is None
