"""Runs the demo with two authors: two clients edit one text concurrently while the document's leader is killed.

The authors type as fast as they can. An author waits only if its next stroke refers to text from the other author that has not
arrived yet. At the end, both clients and all nodes must have the same text, and it must contain every typed and undeleted
character exactly once.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from chaos.demo.concurrent_recording import AUTHORS, Characters, ConcurrentRecording, TextEdit, names_of
from chaos.demo.run import KEY, PATIENT, SPACE, Progress, ProgressReporter, Victim
from chaos.live.processes import LiveCluster
from cluster.client import Client, Consistency, TextEditor
from cluster.client.local_text import Splice
from cluster.foundation.config import SHARDS_DEFAULT
from cluster.ids import Position
from cluster.tools.local.examples import example
from cluster.tools.local.local_cluster import LocalNode

FIELD: Final = "body"
STROKES_A_SLICE: Final = 8
"""The number of strokes after which an author yields to other tasks."""
DOWN_S: Final = 0.5
CONVERGED_TIMEOUT_S: Final = 60.0


@dataclass(slots=True)
class ConcurrentResult:
    """The result of the two-author demo. `to_dict` returns the output of --json.

    as_recorded: whether the final text equals the recorded one.
    """

    recording: str
    seed: int
    nodes: int
    strokes: int
    messages: int = 0
    seconds: float = 0.0
    victims: list[Victim] = field(default_factory=list)
    texts_equal: bool = False
    characters_match: bool = False
    hashes_equal: bool = False
    as_recorded: bool = False
    trouble: list[str] = field(default_factory=list)

    @property
    def passed(self) -> bool:
        """Whether all checks passed. `as_recorded` is not required: concurrent edits may end up in another order."""
        return self.texts_equal and self.characters_match and self.hashes_equal and not self.trouble

    def to_dict(self) -> dict[str, Any]:
        """The result as plain values with stable keys, for JSON."""
        return {
            "passed": self.passed,
            "recording": self.recording,
            "seed": self.seed,
            "nodes": self.nodes,
            "authors": AUTHORS,
            "strokes": self.strokes,
            "messages": self.messages,
            "kills": len(self.victims),
            "texts_equal": self.texts_equal,
            "characters_match": self.characters_match,
            "hashes_equal": self.hashes_equal,
            "as_recorded": self.as_recorded,
            "unavailable_ms": [round(victim.unavailable_ms, 1) for victim in self.victims],
            "killed": [{"node_id": victim.node_id, "stroke": victim.message} for victim in self.victims],
            "seconds": round(self.seconds, 3),
            "strokes_per_s": round(self.strokes / max(1e-9, self.seconds)),
            "trouble": self.trouble,
        }


class Author:
    """A simulated user who types one author's recorded edits into a `TextEditor`.

    It tracks the ID of every character in the editor's text, in order to resolve each edit to a text offset.
    """

    def __init__(self, number: int, recording: ConcurrentRecording) -> None:
        other = 1 - number
        self._number = number
        self._other = other
        self._strokes = recording.strokes[number]
        self._needed = [0, *itertools.accumulate(len(stroke.inserts) for stroke in recording.strokes[other])]
        self._characters = Characters()
        self._own = 0
        self._seen = 0

    def others(self, splices: list[Splice]) -> None:
        """Apply edits from the other author, whose characters arrive in the order in which they were typed."""
        for at, delete, insert in splices:
            self._characters.splice(at, delete, names_of(self._other, self._seen, insert))
            self._seen += len(insert)

    async def write(self, editor: TextEditor, total: Progress) -> None:
        """Type all strokes."""
        for number, stroke in enumerate(self._strokes, 1):
            while self._seen < self._needed[stroke.needs]:
                await editor.changed()
            self._stroke(editor, stroke)
            total.add()
            if not number % STROKES_A_SLICE:
                await asyncio.sleep(0)

    def _stroke(self, editor: TextEditor, stroke: TextEdit) -> None:
        characters = self._characters
        for name in stroke.deletes:
            if (place := characters.place(name)) is not None:
                editor.delete(place)
                characters.splice(place, 1, ())
        if stroke.inserts:
            at = characters.position_after(stroke.after)
            editor.insert(at, stroke.inserts)
            characters.splice(at, 0, names_of(self._number, self._own, stroke.inserts))
            self._own += len(stroke.inserts)


async def run_concurrent(
    recording: ConcurrentRecording,
    folder: Path,
    spectator: ProgressReporter,
    *,
    nodes: int = 3,
    seed: int = 0,
    shards: int = SHARDS_DEFAULT,
) -> ConcurrentResult:
    """Run the demo in an empty directory. Raises NotReached if the cluster does not recover, ClusterError if a client fails."""
    spectator.phase(f"starting {nodes} nodes")
    result = ConcurrentResult(recording.name, seed, nodes, recording.count)
    async with LiveCluster(folder, nodes, shards=shards) as live:
        await live.deploy(SPACE, example(SPACE))
        order = live.nodes
        async with (
            live.client(*order, principal="author0@demo", settings=PATIENT) as first,
            live.client(*reversed(order), principal="author1@demo", settings=PATIENT) as second,
        ):
            await first.create(SPACE, KEY)
            texts = await _type(live, (first, second), recording, result, spectator)
        spectator.phase("reading from every node")
        await _compare(live, texts, recording, result)
    return result


async def _type(
    live: LiveCluster,
    clients: tuple[Client, Client],
    recording: ConcurrentRecording,
    result: ConcurrentResult,
    spectator: ProgressReporter,
) -> list[str]:
    """Let both authors type, and kill the document's leader meanwhile. Returns the text that each author sees at the end."""
    authors = [Author(number, recording) for number in range(AUTHORS)]
    total = Progress(spectator)
    leader = await live.leader_of(SPACE, KEY)  # look it up first: the authors may finish before a slow node responds
    began = time.monotonic()
    async with (
        clients[0].document(SPACE, KEY).edit_text(FIELD, on_change=authors[0].others) as first,
        clients[1].document(SPACE, KEY).edit_text(FIELD, on_change=authors[1].others) as second,
    ):
        editors = (first, second)
        spectator.phase(f"two authors, {result.strokes} strokes")
        async with asyncio.TaskGroup() as group:
            for author, editor in zip(authors, editors, strict=True):
                group.create_task(author.write(editor, total))
            if result.nodes >= 3:
                group.create_task(_kill(live, leader, editors, total, result, spectator))
        spectator.phase("waiting for all edits to be acknowledged")
        await first.settled()
        await second.settled()
        index = max(first.position.index, second.position.index)
        result.seconds = time.monotonic() - began
        await first.reached(index)
        await second.reached(index)
        result.messages = index - 1
        return [first.text, second.text]


