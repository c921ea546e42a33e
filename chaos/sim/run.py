"""Runs one scenario through its phases and returns the outcome.

warm up             processes start, leaders are elected, code is deployed; no faults
safety              client operations and faults; only the safety invariants must hold
heal                every fault ends, but data that a disk has lost stays lost
gateway partition   in some seeds: a gateway cannot reach a leader; its clients must be served elsewhere
faulty leader       in some seeds: one leader stays faulty; the others must finish all work without it
converge            within HEAL_MS, every accepted operation completes, viewers catch up, and replicas are equal
maintenance         in one episode: a host is powered off under maintenance; its replicas must not be rebuilt
gathering           in some seeds: all clients connect to one gateway; they must be rebalanced
steering            in the same seeds: pages connect to all gateways; they must be sent to the leader of their room
overload            in some seeds: clients overload a leader; latency must stay bounded
payments            in some seeds: a space exhausts its balance; reads must continue, and writes resume after a payment
power cuts          in some seeds: a single-node cluster loses power repeatedly; it must lose no acknowledged write
connection flood    in some seeds: unauthenticated clients exhaust a node's file descriptors; it must keep running
quiet               in some seeds: after a long time without writes, watched pages must still be updated
counted work        in some seeds: the work for unauthorized messages, windows and history pages must stay bounded
quiescence          every replica must quiesce
audit               all checkers examine the final state
restore             in some seeds: a new cluster is restored from the archive, and must have every document

After the warm-up, runs with disasters (`chaos.sim.disasters.run`) and privacy runs (`chaos.sim.privacy.run`) have their own
phases.
"""

from __future__ import annotations

import base64
import gc
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import count

import msgspec

from chaos.checkers.availability import Availability, availability
from chaos.checkers.noninterference import Noninterference
from chaos.checkers.observer import Observer
from chaos.checkers.violation import Violation
from chaos.determinism.guard import AmbientAccess, sealed
from chaos.plans import journal
from chaos.plans.faults import SAFETY_MS, NoRoom
from chaos.plans.operations import RANDOM_SPACE, WASM_SPACES, ScheduledOperation
from chaos.sim import counted_work, overload, random_documents, transfers, uploading, wasm_residue
from chaos.sim.aimed.world import RARE_SCANS, AimedWorld
from chaos.sim.bounds import bounded
from chaos.sim.broken_lanes import break_lanes
from chaos.sim.buggify import end_late_alarms
from chaos.sim.client_rebalancing import gather_clients
from chaos.sim.connection_flood import flood_connections
from chaos.sim.disasters import traffic
from chaos.sim.disasters.run import run_disasters
from chaos.sim.disasters.world import DisasterWorld
from chaos.sim.endings import ExpiryPhase, has_endings
from chaos.sim.faulty_leader import SICK_SHARD, LeaderFault, begin_leader_fault, end_leader_fault
from chaos.sim.filled_disks import elect_on_full_disks
from chaos.sim.gateway_partition import partition_gateway
from chaos.sim.guests import Guests, has_guests
from chaos.sim.large.maintenance import maintain_host
from chaos.sim.local_time import LocalTime, has_local_time
from chaos.sim.node import SimulatedNode
from chaos.sim.older_code import as_of_0_2
from chaos.sim.power_cuts import cut_power
from chaos.sim.privacy import spaces as privacy_spaces
from chaos.sim.privacy.run import run_episodes
from chaos.sim.privacy.world import PrivacyWorld
from chaos.sim.purges import Purges, has_purges
from chaos.sim.quiescence import await_quiescence
from chaos.sim.raft_coverage import observed
from chaos.sim.restoring import restore_archive
from chaos.sim.scenario import Scenario
from chaos.sim.steering import steer_pages
from chaos.sim.webhooks import Webhooks, has_webhooks
from chaos.sim.widening import widen_and_roll_back
from chaos.sim.world import SPACES, World
from cluster.errors import CodeMissing
from cluster.foundation.session.operations import COMMAND_KINDS, Kind, Reply
from cluster.node.core.clients.inflight import STANDING_TIMEOUT_MS
from cluster.shard.model.usage import ACCOUNTS
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.engine import Family

