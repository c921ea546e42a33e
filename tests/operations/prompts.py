"""Runs a `moot` command as in a terminal, and lets something else happen while its prompt waits."""

from __future__ import annotations

import asyncio
import socket
import sys
from collections.abc import Awaitable, Callable
from functools import partial

from tests.cli.operated_node import OperatedNode
from tests.cli.terminal import Finished

IN_TERMINAL = "cluster.cli.consent.in_terminal"
ANSWERED = "<answered>"


async def confirmed(node: OperatedNode, command: str, meanwhile: Callable[[], Awaitable[None]]) -> tuple[Finished, str]:
    """Run a command, and answer its prompt with yes after `meanwhile`. Also returns its output until the prompt, if any."""
    prompts = asyncio.Queue()
    async with await asyncio.start_server(lambda _, writer: prompts.put_nowait(writer), "127.0.0.1", 0) as server:
        patches = {IN_TERMINAL: partial(bool, 1), "typer.confirm": partial(_confirm, server.sockets[0].getsockname()[1])}
        running = asyncio.ensure_future(node.moot(command, patches))
        running.add_done_callback(lambda _: prompts.put_nowait(None))
        if (prompt := await prompts.get()) is None:
            return await running, ""
        try:
            await meanwhile()
        finally:
            prompt.close()
            done = await running
    return done, done.out.partition(ANSWERED)[0] + done.err.partition(ANSWERED)[0]


def _confirm(port: int, question: str, **_) -> bool:
    """Stand in for the prompt, in the command's process. It waits until the test closes the connection."""
    print(question, ANSWERED, file=sys.stderr)
    print(ANSWERED)
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.recv(1)
    return True
