"""Runs the benchmark at each size on fresh nodes. Every result must equal SQLite's."""

from __future__ import annotations

import asyncio
import os
import sqlite3
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, closing, contextmanager
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, Final

from chaos.bench.aggregate import PATIENT, for_each
from chaos.bench.measuring import ProgressCallback, RunFailed, cpu_s, machine, percentile
from chaos.bench.pauses import probe
from chaos.bench.pauses.runs import take_turns
from chaos.bench.search.baseline import Baseline
from chaos.bench.search.corpus import PAGE_SIZE, Corpus, Note, Search
from chaos.bench.search.seeding import SOURCE, SPACE, measure_disk, seed
from chaos.live.hooks import HookedLauncher
from chaos.live.processes import PRINCIPAL, LiveCluster, until
from cluster.client import Client, connect

AGGREGATE: Final = "Pages"
INDEX: Final = "Pages.mine"
MEMORY_MIB_MAX: Final = 1024
"""The formula of docs/sizes.md, with the default cache."""
BUILD_TIMEOUT_S: Final = 3_600.0
IDLE_CPU_SHARE: Final = 0.15
"""Well above what the probe costs an idle node."""
IDLE_S: Final = 0.5
DEPLOYMENTS: Final = (
    ("deployment", "-> Entry:", "-> Entry:  # {}"),
    ("upgrade", "len(self.text)", "max(len(self.text), {})"),
)
"""Each kind of deployment, with the text that it replaces in the source and a pattern for the replacement."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The parameters that all sizes share. `rounds` is the number of samples of each first query."""

    nodes: int
    shards: int
    searches: int
    rounds: int


async def bench_search(folder: Path, say: ProgressCallback, *, sizes: Sequence[int], plan: Plan) -> dict[str, Any]:
    """Run the benchmark in an empty directory. Raises RunFailed if a result is wrong or a node uses too much memory.

    The result has the `runs`, and repeats Moot's figures for the first size at its top level.
    """
    runs: list[dict[str, Any]] = []
    with closing(HookedLauncher(folder / "site", [probe.install])) as launcher:
        for size in sizes:
            with tempfile.TemporaryDirectory(dir=folder) as own, closing(Baseline(Path(own, "sqlite"))) as baseline:
                live = LiveCluster(Path(own, "moot"), plan.nodes, shards=plan.shards, settings={"placement": "off"})
                live.local.launcher = launcher
                async with live:
                    runs.append({"documents": size, **await _Run(live, baseline, Corpus(size), plan).measure(say)})

    first = runs[0]["moot"]
    return {"documents": sizes[0], **asdict(plan), **machine(), "sqlite_version": sqlite3.sqlite_version, **first, "runs": runs}


async def ask(client: Client, search: Search | None) -> list[str] | int:
    """The counterpart of `Baseline.answer`. The client must be that of the search's principal."""
    if search is None:
        return int((await client.aggregate(SPACE, AGGREGATE)).value["length"])
    page = await client.find(SPACE, INDEX, {"text": search.text} if search.text else {}, limit=PAGE_SIZE)
    return [row["document"] for row in page.rows]


async def wait_for_index(live: LiveCluster) -> None:
    """Wait until a query has a complete result."""

    async def is_complete() -> bool:
        return (await client.find(SPACE, INDEX, limit=1)).complete

    await live.healthy(BUILD_TIMEOUT_S)
    async with live.client(settings=PATIENT) as client:
        await until(is_complete, "the index is complete", BUILD_TIMEOUT_S)


async def wait_until_idle(live: LiveCluster) -> None:
    """Wait for the end of background work, such as compactions and the builds of followers."""
    processes = [live.process(node) for node in live.nodes]

    async def are_idle() -> bool:
        before = {each: cpu_s(each) for each in processes}
        await asyncio.sleep(IDLE_S)
        return all(cpu_s(each) - began_s < IDLE_CPU_SHARE * IDLE_S for each, began_s in before.items())

    await until(are_idle, "the nodes are idle", BUILD_TIMEOUT_S)


