"""Tests for restoring the archives of earlier releases.

Each file in `archives` was written by its release, in a simulated cluster from `tests.node.core.archiving.store`: three
additions to the document `a`, a recovery from one node, and two more additions. It holds the objects and the document's last
view and position.
"""

import json
from base64 import b64decode
from pathlib import Path

import pytest

from cluster.foundation.session.operations import Kind
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.verify import verify
from cluster.shard.archive.names import BASES
from tests.node.core.archiving.store import started
from tests.node.restore.restored import restored


@pytest.mark.parametrize("with_bases", [True, False], ids=["from bases", "from the logs of both timelines"])
@pytest.mark.parametrize("release", ["0.2.0", "0.3.0"])
def test_the_archive_of_a_release_is_restored(release: str, with_bases: bool) -> None:
    recorded = json.loads((Path(__file__).parent / "archives" / f"{release}.json").read_text())
    _, store, _ = started()
    store.objects = {name: b64decode(body) for name, body in recorded["objects"].items() if with_bases or BASES not in name}
    assert verify(Archive(store, "")).problems == {}
    reply, (epoch, index) = restored(store).client().insist(Kind.READ, "a"), recorded["position"]
    assert (reply.payload.decode(), reply.index) == (recorded["view"], index)
    assert reply.epoch > epoch == 1_000_001
