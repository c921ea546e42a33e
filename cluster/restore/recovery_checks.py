"""Decides what it means for a recovery that the archive lacks something (`cluster.restore.dependencies`).

A recovery is refused if it would make things worse: if it would replace a replica's document by a stub whose pack cannot be
read, or give a shard commands that no node can run. A loss that is already a fact is only reported in the plan.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from dataclasses import replace
from functools import partial
from itertools import islice

from cluster.archive.names import code_name
from cluster.errors import ArchiveDamaged
from cluster.ids import DocumentId
from cluster.placement.recovery_plan import Origin, RecoveryPlan, ShardRecovery
from cluster.restore.dependencies import Lacks, Load, documents_of
from cluster.restore.restore_source import RestoreSource
from cluster.restore.stubs import Stub
from cluster.restore.survivors import ArchiveSource
from cluster.restore.unreadable import Unreadable
from cluster.shardmap.hashing import key_hash

_WITHOUT_ARCHIVE = "recover without --archive, and keep only what the survivors have"


def loads_of(source: ArchiveSource, plan: RecoveryPlan) -> list[Load]:
    """What each shard gets from the archive. A shard that a survivor splits off again gets its share of that one's entries."""
    loaded = [each for each in plan.shards if each.archived and each.origin is not Origin.PARENT]
    missing = {each.shard: source.missing(each) for each in loaded}
    loads = [Load(each.shard, missing[each.shard], partial(_owns, each)) for each in loaded]
    for parent in loaded:
        children = {cession.child for cession in parent.cessions if cession.creates}
        loads += [
            Load(each.shard, missing[parent.shard], partial(_owns, each)) for each in plan.shards if each.shard in children
        ]
    return loads


def check_code(lacks: Lacks, held: Container[bytes]) -> None:
    """Raise ArchiveDamaged if the plan needs a bundle that neither the archive nor a survivor has. held: what those have."""
    for code_hash, lacking in sorted(lacks.code.items()):
        if code_hash not in held:
            raise ArchiveDamaged(
                f"{lacking.problem}, and no survivor has this code for {lacking.document or 'the archived commands'}. "
                f"Repair the archive, or {_WITHOUT_ARCHIVE}",
                object=code_name(code_hash),
            )


def endangered_documents(plan: RecoveryPlan, lacks: Lacks) -> Iterator[Unreadable]:
    """For each shard, an unreadable pack that would take the place of documents that a survivor may still have."""
    for order in plan.shards:
        stubs = _stubs_of(order, lacks)
        if stubs and order.has_replica:
            yield Unreadable(
                stubs[0].pack,
                f"the archive would replace {documents_of(stubs)} in shard {order.shard} by stubs, and a survivor may have "
                f"the last copy: {lacks.problems[stubs[0].pack]}",
            )


def refuse_unreadable(kinds: Iterable[Iterator[Unreadable]], objects: int) -> None:
    """Raise ArchiveDamaged with the first loss of each kind, because one flag accepts them all.

    objects: how many have a problem.
    """
    found = [first for kind in kinds for first in islice(kind, 1)]
    if found:
        raise ArchiveDamaged(
            f"{'. Also, '.join(each.reason for each in found)}. Repair the archive; or {_WITHOUT_ARCHIVE}; or add "
            f"--skip-unreadable to give up what cannot be read (objects: {objects})",
            object=found[0].name,
        )


def cautioned(plan: RecoveryPlan, loads: Iterable[Load], lacks: Lacks) -> RecoveryPlan:
    """The plan with a caution for each shard whose base is torn, or that loses documents with their packs."""
    torn = {each.shard for each in loads if isinstance(each.source, RestoreSource) and each.source.is_torn}
    shards = []
    for order in plan.shards:
        cautions = []
        if order.shard in torn:
            cautions.append(
                "its base was read while commands ran, and the archived log lacks some of them: its documents may disagree"
            )
        if stubs := _stubs_of(order, lacks):
            cautions.append(f"{documents_of(stubs)} cannot be used until their packs are back in the archive")
        shards.append(order.warned("; ".join(cautions)))
    return replace(plan, shards=tuple(shards))


def _owns(order: ShardRecovery, document: DocumentId) -> bool:
    """A plan without ranges has the end 0."""
    return not order.end or order.start <= key_hash(*document) < order.end


def _stubs_of(order: ShardRecovery, lacks: Lacks) -> list[Stub]:
    return [stub for stub in lacks.stubs if stub.shard == order.shard]
