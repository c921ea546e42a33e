"""The phases of one world of a privacy run, after the warm-up. All episodes go through each phase together.

prepare      the documents are created, and the first steps run before any watch opens
watch        all viewers get their first views; then some leave, and some run out of credit
early steps
interrupt    all nodes restart, the leader fails, new code is deployed, or the shard splits
late steps
return       viewers resume and catch up; the viewer reads every document, feed and aggregate
"""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Awaitable, Callable, Sequence
from itertools import count

import msgspec

from chaos.checkers.violation import Violation
from chaos.documents.rooms import OWNER
from chaos.plans.privacy import RESUMING, VIEWER, Circumstance, Episode, Interruption, Step
from chaos.sim.clients import UnaryCall
from chaos.sim.privacy.paths import PathCoverage
from chaos.sim.privacy.spaces import AGGREGATE, INDEX, UPGRADES
from chaos.sim.privacy.visitors import CREDIT_BYTES, GROUP_CREDIT_BYTES, ScriptedClient
from chaos.sim.privacy.world import PrivacyWorld
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import ShardId
from cluster.shard.map.hashing import key_hash

LIMIT_MS = 60_000.0
"""A world that takes longer has hung."""
LOOK_S = 0.01
REDIAL_S = 0.1
FRAME_S = 0.002
"""Longer than a frame takes from a client to its gateway."""
STEP_MS = 100.0
"""The time between two steps, during which random faults can occur."""
FAILOVER_MS = 1_500.0
SHARD = ShardId(1)


def run_episodes(world: PrivacyWorld) -> None:
    """Play all episodes, and give the viewer's transcript to the checker. Raises Violation."""
    for fault in world.scenario.faults:
        world.after(fault.start_ms, "begin", fault)
        if fault.end_ms > fault.start_ms:
            world.after(fault.end_ms, "end", fault)
    paths = PathCoverage(world)
    phases = world.loop.begin(_Phases(world, paths).run())
    try:
        with paths.observed():
            if not world.run_until(world.now_ms + LIMIT_MS, phases.done):
                raise Violation("liveness", f"the episodes did not finish within {LIMIT_MS:.0f} ms")
        phases.result()
    finally:
        world.loop.end_now()
    world.checker.judge(world.variant, world.transcript)


