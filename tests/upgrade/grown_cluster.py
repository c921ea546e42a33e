"""The data of a cluster that has grown, and the clients that use it while an operator works on the cluster."""

from __future__ import annotations

import asyncio
import json
import os
import time
from collections import Counter, defaultdict
from contextlib import asynccontextmanager
from functools import partial
from itertools import count, takewhile
from random import Random

from chaos.bench.pauses import operations
from chaos.bench.pauses.workloads import PATIENT, fill
from chaos.bench.search import seeding
from chaos.bench.search.corpus import Corpus
from chaos.live.processes import until
from cluster.errors import ClusterError
from cluster.tools.local.examples import example
from tests.upgrade.operated_cluster import OPERATOR
from tests.upgrade.payouts import pin_of
from tests.upgrade.searched_notes import MEMBER, word_of

NOTES, JOBS = seeding.SPACE, operations.SPACE
INDEX = "Pages.mine"
JOBS_PER_NOTE = 5
EDITORS = 5
"""Several, so that a write that waits for one shard does not hide the pause of another."""
EDITED = 50
"""The number of notes that the editors rewrite in turn. It is a multiple of EDITORS, so each note has one editor."""
ALBUMS = 10
PICTURE_BYTES = 300_000
"""Too large to be sent inline."""
PAUSES_S = {"write": 0.25, "search": 0.1, "upload": 2.0, "slow call": 1.5}
"""The pause of a client after each kind of call."""
ASKS_AT_ONCE = 200
SAMPLED = 100
ANALYST = "bob@acme"
"""The caller of the slow handler."""
REPORT = """
from cluster import Command, Document, anyone, field, on

class Report(Document, on_missing="create"):
    gate = anyone
    rounds: int = field.private(0)
    computed: list[int] = field.public()

    @on.message
    def compute(self, ctx: Command, number: int, rounds: int = 100_000) -> None:
        for _ in range(rounds):
            self.rounds += 1
        self.computed.append(number)
"""
"""A document whose handler takes a few hundred milliseconds."""


def picture(number):
    return Random(number).randbytes(PICTURE_BYTES)


