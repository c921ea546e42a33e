"""The `sitecustomize` module of a node with a new index format, whose builds stall while its directory has the file `HELD`."""

import time
from pathlib import Path

from cluster.shard.indexes import validity
from cluster.shard.indexes.indexer import Indexer

fill = Indexer._fill


def fill_unless_held(indexer, *arguments):
    for _ in range(2):  # waits about as long as a slice would work
        if not Path("HELD").exists():
            return fill(indexer, *arguments)
        time.sleep(0.001)
    return b""


Indexer._fill = fill_unless_held
validity.INDEX_FORMAT += 1