class _Phases:
    """The driver that takes all test cases (`Episode`) of a privacy run through their phases.

    Each way of watching (`Circumstance`) has two sessions: one for the viewer, and one for the document's owner, who also
    watches.
    """

    def __init__(self, world: PrivacyWorld, paths: PathCoverage) -> None:
        self._world = world
        self._paths = paths
        self._episodes = world.plan.episodes
        self._source = world.streams.named("privacy/queries")
        self._feeds = {episode.space: "" for episode in self._episodes}
        """The continuation token of each space's feed."""
        numbers = count()
        self._writer = ScriptedClient(world, next(numbers), OWNER)
        self._querier = ScriptedClient(world, next(numbers), VIEWER)
        self._viewers: dict[Circumstance, ScriptedClient] = {}
        self._owners: dict[Circumstance, ScriptedClient] = {}
        for each in Circumstance:
            credit_bytes = GROUP_CREDIT_BYTES if each is Circumstance.IN_A_CROWD else CREDIT_BYTES
            stalls, lags = each is Circumstance.OUT_OF_CREDIT, each is Circumstance.RESUMES_BESIDE_A_LAGGARD
            self._viewers[each] = ScriptedClient(world, next(numbers), VIEWER, credit_bytes=credit_bytes, stalls=stalls)
            self._owners[each] = ScriptedClient(world, next(numbers), OWNER, credit_bytes=credit_bytes, stalls=lags)

    async def run(self) -> None:
        await self._phase("prepare", self._prepare)
        await self._watch()
        await self._phase("early steps", lambda episode: self._play(episode, episode.early))
        await self._query()
        if self._world.plan.interruption is not None:
            await self._interrupt(self._world.plan.interruption)
        await self._phase("late steps", lambda episode: self._play(episode, episode.late))
        await self._resume()
        await self._phase("catch up", self._catch_up)
        await self._query()
        for space in self._feeds:
            self._querier.ask((space, ""), b'{"limit":99}')
        await _until(lambda: all(screen.shown for screen in self._querier.screens.values()))

    async def _phase(self, name: str, play: Callable[[Episode], Awaitable[object]]) -> None:
        self._world.note("phase", name, "")
        await asyncio.gather(*map(play, self._episodes))

    # -- steps -------------------------------------------------------------------------------------------------------

    async def _prepare(self, episode: Episode) -> None:
        (reply,) = await self._writer.call(Kind.CREATE, episode.name, [("", b"{}")])
        assert reply.failure is None, reply.failure
        for steps in _frames(episode.unwatched):
            await self._send(episode, steps)

    async def _play(self, episode: Episode, script: Sequence[Step]) -> None:
        viewer = self._viewers[episode.circumstance]
        for steps in _frames(script):
            self._change_arguments(episode)
            await self._send(episode, steps)
            if episode.circumstance is Circumstance.LIVE:
                await viewer.call(Kind.READ, episode.name)
            if episode.circumstance not in RESUMING:
                viewer.watch(episode.name)  # the gate may have ended the watch
            await asyncio.sleep((STEP_MS - self._world.now_ms % STEP_MS) / 1000)  # simultaneous steps share a log entry

    async def _send(self, episode: Episode, steps: Sequence[Step]) -> None:
        """Send steps and check their outcomes, because the model is valid only if they match the script."""
        sender = self._viewers[episode.circumstance] if steps[0].by_viewer else self._writer
        messages = [(step.channel, step.payload(self._world.variant)) for step in steps]
        for step, reply in zip(steps, await sender.call(Kind.SEND, episode.name, messages), strict=True):
            if (reply.failure is not None) != step.refused:
                raise Violation("answers", f"{step} got the unexpected response {reply} in {episode}")

    # -- viewers -----------------------------------------------------------------------------------------------------

    async def _watch(self) -> None:
        """Open all watches. The owner goes first, so that the viewer can hit whatever was encoded for the owner."""
        self._world.note("phase", "watch", "")
        for space in self._feeds:
            self._querier.watch((space, ""), INDEX)
        for visitors in (self._owners, self._viewers):
            for episode in self._episodes:
                visitors[episode.circumstance].watch(episode.name)
            screens = [screen for visitor in visitors.values() for screen in visitor.screens.values()]
            await _until(lambda screens=screens: all(each.index >= 0 or not each.watch for each in screens))  # type: ignore[misc]
        for circumstance in RESUMING:
            self._viewers[circumstance].leave()
            for name, screen in self._viewers[circumstance].screens.items():
                owners = self._owners[circumstance].screens[name]
                screen.epoch, screen.index = owners.epoch, owners.index
        self._owners[Circumstance.RESUMES_IN_A_BATCH].leave()
        self._paths.begin()

    def _change_arguments(self, episode: Episode) -> None:
        if episode.circumstance is Circumstance.CHANGES_ARGUMENTS:
            viewer = self._viewers[episode.circumstance]
            viewer.ask(episode.name, b'{"newest":{"count":%d}}' % (viewer.screens[episode.name].asked + 2))

    async def _resume(self) -> None:
        """Make the owner and the viewer resume in one batch, by pausing their gateway until it has the frames of both."""
        self._world.note("phase", "resume", "")
        owner, viewer = self._owners[Circumstance.RESUMES_IN_A_BATCH], self._viewers[Circumstance.RESUMES_IN_A_BATCH]
        while owner.stream is None or viewer.stream is None or owner.stream.node is not viewer.stream.node:
            if owner.stream is not None:
                viewer.move_to(owner.stream.node.name)
            await asyncio.sleep(REDIAL_S)
        gateway, life = owner.stream.node, owner.stream.life
        if gateway.lives == life:
            gateway.freeze()
        for visitor in (owner, viewer):
            for name in visitor.screens:
                visitor.watch(name)
            await asyncio.sleep(FRAME_S)
        gateway.thaw(life)
        self._viewers[Circumstance.OUT_OF_CREDIT].catch_up()

    async def _catch_up(self, episode: Episode) -> None:
        viewer = self._viewers[episode.circumstance]
        viewer.watch(episode.name)
        self._change_arguments(episode)
        (reply,) = await viewer.call(Kind.READ, episode.name)
        assert reply.failure is None, reply.failure
        screen = viewer.screens[episode.name]
        while screen.index < reply.index:
            viewer.watch(episode.name)  # a denial by the gate may have been in flight
            await asyncio.sleep(LOOK_S)

    async def _query(self) -> None:
        """Ask for the aggregate of each space, and follow its feed to the end."""
        for space in self._feeds:
            await self._ask(space, b"")
            more = True
            while more:
                page = msgspec.json.decode(await self._ask(space, msgspec.json.encode(self._feeds[space])))
                self._feeds[space], more = page["after"], page["more"]

    async def _ask(self, space: str, payload: bytes) -> bytes:
        answer: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
        operation = Operation(0, Kind.QUERY, space, "", VIEWER, AGGREGATE, payload)
        UnaryCall(self._world, self._source, operation, answer.set_result).start()
        reply = await answer
        assert reply.failure is None, reply.failure
        self._world.transcript.add((space, "-feed" if payload else "-aggregate"), self._world.now_ms, reply)
        return reply.payload

    # -- the cluster -------------------------------------------------------------------------------------------------

    async def _interrupt(self, interruption: Interruption) -> None:
        world = self._world
        world.note("phase", interruption, "")
        if interruption is Interruption.RESTART:
            for node in world.running():
                node.kill(1.0)
                node.restart()
        elif interruption is Interruption.FAILOVER:
            for node in world.running():
                if SHARD in node.core.replicas and node.core.replicas[SHARD].leads:
                    node.kill(1.0)
                    world.after(FAILOVER_MS, "restart", node)
        elif interruption is Interruption.UPGRADE:
            await self._upgrade()
        else:
            await self._split()
        await asyncio.gather(*(self._writer.call(Kind.READ, episode.name) for episode in self._episodes))

    async def _upgrade(self) -> None:
        for space, bundle in UPGRADES.items():
            reply = await self._operate("deploy", {"space": space, "bundle": base64.b64encode(bundle).decode()})
            assert reply.failure is None, reply.failure

    async def _split(self) -> None:
        """Move three quarters of the documents to a new shard."""
        hashes = sorted(key_hash(*episode.name) for episode in self._episodes)
        await self._operate("split", {"shard": SHARD, "at": hashes[len(hashes) // 4] if hashes else 1})
        await _until(lambda: any(len(node.core.replicas) > 2 for node in self._world.running()))

    async def _operate(self, channel: str, parameters: dict[str, object]) -> Reply:
        answer: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
        self._world.operate(channel, Kind.SEND, msgspec.json.encode(parameters), answer.set_result)
        return await answer


def _frames(steps: Sequence[Step]) -> list[list[Step]]:
    """Group the steps that are sent together."""
    frames: list[list[Step]] = []
    for step in steps:
        if not frames or not step.pipelined:
            frames.append([])
        frames[-1].append(step)
    return frames


async def _until(holds: Callable[[], bool]) -> None:
    while not holds():  # noqa: ASYNC110
        await asyncio.sleep(LOOK_S)