class GrownData:
    """Searchable notes with a page, small documents that each have an alarm and an ask, albums, and a slow report."""

    def __init__(self, live, client, folder, notes):
        self.live, self.client, self.count = live, client, notes
        self.project = folder / NOTES
        self.corpus = Corpus(notes)
        self.in_use_since_s = 0.0
        self.is_stopping = False
        self.erased = set()
        self.revisions = defaultdict(list)
        """The acknowledged revisions of each edited note."""
        self.pictures = []
        """The hashes of the acknowledged uploads."""
        self.computed = []
        """The numbers of the acknowledged slow calls."""
        self.waits_s = Counter()
        """The longest call of each kind since the step began."""
        self.calls = {}
        """The number of finished calls, by the task that makes them."""
        self.errors = Counter()
        """The reasons for which searches failed and were retried."""

    def text(self, number, revision=0):
        return f"{self.corpus.note(number).text} {word_of(number).upper()} revision{revision}x"

    async def deploy_page(self, html):
        (self.project / "static").mkdir(parents=True, exist_ok=True)
        (self.project / "__init__.py").write_text(pin_of("0.8.0") + seeding.SOURCE.read_text())  # 0.8.0 needs it for a search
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
        await self.live.moot("space", "deploy", "album", str(example("album")))
        await self.live.deploy_source("report", REPORT)
        await fill(create_note, self.count)
        await fill(lambda number: self.client.create(JOBS, str(number)), self.count * JOBS_PER_NOTE)

    async def erase_note(self):
        """Erase a note that the editors leave alone, and return the word that only this note had."""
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
        """Keep editing, searching, uploading and calling the slow handler. The last two have connections of their own."""
        self.in_use_since_s = time.monotonic()
        connect = partial(self.live.client, *self.live.local.routers, settings=PATIENT)
        async with connect() as uploader, connect(principal=ANALYST) as analyst, asyncio.TaskGroup() as group:
            for editor in range(EDITORS):
                group.create_task(self._repeat("write", self._edit, count(EDITED + editor, EDITORS)))
            group.create_task(self._repeat("search", self._find_note, count()))
            group.create_task(self._repeat("upload", partial(self._upload, uploader), count()))
            group.create_task(self._repeat("slow call", partial(self._compute, analyst), count()))
            yield
            self.is_stopping = True

    async def _repeat(self, kind, call, numbers):
        task = asyncio.current_task()
        self.calls[task] = 0
        for number in takewhile(lambda _: not self.is_stopping, numbers):
            began_s = time.monotonic()
            await call(number)
            self.waits_s[kind] = max(self.waits_s[kind], time.monotonic() - began_s)
            self.calls[task] += 1
            await asyncio.sleep(PAUSES_S[kind])

    async def _edit(self, revision):
        number = revision % EDITED
        await self.client.send(NOTES, str(number), "write", {"text": self.text(number, revision)})
        self.revisions[number].append(revision)

    async def _find_note(self, turn):
        number = turn % (self.count // 2)
        assert await self.search(word_of(number)) == [number]

    async def _upload(self, client, number):
        album = client.document("album", str(number % ALBUMS))
        answer = await album.send("hang", {"picture": await album.upload(picture(number))})
        self.pictures.append(answer.value)

    async def _compute(self, client, number):
        await client.send("report", "sales", "compute", {"number": number})
        self.computed.append(number)

    async def until_served(self):
        """Wait until every client has finished a call that it began after now."""
        calls = self.calls.copy()

        async def have_returned():
            return all(self.calls[task] > finished + 1 for task, finished in calls.items())

        await until(have_returned, "every client is served", self.live.timeout_s)

    @asynccontextmanager
    async def step(self, name):
        """Print the duration of a step and its longest waits, including those of the calls that it left in flight."""
        self.waits_s.clear()
        self.errors.clear()
        began_s = time.monotonic()
        yield
        duration_s = time.monotonic() - began_s
        await self.until_served()
        waits = ", ".join(f"{kind} {1000 * self.waits_s[kind]:,.0f} ms" for kind in PAUSES_S)
        load, _, _ = os.getloadavg()
        print(f"{name}: {duration_s:.0f} s, load {load:.1f}; longest {waits}; failed searches {dict(self.errors)}", flush=True)

    async def verify(self):
        """Check that everything acknowledged is there, that searches find the last edits, and that erased notes are gone."""
        found, after = [], None
        while after != "":
            page = await self.client.find(NOTES, INDEX, after=after or "")
            found += [int(row["document"]) for row in page.rows]
            after = page.next or ""
        assert found == [number for number in range(self.count) if number not in self.erased]

        for number, revisions in self.revisions.items():
            assert await self.search(f"revision{revisions[-1]}x") == [number]
            assert await self._read_edits(number) == [self.text(number, revision) for revision in revisions]
        for number in self.erased:
            assert await self.search(word_of(number)) == []

        for number, digest in enumerate(self.pictures):
            assert (await self.client.blob("album", str(number % ALBUMS), digest)).data == picture(number)
        assert (await self.client.read("report", "sales")).value["computed"] == self.computed
        await self._verify_jobs(list(map(str, range(self.count * JOBS_PER_NOTE))))
        edits = sum(map(len, self.revisions.values()))
        print(f"verified {edits:,} edits, {len(self.pictures):,} uploads and {len(self.computed):,} slow calls", flush=True)

    async def _read_edits(self, number):
        """The texts of all edits in the history of a note."""
        leader = await self.live.leader_of(NOTES, str(number))
        read = partial(self.live.ask, leader, "ReadHistory", document={"space": NOTES, "key": str(number)})
        commands = list((await read()).commands)
        while page := (await read(from_index=commands[-1].position.index + 1)).commands:
            commands += page
        return [json.loads(command.payload)["text"] for command in commands if command.channel == "write"]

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
