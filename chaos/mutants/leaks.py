"""Mutants that leak hidden values from a leader to viewers. Only the two-world noninterference check counts as detection."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from dataclasses import dataclass, field

from msgspec.structs import replace

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.privacy import rights_assumed_on_resume
from chaos.mutants.reach import Reach
from chaos.mutants.reads import hidden_fields_shown, viewers_share_a_view
from chaos.plans.privacy import RESUMING, Circumstance, Episode, PrivacyPlan
from chaos.sim.batch import PRIVACY, Suite
from chaos.sim.scenario import Scenario
from cluster.documents.runtime import Emission
from cluster.documents.views.evaluator import Evaluator
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.events import EventBuffer
from cluster.shard.reads import fanout
from cluster.shard.reads.viewers import ViewKey
from cluster.shard.reads.watched import WatchedDocument

MUTANTS, mutant = collector()


def _two_worlds(action: str, fits: Callable[[Episode], bool], *, alone: bool = True) -> Reach:
    """The privacy seeds with a fitting episode of one action. No fault or eviction forces a viewer to start over.

    alone: whether to omit the interruption and the action's other episodes, which make a leader batch its work.
    """

    def reduced(seed: int) -> Scenario:
        whole = PRIVACY.draw(seed)
        assert whole.privacy is not None
        episodes = tuple(each for each in whole.privacy.episodes if each.action == action and (fits(each) or not alone))
        plan = PrivacyPlan(episodes, None if alone else whole.privacy.interruption, False)
        limits = dataclasses.replace(whole.limits, change_ring_bytes=1 << 18, cache_bytes_max=1 << 24)
        return dataclasses.replace(whole, limits=limits, faults=(), sites=False, privacy=plan)

    def admits(scenario: Scenario) -> bool:
        return scenario.privacy is not None and any(map(fits, scenario.privacy.episodes))

    return Reach(f"two worlds, {action}", Suite(reduced, "", ()), admits)


def _is_watched(episode: Episode) -> bool:
    return not episode.unwatched and episode.circumstance in (Circumstance.LIVE, Circumstance.IN_A_CROWD)


def _is_one_batch(episode: Episode) -> bool:
    return _is_watched(episode) and any(step.pipelined for step in (*episode.early, *episode.late))


def _resumes_at_a_secret(episode: Episode) -> bool:
    channels = [step.channel for step in episode.unwatched]
    return episode.circumstance in RESUMING and len(channels) > 1 and channels[-1] == "write" and "erase" not in channels


def _resumes_in_a_batch(episode: Episode) -> bool:
    return episode.circumstance is Circumstance.RESUMES_IN_A_BATCH and episode.space == "room" and _resumes_at_a_secret(episode)


GATES = _two_worlds("closed_gate", _is_watched)
FIELDS = _two_worlds("hidden_field", _is_watched)
RECORDS = _two_worlds("hidden_write_in_a_record", _is_watched)
BATCHES = _two_worlds("closed_gate", _is_one_batch, alone=False)
RESUMED_GATES = _two_worlds("closed_gate", _resumes_at_a_secret)
RESUMED_FIELDS = _two_worlds("hidden_field", _resumes_at_a_secret)


@mutant("viewers with different rights share the patches of the first", FIELDS, checker="noninterference")
def one_class_for_all_viewers(patch: Patch) -> None:
    viewers_share_a_view(patch)


@mutant("the policy of a record's field admits all viewers", RECORDS, checker="noninterference")
def record_policy_admits_all(patch: Patch) -> None:
    hidden_fields_shown(patch)


@mutant(
    "viewers who resume together share a patch, although the gate has excluded one of them meanwhile",
    _two_worlds("closed_gate", _resumes_in_a_batch, alone=False),
    checker="noninterference",
)
def resumed_patch_shared_across_the_gate(patch: Patch) -> None:
    @dataclass(frozen=True)
    class Step:
        """A mutant's replacement for the key under which a node caches the patches that it sends to viewers.

        Unlike the real key, it ignores the field `afresh` in comparisons.
        """

        held: ViewKey
        sight: ViewKey
        epoch: int
        index: int
        afresh: bool = field(default=False, compare=False)

    patch.set(fanout, "DeltaKey", Step)


@mutant(
    "a viewer who reconnects gets a patch from a position at which the gate excluded it",
    RESUMED_GATES,
    checker="noninterference",
)
def patch_from_behind_the_gate(patch: Patch) -> None:
    patch.set(fanout, "gate_may_differ", lambda live, viewer: False)


@mutant("a patch has the edits of a text from a time when the text was hidden", BATCHES, checker="noninterference")
def hidden_edits_sent(patch: Patch) -> None:
    patch.set(Evaluator, "was_admitted", lambda evaluator, interval, policy=None: True)


@mutant("a gate that closes and reopens within a batch withholds no event", BATCHES, checker="noninterference")
def events_pass_a_closed_gate(patch: Patch) -> None:
    def add(buffer: EventBuffer, live: LiveDocument, emitted: list[Emission]) -> None:
        original(buffer, live, [replace(emission, audience=None) for emission in emitted])

    original = patch.set(EventBuffer, "add", add)


@mutant(
    "a viewer who resumes is assumed to have had its present class at its old position",
    RESUMED_FIELDS,
    checker="noninterference",
)
def class_assumed_on_resume(patch: Patch) -> None:
    rights_assumed_on_resume(patch)


@mutant("a viewer keeps its class when a command changes its rights", FIELDS, checker="noninterference")
def class_outlives_its_rights(patch: Patch) -> None:
    def classify(watched: WatchedDocument) -> None:
        kept = [(each, each.sight) for each in watched.viewers.values() if watched.instance is watched.live.instance]
        original(watched)
        for viewer, sight in kept:
            viewer.sight = sight

    original = patch.set(WatchedDocument, "classify", classify)


@mutant("a watch group is not split when a command changes the rights of its members", GATES, checker="noninterference")
def crowd_outlives_its_rights(patch: Patch) -> None:
    def classify(watched: WatchedDocument) -> None:
        if watched.live.instance is not None:
            watched._rights = watched.live.instance.rights_revision
        original(watched)

    original = patch.set(WatchedDocument, "classify", classify)
