"""A script for test_channel.py that forks with an open and with a closed client, and prints what works in the children."""

from __future__ import annotations

import asyncio
import os
import select
import signal
import warnings
from collections.abc import Callable

from cluster.client import connect
from tests.client.cluster_of_gateways import gateways

ALICE = "alice@acme"
WITHIN_S = 10


def in_a_fork(what: str, action: Callable[[], object]) -> None:
    """Print what becomes of `action` in a forked process."""
    reader, writer = os.pipe()
    child = os.fork()
    if not child:
        try:
            action()
            os.write(writer, b"well")
        except BaseException as error:
            os.write(writer, type(error).__name__.encode())
        finally:
            os._exit(0)
    os.close(writer)
    if not select.select([reader], [], [], WITHIN_S)[0]:
        os.kill(child, signal.SIGKILL)
    output = os.read(reader, 100).decode()
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    print(f"{what}: {code or output}", flush=True)


async def use_new_client() -> None:
    """With a gateway in this process: that of the parent does not run while it waits."""
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        await client.create("text", "a")


async def with_an_open_client() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        await client.create("text", "a")
        watch = client.watch("text", "a")
        await anext(watch)
        pending = client.send_nowait("text", "a", "echo")
        in_child: list[tuple[str, Callable[[], object]]] = [
            ("without a call", lambda: sum(range(1_000_000))),
            ("send", lambda: client.send_nowait("text", "a", "echo")),
            ("watch", lambda: client.watch("text", "a")),
            ("next change", lambda: watch.__anext__().send(None)),
            ("answer", lambda: next(pending.__await__())),
            ("add", lambda: client.document("text", "a").add("votes")),
            ("new client", lambda: asyncio.run(use_new_client())),
            ("send after a new client", lambda: (asyncio.run(use_new_client()), client.send_nowait("text", "a", "echo"))),
        ]
        for what, action in in_child:
            in_a_fork(f"open, {what}", action)
        works = (await pending).position == (await anext(watch)).position
        print("the old process:", "well" if works else "broken", flush=True)


def main() -> None:
    warnings.simplefilter("ignore", DeprecationWarning)  # of Python 3.12, about forks beside threads
    asyncio.run(with_an_open_client())
    in_a_fork("closed, new client", lambda: asyncio.run(use_new_client()))


if __name__ == "__main__":
    main()
