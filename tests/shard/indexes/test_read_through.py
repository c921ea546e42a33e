"""Tests that a read through a batch sees what the engine will hold once the batch is written."""

from cluster.shard.storage.engine import Batch, Family, read_through
from cluster.shard.storage.memory import MemoryEngine
from tests.seeds import chance

KEYS = [b"a", b"ab", b"b", b"c", b"d"]


def test_a_read_through_a_batch_equals_a_read_after_it():
    source, engine, batch, marks = chance(), MemoryEngine(), Batch(), [(0, 0)]
    for step in range(1000):
        family = source.choice((Family.WAITS, Family.WAITS, Family.RECORDS))
        match source.randrange(12):
            case 0:
                engine.write(batch)
                batch.clear()
                marks = []
            case 1:
                del marks[source.randint(1, len(marks)) :]
                batch.truncate(*marks[-1])
            case 2 | 3:
                batch.delete_range(family, *sorted(source.sample(KEYS, 2)))
            case 4 | 5:
                batch.delete(family, source.choice(KEYS))
            case _:
                batch.put(family, source.choice(KEYS), source.choice((b"", b"%d" % step)))
        marks.append((len(batch.operations), batch.bytes))

        if source.random() < 0.5:
            written = engine.checkpoint()
            written.write(batch)
            assert [read_through(engine, batch, key) for key in KEYS] == [written.get(Family.WAITS, key) for key in KEYS]
