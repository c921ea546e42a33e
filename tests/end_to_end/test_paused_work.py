"""Crosses each kind of paused work with each event that must finish, cancel or wait for it, on real processes.

The simulator has no threads, shutdown or resident memory. A seed selects the combination, the size of the cluster, the
documents with their shards, and the details of the event. `PAUSED_SEEDS=7,100-159` runs other seeds. Any 60 in a row cover all
combinations.
"""

import asyncio
import random
from contextlib import closing
from dataclasses import dataclass
from functools import cache, partial
from importlib.util import find_spec
from itertools import product

import pytest

from chaos.live.hooks import HookedLauncher
from chaos.live.processes import WITHIN_S, LiveCluster, until
from cluster.errors import BudgetExceeded, DocumentSuspended
from cluster.foundation.session.client_events import Settings
from cluster.node.sizing import memory_bytes_max
from tests.documents.typescript.project import needs_node
from tests.end_to_end import held_work, workers
from tests.seeds import first_seed, fuzz_seed, named_seeds

EVENTS = ("sigterm", "checkpoint", "move", "split", "abort")
KINDS = ("command", "view", "load", "upgrade")
LANGUAGES = ("python", "typescript", "webassembly")
COMBINATIONS = list(product(LANGUAGES, KINDS, EVENTS))
SEEDS_IN_CI = (0, 8, 141)
"""They cover SIGTERM during commands, large runs with cycles, and a checkpoint while all threads serve other shards."""
SHARDS = 4
CACHE_BYTES = 64 << 20
SETTINGS = {"placement": "off", "shutdown_delay_ms": 0, "cache_bytes_max": CACHE_BYTES}
PATIENT = Settings(operation_timeout_ms=180_000, reply_timeout_ms=180_000)

needs_wasm = pytest.mark.skipif(not find_spec("wasmtime"), reason="the extra moot[wasm] is not installed")
NEEDS = {"python": [], "typescript": [needs_wasm, needs_node], "webassembly": [needs_wasm]}


@dataclass(frozen=True)
class Scenario:
    """What a seed selects.

    keys: one document each, in the order in which their work starts. The event concerns the shard of the last.
    is_large: whether the runs together need more memory than a node has.
    polls: how often a move, a split or an abort is polled before the work is released.
    interrupted: the nodes that interrupt their runs in an abort.
    """

    language: str
    kind: str
    event: str
    nodes: int
    keys: tuple[str, ...]
    is_large: bool
    polls: int
    interrupted: tuple[int, ...]

    @classmethod
    def of(cls, seed):
        source = random.Random(seed)
        language, kind, event = COMBINATIONS[seed % len(COMBINATIONS)]
        nodes = source.choice((1, 3))
        keys = tuple(f"k{source.randrange(1_000)}" for _ in range(source.choice((2, 6))))
        is_large = source.random() < 0.3 and language == "python"
        interrupted = tuple(source.sample(range(nodes), source.randint(1, nodes)))
        return cls(language, kind, event, nodes, keys, is_large, source.choice((1, 10, 30)), interrupted)


