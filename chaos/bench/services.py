"""Measures a request that spans three small services: an order reserves stock and then appears on its customer's page.

The services run as documents, led by one node or by three, and as three processes with gRPC and SQLite. The documents are
cluster/examples/shop.py, with each class in its own shard; only the leaders change between measurements. The processes are
grpc_shop.py. All variants are started first and then loaded in turn, so that other load on the machine affects them equally. At
the end, the stock must have decreased by exactly the quantity ordered.

p50_ms, p99_ms       latency from the order until the customer sees its confirmation; with gRPC, until the call returns
cpu_us_per_request   CPU time of each process
lines                lines of code of the services, excluding blank lines, comments and docstrings
"""

from __future__ import annotations

import ast
import asyncio
import io
import statistics
import subprocess
import sys
import time
import tokenize
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import Any, Final

import psutil
from grpc import aio

from chaos.bench import grpc_shop
from chaos.bench.measuring import ProgressCallback, RunFailed, cpu_of, machine, percentile
from chaos.live.processes import LiveCluster
from cluster.client.watch import Watch
from cluster.examples import shop
from cluster.shard.map.hashing import key_hash
from cluster.tools.local.local_cluster import environment_of_children

FORMS: Final = {
    "one_node": "documents in one process, one copy",
    "one_leader": "documents of three nodes, led by one",
    "three_leaders": "documents of three nodes, led by all",
    "grpc": "three processes with gRPC and SQLite, one copy",
}
CLASSES: Final = {"orders": "Order", "stock": "Stock", "pages": "Page"}
"""The document class of each space. The first space's documents are in shard 1, and so on."""
SETTINGS: Final = {"placement": "off"}
"""Leaders stay where they are during a measurement."""
FULL: Final = 1_000_000_000
"""The initial stock."""
WARM_UP_S: Final = 0.5
TIMEOUT_S: Final = 60.0

PlaceOrder = Callable[[], Awaitable[None]]
"""Places an order, and waits until its customer sees that it is confirmed."""


@dataclass(slots=True)
class Services:
    """One running implementation of the three services of the shop benchmark, with its measurements.

    customer: opens a new customer for the duration of an `async with` block.
    left: returns the remaining stock.
    """

    processes: dict[str, psutil.Process]
    customer: Callable[[], AbstractAsyncContextManager[PlaceOrder]]
    left: Callable[[], Awaitable[int]]
    ordered: int = 0
    runs: dict[int, list[dict[str, Any]]] = field(default_factory=dict)
    """The results, by the number of orders in flight."""


async def documents(live: LiveCluster, *leaders: str) -> Services:
    """Set up the services as documents. `leaders` names the nodes that lead shards 1, 2 and 3."""
    shards = {shard.shard_id: shard for shard in (await live.ask(live.nodes[0], "ListShards")).shards}
    keys = {space: _keys(space, "-".join(leaders), shards[number]) for number, space in enumerate(CLASSES, 1)}
    product = next(keys["stock"])
    async with live.client() as client:
        await client.create("stock", product, {"left": FULL})

    @asynccontextmanager
    async def customer() -> AsyncIterator[PlaceOrder]:
        who = next(keys["pages"])
        waiting: dict[str, asyncio.Future[None]] = {}

        async def look(page: Watch) -> None:
            async for change in page:
                for order in [order for order in waiting if change.view["orders"].get(order) == "confirmed"]:
                    waiting.pop(order).set_result(None)

        for shard, node in enumerate(leaders, 1):
            await live.transfer(shard, node)
        async with live.client(live.local.find(leaders[0]), principal=who) as client, client.watch("pages", who) as page:

            async def place() -> None:
                order = next(keys["orders"])
                seen = waiting[order] = asyncio.get_running_loop().create_future()
                await client.create("orders", order, {"product": product, "count": 1})
                await seen

            looking = asyncio.create_task(look(page))
            try:
                yield place
            finally:
                looking.cancel()

    async def left() -> int:
        async with live.client() as client:
            answer: Any = await client.read("stock", product)
        return int(answer.value["left"])

    return Services({node.node_id: psutil.Process(node.pid) for node in live.nodes}, customer, left)


def _keys(space: str, prefix: str, shard: Any) -> Iterator[str]:
    """Generate keys that hash into a shard. Each key is also a valid principal."""
    keys = (f"{prefix}-{number}@bench" for number in count())
    return (key for key in keys if shard.hash_begin <= key_hash(space, key) < shard.hash_end)


@asynccontextmanager
async def processes(folder: Path) -> AsyncIterator[Services]:
    """Run the services as gRPC processes for the duration of an `async with` block."""
    numbers = count()
    running: dict[str, subprocess.Popen[bytes]] = {}

    def start(name: str, *ports: str) -> str:
        """Start a service and return its port."""
        running[name] = process = subprocess.Popen(
            [sys.executable, "-m", "chaos.bench.grpc_shop", name, *ports],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            cwd=folder,
            env=environment_of_children(),
            start_new_session=True,  # only this process gets Ctrl-C, and it stops the services
        )
        assert process.stdout is not None
        return process.stdout.readline().decode().strip()

    def method(channel: aio.Channel, name: str) -> Any:
        return channel.unary_unary(f"/{name}", grpc_shop.encoded, grpc_shop.decoded)

    try:
        stock_port = start("Stock")
        orders_port = start("Orders", stock_port, start("Pages"))
        async with aio.insecure_channel(f"127.0.0.1:{stock_port}") as stock:
            await method(stock, "Stock/open")({"product": "tea", "left": FULL})

            @asynccontextmanager
            async def customer() -> AsyncIterator[PlaceOrder]:
                who = f"{next(numbers)}@bench"
                async with aio.insecure_channel(f"127.0.0.1:{orders_port}") as channel:
                    call = method(channel, "Orders/place")

                    async def place() -> None:
                        order = {"order": str(next(numbers)), "customer": who, "product": "tea", "count": 1}
                        if (await call(order))["status"] != "confirmed":
                            raise RunFailed("the stock is sold out")

                    yield place

            async def left() -> int:
                return int((await method(stock, "Stock/read")({"product": "tea"}))["left"])

            yield Services({name: psutil.Process(each.pid) for name, each in running.items()}, customer, left)
    finally:
        for process in running.values():
            process.kill()
        for process in running.values():
            process.communicate()


