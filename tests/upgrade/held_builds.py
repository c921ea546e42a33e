"""The `sitecustomize` module of a node whose index builds make no progress while its directory has the file `HELD`."""

import time
from pathlib import Path

from cluster.shard.indexes.indexer import Indexer

fill = Indexer._fill


def fill_unless_held(indexer, *arguments):
    for _ in range(2):  # waits about as long as a slice would work
        if not Path("HELD").exists():
            return fill(indexer, *arguments)
        time.sleep(0.001)
    return b""


Indexer._fill = fill_unless_held
