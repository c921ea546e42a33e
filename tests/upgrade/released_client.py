"""A program that appends numbers to a ledger and watches it, with the client of whatever release is on its path.

Its argument has the addresses, the credentials and the ledger as JSON. It prints its release, and then for each line of its
input, once a further write is acknowledged and the watch shows it, the number of acknowledged writes. Any error ends it.
"""

import asyncio
import json
import sys

import cluster
from cluster.client import Settings, connect

PAUSE_S = 0.25
PATIENCE_MS = 120_000


class Writer:
    def __init__(self, ledger):
        self.ledger = ledger
        self.acknowledged = 0
        self.shown = []
        self.changed = asyncio.Condition()

    async def write(self):
        while True:
            await self.ledger.send("append", {"number": self.acknowledged + 1})
            async with self.changed:
                self.acknowledged += 1
                self.changed.notify_all()
            await asyncio.sleep(PAUSE_S)

    async def watch(self):
        async with self.ledger.watch() as watch:
            async for change in watch:
                assert len(change.view["entries"]) >= len(self.shown), "the watch never goes back"
                assert change.view["entries"] == list(range(len(change.view["entries"])))
                async with self.changed:
                    self.shown = list(change.view["entries"])
                    self.changed.notify_all()

    async def advance(self):
        number = self.acknowledged + 1
        async with self.changed:
            await self.changed.wait_for(lambda: self.acknowledged >= number and number in self.shown)
        return self.acknowledged


async def main(addresses, proof, space, key):
    orders = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
    settings = Settings(operation_timeout_ms=PATIENCE_MS)
    async with connect(*addresses, **proof, settings=settings, open_timeout_ms=20_000) as client, asyncio.TaskGroup() as group:
        await client.create(space, key)
        writer = Writer(client.document(space, key))
        group.create_task(writer.write())
        group.create_task(writer.watch())
        print(cluster.__version__, flush=True)
        async for _ in orders:
            print(await writer.advance(), flush=True)
        sys.exit()


if __name__ == "__main__":
    asyncio.run(main(**json.loads(sys.argv[1])))
