"""The write workload of a drill, and the check that acknowledged commands are lost only within the announced window."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from chaos.live.processes import PRINCIPAL, LiveCluster, until
from chaos.live.workload import LiveWorkload
from cluster.client import Client
from cluster.errors import ClusterError
from cluster.foundation.session.client_events import Settings

SPACE: Final = "journal"
PAUSE_S: Final = 0.1
SETTINGS: Final = Settings(operation_timeout_ms=5_000)


class DrillFailed(Exception):
    """An error for a recovery command that failed, or for a cluster that violated a guarantee during a drill."""


@dataclass(frozen=True, slots=True)
class Acknowledged:
    """A command that was acknowledged to its client. `at_s` is the monotonic time of the acknowledgement."""

    number: int
    epoch: int
    at_s: float


def check_journal(key: str, acknowledged: Sequence[Acknowledged], numbers: Sequence[int], epoch: int, safe_s: float) -> int:
    """Count the acknowledged commands that are missing from a journal. Raises DrillFailed for a duplicate or a forbidden loss.

    numbers, epoch: the result of reading the journal.
    safe_s: only commands acknowledged after this time may be lost, as announced to the operator.
    """
    present = set(numbers)
    if len(present) < len(numbers):
        raise DrillFailed(f"{SPACE}/{key} has applied a command twice")
    lost = [each for each in acknowledged if each.number not in present]
    for each in lost:
        what = f"{SPACE}/{key} is missing the acknowledged command {each.number}"
        if each.at_s <= safe_s:
            raise DrillFailed(f"{what}, whose loss was not announced")
        if epoch <= each.epoch:
            raise DrillFailed(f"{what}, and its epoch has not increased beyond {each.epoch}")
    return len(lost)


class Writers(LiveWorkload):
    """The workload of a recovery drill, which writes to one `Journal` document per shard for the duration of an `async with`
    block.

    acknowledged: the acknowledged commands of each journal.
    """

    def __init__(self, live: LiveCluster, shards: int) -> None:
        super().__init__(live)
        self._shards = shards
        self._numbers = itertools.count(1)
        self.acknowledged: dict[str, list[Acknowledged]] = {}

    async def _begin(self) -> None:
        client = await self._connect(PRINCIPAL, SETTINGS)
        keys: dict[int, str] = {}
        candidates = map(str, itertools.count())
        while len(keys) < self._shards:
            key = next(candidates)
            answer = await self._live.ask(self._live.nodes[0], "Where", document={"space": SPACE, "key": key})
            keys.setdefault(answer.shard.shard_id, key)
        for key in keys.values():
            await client.create(SPACE, key)
            self.acknowledged[key] = []
            await self._write(client, key)
            self._start(self._keep_writing(client, key))

    async def _keep_writing(self, client: Client, key: str) -> None:
        while True:
            with contextlib.suppress(ClusterError):  # an unacknowledged command may have either outcome
                await self._write(client, key)
            await asyncio.sleep(PAUSE_S)

    async def _write(self, client: Client, key: str) -> None:
        number = next(self._numbers)
        answer = await client.send(SPACE, key, "write", {"number": number})
        self.acknowledged[key].append(Acknowledged(number, answer.position.epoch, time.monotonic()))

    async def until_accepted(self, live: LiveCluster, timeout_s: float) -> None:
        """Wait until every journal has accepted a command from a new client. Raises NotReached."""

        async def accepted() -> bool:
            self.raise_errors()
            async with live.client(*live.running(), settings=SETTINGS) as client:
                for key in self.acknowledged:
                    await self._write(client, key)
            return True

        await until(accepted, "every shard accepts commands", timeout_s)

    async def verify(self, live: LiveCluster, safe_s: float) -> tuple[int, int]:
        """Check all journals with `check_journal`. Returns how many acknowledged commands are kept, and how many are lost."""
        kept = lost = 0
        async with live.client(*live.running()) as client:
            for key, commands in self.acknowledged.items():
                before = list(commands)
                answer = await client.read(SPACE, key)
                numbers = answer.value["numbers"]
                lost += check_journal(key, before, numbers, answer.position.epoch, safe_s)
                # Forget the lost commands, so that they are not attributed to the next disaster.
                commands[: len(before)] = remaining = [each for each in before if each.number in numbers]
                kept += len(remaining)
        return kept, lost