async def _kill(
    live: LiveCluster,
    leader: LocalNode,
    editors: Iterable[TextEditor],
    total: Progress,
    result: ConcurrentResult,
    spectator: ProgressReporter,
) -> None:
    """Kill the document's leader once, at a random moment in the middle, and start it again."""
    share = random.Random(result.seed).uniform(0.3, 0.6)
    await total.reached(int(share * result.strokes))
    victim = Victim(leader.node_id, total.count, time.monotonic())
    before = [editor.position for editor in editors]
    await live.kill(leader)
    result.victims.append(victim)
    spectator.on_killed(leader.node_id, victim.message)
    await asyncio.gather(*(editor.reached(position.index + 1) for editor, position in zip(editors, before, strict=True)))
    victim.unavailable_ms = 1000 * (time.monotonic() - victim.at_s)
    spectator.on_repaired(leader.node_id, victim.unavailable_ms)
    await asyncio.sleep(DOWN_S)
    live.local.start(leader)
    await live.healthy()


async def _compare(live: LiveCluster, texts: list[str], recording: ConcurrentRecording, result: ConcurrentResult) -> None:
    """Compare the texts and checkpoints of all nodes, and count the characters."""
    inspected = await live.converged(SPACE, KEY, result.messages + 1, CONVERGED_TIMEOUT_S)
    result.hashes_equal = len({answer.record_hash for answer in inspected.values()}) == 1
    for node in live.nodes:
        async with live.client(node) as client:
            position = Position(1, result.messages + 1)
            local = await client.read(SPACE, KEY, consistency=Consistency.AT_LEAST, at_least=position)
            texts.append(local.value[FIELD])
    result.texts_equal = len(set(texts)) == 1
    result.characters_match = Counter(texts[0]) == recording.characters_left
    result.as_recorded = texts[0] == recording.end
    if not result.texts_equal:
        result.trouble.append(f"the texts differ; their lengths are {', '.join(str(len(text)) for text in texts)}")
