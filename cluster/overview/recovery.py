"""The procedure of `moot shards recover`: surveys the nodes, makes the plan, and carries it out in rounds.

`cluster.placement.recovery` explains the steps and their order. Each round does what the plan allows and then plans again, so
after an interruption the same command continues.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from cluster.archive.erased import ErasedName
from cluster.archive.names import code_name
from cluster.errors import ClusterError, InvalidRequest, StaleConfiguration
from cluster.ids import SYSTEM_SHARD, DocumentId, NodeId, ShardId
from cluster.overview.calls import Place, ask_all, ask_one
from cluster.overview.gateways import gateways
from cluster.overview.recovery_messages import (
    code_fields,
    continuation_fields,
    evidence_of,
    fields_of,
    loading_calls,
    question_fields,
    record_fields,
    survey_of,
)
from cluster.overview.words import numbers
from cluster.placement.recovery import plan_recovery
from cluster.placement.recovery_copies import displacing_survivors
from cluster.placement.recovery_plan import Origin, RecoveryPlan, ShardRecovery
from cluster.placement.surveys import Survey
from cluster.restore.catalog import Archive, sound
from cluster.restore.dependencies import Lacks, Load, find_lacks, listed_files
from cluster.restore.provenance import Provenance, check_objections
from cluster.restore.recovery_checks import cautioned, check_code, endangered_documents, loads_of, refuse_unreadable
from cluster.restore.restore_source import RestoreSource
from cluster.restore.survivors import ArchiveSource

STEP_TIMEOUT_S: Final = 60.0
SURVEY_TIMEOUT_S: Final = 20.0
"""A survivor reads all entries that it has not applied."""
AT_ONCE_MAX: Final = 32
"""How many shards are recovered concurrently."""
IDLE_ROUNDS_MAX: Final = 10
"""The command gives up after so many rounds in a row that have changed nothing."""
PAUSE_S: Final = 0.5
RELEASES_WITHOUT_CEILINGS: Final = ("0.1.", "0.2.", "0.3.")


class RecoveryInterrupted(Exception):
    """A recovery has begun and is not complete. state: what that means for the cluster. reason: that of the cause."""

    def __init__(self, message: str, state: str, reason: str) -> None:
        super().__init__(message)
        self.message = message
        self.state = state
        self.reason = reason


class Recovery:
    """One run of the command.

    only: the shards to recover; empty for all that need it. open_archive: returns the archive of a cluster, by its id; None if
    the archive is not to be used. archives: whether the cluster has an archive and no survivor objects to it, after `plan`.
    lost_erasures: those that the archive has notes of and the plan does not keep. problems: what is wrong with
    objects of the archive, by their names. files_unarchived: see `Lacks`.
    """

    def __init__(
        self,
        addresses: Sequence[Place],
        lost: frozenset[NodeId],
        only: frozenset[ShardId] = frozenset(),
        open_archive: Callable[[str], Archive] | None = None,
    ) -> None:
        self._addresses = addresses
        self._lost = lost
        self._only = only
        self._open_archive = open_archive
        self._survivors: dict[str, Place] = {}
        """By node id, the nodes that answered and are not lost."""
        self._barring: set[str] = set()
        """Those that this run has told to bar the lost nodes."""
        self._begun: frozenset[ShardId] = frozenset()
        """The shards of this run's earlier plans. It is done only when they all serve, also if `only` does not name them."""
        self._source: ArchiveSource | None = None
        self._checked: dict[ShardId, object] = {}
        """By shard, the load whose objects were read last (`_identities`)."""
        self._bundles: frozenset[bytes] = frozenset()
        """The code that the archive has."""
        self._installed: dict[str, frozenset[bytes]] = {}
        """By node, the archived code that it is known to have. Nodes before release 0.4 cannot be sent any, and are absent."""
        self._verified: set[tuple[NodeId, ShardId]] = set()
        """The replicas that this run has read in full, and found sound."""
        self._given_up: frozenset[DocumentId] = frozenset()
        """The documents whose unreadable packs the first plan has named."""
        self._on_step: Callable[[str], None] = lambda step: None
        self.archives = False
        self.lost_erasures: list[ErasedName] = []
        self.problems: Mapping[str, str] = {}
        self.files_unarchived = 0

    async def plan(self, *, skip_unreadable: bool = False, read_files: bool = True) -> RecoveryPlan:
        """Make the plan, and read everything that it needs from survivors and the archive. This erases and bars nothing.

        skip_unreadable: give up the entries and documents that unreadable objects may have. read_files: whether large files
        are read, or only listed.
        Raises what `plan_recovery` raises, ArchiveDamaged, ForeignArchive and Unavailable.
        """
        surveys = await self._survey()
        if not self._survivors:
            return plan_recovery(surveys, self._lost)  # it raises the error that applies
        statuses = await asyncio.gather(*[ask_one(place, "GetStatus") for place in self._survivors.values()])
        status = statuses[0]
        objections = {each.node_id: each.archive.ended for each in statuses if each.archive.ended}
        self.archives = status.HasField("archive") and not objections
        if self._open_archive is not None:
            check_objections(objections)
            starts = {each.shard: each.start for survey in surveys for each in survey.starts}
            self._source = ArchiveSource(self._open_archive(status.cluster_id), starts)
            # Before the planner, whose refusals may advise giving up a survivor for the archive.
            await self._check_provenance(self._source.provenance, surveys)
        plan, source = await self._settled_plan(surveys), self._source
        if source is None:
            return plan
        files = None if read_files else listed_files(source.archive)
        while True:
            loads = loads_of(source, plan)
            lacks = find_lacks(source.archive, loads, shelves=True, files=files)
            if not source.fall_back(loads, lacks):
                break
            plan = await self._settled_plan(await self._survey())
        self.problems = {**source.problems, **lacks.problems}
        self.files_unarchived = lacks.files_unarchived
        await self._check_code(lacks)
        if not skip_unreadable:
            refuse_unreadable([source.hidden_entries(plan), endangered_documents(plan, lacks)], len(self.problems))
        self._checked, self._given_up = _identities(plan, loads), frozenset(stub.document for stub in lacks.stubs)
        self.lost_erasures = source.lost_erasures(plan)
        return cautioned(source.name_unplaced(plan), loads, lacks)

    async def _check_provenance(self, provenance: Provenance, surveys: Sequence[Survey]) -> None:
        """Raise ForeignArchive unless the archive holds the history of the survivors."""
        asked = [each for each in surveys if each.node in self._survivors and each.ceilings is not None]
        ask = partial(ask_one, method="SurveyReplicas", timeout_s=SURVEY_TIMEOUT_S, lost=sorted(self._lost))
        questions = {each.node: question_fields(provenance.archive_id, provenance.ends(each.replicas)) for each in asked}
        answers = await asyncio.gather(*[ask(self._survivors[node], archive=each) for node, each in questions.items()])
        provenance.check({each.node_id: evidence_of(each.evidence) for each in answers})

    async def _check_new_loads(self, source: ArchiveSource, plan: RecoveryPlan) -> bool:
        """Read what a later plan loads and no earlier one did. Returns False if that calls for another plan.

        Raises ArchiveDamaged if it would lose more than the operator was told.
        """
        loads = loads_of(source, plan)
        identities = _identities(plan, loads)
        if loads := [each for each in loads if identities[each.shard] != self._checked.get(each.shard)]:
            lacks = find_lacks(source.archive, loads, shelves=True, files=())
            if source.fall_back(loads, lacks):
                return False
            await self._check_code(lacks)
            untold = replace(lacks, stubs=[stub for stub in lacks.stubs if stub.document not in self._given_up])
            refuse_unreadable([endangered_documents(plan, untold)], len({stub.pack for stub in untold.stubs}))
            self._checked |= identities
        return True

    async def _check_code(self, lacks: Lacks) -> None:
        self._bundles = lacks.bundles
        if lacks.code:
            answers = await ask_all(self._survivors, "SurveyReplicas", lost=sorted(self._lost), codes=sorted(lacks.code))
            check_code(lacks, {code for each in answers.values() if not isinstance(each, ClusterError) for code in each.codes})

    async def _survey(self) -> list[Survey]:
        places = await gateways(self._addresses)
        surveys = await self._surveys_of(places)
        for survey in surveys:  # it grows: the node that was reached first may not know the newest nodes
            if survey.peers.difference(places, self._lost, survey.barred):
                more = {node: place for node, place in (await gateways([places[survey.node]])).items() if node not in places}
                places |= more
                surveys += await self._surveys_of(more)
        barred = self._lost.union(*[survey.barred for survey in surveys])
        self._survivors = {survey.node: places[survey.node] for survey in surveys if survey.node not in barred}
        self._installed = {each.node: self._installed.get(each.node, frozenset()) for each in surveys if each.ceilings}
        return surveys

    async def _surveys_of(self, places: dict[str, Place]) -> list[Survey]:
        """A lost node is not waited for."""
        ask = partial(ask_all, method="SurveyReplicas", lost=sorted(self._lost))
        lost = {node: place for node, place in places.items() if node in self._lost}
        others = {node: place for node, place in places.items() if node not in lost}
        answers, of_lost = await asyncio.gather(ask(others, timeout_s=SURVEY_TIMEOUT_S), ask(lost))
        surveys = {node: survey_of(each) for node, each in (answers | of_lost).items() if not isinstance(each, ClusterError)}
        for node, survey in surveys.items():
            if survey.ceilings is None and node in others:
                await _check_is_old(node, places[node])
        return list(surveys.values())

    async def _settled_plan(self, surveys: Sequence[Survey], line: int = 0) -> RecoveryPlan:
        """The plan for these surveys, or for later ones: it waits for recovered shards to split and to elect their leaders,
        and plans again if a source turns out to be damaged.
        """
        for _ in range(IDLE_ROUNDS_MAX):
            with suppress(StaleConfiguration):
                return await self._verified_plan(surveys, line)
            await asyncio.sleep(PAUSE_S)
            surveys = await self._survey()
        return await self._verified_plan(surveys, line)

    async def _verified_plan(self, surveys: Sequence[Survey], line: int) -> RecoveryPlan:
        """The plan, once each survivor that takes the place of another copy has been read in full. A survey reports only the
        damage that is known. Raises StaleConfiguration if there is more.
        """
        plan, room = self._planned(surveys, line), asyncio.Semaphore(AT_ONCE_MAX)
        able = {survey.node for survey in surveys if survey.ceilings is not None}
        displacing = displacing_survivors(plan, surveys, () if self._source is None else self._source.histories)
        sources = [(each.source, each.shard) for each in displacing if each.source in able]

        async def one(node: NodeId, shard: ShardId) -> str:
            async with room:
                return await self._verify(node, shard)

        problems = await asyncio.gather(*[one(*each) for each in sources if each not in self._verified])
        if problem := next(filter(None, problems), ""):
            raise StaleConfiguration(problem)
        return plan

    async def _verify(self, node: NodeId, shard: ShardId) -> str:
        """Have a node read its replica. Returns what is wrong with it; empty if nothing is."""
        after = b""
        while True:
            part = await ask_one(
                self._survivors[node], "VerifyReplica", timeout_s=SURVEY_TIMEOUT_S, shard_id=shard, after=after
            )
            if part.problem:
                return f"shard {shard} cannot continue from {node}: {part.problem}"
            if not (after := part.after):
                self._verified.add((node, shard))
                return ""

    def _planned(self, surveys: Sequence[Survey], line: int) -> RecoveryPlan:
        archived = () if self._source is None else self._source.histories
        # A line that has not begun is among no histories, but its number is taken.
        taken = 0 if self._source is None else self._source.highest_line
        wall_ms = max(self._addresses[0].way.wall_ms(), 1000 * (taken + 1) if taken else 0)
        return plan_recovery(surveys, self._lost, self._only, archived, wall_ms, line, self._begun)

    async def carry_out(self, agreed: RecoveryPlan, reason: str, on_step: Callable[[str], None]) -> RecoveryPlan:
        """Carry out the plan to which the operator has agreed. Returns what was done.

        Raises RecoveryInterrupted, or a ClusterError if nothing has changed.
        """
        self._on_step = on_step
        try:
            return await self._run_rounds(agreed, reason)
        except ClusterError as error:
            if not (agreed.barred or self._barring):
                raise
            state = "the recovery stands half way, and the lost nodes cannot come back any more"
            raise RecoveryInterrupted(error.message, state, error.reason) from None

    async def _run_rounds(self, agreed: RecoveryPlan, reason: str) -> RecoveryPlan:
        plan, idle = agreed, 0
        done = {each.shard: each for each in agreed.shards}
        while idle < IDLE_ROUNDS_MAX:
            self._begun |= {each.shard for each in plan.shards}
            try:
                await self._bar(agreed.lost, plan)
                recovered = await self._run_round(replace(plan, dead=agreed.dead), reason)
            except StaleConfiguration:  # a log has grown since the plan was made, or a node is not ready
                if idle == IDLE_ROUNDS_MAX - 1:
                    raise
                recovered = ()
                await asyncio.sleep(PAUSE_S)
            done = {each.shard: each for each in recovered} | done
            before, plan = plan, await self._settled_plan(await self._survey(), agreed.line)
            if plan.done:
                return replace(agreed, shards=tuple([done[shard] for shard in sorted(done)]))
            plan.check_within(agreed)
            idle = idle + 1 if _state_of(plan) == _state_of(before) else 0
        lacking = numbers([each.shard for each in plan.shards])
        raise RecoveryInterrupted(f"shards still lack their majority: {lacking}", "the others go on", "NOT_DONE")

    async def _bar(self, lost: Sequence[NodeId], plan: RecoveryPlan) -> None:
        """Have every node check the plan against its disk, and bar the lost nodes. Nodes that join during the recovery must bar
        them too, or they would count as unsurveyed.
        """
        continuations = [continuation_fields(each) for each in plan.shards]
        for name, address in self._survivors.items():
            await ask_one(address, "BarNodes", timeout_s=STEP_TIMEOUT_S, lost=lost, continuations=continuations, has_plan=True)
            if name not in self._barring:
                self._on_step(f"{name} takes nothing from them any more")
                self._barring.add(name)

    async def _run_round(self, plan: RecoveryPlan, reason: str) -> Sequence[ShardRecovery]:
        """Returns the shards that have a quorum now."""
        if self._source is not None and not await self._check_new_loads(self._source, plan):
            return ()
        shards = plan.next_shards
        if self._source is not None:
            for node in sorted({each.source for each in shards}.intersection(self._installed)):
                await self._send_code(self._source.archive, node)
        if loaded := [each for each in shards if each.needs_loading and each.origin is not Origin.PARENT]:
            # A base that replaces a survivor deletes the ranges of its children, which have higher hashes.
            for each in sorted(loaded, key=lambda each: -each.start):
                await self._load(each)
            return ()
        if not shards or shards[0].shard != SYSTEM_SHARD:  # the system shard can record its own recovery only afterwards
            fields = record_fields(replace(plan, shards=shards), reason)
            await self._step(next(iter(self._survivors.values())), "RecordRecovery", "the cluster has removed them", **fields)
            # The record has committed all earlier entries of the system shard. One of them may put a split into the map.
            if shards and _ranges_of(await self._settled_plan(await self._survey(), plan.line)) != _ranges_of(plan):
                return ()
        await self._recover(shards)
        return shards

    async def _send_code(self, archive: Archive, node: str) -> None:
        """Give a node the archived code that it lacks. Its shards could never continue if the archive were lost before that."""
        if unsure := self._bundles - self._installed[node]:
            ask = partial(ask_one, self._survivors[node], timeout_s=STEP_TIMEOUT_S)
            held = (await ask("SurveyReplicas", lost=sorted(self._lost), codes=sorted(unsure))).codes
            for _, bundle in sound(archive.bundles(map(code_name, sorted(unsure.difference(held))))):
                for fields in code_fields(bundle):
                    await ask("InstallCode", **fields)
            self._installed[node] |= unsure

    async def _load(self, order: ShardRecovery) -> None:
        archive = None if self._source is None else self._source.archive
        missing = None if self._source is None or order.archived is None else self._source.missing(order)
        isolations = (
            self._source.inherited_isolations(order.shard, missing)
            if self._source and isinstance(missing, RestoreSource)
            else []
        )
        for method, fields in loading_calls(order, archive, missing, isolations):
            await ask_one(self._survivors[order.source], method, timeout_s=STEP_TIMEOUT_S, **fields)
        what = "an empty replica" if order.archived is None else f"the archive's entries up to {order.archived.last_index}"
        self._on_step(f"{order.source} has {what} of shard {order.shard}")

    async def _recover(self, shards: Sequence[ShardRecovery]) -> None:
        room = asyncio.Semaphore(AT_ONCE_MAX)

        async def one(each: ShardRecovery) -> None:
            async with room:
                what = f"shard {each.shard} goes on from {each.source}"
                await self._step(self._survivors[each.source], "RecoverShard", what, recovery=fields_of(each))

        await asyncio.gather(*[one(each) for each in shards if each.origin is Origin.SURVIVOR])

    async def _step(self, address: Place, method: str, what: str, **fields: Any) -> None:
        await ask_one(address, method, timeout_s=STEP_TIMEOUT_S, **fields)
        self._on_step(what)


def _identities(plan: RecoveryPlan, loads: Sequence[Load]) -> dict[ShardId, object]:
    """By shard, all that decides which objects its load needs, and what their loss means."""
    orders = {each.shard: (each.start, each.end, each.has_replica) for each in plan.shards}
    return {each.shard: (orders[each.shard], each.source) for each in loads}


async def _check_is_old(node: str, place: Place) -> None:
    """Raise InvalidRequest unless a node's own release explains why its survey has no fields of release 0.4. A gateway of an
    older release drops those, and a damaged replica then looks like a sound one.
    """
    status = await ask_one(place, "GetStatus")
    if not status.version.startswith(RELEASES_WITHOUT_CEILINGS):
        raise InvalidRequest(
            f"{node} is reached through {place.address}, whose older release drops a part of its survey. Pass --address with "
            f"{node} or another node of release 0.4, and with no older one"
        )


def _state_of(plan: RecoveryPlan) -> object:
    return [(each.shard, each.origin, each.last_index) for each in plan.shards], plan.removed


def _ranges_of(plan: RecoveryPlan) -> object:
    return [(each.shard, each.end, each.cessions) for each in plan.next_shards if each.origin is Origin.SURVIVOR]
