"""Counts the rows and bytes that nodes read and write, in total and in their busiest turn."""

from collections import Counter

from cluster.shard.storage.engine import Family


class Meter:
    """The counts of one measurement, by (unit, direction). All nodes share it, because only one runs at a time.

    families: the column families that count.
    """

    def __init__(self, families=tuple(Family)):
        self.families = families
        self.total = Counter()
        self.busiest = Counter()
        self.turn_rows = 0
        """The rows of the current turn, in all families."""
        self._turn = Counter()

    def count(self, direction, family, key, value):
        self.turn_rows += 1
        if family in self.families:
            self._turn["rows", direction] += 1
            self._turn["bytes", direction] += len(key) + len(value or b"")

    def end_turn(self):
        if self.turn_rows:
            self.total += self._turn
            self.busiest |= self._turn
            self._turn, self.turn_rows = Counter(), 0


class CountingEngine:
    """A `MemoryEngine` that reports each row to `count`. As in RocksDB, scans are lazy and a range deletion is one row."""

    def __init__(self, engine, count):
        self._engine = engine
        self._count = count

    def __getattr__(self, name):
        return getattr(self._engine, name)

    def get(self, family, key):
        value = self._engine.get(family, key)
        self._count("read", family, key, value)
        return value

    def scan(self, family, start, end, **options):
        self._count("read", family, start, None)  # a seek takes time even if it finds nothing
        return self._counted(family, self._engine.scan(family, start, end, **options))

    def scan_keys(self, family, start, end, **options):
        return [key for key, _ in self.scan(family, start, end, **options)]

    def _counted(self, family, pairs):
        for pair in pairs:
            self._count("read", family, *pair)
            yield pair

    def write(self, batch):
        self._engine.write(batch)
        for family, key, value, _ in batch.operations:
            self._count("written", family, key, value)

    def crash(self, keep):
        return CountingEngine(self._engine.crash(keep), self._count)
