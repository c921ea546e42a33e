"""The scenario in which one ask always kills its worker's process, for workers in any language.

The worker's function dies on 0 cents, has a limit of one second, and leaves the file `undone-CENTS` from its undo function.
"""

import asyncio
from pathlib import Path

from chaos.live.processes import LiveCluster, until

FATAL = 0
HEALTHY = range(1, 101)


async def place_orders(live: LiveCluster) -> None:
    """Open the fatal ask among the first healthy ones, each in a document of its own."""
    async with live.client() as client:
        for cents in (*HEALTHY[:3], FATAL, *HEALTHY[3:]):
            await client.create("shop", f"order-{cents}")
            await client.send("shop", f"order-{cents}", "buy", {"cents": cents})


async def check_outcomes(live: LiveCluster, folder: Path) -> None:
    async with live.client() as client:

        async def outcome(cents: int) -> list[str]:
            async def log() -> list[str]:
                return (await client.read("shop", f"order-{cents}")).value["log"]

            return await until(log, f"the outcome of order {cents}", 120)

        assert [await outcome(cents) for cents in HEALTHY] == [[str(cents)] for cents in HEALTHY], "none is given up"
        (fatal,) = await outcome(FATAL)
        assert fatal.startswith("unpaid: no answer after"), "the worker gave up, long before the ask's deadline"

    async def undone() -> list[str]:
        return await asyncio.to_thread(lambda: [path.name for path in folder.glob("undone-*")])

    assert await until(undone, "the undo") == [f"undone-{FATAL}"]
