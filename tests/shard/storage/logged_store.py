"""A real RocksDB store whose write-ahead logs other programs interfere with."""

import shutil
from contextlib import suppress

from cluster.errors import StorageError
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.rocks import RocksEngine

FAMILIES = (Family.LOG, Family.RECORDS)


class Store:
    """An engine, the keys that it has synced, and the things that can happen to it."""

    def __init__(self, root):
        self.path = root / "0"
        self.engine = RocksEngine.open(self.path)
        self.keys = []
        self.now_ms = 0.0

    def write(self, size=1):
        batch = Batch()
        self.keys.append(b"key%04d" % len(self.keys))
        for family in FAMILIES:
            batch.put(family, self.keys[-1], b"v" * size)
        self.engine.write(batch)
        self.engine.sync()

    def idle(self, pause_ms=50.0):
        self.now_ms += pause_ms
        self.engine.room(self.now_ms)

    def switch_log(self):
        self.engine.flush(FAMILIES[:1])

    def flush(self):
        self.engine.flush()

    def clean(self):
        for log in self.path.glob("*.log"):
            log.unlink(missing_ok=True)

    def rotate(self):
        for log in list(self.path.glob("*.log")):
            log.rename(log.with_suffix(".log.1"))
            log.touch()

    def stop(self):
        self.engine.close()

    def crash(self):
        self.engine._database.cancel_all_background(True)  # the files must not change during the copy
        image = self.path.with_name(str(int(self.path.name) + 1))
        image.mkdir()
        for file in list(self.path.iterdir()):
            with suppress(FileNotFoundError):  # RocksDB is still deleting obsolete files
                shutil.copy(file, image)
        with suppress(StorageError):
            self.engine.close()
        self.path = image

    def start(self):
        self.engine = RocksEngine.open(self.path)
        for family in FAMILIES:
            assert [key for key, _ in self.engine.scan(family, b"key", b"kez")] == self.keys, "every key was synced"

    def run(self, steps):
        for step in steps.split():
            getattr(self, step)()