async def bench_services(
    folder: Path, say: ProgressCallback, *, levels: Sequence[int], seconds: float, repeat: int
) -> dict[str, Any]:
    """Run the benchmark in an empty directory. `levels` counts orders in flight. Raises RunFailed if the stock is wrong."""
    (folder / "grpc").mkdir()
    async with AsyncExitStack() as stack:
        alone = await stack.enter_async_context(LiveCluster(folder / "alone", 1, shards=len(CLASSES)))
        three = await stack.enter_async_context(LiveCluster(folder / "three", 3, shards=len(CLASSES), settings=SETTINGS))
        for live in (alone, three):
            for space, cls in CLASSES.items():
                await live.deploy(space, Path(f"{shop.__file__}:{cls}"))
        forms = {
            "one_node": await documents(alone, "n1", "n1", "n1"),
            "one_leader": await documents(three, "n1", "n1", "n1"),
            "three_leaders": await documents(three, "n1", "n2", "n3"),
            "grpc": await stack.enter_async_context(processes(folder / "grpc")),
        }
        for turn in range(repeat):
            for level in levels:
                for name, services in forms.items():
                    say(f"run {turn + 1}/{repeat}: {FORMS[name]}, {level} in flight")
                    services.runs.setdefault(level, []).append(await _run(services, level, seconds))
        for name, services in forms.items():
            if (taken := FULL - await services.left()) != services.ordered:
                raise RunFailed(f"{name}: {services.ordered} were ordered, and {taken} taken from the stock")
    return {
        "seconds": seconds,
        "repeat": repeat,
        **machine(),
        "lines": {"documents": code_lines(Path(shop.__file__)), "grpc": code_lines(Path(grpc_shop.__file__))},
        "levels": [
            {"in_flight": level, **{name: _summary(services.runs[level]) for name, services in forms.items()}}
            for level in levels
        ],
    }


async def _run(services: Services, in_flight: int, seconds: float) -> dict[str, Any]:
    """Measure one customer who keeps `in_flight` orders in flight."""
    times: list[float] = []

    async def order(place: PlaceOrder, until_s: float) -> None:
        while (began_s := time.perf_counter()) < until_s or not times:
            await place()
            times.append(1000 * (time.perf_counter() - began_s))

    async def orders(place: PlaceOrder, seconds: float) -> None:
        times.clear()
        until_s = time.perf_counter() + seconds
        try:
            async with asyncio.timeout(seconds + TIMEOUT_S):
                await asyncio.gather(*(order(place, until_s) for _ in range(in_flight)))
        except TimeoutError:
            raise RunFailed(f"an order was not confirmed within {TIMEOUT_S:.0f} s") from None
        services.ordered += len(times)

    observed = services.processes | {"client": psutil.Process()}
    async with services.customer() as place:
        await orders(place, WARM_UP_S)
        before, began_s = cpu_of(observed), time.perf_counter()
        await orders(place, seconds)
        wall_s, after = time.perf_counter() - began_s, cpu_of(observed)
    times.sort()
    return {
        "requests": len(times),
        "per_s": len(times) / wall_s,
        "p50_ms": percentile(times, 50),
        "p99_ms": percentile(times, 99),
        "cpu_us_per_request": {name: 1e6 * (after[name] - before[name]) / len(times) for name in observed},
    }


def _summary(runs: list[dict[str, Any]]) -> dict[str, Any]:
    """The medians of several runs."""
    cpu = {name: statistics.median(run["cpu_us_per_request"][name] for run in runs) for name in runs[0]["cpu_us_per_request"]}
    return {
        "requests": sum(run["requests"] for run in runs),
        **{name: round(statistics.median(run[name] for run in runs), 2) for name in ("per_s", "p50_ms", "p99_ms")},
        "cpu_us_per_request": {name: round(us) for name, us in cpu.items()},
        "cpu_us_per_request_all": round(sum(cpu.values())),
    }


def code_lines(path: Path) -> int:
    """The lines of a Python file without blank lines, comments and docstrings."""
    source = path.read_text()
    empty = {tokenize.COMMENT, tokenize.NL, tokenize.NEWLINE, tokenize.INDENT, tokenize.DEDENT, tokenize.ENDMARKER}
    lines = {
        line
        for token in tokenize.generate_tokens(io.StringIO(source).readline)
        if token.type not in empty
        for line in range(token.start[0], token.end[0] + 1)
    }
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            lines -= set(range(node.lineno, (node.end_lineno or node.lineno) + 1))
    return len(lines)
