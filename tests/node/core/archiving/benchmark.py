"""A benchmark of the archiving overhead per message: `python -m tests.node.core.archiving.benchmark`.

Two three-node clusters run in this process and alternately handle the same messages. One has an encrypted archive in a
directory. The CPU time covers all of a node's work except socket and disk I/O, so the overhead is slightly overestimated.
"""

from __future__ import annotations

import base64
import gc
import random
import tempfile
import time
from pathlib import Path
from statistics import median

import msgspec

import cluster.examples
from chaos.bench.frames import text
from cluster.documents.deploy import bundle
from cluster.foundation.session.operations import Kind, Operation
from cluster.node.archive.encryption import KEY_BYTES, ArchiveKeys
from cluster.node.archive.object_store import Created, ObjectStore
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.raft.config import RaftConfig
from cluster.shard.archive.names import IDENTITY
from cluster.shard.archive.objects import ObjectGone
from tests.node.core.alarm_cluster import AnyLoader
from tests.node.core.tally import session_id
from tests.node.core.world import World

IN_FLIGHT = 256
MESSAGES = 10 * IN_FLIGHT
"""In a round. All of them are in the archive when it ends."""
ROUNDS = 11


class Side:
    """One of the two clusters under comparison.

    store: the object store of its archive, if it has one.
    """

    def __init__(self, store: ObjectStore | None) -> None:
        self._store = store
        config = CoreConfig(archive=ArchiveConfig(every_ms=100) if store is not None else None)
        self._world = World(shards=1, core=config, raft=RaftConfig(), loader=lambda node: AnyLoader())
        self._client = self._world.start()
        code = bundle.from_path(Path(cluster.examples.__file__).parent / "counter.py").encode()
        self._world.tell_system("deploy", {"space": "counter", "bundle": base64.b64encode(code).decode()})
        assert self._client.insist(Kind.CREATE, "a", space="counter").failure is None
        self._source = random.Random(1)
        self._sent = 0

    def round(self) -> float:
        """Take messages until the archive has them. Returns microseconds for each."""
        gc.collect()
        client, began = self._client, time.process_time()
        for _ in range(MESSAGES // IN_FLIGHT):
            client.submit_all(*[self._message() for _ in range(IN_FLIGHT)])
            self._world.run_until(lambda: client.next_id - 1 in client.replies)
            self._store_objects()
        for _ in range(30):
            self._world.run(10)
            self._store_objects()
        took = time.process_time() - began
        assert all(not node.core.archiver.lag_ms(self._world.now_ms) for node in self._world.nodes.values() if self._store)
        return took / MESSAGES * 1e6

    def _message(self) -> Operation:
        self._sent += 1
        payload = msgspec.json.encode({"value": text(self._source, 88)})
        session = {"session": session_id(1), "sequence": self._sent, "acked_through": self._sent - 1}
        return self._client.operation(Kind.SEND, "a", "put", payload, space="counter", **session)

    def _store_objects(self) -> None:
        """What `cluster.node.archive.uploads` does in a thread."""
        for node in self._world.nodes.values() if self._store is not None else ():
            for upload in node.core.archiver.take_uploads():
                assert self._store.create(upload.name, upload.encode()) is not Created.OTHER or upload.name == IDENTITY
                node.core.archiver.uploads.on_stored(upload.name, self._world.now_ms)
            for download in node.core.archiver.take_downloads():
                try:
                    content = download.read(self._store)
                except ObjectGone as error:
                    content = error
                node.core.archiver.downloads.deliver(download, content, self._world.now_ms)


def main() -> None:
    """Print the price of a message, and what archiving adds."""
    gc.disable()
    with tempfile.TemporaryDirectory() as folder:
        plain, archived = Side(None), Side(ObjectStore(folder, "c1", keys=ArchiveKeys([bytes(KEY_BYTES)])))
        pairs = [(plain.round(), archived.round()) for _ in range(ROUNDS + 1)][1:]
    price, more = median([one for one, _ in pairs]), median([other - one for one, other in pairs])
    print(f"{price:.1f} us a message on three nodes, and {more:.1f} us ({more / price:.1%}) for the archive")


if __name__ == "__main__":
    main()
