"""Mutants that leak hidden values from a leader to viewers. Only the two-world noninterference check counts as detection."""

from __future__ import annotations

from dataclasses import dataclass, field

from msgspec.structs import replace

from chaos.mutants.documents import hidden_fields_shown, viewers_share_a_view
from chaos.mutants.mutant import Patch, collector
from chaos.mutants.privacy import rights_assumed_on_resume
from chaos.mutants.seed_filters import SeedFilter
from chaos.sim.batch import PRIVACY
from cluster.documents.runtime import Emission
from cluster.documents.views.evaluator import Evaluator
from cluster.shard.apply.events import EventBuffer
from cluster.shard.model.document import LiveDocument
from cluster.shard.reads import fanout
from cluster.shard.reads.viewers import ViewKey
from cluster.shard.reads.watched import WatchedDocument

MUTANTS, mutant = collector()

TWO_WORLDS = SeedFilter("two worlds", lambda scenario: True, PRIVACY)


@mutant("viewers with different rights share the patches of the first", TWO_WORLDS)
def one_class_for_all_viewers(patch: Patch) -> None:
    viewers_share_a_view(patch)


@mutant("the policy of a record's field admits all viewers", TWO_WORLDS)
def record_policy_admits_all(patch: Patch) -> None:
    hidden_fields_shown(patch)


@mutant("viewers who resume together share a patch, although the gate has excluded one of them meanwhile", TWO_WORLDS)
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


@mutant("a viewer who reconnects gets a patch from a position at which the gate excluded it", TWO_WORLDS)
def patch_from_behind_the_gate(patch: Patch) -> None:
    patch.set(fanout, "_gate_may_differ", lambda live, viewer: False)


@mutant("a patch has the edits of a text from a time when the text was hidden", TWO_WORLDS)
def hidden_edits_sent(patch: Patch) -> None:
    patch.set(Evaluator, "was_admitted", lambda evaluator, interval, policy=None: True)


@mutant("a gate that closes and reopens within a batch withholds no event", TWO_WORLDS)
def events_pass_a_closed_gate(patch: Patch) -> None:
    def add(buffer: EventBuffer, live: LiveDocument, emitted: list[Emission]) -> None:
        original(buffer, live, [replace(emission, audience=None) for emission in emitted])

    original = patch.set(EventBuffer, "add", add)


@mutant("a viewer who resumes is assumed to have had its present class at its old position", TWO_WORLDS)
def class_assumed_on_resume(patch: Patch) -> None:
    rights_assumed_on_resume(patch)


@mutant("a viewer keeps its class when a command changes its rights", TWO_WORLDS)
def class_outlives_its_rights(patch: Patch) -> None:
    def classify(watched: WatchedDocument) -> None:
        kept = [(each, each.sight) for each in watched.viewers.values() if watched.instance is watched.live.instance]
        original(watched)
        for viewer, sight in kept:
            viewer.sight = sight

    original = patch.set(WatchedDocument, "classify", classify)


@mutant("a watch group is not split when a command changes the rights of its members", TWO_WORLDS)
def crowd_outlives_its_rights(patch: Patch) -> None:
    def classify(watched: WatchedDocument) -> None:
        if watched.live.instance is not None:
            watched._rights = watched.live.instance.rights_revision
        original(watched)

    original = patch.set(WatchedDocument, "classify", classify)