OPTIONAL_SPACES = (
    *("club", "hands", "notes", "lobby", "mirror", "echo", "purse", "article", "score"),
    *("till", "work", "dear", "errand", "kiosk", "album", ACCOUNTS),
    *transfers.SPACES,
)
"""Deployed only if the scenario uses them."""
WARM_UP_MS = 30_000.0
HEAL_MS = 60_000.0
PUSHED_MS = STANDING_TIMEOUT_MS / 2
"""Pages must reflect a write before gateways refresh their live queries, which would hide that a leader has lost one."""
OPERATOR_MS = 300.0
"""The delay after healing before the operator looks for wiped nodes that no peer accepts."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of one simulated run: its verdict, statistics and diagnostics.

    violation: a description of the violated invariant; empty if the run passed.
    trace: a digest of all events, which is equal for identical runs.
    ring, log, calls: the last events, the log and all client calls. Set only for failed runs, or on request.
    availability: the write availability, in runs with a membership scenario (`chaos.sim.days`).
    story, document: if a document author's chaos test failed, its log and the state or view that failed the check.
    """

    seed: int
    violation: str
    checker: str
    events: int
    simulated_ms: float
    heal_ms: float
    trace: str
    faults: dict[str, int]
    marks: dict[str, int]
    ring: list[str] = field(default_factory=list)
    log: list[str] = field(default_factory=list)
    calls: list[str] = field(default_factory=list)
    availability: Availability | None = None
    story: list[str] = field(default_factory=list)
    document: str = ""

    @property
    def failed(self) -> bool:
        return bool(self.violation)


def run(scenario: Scenario, *, detailed: bool = False, on_violation: Callable[[Violation], None] | None = None) -> Outcome:
    """Simulate a scenario.

    detailed: fill in `log`, `calls` and `ring` even if the run passes.
    on_violation: called with a violation while its traceback still references the world at the time of the failure.
    """

    def outcome_of(make_world: Callable[[Scenario], World]) -> Outcome:
        with _without_garbage_collection():
            return _outcome(scenario, make_world, detailed, on_violation)

    if scenario.aimed is not None:
        return outcome_of(AimedWorld)
    if scenario.privacy is None:
        return outcome_of(World if scenario.disasters is None else DisasterWorld)
    checker = Noninterference()
    first, second = (partial(PrivacyWorld, variant=variant, checker=checker) for variant in (0, 1))
    if (outcome := outcome_of(first)).failed:
        return outcome
    outcome = outcome_of(second)
    # A difference between the worlds is a leak only if rerunning the first world gives the same result.
    if (outcome.failed or scenario.privacy.repeated) and (repeated := outcome_of(first)).failed:
        return repeated
    return outcome


@contextmanager
def _without_garbage_collection() -> Iterator[None]:
    """Disable garbage collection. A run produces little garbage, and repeatedly scanning its live objects is slow."""
    collects = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if collects:
            gc.enable()


def _outcome(
    scenario: Scenario,
    make_world: Callable[[Scenario], World],
    detailed: bool,
    on_violation: Callable[[Violation], None] | None,
) -> Outcome:
    with sealed(), bounded(scenario.bounds if scenario.aimed is None else (*scenario.bounds, RARE_SCANS)):
        world = make_world(scenario)
        violation, checker, healed_ms = "", "", 0.0
        try:
            with observed(world.marks):
                healed_ms = _run_phases(world)
        except Violation as broken:
            violation, checker = broken.what, broken.checker
            if on_violation is not None:
                on_violation(broken)
        except AmbientAccess as access:
            violation, checker = str(access), "determinism"
        except Exception as error:
            violation, checker = "".join(traceback.format_exception(error)[-6:]).strip(), "exceptions"
        finally:
            world.end_loops()
            world.authored.end()
    detail = detailed or bool(violation)
    return Outcome(
        scenario.seed,
        violation,
        checker,
        world.events,
        world.now_ms,
        healed_ms,
        world.trace,
        dict(world.injector.counts),
        dict(world.marks),
        [_event(world, *event) for event in world.ring] if detail else [],
        list(world.log) if detail else [],
        [str(call) for call in world.history.calls] if detail else [],
        _availability(world) if scenario.story is not None and not violation else None,
        world.authored.log if detail else [],
        world.authored.found if violation else "",
    )


def _availability(world: World) -> Availability:
    answered = [(call.ended_ms, call.kind) for call in world.history.calls if call.ok]
    acknowledged_ms = [at_ms for at_ms, kind in answered if at_ms is not None and kind in COMMAND_KINDS]
    return availability(acknowledged_ms, world.began_ms, world.began_ms + world.scenario.lasts_ms)


