"""Episodes that test each claim of `moot status` by experiment, and follow its remedies to the letter.

`episodes.py` registers them.
"""

from __future__ import annotations

import asyncio
import random
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from chaos.checkers.disasters.diagnoses import (
    CHECKER,
    Status,
    check_domain_loss,
    check_findings,
    check_machine_loss,
    check_replay,
    check_stopped,
)
from chaos.checkers.failure_domains import RegionSpread
from chaos.checkers.violation import Violation
from chaos.sim.disasters.injector import until
from cluster.errors import ClusterError
from cluster.ids import NodeId, ShardId
from cluster.node.core.replicas.lagging import LAGGING_AFTER_MS
from cluster.tools.rpc.calls import ask_one
from cluster.tools.status.status import overview_data

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

N1 = NodeId("n1")
FIRST = ShardId(1)
POLL_S = 0.3
ATTEMPTS = 3
"""A shard has stopped if this many commands in a row fail, which takes longer than an election."""
COMMAND_MS = 20.0
"""The time to replay a command."""
SPREAD_MS = 20_000.0
"""How long placement may take to spread the replicas."""
REGIONS = ("eu", "us", "ap", "sa")
_BEHIND = ("halted", "replicas_lagging", "replicas_incomplete", "replicas_replaying")


async def status_without_node(stage: EpisodeContext) -> None:
    """One of three nodes is lost, so it cannot be removed before another has joined."""
    await _bad_day(stage, "abc", lost="c")


async def status_without_majority(stage: EpisodeContext) -> None:
    """Two of three nodes are lost, and there is no archive."""
    await _bad_day(stage, "abc", lost="bc")


async def status_with_newer_archive(stage: EpisodeContext) -> None:
    """Two of three nodes are lost, and only the archive has their last commands."""
    await _bad_day(stage, "abc", lost="bc")


async def status_with_full_disk(stage: EpisodeContext) -> None:
    """One of three disks is full."""
    await _bad_day(stage, "abc", full="c")


async def status_of_one_host(stage: EpisodeContext) -> None:
    """Three nodes share a machine, and nothing has failed."""
    await _bad_day(stage, "aaa")


async def status_without_host(stage: EpisodeContext) -> None:
    """One of three machines with two nodes each is lost."""
    await _bad_day(stage, "aabbcc", lost="c")


async def status_of_drawn_faults(stage: EpisodeContext) -> None:
    """The seed spreads four nodes over machines, and decides which of those are lost or full."""
    source = stage.world.streams.named("diagnosis")
    layout = source.choice(("abcd", "aabc", "aabb", "aaab"))
    faults = {machine: source.choice(("lost", "full", "")) for machine in sorted(set(layout) - {"a"})}
    faults["a"] = source.choice(("full", "", ""))
    lost, full = ("".join(machine for machine in faults if faults[machine] == kind) for kind in ("lost", "full"))
    await _bad_day(stage, layout, lost=lost, full=full)


async def status_without_region(stage: EpisodeContext) -> None:
    """Nodes in drawn zones gain their region labels in a rolling restart. Then a whole region fails, and returns.

    In some seeds, it returns only after the other regions have rebuilt its replicas.
    """
    world = stage.world
    source = world.streams.named("diagnosis")
    places = _draw_places(source, world.names)
    world.machines.places |= {name: ("", zone) for name, (_, zone) in places.items()}
    stage.restart(*world.first_names)
    await stage.housekeep()  # the nodes register their labels
    await _status(stage, _is_at_rest)

    spread = RegionSpread(world, {name: places[name] for name in world.first_names})
    for name in source.sample(world.first_names, len(world.first_names)):
        world.machines.places[name] = places[name]
        stage.restart(name)
        await stage.write([stage.key_in(FIRST)])
        await asyncio.sleep(source.choice((0.0, POLL_S)))
        spread.check_no_new_risk()
    world.machines.places |= places  # for the machines that later disasters add
    await _await_spread(stage, spread, spread.check_no_new_risk)

    await _admin(stage, "FreezePlacement", frozen=True)  # so that the status is still current when it is tested
    status = await _steady_status(stage, set())
    keys = {shard: stage.key_in(shard) for shard in map(ShardId, range(1, world.scenario.limits.shards + 1))}
    region, _ = places[source.choice(world.first_names)]
    lost = [world.nodes[name] for name in world.first_names if places[name][0] == region]
    for node in lost:
        node.kill(source.random(), host_down=True)
    stopped = await _stopped(stage, keys)
    check_domain_loss(status, region, stopped, exact=True)

    may_be_lost = any(row["may_be_lost"] for row in status["failure_domains"] if row["name"] == region)
    if may_be_lost and len(lost) <= world.plan.rules.away_share_max * len(world.first_names) and source.random() < 0.4:
        await _admin(stage, "FreezePlacement", frozen=False)
        await _status(stage, lambda now: now["nodes_alive"] < now["nodes_total"] and not now["shards_under_replicated"])
    for node in lost:
        node.restart()
    await _admin(stage, "FreezePlacement", frozen=False)
    await _await_spread(stage, spread, lambda: None)


