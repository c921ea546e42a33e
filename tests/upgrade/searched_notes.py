"""Notes that are edited, erased and searched while the nodes change releases."""

from __future__ import annotations

from contextlib import closing

from chaos.bench.search.seeding import SPACE
from chaos.live.processes import until
from cluster.shard.storage.engine import Family
from cluster.shard.storage.rocks import RocksEngine

MEMBER = "ann@acme"


def word_of(number):
    """The word that only one note has. Notes spell it in upper case, so only an index has these bytes."""
    return f"zq{number}xjvkw"


class SearchedNotes:
    """The notes, and the model with which searches are compared."""

    def __init__(self, live, client, count=12):
        self.live, self.client = live, client
        self.colors = dict.fromkeys(range(count), "red")

    def text(self, number):
        return f"{self.colors[number]} {word_of(number).upper()}"

    async def create(self):
        for number in self.colors:
            await self.client.create(
                SPACE, str(number), {"title": f"{number:02}", "text": self.text(number), "members": [MEMBER]}
            )

    async def change(self):
        """Erase one note and edit another. Returns the erased word."""
        erased, _ = self.colors.popitem()
        await self.live.ask(self.live.nodes[0], "EraseDocument", document={"space": SPACE, "key": str(erased)}, reason="test")
        edited = next(number for number, color in self.colors.items() if color == "red")
        self.colors[edited] = "blue"
        await self.client.send(SPACE, str(edited), "write", {"text": self.text(edited)})
        for node in self.live.nodes:  # otherwise a replay would bring an outdated index up to date
            await until(lambda node=node: self._has_applied(node, str(edited)), "the edit is applied")
            await self.live.ask(node, "Checkpoint")
        return word_of(erased)

    async def _has_applied(self, node, key):
        return (await self.live.inspect(node, SPACE, key)).position.index == 2

    async def check(self):
        """Page through searches. The first two nodes swap their shards after each page."""
        leaders = [node.node_id for node in self.live.nodes[:2]]
        for color in ("red", "blue"):
            found, after = [], None
            while after != "":
                leaders.reverse()
                for shard, leader in enumerate(leaders, 1):
                    await self.live.transfer(shard, leader)
                page = await self.client.find(SPACE, "Pages.mine", {"text": color}, limit=6, after=after or "")
                found += [int(row["document"]) for row in page.rows]
                after = page.next or ""
            assert found == [number for number, each in self.colors.items() if each == color]


def is_indexed(store, word, families=Family):
    with closing(RocksEngine.open(store)) as engine:
        return bool(keys_with(engine, word, families))


def keys_with(engine, word, families=Family):
    """The keys, of these column families, whose name or value has a word."""
    pairs = (pair for family in families for pair in engine.scan(family, b"", b"\xff" * 16))
    return [key for key, value in pairs if word.encode() in key + value]


def files_with(store, word):
    """The files that have a word, literally or in the hexadecimal form of RocksDB's log."""
    forms = word.encode(), word.encode().hex().upper().encode()
    return [file.name for file in store.iterdir() if file.name != "RESERVE" and any(map(file.read_bytes().__contains__, forms))]