def _run_phases(world: World) -> float:
    """Run all phases. Returns how long the cluster took to converge."""
    _warm_up(world)
    if isinstance(world, DisasterWorld):
        run_disasters(world)
        return 0.0
    if isinstance(world, PrivacyWorld):
        run_episodes(world)
        return 0.0
    scenario = world.scenario
    for work in scenario.work:
        world.after(work.at_ms, "work", work)
    for fault in scenario.faults:
        world.after(fault.start_ms, "begin", fault)
        if fault.end_ms > fault.start_ms:
            world.after(fault.end_ms, "end", fault)
    for at_ms in scenario.upgrades_ms:
        world.after(at_ms, "upgrade")
    for errand in scenario.errands:
        world.after(errand.at_ms, "errand", errand)
    for observer in world.observers[Observer.begin]:
        observer.begin()
    world.run_until(world.began_ms + scenario.lasts_ms + 1.0)
    _heal(world)
    if scenario.gateway_partition:
        partition_gateway(world)
    if scenario.limits.leader_fault is not None:
        _without_a_leader(world, scenario.limits.leader_fault)
    elif scenario.placement is not None:
        _without_a_leader(world, LeaderFault.FULL)
    healing_since_ms = world.now_ms
    _converge(world)
    healed_ms = world.now_ms - healing_since_ms
    if any(isinstance(fault, NoRoom) for fault in scenario.faults):
        elect_on_full_disks(world)
        _converge(world)
    if scenario.large is not None and scenario.large.maintained:
        maintain_host(world, scenario.large)
        _converge(world)
    if scenario.gathering:
        gather_clients(world)
        _converge(world)
        steer_pages(world)
        _converge(world)
    if scenario.overload:
        world.overload.come()
        _converge(world)
    if world.payments.needed:
        world.payments.use_up()
        _converge(world)
    if world.space_settings.needed:
        world.space_settings.count()
        _converge(world)
    if world.watchers.all:
        with world.following.resting():
            world.watchers.rest_and_write()
            _converge(world, PUSHED_MS)
        _converge(world)
    if scenario.power_cut:
        cut_power(world)
    if scenario.flooded:
        flood_connections(world)
        _converge(world)
    if scenario.work_counted:
        counted_work.count_work(world)
        _converge(world)
    if scenario.broken_lanes:
        break_lanes(world)
        _converge(world)
    if scenario.authored is None:  # an author's document may have a recurring alarm
        await_quiescence(world)
        _converge(world)
    if scenario.limits.restarted:
        for node in world.running():
            node.kill(1.0)
            node.restart()
        _converge(world)
    if world.following.needed and scenario.archive is None:
        widen_and_roll_back(world)
        _converge(world)
    world.authored.settled()
    for observer in world.observers[Observer.finished]:
        observer.finished()
    if scenario.restored:
        restore_archive(world)
    if scenario.aimed is not None:
        return healed_ms  # the remaining phases have their own workloads, and no triggers
    if has_endings(scenario):
        ExpiryPhase(world).run()
    if has_purges(scenario):
        Purges(world).run()
    if has_webhooks(scenario):
        Webhooks(world).run()
    if has_guests(scenario):
        Guests(world).run()
    if has_local_time(scenario):
        LocalTime(world).run()
    return healed_ms


def _warm_up(world: World) -> None:
    """Start the cluster and deploy all code everywhere."""
    for node in world.nodes.values():
        node.boot()
    shard_map = base64.b64encode(next(iter(world.nodes.values())).core.router.map.encode()).decode()
    steps = [("", Kind.CREATE, {"shard_map": shard_map, **world.placement.registry()})]
    spaces = world.spaces = _spaces(world)
    steps += [
        ("deploy", Kind.SEND, {"space": name, "bundle": base64.b64encode(bundle).decode()}) for name, bundle in spaces.items()
    ]
    replies: list[Reply] = []
    for place, (channel, kind, payload) in enumerate(steps):
        world.operate(channel, kind, msgspec.json.encode(payload), replies.append)
        if not world.run_until(world.now_ms + WARM_UP_MS, lambda place=place: len(replies) > place, 1.0):  # type: ignore[misc]
            raise Violation("liveness", f"a new cluster did not respond to its operator within {WARM_UP_MS:.0f} ms")
    # The operator sends no idempotency key, so a repeated creation finds the document that the first attempt created.
    failed = [reply.failure for reply in replies if reply.failure is not None and reply.failure.reason != "DOCUMENT_EXISTS"]
    assert not failed, failed

    def ready() -> bool:
        return all(
            spaces.keys() <= {space.name for space in node.core.metadata.current.spaces}
            and all(replica.leader_node is not None for replica in node.core.replicas.values())
            for node in world.nodes.values()
            if not node.lost
        )

    if not world.run_until(world.now_ms + WARM_UP_MS, ready, 5.0):
        raise Violation("liveness", f"a new cluster did not converge within {WARM_UP_MS:.0f} ms")
    world.routers.start()
    for client in world.clients:
        client.start()
    world.authored.create()
    world.began_ms = world.now_ms
    world.marks.clear()


