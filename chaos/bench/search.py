"""Measures searches over many notes on three nodes, and verifies every result. README.md describes the method."""

from __future__ import annotations

import asyncio
import os
import random
import string
import time
from contextlib import closing
from itertools import accumulate
from pathlib import Path
from statistics import median
from typing import Any, Final

from chaos.bench.aggregate import NODES, PATIENT, for_each
from chaos.bench.measuring import ProgressCallback, RunFailed, cpu_s, machine, percentile
from chaos.bench.pauses import probe
from chaos.bench.pauses.runs import take_turns
from chaos.documents import wiki
from chaos.live.hooks import HookedLauncher
from chaos.live.processes import PRINCIPAL, LiveCluster
from cluster.client import Client

SPACE: Final = "wiki"
INDEX: Final = "Pages.mine"
VOCABULARY: Final = 50_000
WORDS_PER_NOTE: Final = 300
PAGE_SIZE: Final = 20
TEAMS: Final = 100
MEMORY_MIB_MAX: Final = 1024
"""The formula of docs/sizes.md, with the default cache."""


class Corpus:
    """Notes whose words follow Zipf's law. A note's key is also its title, so `notes` is in index order."""

    def __init__(self, count: int) -> None:
        source = self.source = random.Random(0)
        drawn = ("".join(source.choices(string.ascii_lowercase, k=source.randint(4, 10))) for _ in range(VOCABULARY))
        self.vocabulary = list(dict.fromkeys(drawn))
        self._weights = list(accumulate(1 / rank for rank in range(1, len(self.vocabulary) + 1)))
        self.keys = [f"n{number:07}" for number in range(count)]
        self.notes = {key: self._text() for key in self.keys}

    def _text(self) -> str:
        chosen: dict[str, None] = {}
        while missing := WORDS_PER_NOTE - len(chosen):
            chosen |= dict.fromkeys(self.source.choices(self.vocabulary, cum_weights=self._weights, k=missing))
        return f" {' '.join(chosen)} "

    def two_words(self) -> str:
        return " ".join(self.source.sample(self.notes[self.source.choice(self.keys)].split(), 2))

    def first_page(self, query: str) -> list[str]:
        keys = self.keys
        for word in query.split():
            part = f" {word} ".replace("* ", "")
            keys = [key for key in keys if part in self.notes[key]]
        return keys[:PAGE_SIZE]


async def bench_search(folder: Path, say: ProgressCallback, *, documents: int, shards: int, searches: int) -> dict[str, Any]:
    """Run the benchmark in an empty directory. Raises RunFailed if a result is wrong or a node uses too much memory."""
    corpus, live = Corpus(documents), LiveCluster(folder / "moot", NODES, shards=shards)
    with closing(HookedLauncher(folder / "site", [probe.install])) as launcher:
        live.local.launcher = launcher
        async with live:
            await live.deploy(SPACE, Path(wiki.__file__))
            async with live.client(settings=PATIENT) as client:
                run = _Run(live, client, corpus)
                say(f"creating {documents:,} notes")
                await for_each(documents, run.create)
                say("searching")
                figures = await run.measure(searches)
    if figures["node_mib"] > MEMORY_MIB_MAX:
        raise RunFailed(f"a node uses {figures['node_mib']:.0f} MiB, but the sizing guide allows {MEMORY_MIB_MAX}")
    return {"documents": documents, "shards": shards, **machine(), **{name: round(each, 1) for name, each in figures.items()}}


class _Run:
    """The phases of the benchmark, run by a user who is a member of every note."""

    def __init__(self, live: LiveCluster, client: Client, corpus: Corpus) -> None:
        self._live, self._client, self._corpus = live, client, corpus

    async def create(self, number: int) -> None:
        key, members = self._corpus.keys[number], [PRINCIPAL, f"team{number % TEAMS}@acme", f"author{number}@acme"]
        await self._client.create(SPACE, key, {"title": key, "text": self._corpus.notes[key], "members": members})

    async def measure(self, searches: int) -> dict[str, float]:
        live, corpus = self._live, self._corpus
        await take_turns(live)
        before = self._memory_mib()
        figures = {"first_ms": await self._search(corpus.two_words())}
        after = self._memory_mib()
        times_ms = sorted([await self._search(corpus.two_words()) for _ in range(searches)])
        figures |= {
            "index_mib": sum(after) - sum(before),
            "p50_ms": median(times_ms),
            "p99_ms": percentile(times_ms, 99),
            "letter_ms": median([await self._search(f"{letter}*") for letter in string.ascii_lowercase]),
            "common_ms": median([await self._search(word) for word in corpus.vocabulary[:10]]),
            "edit_cpu_ms": await self._edit(searches),
            "longest_turn_ms": (await take_turns(live))[0]["cpu_ms"],
        }
        await self._revoke()
        await live.kill(await live.leader_of(SPACE, corpus.keys[0]))
        figures["failover_ms"] = await self._search(corpus.two_words())
        return figures | {"node_mib": max(after + self._memory_mib()), "load_average": os.getloadavg()[0]}

    def _memory_mib(self) -> list[float]:
        return [self._live.process(node).memory_info().rss / 2**20 for node in self._live.running()]

    async def _search(self, query: str) -> float:
        """Return the latency of a search in milliseconds."""
        began = time.monotonic()
        page = await self._client.find(SPACE, INDEX, {"text": query}, limit=PAGE_SIZE)
        took_ms = 1000 * (time.monotonic() - began)
        found, expected = [row["document"] for row in page.rows], self._corpus.first_page(query)
        if found != expected:
            raise RunFailed(f"a search for {query!r} found {found} instead of {expected}")
        return took_ms

    async def _edit(self, count: int) -> float:
        """Replace one word in each of some notes, and return the CPU milliseconds of all nodes per edit."""
        notes, keys = self._corpus.notes, self._corpus.keys[:count]
        nodes = [self._live.process(node) for node in self._live.nodes]
        began_s = cpu_s(*nodes)
        for key in keys:
            notes[key] = f" edited {notes[key].split(maxsplit=1)[1]}"
        await asyncio.gather(*(self._client.send(SPACE, key, "write", {"text": notes[key]}) for key in keys))
        await self._search("edited")  # leaders update the index when a query needs it
        return 1000 * (cpu_s(*nodes) - began_s) / len(keys)

    async def _revoke(self) -> None:
        async with self._live.client(principal="author0@acme", settings=PATIENT) as author:
            before = await author.find(SPACE, INDEX, {"text": "edited"})
            await self._client.send(SPACE, self._corpus.keys[0], "revoke", {"member": "author0@acme"})
            after = await author.find(SPACE, INDEX, {"text": "edited"})
        if len(before.rows) != 1 or after.rows:
            raise RunFailed(f"the member of one note found {before.rows}, and {after.rows} once revoked")
