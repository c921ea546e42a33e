"""The data of a cluster that has grown, and the clients that use it while an operator works on the cluster."""

from __future__ import annotations

import asyncio
import shutil
import time
from collections import Counter
from contextlib import asynccontextmanager
from itertools import count, cycle, takewhile

from chaos.bench.pauses import operations
from chaos.bench.pauses.workloads import PATIENT, fill
from chaos.bench.search import seeding
from chaos.bench.search.corpus import Corpus
from chaos.live.processes import until
from cluster.errors import ClusterError
from tests.upgrade.operated_cluster import OPERATOR
from tests.upgrade.searched_notes import MEMBER, word_of

NOTES, JOBS = seeding.SPACE, operations.SPACE
INDEX = "Pages.mine"
JOBS_PER_NOTE = 5
EDITED = 50
"""The number of notes that the editor rewrites in turn."""
PAUSE_S = 0.1
ASKS_AT_ONCE = 200
SAMPLED = 100


class GrownData:
    """Searchable notes with a page, and small documents that each have an alarm and an ask."""

    def __init__(self, live, client, folder, notes):
        self.live, self.client, self.count = live, client, notes
        self.project = folder / NOTES
        self.corpus = Corpus(notes)
        self.is_stopping = False
        self.erased = set()
        self.revisions = {}
        """The last acknowledged revision of each edited note."""
        self.waits_s = Counter()
        """The longest write and search since the step began."""
        self.calls = Counter()
        self.errors = Counter()
        """The reasons for which searches failed and were retried."""

    def text(self, number, revision=0):
        return f"{self.corpus.note(number).text} {word_of(number).upper()} revision{revision}x"

    async def deploy_page(self, html):
        (self.project / "static").mkdir(parents=True, exist_ok=True)
        shutil.copy(seeding.SOURCE, self.project / "__init__.py")
        (self.project / "static/index.html").write_text(html)
        await self.live.moot("space", "deploy", NOTES, str(self.project))

    async def create(self):
        def create_note(number):
            members = [MEMBER, f"author{number}@acme"]
            return self.client.create(
                NOTES, str(number), {"title": f"{number:07}", "text": self.text(number), "members": members}
            )

        await self.deploy_page("<h1>Notes</h1>")
        await self.live.moot("space", "deploy", JOBS, str(operations.SOURCE))
        await fill(create_note, self.count)
        await fill(lambda number: self.client.create(JOBS, str(number)), self.count * JOBS_PER_NOTE)

    async def erase_note(self):
        """Erase a note that the editor leaves alone, and return the word that only this note had."""
        number = self.count - 1 - len(self.erased)
        assert await self.search(word_of(number)) == [number]
        await self.live.moot("doc", "erase", f"{NOTES}/{number}", "--reason", "a request")
        self.erased.add(number)
        return word_of(number)

    async def search(self, words):
        """The notes that have these words. An error is retried, but an incomplete result counts as a result."""

        async def find():
            try:
                return [await self.client.find(NOTES, INDEX, {"text": words})]
            except ClusterError as error:
                self.errors[error.reason] += 1
                raise

        (page,) = await until(find, f"a search for {words}", self.live.timeout_s)
        return [int(row["document"]) for row in page.rows]

    @asynccontextmanager
    async def in_use(self):
        async with asyncio.TaskGroup() as group:
            group.create_task(self._edit())
            group.create_task(self._search_in_turn())
            yield
            self.is_stopping = True

    async def _measure(self, kind, call):
        began_s = time.monotonic()
        result = await call
        self.waits_s[kind] = max(self.waits_s[kind], time.monotonic() - began_s)
        self.calls[kind] += 1
        await asyncio.sleep(PAUSE_S)
        return result

    async def _edit(self):
        for revision in takewhile(lambda _: not self.is_stopping, count(1)):
            number = revision % EDITED
            await self._measure("write", self.client.send(NOTES, str(number), "write", {"text": self.text(number, revision)}))
            self.revisions[number] = revision

    async def _search_in_turn(self):
        for number in takewhile(lambda _: not self.is_stopping, cycle(range(self.count // 2))):
            assert await self._measure("search", self.search(word_of(number))) == [number]

    @asynccontextmanager
    async def step(self, name):
        """Print the duration of a step and its longest waits, including those of the calls that it left in flight."""
        self.waits_s.clear()
        self.errors.clear()
        began_s = time.monotonic()
        yield
        duration_s, calls = time.monotonic() - began_s, self.calls.copy()

        async def have_returned():
            return all(self.calls[kind] > calls[kind] + 1 for kind in ("write", "search"))

        await until(have_returned, f"writes and searches work after the step {name!r}", self.live.timeout_s)
        waits = ", ".join(f"longest {kind} {1000 * wait_s:,.0f} ms" for kind, wait_s in sorted(self.waits_s.items()))
        print(f"{name}: {duration_s:.0f} s, {waits}, failed searches {dict(self.errors)}", flush=True)

    async def verify(self):
        """Check that every document is there, that searches find the last edits, and that they do not find erased notes."""
        found, after = [], None
        while after != "":
            page = await self.client.find(NOTES, INDEX, after=after or "")
            found += [int(row["document"]) for row in page.rows]
            after = page.next or ""
        assert found == [number for number in range(self.count) if number not in self.erased]

        for number, revision in self.revisions.items():
            assert await self.search(f"revision{revision}x") == [number]
        for number in self.erased:
            assert await self.search(word_of(number)) == []

        await self._verify_jobs(list(map(str, range(self.count * JOBS_PER_NOTE))))

    async def _verify_jobs(self, keys):
        """Check that every job is listed and delivers its ask, and that a sample of them still has its alarm."""
        async with self.live.client(*self.live.local.routers, principal=OPERATOR) as operator:
            assert sorted([key async for key, _ in operator.list(JOBS, page_size=1_000)], key=int) == keys

        unasked = set(keys)
        async with (
            self.live.client(*self.live.local.routers, principal=operations.WORKER, settings=PATIENT) as worker,
            asyncio.timeout(self.live.timeout_s),
            asyncio.TaskGroup() as answers,
        ):
            async for ask in worker.asks(JOBS, take=ASKS_AT_ONCE):
                answers.create_task(ask.answer("done"))
                unasked.discard(ask.document.key)
                if not unasked:
                    break

        for key in keys[:: len(keys) // SAMPLED]:
            assert (await self.client.read(JOBS, key)).value == {"events": 1}
            leader, document = await self.live.leader_of(JOBS, key), {"space": JOBS, "key": key}
            assert b"remind" in (await self.live.ask(leader, "InspectDocument", document=document, with_record=True)).record