class Trial:
    """One scenario on its own cluster, whose first node leads all shards."""

    def __init__(self, scenario, worker, live):
        self.scenario = scenario
        self.worker = worker
        self.live = live
        self.leader = live.nodes[0]
        # A leader admits the commands of an unknown handler one at a time, so each document gets a space of its own.
        self.documents = [(f"work{number}", key) for number, key in enumerate(scenario.keys)]
        self.answers = []

    def order(self, order, nodes=None):
        for node in self.live.nodes if nodes is None else nodes:
            held_work.give_order(self.live.local.directory(node), order)

    def count_held(self):
        """Return the most runs that any node has held. On a busy machine, a shard may have elected another leader."""
        return max(held_work.count_held(self.live.local.directory(node)) for node in self.live.nodes)

    async def shard_of(self, space, key):
        return (await self.live.ask(self.leader, "Where", document={"space": space, "key": key})).shard.shard_id

    async def prepare(self, client):
        for space, key in self.documents:
            await self.live.deploy_bundle(space, self.worker.first)
            await client.create(space, key)
            if self.scenario.kind == "load":
                await client.send(space, key, "fill", self.worker.fill)
            elif self.scenario.kind == "upgrade":
                await self.live.deploy_bundle(space, self.worker.second)
        if self.scenario.kind == "load":
            await self.stop(self.live.nodes)
            self.live.start_all()
            await self.live.healthy()
        if self.scenario.event == "move":
            await self.live.add()
        for document in self.documents:
            await self.live.transfer(await self.shard_of(*document), self.leader.node_id)

    async def start_work(self, client, tasks):
        """Start the work on each document once the previous one is paused, or has run without room to pause."""

        async def has_started(task, held_before):
            return task.done() or self.count_held() > held_before

        self.order(held_work.HOLD)
        for document in self.documents:
            held_before = self.count_held()
            self.answers.append(tasks.create_task(self.work(client, *document)))
            await until(partial(has_started, self.answers[-1], held_before), f"the work on {document} is paused")
        assert self.count_held(), "no work has paused"

    async def work(self, client, space, key):
        """Return the checksum, or None if its run was aborted."""
        try:
            if self.scenario.kind in ("view", "upgrade"):
                return (await client.read(space, key)).value.get("checksum")
            return (await client.send(space, key, "work", self.worker.work)).value
        except (BudgetExceeded, DocumentSuspended):
            return None

    # -- events ----------------------------------------------------------------------------------------------------------

    async def sigterm(self, shard):
        await self.stop([self.leader])
        self.order(held_work.RELEASE)
        self.live.start_all()
        await self.live.healthy()

    async def checkpoint(self, shard):
        await self.live.ask(self.leader, "Checkpoint", shard_id=shard, timeout_s=WITHIN_S)

    async def move(self, shard):
        ends = {"from_node": self.leader.node_id, "to_node": self.live.nodes[-1].node_id}

        async def is_done():
            return (await self.live.ask(self.leader, "MoveReplica", shard_id=shard, **ends)).done

        await self.release_during(is_done)

    async def split(self, shard):
        space, key = self.documents[-1]
        at = (await self.live.ask(self.leader, "Where", document={"space": space, "key": key})).hash

        async def is_done():
            return (await self.live.ask(self.leader, "SplitShard", shard_id=shard, at=at)).divided

        await self.release_during(is_done)

    async def abort(self, shard):
        interrupted = [self.live.nodes[number] for number in self.scenario.interrupted]
        self.order(held_work.INTERRUPT, interrupted)

        async def is_done():
            return all(answer.done() for answer in self.answers)

        await self.release_during(is_done, spared=interrupted)

    async def release_during(self, is_done, spared=()):
        """Poll an event that may have to wait for the work, and release the nodes that are not spared after some polls."""
        polls = iter(range(self.scenario.polls))

        async def poll():
            if next(polls, None) is None:
                self.order(held_work.RELEASE, [node for node in self.live.nodes if node not in spared])
            return await is_done()

        await until(poll, f"the {self.scenario.event} is complete")

    # -- checks ----------------------------------------------------------------------------------------------------------

    async def check_answer(self, client, document, checksum):
        """Check that the work took effect exactly once, unless it was aborted, and that all replicas agree."""

        async def read_marks():
            return (await client.read(*document)).value["marks"]

        may_fail = self.scenario.event == "abort"
        assert checksum == workers.CHECKSUM or (may_fail and checksum is None)
        if self.scenario.kind == "upgrade":
            if may_fail:
                await client.admin("RetryUpgrades", space=document[0])
                await until(read_marks, f"{document} is upgraded")
            assert await read_marks() == [workers.UPGRADED]
        elif self.scenario.kind == "view" or checksum is None:
            assert await read_marks() == []
        else:
            assert await read_marks() == [workers.WORKED]

        replicas = await self.live.converged(*document, 1)
        assert len({each.record_hash for each in replicas.values()}) == 1

    async def check_memory(self, node):
        async def measured():
            await self.live.ask(node, "Checkpoint")  # an idle node has no turns
            return held_work.read_memory(self.live.local.directory(node))

        self.order(held_work.MEASURE, [node])
        memory = await until(measured, f"{node.node_id} has no paused work")
        assert memory["leaked"] == 0
        assert memory["peak_bytes"] <= memory_bytes_max(CACHE_BYTES)

    async def stop(self, nodes):
        await asyncio.gather(*map(self.live.stop, nodes))
        for node in nodes:
            log = self.live.local.log_path(node).read_text()
            assert self.live.local.exit_code(node) == 0, log[-2_000:]
            assert "Traceback" not in log


@pytest.fixture(scope="module")
def launcher(tmp_path_factory):
    with closing(HookedLauncher(tmp_path_factory.mktemp("hooks") / "site", [held_work.install])) as launcher:
        yield launcher


@pytest.fixture(scope="module")
def build_worker(tmp_path_factory):
    @cache
    def build(language, is_large):
        folder = tmp_path_factory.mktemp(language)
        return workers.in_python(folder, is_large) if is_large else getattr(workers, f"in_{language}")(folder)

    return build


def case(seed, *marks):
    combination = COMBINATIONS[seed % len(COMBINATIONS)]
    return pytest.param(seed, marks=[*NEEDS[combination[0]], *marks], id="-".join((str(seed), *combination)))


def cases():
    if named := named_seeds("PAUSED_SEEDS"):
        return list(map(case, named))
    if fuzz_seed() is not None:
        return [case(first_seed() + 7 * number) for number in range(len(SEEDS_IN_CI))]
    others = [seed for seed in range(len(COMBINATIONS)) if seed not in SEEDS_IN_CI]
    return [*map(case, SEEDS_IN_CI), *(case(seed, pytest.mark.extended) for seed in others)]


@pytest.mark.parametrize("seed", cases())
async def test_paused_work_survives_every_event(seed, folder, launcher, build_worker):
    scenario = Scenario.of(seed)
    live = LiveCluster(folder, scenario.nodes, shards=SHARDS, settings=SETTINGS)
    live.local.launcher = launcher
    trial = Trial(scenario, build_worker(scenario.language, scenario.is_large), live)
    async with live, live.client(settings=PATIENT) as client:
        await trial.prepare(client)
        shard = await trial.shard_of(*trial.documents[-1])
        async with asyncio.TaskGroup() as tasks:
            await trial.start_work(client, tasks)
            await getattr(trial, scenario.event)(shard)
            trial.order(held_work.RELEASE)

        for document, task in zip(trial.documents, trial.answers, strict=True):
            await trial.check_answer(client, document, task.result())
        for node in live.nodes:
            await trial.check_memory(node)
        await trial.stop(live.nodes)
