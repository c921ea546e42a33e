"""Runs the demo: a client types a recorded text into one document while leaders are killed. Then all nodes are killed together.

Each transaction of the recording is one message. The client sends them in order over one session, with several hundred in
flight. A second client watches the document from the start, and its view must never be reset.

The leader is killed twice, in the first and the last third of the messages. Each kill follows its trigger message after a
random delay of up to several round trips, so it can fall between append and fsync, fsync and acknowledgement, or
acknowledgement and delta. The seed determines the timing.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import random
import time
from collections import deque
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final, Protocol

from chaos.demo.audit import Audit, audit
from chaos.demo.recording import Patch, Recording
from chaos.live.processes import LiveCluster
from cluster.client import Client, PendingAnswer
from cluster.foundation.config import SHARDS_DEFAULT
from cluster.foundation.session.client_events import Settings
from cluster.tools.local.examples import example

SPACE: Final = "text"
KEY: Final = "demo"
IN_FLIGHT_MAX: Final = 512
IN_FLIGHT_MIN: Final = 16
IN_FLIGHT_SHARE: Final = 10
"""At most a tenth of the recording is in flight, so that a third of it takes longer than one round trip."""
WATCHER_TIMEOUT_S: Final = 60.0
GAP_WINDOW_S: Final = 15.0
"""A pause is attributed to a kill if it begins within this time after the kill."""
KILL_DELAY_MS_MAX: Final = 8.0
RESTART_AFTER_MS: Final = (100.0, 600.0)
PATIENT: Final = Settings(operation_timeout_ms=120_000)


class ProgressReporter(Protocol):
    """The interface for reporting the progress of `moot demo` to the user."""

    def phase(self, text: str) -> None:
        """Report the start of a phase, described by `text`."""

    def on_acknowledged(self, count: int) -> None:
        """Report that `count` messages have been acknowledged so far."""

    def on_killed(self, node: str, message: int) -> None:
        """Report that a leader was killed after `message` messages."""

    def on_repaired(self, node: str, unavailable_ms: float) -> None:
        """Report that the killed node has rejoined. `unavailable_ms` is the longest gap between acknowledgements."""


class Progress:
    """A counter of completed messages or edits. It updates the progress display and wakes the task that kills leaders."""

    def __init__(self, spectator: ProgressReporter) -> None:
        self._spectator = spectator
        self._moved = asyncio.Event()
        self.count = 0

    def add(self, more: int = 1) -> None:
        """Add `more` to the count."""
        self.count += more
        self._moved.set()
        self._spectator.on_acknowledged(self.count)

    async def reached(self, count: int) -> None:
        """Wait until the count is at least `count`."""
        while self.count < count:
            self._moved.clear()
            await self._moved.wait()


@dataclass(frozen=True, slots=True)
class Kill:
    """A planned leader kill, `delay_ms` after message number `message` is acknowledged. The node restarts after `down_ms`.

    hold_at: a message number. The writer does not send this message until the previously killed node has rejoined, which keeps
    failures from overlapping.
    before: a message number. The writer does not send this message until the leader is dead. Some messages are therefore sent
    after the kill, even if a busy machine delays the kill.
    """

    message: int
    delay_ms: float
    down_ms: float
    hold_at: int
    before: int


def plan_kills(messages: int, seed: int) -> list[Kill]:
    """Plan two kills for a recording of this length, or none if it is too short."""
    source = random.Random(seed)
    if messages < 9:
        return []
    kills = []
    for begin, end in ((0, messages // 3), (2 * messages // 3, messages)):
        third = end - begin
        # Avoid the edges, because measuring the pause requires acknowledgements before and after the kill.
        message = begin + 1 + third // 8 + source.randrange(max(1, third // 2))
        delay_ms = source.uniform(0, KILL_DELAY_MS_MAX)
        kills.append(Kill(message, delay_ms, source.uniform(*RESTART_AFTER_MS), begin, end - 1))
    return kills


@dataclass(slots=True)
class Victim:
    """A leader that the demo killed.

    message: the number of messages acknowledged before the kill.
    at_s: the monotonic time of the kill.
    """

    node_id: str
    message: int
    at_s: float
    unavailable_ms: float = 0.0


@dataclass(slots=True)
class Result:
    """The result of the single-author demo. `to_dict` returns the output of --json."""

    recording: str
    seed: int
    messages: int
    nodes: int
    victims: list[Victim] = field(default_factory=list)
    seconds: float = 0.0
    held_s: float = 0.0
    watcher_matches: bool = False
    watcher_resets: int = 0
    watcher_steps: int = 0
    acks_in_order: bool = True
    before_restart: Audit = field(default_factory=Audit)
    after_restart: Audit = field(default_factory=Audit)
    restart_s: float = 0.0

    @property
    def passed(self) -> bool:
        """Whether all checks passed."""
        watched = self.watcher_matches and not self.watcher_resets
        return self.before_restart.passed and self.after_restart.passed and watched and self.acks_in_order

    def to_dict(self) -> dict[str, Any]:
        """The result as plain values with stable keys, for JSON."""
        found = self.before_restart
        return {
            "passed": self.passed,
            "recording": self.recording,
            "seed": self.seed,
            "nodes": self.nodes,
            "messages": self.messages,
            "kills": len(self.victims),
            "lost": found.lost,
            "duplicated": found.duplicated,
            "in_order": found.in_order and self.acks_in_order,
            "text_matches": found.text_matches,
            "watcher_matches": self.watcher_matches,
            "watcher_resets": self.watcher_resets,
            "watcher_steps": self.watcher_steps,
            "hashes_equal": found.hashes_equal,
            "unavailable_ms": [round(victim.unavailable_ms, 1) for victim in self.victims],
            "killed": [{"node_id": victim.node_id, "message": victim.message} for victim in self.victims],
            "seconds": round(self.seconds, 3),
            "held_s": round(self.held_s, 3),
            "messages_per_s": round(self.messages / max(1e-9, self.seconds - self.held_s)),
            "trouble": found.trouble,
            "after_restart": {
                **asdict(self.after_restart),
                "killed_at_once": self.nodes,
                "seconds": round(self.restart_s, 3),
            },
        }


def payload_of(patches: list[Patch]) -> bytes:
    """The payload of the message `edit` for one transaction."""
    edits = [{"at": at, "delete": deleted, "insert": inserted} for at, deleted, inserted in patches]
    return json.dumps({"patches": edits}, ensure_ascii=False, separators=(",", ":")).encode()


async def run_demo(
    recording: Recording,
    folder: Path,
    spectator: ProgressReporter,
    *,
    nodes: int = 3,
    seed: int = 0,
    shards: int = SHARDS_DEFAULT,
) -> Result:
    """Run the demo in an empty directory. Raises NotReached if the cluster does not recover, ClusterError if a client fails."""
    spectator.phase(f"starting {nodes} nodes")
    result = Result(recording.name, seed, len(recording.transactions), nodes)
    payloads = [payload_of(patches) for patches in recording.transactions]
    async with LiveCluster(folder, nodes, shards=shards) as live:
        await live.deploy(SPACE, example(SPACE))
        kills = plan_kills(len(payloads), seed) if nodes >= 3 else []
        async with live.client(principal="author@demo", settings=PATIENT) as client:
            await client.create(SPACE, KEY, json.dumps({"content": recording.start}).encode())
            await _write(live, client, payloads, kills, recording.end, result, spectator)
        spectator.phase("reading from every node")
        result.before_restart = await audit(live, SPACE, KEY, recording.end, payloads)
        spectator.phase(f"killing all {nodes} nodes simultaneously")
        await live.kill_all()
        began = time.monotonic()
        live.start_all()
        await live.healthy()
        result.restart_s = time.monotonic() - began
        spectator.phase("reading from every node again")
        result.after_restart = await audit(live, SPACE, KEY, recording.end, payloads)
    return result


async def _write(
    live: LiveCluster,
    client: Client,
    payloads: list[bytes],
    kills: list[Kill],
    end: str,
    result: Result,
    spectator: ProgressReporter,
) -> None:
    """Send all messages while a second client watches and leaders are killed."""
    watching = asyncio.Event()
    watcher = asyncio.ensure_future(_watch(live, 1 + len(payloads), watching, end, result))
    try:
        await asyncio.wait_for(watching.wait(), WATCHER_TIMEOUT_S)
        writer = _Writer(client, payloads, spectator)
        spectator.phase(f"{len(payloads)} messages, {writer.in_flight_max} in flight")
        killer = asyncio.ensure_future(_kill(live, kills, writer, result, spectator))
        try:
            await writer.run(kills)
            await killer
        finally:
            killer.cancel()
        result.seconds = writer.acks_s[-1] - writer.began_s
        result.held_s = writer.held_s
        result.acks_in_order = writer.in_order
        spectator.phase("waiting for the watcher")
        await asyncio.wait_for(watcher, WATCHER_TIMEOUT_S)
    except TimeoutError:
        # `result.watcher_matches` is still False, which reports the failure.
        pass
    finally:
        watcher.cancel()


class _Writer:
    """The demo's writing client, which pipelines the messages in order.

    acks_s: the arrival time of each batch of responses.
    held_s: the total time for which sending was deliberately paused.
    in_order: whether every response had the expected position.
    released: set when the killed node has rejoined; sending may continue past the next `Kill.hold_at`.
    killed: set when the leader is dead; sending may continue past `Kill.before`.
    """

    def __init__(self, client: Client, payloads: list[bytes], spectator: ProgressReporter) -> None:
        self._client = client
        self._payloads = payloads
        self.released = asyncio.Event()
        self.killed = asyncio.Event()
        self.in_flight_max = max(IN_FLIGHT_MIN, min(IN_FLIGHT_MAX, len(payloads) // IN_FLIGHT_SHARE))
        self.acks_s: list[float] = []
        self.acknowledged = Progress(spectator)
        self.began_s = 0.0
        self.held_s = 0.0
        self.in_order = True

    async def run(self, kills: list[Kill]) -> None:
        """Send all messages and wait for all responses. Raises ClusterError if a message fails."""
        pending: deque[PendingAnswer] = deque()
        holds = [kill.hold_at for kill in kills[1:]]
        deaths = [kill.before for kill in kills]
        total = len(self._payloads)
        sent = 0
        self.began_s = time.monotonic()
        while sent < total or pending:
            if holds and sent == holds[0] and not pending:
                await self._hold()
                holds.pop(0)
            if deaths and sent == deaths[0] and (not pending or self.killed.is_set()):
                await self.killed.wait()
                self.killed.clear()
                deaths.pop(0)
            limit = min([total, *holds[:1], *deaths[:1]])
            while sent < limit and len(pending) < self.in_flight_max:
                pending.append(self._client.send_nowait(SPACE, KEY, "edit", self._payloads[sent]))
                sent += 1
            if not pending:
                continue
            answers = [await pending.popleft()]
            while pending and pending[0].done():
                answers.append(await pending.popleft())
            # The creation has index 1, so message n has index n + 1, unless messages were lost, duplicated or reordered.
            for number, answer in enumerate(answers, self.acknowledged.count + 1):
                self.in_order = self.in_order and answer.position.index == number + 1
            self.acks_s.append(time.monotonic())
            self.acknowledged.add(len(answers))

    async def _hold(self) -> None:
        began = time.monotonic()
        await self.released.wait()
        self.released.clear()
        self.held_s += time.monotonic() - began

    def longest_gap_ms(self, from_s: float) -> float:
        """The longest time between two acknowledgements that ends after `from_s` and begins at most GAP_WINDOW_S after it."""
        pairs = itertools.pairwise(self.acks_s)
        gaps = [after - before for before, after in pairs if after > from_s and before < from_s + GAP_WINDOW_S]
        return 1000 * max(gaps, default=0.0)


async def _kill(live: LiveCluster, kills: list[Kill], writer: _Writer, result: Result, spectator: ProgressReporter) -> None:
    for number, kill in enumerate(kills):
        leader = await live.leader_of(SPACE, KEY)
        await writer.acknowledged.reached(kill.message)
        await asyncio.sleep(kill.delay_ms / 1000)
        at_s = time.monotonic()
        await live.kill(leader)
        victim = Victim(leader.node_id, writer.acknowledged.count, at_s)
        result.victims.append(victim)
        writer.killed.set()
        spectator.on_killed(leader.node_id, victim.message)
        await asyncio.sleep(kill.down_ms / 1000)
        live.local.start(leader)
        await live.healthy()
        # Measure before sending continues, so that later pauses do not count for this kill.
        if number + 1 < len(kills):
            await writer.acknowledged.reached(kills[number + 1].hold_at)
        else:
            await writer.acknowledged.reached(result.messages)
        victim.unavailable_ms = writer.longest_gap_ms(at_s)
        spectator.on_repaired(leader.node_id, victim.unavailable_ms)
        writer.released.set()


async def _watch(live: LiveCluster, index: int, watching: asyncio.Event, end: str, result: Result) -> None:
    """Watch the document up to an index, through a different gateway from the writer's."""
    async with live.client(*reversed(live.nodes), principal="reader@demo", settings=PATIENT) as client:
        first = True
        async with client.watch(SPACE, KEY) as watch:
            async for change in watch:
                result.watcher_steps += 1
                if change.reset and not first:
                    result.watcher_resets += 1
                first = False
                watching.set()
                if change.position.index >= index:
                    result.watcher_matches = change.view["body"] == end
                    return