def _draw_places(source: random.Random, names: Sequence[NodeId]) -> dict[NodeId, tuple[str, str]]:
    """Draw the region and zone of each node. In half of the seeds, all regions use the same names for their zones."""
    regions = REGIONS[: source.choice((2, 3, 3, 3, 4))]
    shares_names = source.random() < 0.5
    places = {}
    for number, name in enumerate(names):
        region = regions[number // 2 % len(regions)] if source.random() < 0.7 else source.choice(regions)
        zone = source.choice("abc")
        places[name] = region, zone if shares_names else f"{region}-{zone}"
    return places


async def _await_spread(stage: EpisodeContext, spread: RegionSpread, check: Callable[[], None]) -> None:
    """Wait until no shard needlessly depends on one region or zone, and nothing moves. Calls `check` meanwhile."""
    ends_ms = stage.world.now_ms + SPREAD_MS
    while True:
        check()
        violation = spread.find_avoidable_risk()
        if violation is None and _is_at_rest(await overview_data(stage.world.machines.routes)):
            return
        if violation is not None and stage.world.now_ms > ends_ms:
            raise violation
        await asyncio.sleep(POLL_S)


def _is_at_rest(status: Status) -> bool:
    """Return whether the cluster is healthy, its nodes agree on having regions, and no replica is moving or incomplete."""
    if not status["healthy"] or len({"region" in row["labels"] for row in status["nodes"]}) > 1:
        return False
    return not (status["placement"]["moves_running"] or status["shards_changing"] or any(status[key] for key in _BEHIND))


async def status_during_replay(stage: EpisodeContext) -> None:
    """A restored node takes seconds to replay its log."""
    world = stage.world
    await stage.complete_archive()
    await stage.write(times=10)
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy_all()
    world.command_ms = COMMAND_MS
    await stage.let_operator_work(lambda: bool(world.machines.existing))
    (node,) = world.machines.existing

    def replaying() -> set[ShardId]:
        leaders = [each for each in node.core.replicas.values() if each.leads]
        return {each.id for each in leaders if each.applied < each.raft.configuration.lineage.fork <= each.raft.commit_index}

    await until(lambda: FIRST in replaying(), every_s=0.01)
    checked = False
    while FIRST in (before := replaying()):
        status = await overview_data(world.machines.routes)
        check_replay(status, before & replaying())
        checked |= FIRST in replaying()
    assert checked, "the replay outlasts a call of `moot status`"
    world.command_ms = 0.0


async def corrupt_voter_beside_learners(stage: EpisodeContext) -> None:
    """A shard's only voter is corrupt. Its learners have commands that the archive does not have."""
    await stage.elect(FIRST, N1)
    await stage.complete_archive()
    await stage.demote_followers(FIRST)
    stage.stall_uploads(N1)
    await stage.write()
    stage.expect_no_loss()
    await stage.housekeep()
    stage.corrupt(FIRST, N1)
    await stage.housekeep()
    status = await _status(stage, lambda status: FIRST in status["shards_unavailable"])
    remedy = next(each["next"] for each in status["findings"] if each["next"])
    if f"stop {N1}, " not in remedy:
        raise Violation(CHECKER, f"a learner can continue shard {FIRST}, but the first remedy is: {remedy}")


async def _bad_day(stage: EpisodeContext, layout: str, lost: str = "", full: str = "") -> None:
    """Lose and fill machines, check `moot status`, and follow its remedies. `layout` has a letter for each node's machine."""
    world = stage.world
    machines: dict[str, list[NodeId]] = {}
    for name, letter in zip(world.first_names, layout, strict=True):
        machines.setdefault(f"machine-{letter}", []).append(name)
        world.machines.labels[name] = f"machine-{letter}"
    gone, filled = ({name for each in letters for name in machines[f"machine-{each}"]} for letters in (lost, full))
    stage.restart(*world.first_names)
    await stage.housekeep()  # the nodes register their labels
    await _status(stage, lambda status: status["settled"])
    await _admin(stage, "FreezePlacement", frozen=True)  # so that the status is still current when it is tested
    keys = {shard: stage.key_in(shard) for shard in map(ShardId, range(1, world.scenario.limits.shards + 1))}
    await _write_before_loss(stage, gone)
    stage.destroy(*sorted(gone))
    for name in sorted(filled):
        world.nodes[name].no_room = "the disk has no room (asked for by the simulation)"
        world.nodes[name].wake()
    if filled:
        await _stopped(stage, keys)
        await asyncio.sleep(LAGGING_AFTER_MS / 1000 + 2)  # the leaders report the replicas that cannot follow

    status = await _steady_status(stage, gone)
    check_findings(status, gone, filled)
    check_stopped(status, status["shards_unavailable"], await _stopped(stage, keys), "now", exact=not filled)
    for machine, names in machines.items():
        if gone.isdisjoint(names):
            status = await _steady_status(stage, gone)
            check_machine_loss(status, machine, len(names), await _stopped_without(stage, keys, names), exact=not filled)
    while await _follow_first_remedy(stage, await _steady_status(stage, gone), machines):
        pass
    await _admin(stage, "FreezePlacement", frozen=False)


async def _write_before_loss(stage: EpisodeContext, gone: set[NodeId]) -> None:
    """Write commands that must survive. With an archive, N1 misses them if the other nodes can commit them."""
    is_archived = stage.world.scenario.archive is not None
    if is_archived:
        await stage.complete_archive()
        if gone:
            stage.partition(N1)
    await stage.write()
    stage.expect_no_loss()
    await (stage.ship() if is_archived else stage.housekeep())


async def _follow_first_remedy(stage: EpisodeContext, status: Status, machines: Mapping[str, Sequence[NodeId]]) -> bool:
    """Apply the first remedy other than starting a destroyed node. Return whether to consult `moot status` again."""
    world = stage.world
    for remedy in [each["next"] for each in status["findings"] if each["severity"] == "error"]:
        if "free up disk space" in remedy:
            for node in world.machines.existing:
                node.no_room = ""
                node.wake()
            return True
        if found := re.search(r"moot node decommission (--host )?(\S+)", remedy):
            request = {"host" if found[1] else "node_id": found[2], "standing": "NODE_STANDING_DECOMMISSIONING"}
            if "moot node invite" in remedy:
                if not (await _admin(stage, "ChangeStanding", **request, dry_run=True)).blockers:
                    raise Violation(CHECKER, f"no new machine is needed, but the first remedy is: {remedy}")
                for _ in machines[found[2]] if found[1] else [found[2]]:
                    await world.machines.add()
                await stage.housekeep()
            if blockers := (await _admin(stage, "ChangeStanding", **request)).blockers:
                raise Violation(CHECKER, f"the first remedy is blocked, because {blockers[0].why}: {remedy}")
            return False
        if found := re.search(r"moot shards recover --lost (\S+)", remedy):
            if status["archive"] and not all(row["ended"] for row in status["archive"]["nodes"]):
                stage.use_archive()
            if error := await stage.try_recovery(*map(NodeId, found[1].split(","))):
                raise Violation(CHECKER, f"the first remedy fails, because {error.message}: {remedy}")
            return False
    if not status["healthy"] and not status["unreachable"] and status["nodes_alive"] < status["nodes_total"]:
        raise Violation(CHECKER, f"no remedy applies to lost nodes: {status['findings']}")
    return False


async def _stopped_without(stage: EpisodeContext, keys: Mapping[ShardId, str], names: Sequence[NodeId]) -> set[ShardId]:
    """Return the shards that reject commands while these nodes are stopped."""
    nodes = [stage.world.nodes[name] for name in names]
    for node in nodes:
        node.kill(1.0)
    stopped = await _stopped(stage, keys)
    for node in nodes:
        node.restart()
    await stage.housekeep()
    return stopped


async def _stopped(stage: EpisodeContext, keys: Mapping[ShardId, str]) -> set[ShardId]:
    """Return the shards that reject commands. `keys` has a document of each data shard."""

    async def rejects(key: str) -> bool:
        for _ in range(ATTEMPTS):
            if (await stage.traffic.send(key, "note", stage.traffic.next_number())).failure is None:
                return False
        return True

    rejected = await asyncio.gather(*map(rejects, keys.values()))
    return {shard for shard, has_stopped in zip(keys, rejected, strict=True) if has_stopped}


async def _steady_status(stage: EpisodeContext, gone: set[NodeId]) -> Status:
    """Return the status once gossip agrees on who is down, and the elections and replays that can end have ended."""

    def is_steady(status: Status) -> bool:
        states = {row["node_id"]: row["state"] for row in status["nodes"] if row["state"] != "alive"}
        full = {row["node_id"] for row in status["nodes"] if row["disk_full"]}
        behind = {row["node_id"] for key in _BEHIND for row in status[key]}
        electing = set(status["shards_leaderless"]) - set(status["shards_without_quorum"])
        return states == dict.fromkeys(gone, "dead") and behind <= full and not electing and status["state"] != "unknown"

    return await _status(stage, is_steady)


async def _status(stage: EpisodeContext, holds: Callable[[Status], bool]) -> Status:
    while not ((status := await overview_data(stage.world.machines.routes))["reachable"] and holds(status)):  # noqa: ASYNC110
        await asyncio.sleep(POLL_S)
    return status


async def _admin(stage: EpisodeContext, method: str, **fields: Any) -> Any:
    while True:
        for place in stage.world.machines.routes:
            with suppress(ClusterError):
                return await ask_one(place, method, **fields)
        await asyncio.sleep(POLL_S)