def _spaces(world: World) -> dict[str, bytes]:
    """The code that is deployed during warm-up: space and bundle."""
    if world.scenario.authored is not None:
        return world.scenario.authored.spaces
    if world.scenario.disasters is not None:
        return {journal.SPACE: traffic.BUNDLE.encode()}
    if world.scenario.privacy is not None:
        return privacy_spaces.SPACES
    asked = {work.space for work in world.scenario.work}
    asked |= {ACCOUNTS} if world.payments.needed else set()
    asked |= {uploading.SPACE} if world.scenario.uploads else set()
    asked |= {counted_work.SPACE} if world.scenario.work_counted else set()
    asked |= set(transfers.SPACES) if world.scenario.transfers else set()
    asked |= {overload.SPACE} if world.scenario.overload else set()
    spaces = {name: bundle for name, bundle in SPACES.items() if name not in OPTIONAL_SPACES or name in asked}
    if RANDOM_SPACE in asked:
        spaces[RANDOM_SPACE] = random_documents.bundle(world.streams.named("drawn/class"))
    if WASM_SPACES[0] in asked:
        spaces |= wasm_residue.spaces()
    spaces |= world.divergences.spaces()
    if world.scenario.newest_code_ms is None:
        return spaces
    return {name: as_of_0_2(bundle) for name, bundle in spaces.items()}


def _heal(world: World) -> None:
    """End every fault. A node with a corrupt log or metadata cannot recover, so the operator removes it."""
    scenario = world.scenario
    world.note("heal", "world", "")
    if scenario.archive is not None and scenario.archive.recovers and scenario.archive.late:
        world.old_disks = {node.name: (node.disk.copied(), len(node.core.router.map.shards)) for node in world.running()}
    world.sites.disarm()
    world.authored.heal()
    world.cashiers.heal()
    world.archiving.heal()
    for link in world.network.links.values():
        link.slow_ms = 0.0
        if link.unruly is not None:
            link.unruly = None
            world.network.break_off(link)
    for node in world.running():
        end_late_alarms(node)
    for node in world.nodes.values():
        node.down_until_ms = 0.0
        if any(family in (Family.LOG, Family.META, Family.HISTORY) for family, _ in node.disk.rotten):
            node.kill(1.0)
            node.lost = node.lost or "its log is rotten: taken out by the operator"
        node.restart()
    world.run_until(world.now_ms + OPERATOR_MS)
    for node in world.nodes.values():
        if node.up and node.wiped and not _takes_part(world, node):
            node.kill(1.0)
            node.lost = "its peers shut it out: taken out by the operator"
    world.operator.give_up()


def _without_a_leader(world: World, leader_fault: LeaderFault) -> None:
    """Give one leader a lasting fault. The others must converge without it."""
    if world.operator.unfinished():
        return  # a move cannot end without the node that it concerns
    node = begin_leader_fault(world, leader_fault)
    if node is not None:
        # A leader's inability to write is visible only when a client writes to its shard.
        shard_of = world.splits.shard_map.shard_of
        keys = (key for key in map("late{}".format, count()) if shard_of("ledger", key) == SICK_SHARD)
        for client, key in zip(range(len(world.clients)), keys, strict=False):
            world.after(
                client * 10.0, "work", ScheduledOperation(SAFETY_MS, client, Kind.CREATE, "ledger", key, "", b'{"first":0}')
            )
        world.run_until(world.now_ms + len(world.clients) * 10.0)
        _converge(world)
        end_leader_fault(world, node, leader_fault)


