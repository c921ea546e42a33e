"""The load of a soak test at real size: the mixed load, plus a library of documents that is much larger than the cache."""

from __future__ import annotations

import asyncio
import base64
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from chaos.live.processes import LiveCluster, NotReached
from chaos.live.soak import book
from chaos.live.soak.records import StoredBytes
from chaos.live.soak.workload import Operation, Workload
from chaos.live.viewer_workload import PATIENT
from cluster.client import Client

LIBRARY_MIX: Final = {"page": 0.1, "book": 0.1, "cover": 0.004}
"""The rates of rewriting a page, reading a whole book and uploading a large file, relative to the rate of the mixed load."""
BOOKS: Final = "book"
CACHES: Final = 10
"""The size of the library, as a multiple of the cache."""
SHELVES: Final = {1_000: 0.002, 16_000: 0.008, 250_000: 0.09, 2_000_000: 0.3, 8_320_000: 0.6}
"""The sizes of books, each with its share of the library's bytes. The largest is just below the limit of a document."""
PAGE_BYTES_MAX: Final = 520_000
COVER_BYTES: Final = (300_000, 5_000_000, 25 << 20)
OVERHEAD_BYTES: Final = 200
"""What the disk formula counts for a message or a page, in addition to its text."""
BULK_CONCURRENCY: Final = 4


@dataclass(frozen=True, slots=True)
class Layout:
    """The key of a book, and the number and size of its pages."""

    key: str
    pages: int
    page_bytes: int

    def text(self, page: int, revision: int) -> str:
        """Return the text of a page. It is random, so compression saves only a quarter."""
        return base64.b64encode(random.Random(f"{self.key}/{page}/{revision}").randbytes(self.page_bytes * 3 // 4)).decode()


def shelves(cache_bytes_max: int) -> list[list[Layout]]:
    """Return the books of each size."""
    found = []
    for size, share in SHELVES.items():
        pages, count = -(-size // PAGE_BYTES_MAX), int(share * CACHES * cache_bytes_max / size) + 1
        found.append([Layout(f"{size}-{number}", pages, size // pages) for number in range(count)])
    return found


def check_book(layout: Layout, view: dict[str, Any], acknowledged: Sequence[int]) -> None:
    """Raise NotReached unless each page has its acknowledged revision or a later one, and that revision's text."""
    for page, revision in enumerate(acknowledged):
        found = view["pages"].get(str(page), {"revision": 0})
        if found["revision"] < revision:
            raise NotReached(f"page {page} of {layout.key} has revision {found['revision']} after {revision} was acknowledged")
        if found["text"] != layout.text(page, found["revision"]):
            raise NotReached(f"page {page} of {layout.key} has the wrong text")


class LibraryWorkload(Workload):
    """The clients of a soak test at real size. One session writes all books, so the revisions of a page arrive in order."""

    _TIMEOUTS_S = Workload._TIMEOUTS_S | {"page": None, "cover": 120.0}

    def __init__(self, live: LiveCluster, cache_bytes_max: int) -> None:
        super().__init__(live)
        self._shelves = shelves(cache_bytes_max)
        self._random = random.Random(0)
        self.books = [layout for shelf in self._shelves for layout in shelf]
        self._random.shuffle(self.books)
        self._writer: Client
        self._reader: Client
        self._revision = 0
        self._written: Counter[tuple[str, int]] = Counter()
        """The acknowledged revision of each page."""
        self.stored = StoredBytes()
        """What the library has stored. The little that the mixed load stores is omitted, which makes the bound stricter."""

    async def _begin(self) -> None:
        await self._live.deploy(BOOKS, Path(book.__file__))
        self._writer = await self._connect("writer@chaos", PATIENT)
        self._reader = await self._connect("reader@chaos", PATIENT, first=1)
        await super()._begin()

    async def fill(self, books: Sequence[Layout]) -> None:
        """Write all pages of these books."""

        async def write(layout: Layout) -> None:
            for page in range(layout.pages):
                self.stored.state_bytes += layout.page_bytes + OVERHEAD_BYTES
                await self._write(layout, page)

        await _for_each(books, write)

    async def verify(self) -> int:
        """Also check every page of every book."""
        await _for_each(self.books, self._check)
        return await super().verify() + len(self._written)

    def _operations(self) -> dict[str, Operation]:
        return super()._operations() | {"page": self._page, "book": self._book, "cover": self._cover}

    def _pick(self, number: int) -> Layout:
        return self._random.choice(self._shelves[number % len(self._shelves)])

    async def _write(self, layout: Layout, page: int) -> None:
        revision = self._revision = self._revision + 1
        self.stored.history_bytes += layout.page_bytes + OVERHEAD_BYTES
        message = {"page": str(page), "revision": revision, "text": layout.text(page, revision)}
        await self._writer.send(BOOKS, layout.key, "write", message)
        self._written[layout.key, page] = max(self._written[layout.key, page], revision)

    async def _check(self, layout: Layout) -> None:
        acknowledged = [self._written[layout.key, page] for page in range(layout.pages)]
        check_book(layout, (await self._reader.read(BOOKS, layout.key)).value, acknowledged)

    async def _page(self, number: int) -> None:
        layout = self._pick(number)
        await self._write(layout, self._random.randrange(layout.pages))

    async def _book(self, number: int) -> None:
        await self._check(self._pick(number))

    async def _cover(self, number: int) -> None:
        key, data = self.books[number % len(self.books)].key, self._random.randbytes(COVER_BYTES[number % len(COVER_BYTES)])
        self.stored.file_bytes += len(data)
        async with self._visitor(number) as client:
            file = await client.upload(BOOKS, key, data)
            await client.send(BOOKS, key, "set_cover", {"file": file})
            if (await client.blob(BOOKS, key, file.hash)).data != data:
                raise NotReached(f"the cover of {key} differs from its upload")


async def _for_each(books: Sequence[Layout], work: Callable[[Layout], Awaitable[None]]) -> None:
    remaining = iter(books)

    async def worker() -> None:
        for layout in remaining:
            await work(layout)

    async with asyncio.TaskGroup() as group:
        for _ in range(BULK_CONCURRENCY):
            group.create_task(worker())