class _Run:
    """The phases at one size. Each adds samples to `_moot` and `_sqlite`, and a figure is the median of its samples."""

    def __init__(self, live: LiveCluster, baseline: Baseline, corpus: Corpus, plan: Plan) -> None:
        self._live, self._baseline, self._corpus, self._plan = live, baseline, corpus, plan
        self._moot: dict[str, list[float]] = defaultdict(list)
        self._sqlite: dict[str, list[float]] = defaultdict(list)

    async def measure(self, say: ProgressCallback) -> dict[str, dict[str, float]]:
        phases: dict[str, Callable[[], Awaitable[None]]] = {
            "seeding": partial(seed, self._live, self._fill_baseline()),
            "building the index": self._build,
            "warm queries and writes": self._serve,
            "restarts and failovers": self._interrupt,
            "deployments": self._deploy,  # last, so that no phase has to wait for the upgrades
        }
        for name, phase in phases.items():
            say(f"{self._corpus.count:,} notes: {name}")
            await phase()

        self._moot["load_average"].append(os.getloadavg()[0])
        return {"moot": _summarize(self._moot), "sqlite": _summarize(self._sqlite)}

    def _fill_baseline(self) -> Iterator[Note]:
        """Insert each note into SQLite and yield it, so that it is generated only once."""
        spent_s = 0.0
        for number in range(self._corpus.count):
            note, began_s = self._corpus.note(number), time.thread_time()
            self._baseline.insert(number, note)
            spent_s += time.thread_time() - began_s
            yield note
        began_s = time.thread_time()
        self._baseline.commit()
        self._sqlite["build_cpu_s"].append(spent_s + time.thread_time() - began_s)
        self._sqlite["index_bytes_per_note"].append(self._baseline.file.stat().st_size / self._corpus.count)

    async def _build(self) -> None:
        live = self._live
        seeded_bytes, began = measure_disk(live), time.monotonic()
        live.start_all()
        await wait_for_index(live)
        self._moot["build_s"].append(time.monotonic() - began)
        await wait_until_idle(live)
        self._moot["build_cpu_s"].append(self._cpu_s() / len(live.nodes))
        self._moot["build_mib"].append(max(self._measure_memory()))
        self._moot["build_turn_ms"].append((await take_turns(live))[0]["cpu_ms"])

        await asyncio.to_thread(live.local.stop_all)
        built_bytes = measure_disk(live)
        self._moot["disk_bytes_per_note"].append(built_bytes / self._corpus.count)
        self._moot["index_bytes_per_note"].append((built_bytes - seeded_bytes) / self._corpus.count)

    async def _serve(self) -> None:
        await self._restart()
        await take_turns(self._live)  # a starting node serves no client, so its turns do not count
        before_mib = self._measure_memory()
        await wait_for_index(self._live)
        await wait_until_idle(self._live)
        for kind, searches in self._corpus.draw_searches(self._plan.searches).items():
            await self._time_queries(f"{kind}_ms", *searches)
        await self._time_queries("sum_ms", *[None] * 10)
        self._moot["index_mib"].append(sum(self._measure_memory()) - sum(before_mib))

        await self._write()
        await self._revoke()
        self._moot["node_mib"].append(max(self._measure_memory()))
        self._moot["longest_turn_ms"].append((await take_turns(self._live))[0]["cpu_ms"])

    async def _write(self) -> None:
        """Create some notes, and replace one word in each."""
        first, count = self._corpus.count, self._plan.searches
        notes = [self._corpus.note(first + at) for at in range(count)]
        edited = [f"edited {note.text.split(maxsplit=1)[1]}" for note in notes]
        async with self._connect() as client:
            async with self._charge_nodes("create_cpu_ms", client):
                await for_each(count, lambda at: client.create(SPACE, notes[at].title, notes[at]._asdict()))
            async with self._charge_nodes("edit_cpu_ms", client):
                await for_each(count, lambda at: client.send(SPACE, notes[at].title, "write", {"text": edited[at]}))

        with self._charge_baseline("create_cpu_ms"):
            for at, note in enumerate(notes):
                self._baseline.insert(first + at, note)
        with self._charge_baseline("edit_cpu_ms"):
            for at, note in enumerate(notes):
                self._baseline.edit(first + at, note.text, edited[at])
        await self._time_queries("edited_search_ms", Search(PRINCIPAL, "edited"))

    @asynccontextmanager
    async def _charge_nodes(self, figure: str, client: Client) -> AsyncIterator[None]:
        """Measure the CPU time per write, including what nodes defer until a query or a checkpoint."""
        began_s = self._cpu_s()
        yield
        await ask(client, Search(PRINCIPAL, ""))
        await asyncio.gather(*(self._live.ask(node, "Checkpoint") for node in self._live.nodes))
        self._moot[figure].append(1000 * (self._cpu_s() - began_s) / self._plan.searches)

    @contextmanager
    def _charge_baseline(self, figure: str) -> Iterator[None]:
        began_s = time.thread_time()
        yield
        self._baseline.commit()
        self._sqlite[figure].append(1000 * (time.thread_time() - began_s) / self._plan.searches)

    async def _revoke(self) -> None:
        note = self._corpus.note(1)
        search = Search(note.members[-1], note.text.split()[0])
        async with self._connect(search.who) as author:
            before = await ask(author, search)
            await author.send(SPACE, note.title, "revoke", {"member": search.who})
            after = await ask(author, search)
        if before != [note.title] or after:
            raise RunFailed(f"the member of one note found {before}, and {after} once revoked")

    async def _interrupt(self) -> None:
        for kind, query in self._draw_first_queries():
            await self._restart()
            await self._time_first_query(f"restart_{kind}_ms", query)
            if len(self._live.nodes) > 1:
                election_ms = await self._fail_over()
                await self._time_first_query(f"failover_{kind}_ms", query)
                if kind == "search":
                    self._moot["failover_ms"].append(election_ms + self._moot["failover_search_ms"][-1])

    async def _restart(self) -> None:
        await self._live.kill_all()
        self._live.start_all()
        await self._live.healthy()

    async def _fail_over(self) -> float:
        """Kill a leader, and return the milliseconds until the other nodes know a running leader of every shard."""
        live = self._live
        await live.kill(await live.leader_of(SPACE, self._corpus.note(0).title))
        began, survivors = time.monotonic(), {node.node_id: node for node in live.running()}

        async def have_leaders() -> bool:
            answers = [await live.ask(node, "ListShards") for node in survivors.values()]
            return all(shard.leader in survivors for answer in answers for shard in answer.shards)

        await until(have_leaders, "every shard has a leader", exact=True)
        return 1000 * (time.monotonic() - began)

    async def _deploy(self) -> None:
        """Deploy comments, and then changes to the export's code, which upgrade all notes but change no result."""
        self._live.start_all()
        await wait_for_index(self._live)
        file = self._baseline.file.with_name(SOURCE.name)
        for event, before, after in DEPLOYMENTS:
            for number, (kind, query) in enumerate(self._draw_first_queries()):
                file.write_text(SOURCE.read_text().replace(before, after.format(number)))
                await self._live.deploy(SPACE, file)
                await self._time_first_query(f"{event}_{kind}_ms", query)

    def _draw_first_queries(self) -> Iterator[tuple[str, Search | None]]:
        """Yield each kind of query once per round. Each needs an event of its own, because it warms the nodes for the next."""
        for _ in range(self._plan.rounds):
            yield "page", Search(PRINCIPAL, "")
            yield "search", Search(PRINCIPAL, self._corpus.draw_two_words(PRINCIPAL))
            yield "sum", None

    async def _time_first_query(self, figure: str, query: Search | None) -> None:
        self._baseline.reopen()
        await self._time_queries(figure, query)

    async def _time_queries(self, figure: str, *queries: Search | None) -> None:
        """Send one principal's queries to both systems in turn, and compare the results."""
        async with self._connect(queries[0].who if queries[0] else PRINCIPAL) as client:
            for query in queries:
                began = time.perf_counter()
                found = await ask(client, query)
                between = time.perf_counter()
                expected = self._baseline.answer(query)
                self._sqlite[figure].append(1000 * (time.perf_counter() - between))
                self._moot[figure].append(1000 * (between - began))
                if found != expected:
                    raise RunFailed(f"{figure}: {query or 'the sum'} returned {found}, but {expected} in SQLite")

    def _connect(self, who: str = PRINCIPAL) -> connect:
        return self._live.client(*self._live.running(), principal=who, settings=PATIENT)

    def _cpu_s(self) -> float:
        return cpu_s(*map(self._live.process, self._live.nodes))

    def _measure_memory(self) -> list[float]:
        """Return the resident MiB of each node. Raises RunFailed if one uses too much."""
        sizes = [self._live.process(node).memory_info().rss / 2**20 for node in self._live.nodes]
        if max(sizes) > MEMORY_MIB_MAX:
            raise RunFailed(f"a node uses {max(sizes):.0f} MiB, but the sizing guide allows {MEMORY_MIB_MAX}")
        return sizes


def _summarize(samples: dict[str, list[float]]) -> dict[str, float]:
    figures = {name: median(each) for name, each in samples.items()}
    figures["p99_ms"] = percentile(sorted(samples["two_words_of_all_ms"]), 99)
    return {name: round(each, 2) for name, each in figures.items()}