def _converge(world: World, within_ms: float = HEAL_MS) -> None:
    """Run until nothing is unfinished. Raises Violation if that takes too long."""
    world.divergences.touch()
    world.links.watch()
    every_ms = 50.0 if world.scenario.large is None else 250.0  # each check visits all pairs of nodes
    if not world.run_until(world.now_ms + within_ms, lambda: not _unfinished(world), every_ms):
        raise Violation(
            "liveness", f"not converged {within_ms:.0f} ms after all faults were healed: {'; '.join(_unfinished(world)[:4])}"
        )


def _unfinished(world: World) -> list[str]:
    """What the run still waits for. Empty when the cluster has converged."""
    found = [
        f"{node.name} is not running ({node.deaths[-1:]})" for node in world.nodes.values() if not node.up and not node.lost
    ]
    found += [
        f"{node.name} was wiped and is not fenced" for node in world.nodes.values() if node.wiped and _takes_part(world, node)
    ]
    found += [f"unanswered: {call}" for call in world.history.open]
    # Frames keep their order, so a slow one holds up its lane. Later phases allow only the time of a healthy network.
    found += [
        f"a delayed frame is in flight on {link}"
        for link in world.network.links.values()
        if max(link.arrives_ms) > world.now_ms + 2 * link.delay_ms
    ]
    found += world.operator.unfinished()
    for observer in world.observers[Observer.unfinished]:
        found += observer.unfinished()
    found += world.archiving.shelved()
    if found:
        return found
    for shard in [each.shard for each in world.splits.shard_map.shards]:
        held = [node.core.replicas[shard] for node in world.running() if shard in node.core.replicas]
        leaders = [replica for replica in held if replica.serves]
        if len(leaders) != 1:
            found.append(f"shard {shard} has {len(leaders)} serving leaders")
        else:
            found += [_progress(replica) for replica in held if not _caught_up(replica, leaders[0])]
            found += _misplaced(world, leaders[0])
    versions = {node.name: node.core.metadata.current.version for node in world.running()}
    found += [
        f"{name} has version {version} of the cluster metadata"
        for name, version in versions.items()
        if version < max(versions.values())
    ]
    try:
        for observer in world.observers[Observer.behind]:
            found = found or observer.behind()
    except CodeMissing as error:
        return [error.message]  # a new leader has not run the document yet, and fetches its code now
    return found


def _misplaced(world: World, leader: ShardReplica) -> list[str]:
    """Mismatches between a shard's configuration and the replicas or shard maps of the nodes."""
    if leader.raft.configuration.outgoing:
        return [f"shard {leader.id} is inside a joint configuration"]
    places = dict(leader.raft.configuration.places)
    voters = {places[voter] for voter in leader.raft.configuration.voters}
    found = []
    some_gone = any(node.gone for node in world.nodes.values())
    for node in world.running():
        holds = leader.id in node.core.replicas
        if holds != (node.name in places.values()):
            found.append(f"{node.name} {'still holds' if holds else 'does not hold'} a replica of shard {leader.id}")
        named = {place.node for place in node.core.router.map.shard(leader.id).replicas}
        has_left = not holds and node.name in named and all(world.nodes[name].up for name in named)
        if some_gone and not has_left:
            continue  # its replicas are being replaced, and a map may name a lost node until that is done
        if named != voters:
            found.append(f"{node.name} routes shard {leader.id} to {sorted(named)}, but its voters are {sorted(voters)}")
    return found


def _takes_part(world: World, node: SimulatedNode) -> bool:
    """Whether a node is running and has a connection. Peers reject a boot generation that is lower than one they have seen."""
    return node.up and any(link.up for pair, link in world.network.links.items() if node.name in pair)


def _caught_up(replica: ShardReplica, leader: ShardReplica) -> bool:
    return (
        not replica.health.cause
        and replica.applied == leader.raft.commit_index == leader.raft.last_index == replica.raft.commit_index
    )


def _progress(replica: ShardReplica) -> str:
    place = f"{replica.node} has applied {replica.applied} of shard {replica.id} and committed {replica.raft.commit_index}"
    return f"{place} {replica.health.cause}"


def _event(world: World, at_ms: float, kind: str, arguments: tuple[object, ...]) -> str:
    parts = []
    for argument in arguments:
        name = getattr(argument, "name", None)
        if kind == "frame" and hasattr(argument, "sender"):
            name = f"{argument.sender}>{argument.receiver}"  # type: ignore[attr-defined]
        parts.append(f"{len(argument)} bytes" if isinstance(argument, bytes) else str(name or argument))
    return f"{at_ms - world.began_ms:9.1f} {kind:<7} {' '.join(parts)[:150]}"
