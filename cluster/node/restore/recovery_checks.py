"""Decides how a recovery handles objects that the archive cannot supply (`cluster.node.restore.catalog.dependencies`).

A recovery is rejected if it would cause additional harm: by replacing a replica's document with a stub whose pack is
unreadable, or by giving a shard commands that no node can run. A loss that has already happened is only reported in the plan.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from dataclasses import replace
from functools import partial
from itertools import islice

from cluster.errors import ArchiveDamaged
from cluster.ids import DocumentId
from cluster.node.restore.catalog.dependencies import Load, MissingObjects, documents_of
from cluster.node.restore.catalog.source import RestoreSource
from cluster.node.restore.catalog.stubs import Stub
from cluster.node.restore.catalog.unreadable import UnreadableObject
from cluster.node.restore.survivors import ArchiveSource
from cluster.shard.archive.names import code_name
from cluster.shard.map.hashing import key_hash
from cluster.shard.recovery.plan import Origin, RecoveryPlan, ShardRecovery

_WITHOUT_ARCHIVE = "pass --without-archive to keep only the survivors' data"


def loads_of(source: ArchiveSource, plan: RecoveryPlan) -> list[Load]:
    """Return each shard's load from the archive. A shard that a survivor splits off again shares that survivor's entries."""
    loaded = [each for each in plan.shards if each.archived and each.origin is not Origin.PARENT]
    missing = {each.shard: source.missing(each) for each in loaded}
    loads = [Load(each.shard, missing[each.shard], partial(_owns, each)) for each in loaded]
    for parent in loaded:
        children = {cession.child for cession in parent.cessions if cession.creates}
        loads += [
            Load(each.shard, missing[parent.shard], partial(_owns, each)) for each in plan.shards if each.shard in children
        ]
    return loads


def check_code(lacks: MissingObjects, held: Container[bytes]) -> None:
    """Raise ArchiveDamaged if the plan needs a bundle that is neither in the archive nor `held` by a survivor."""
    for code_hash, lacking in sorted(lacks.code.items()):
        if code_hash not in held:
            raise ArchiveDamaged(
                f"{lacking.problem}, and no survivor has this code for {lacking.document or 'the archived commands'}. "
                f"Repair the archive, or {_WITHOUT_ARCHIVE}",
                object=code_name(code_hash),
            )


def endangered_documents(plan: RecoveryPlan, lacks: MissingObjects) -> Iterator[UnreadableObject]:
    """Yield, for each shard, an unreadable pack whose stubs would replace documents that a survivor may still have."""
    for order in plan.shards:
        stubs = _stubs_of(order, lacks)
        if stubs and order.has_replica:
            yield UnreadableObject(
                stubs[0].pack,
                f"the archive would replace {documents_of(stubs)} in shard {order.shard} with stubs, but a survivor may have "
                f"the last copy: {lacks.problems[stubs[0].pack]}",
            )


def refuse_unreadable(kinds: Iterable[Iterator[UnreadableObject]], objects: int) -> None:
    """Raise ArchiveDamaged if there are losses. The message names the first of each kind, because one flag accepts them all.

    objects: the number of unusable objects.
    """
    found = [first for kind in kinds for first in islice(kind, 1)]
    if found:
        raise ArchiveDamaged(
            f"{'. Also, '.join(each.reason for each in found)}. Repair the archive; or {_WITHOUT_ARCHIVE}; or add "
            f"--skip-unreadable to give up the unreadable data (objects: {objects})",
            object=found[0].name,
        )


def add_warnings(plan: RecoveryPlan, loads: Iterable[Load], lacks: MissingObjects) -> RecoveryPlan:
    """Return the plan with a warning for each shard whose base is torn, or that loses documents to unreadable packs."""
    torn = {each.shard for each in loads if isinstance(each.source, RestoreSource) and each.source.is_torn}
    shards = []
    for order in plan.shards:
        cautions = []
        if order.shard in torn:
            cautions.append(
                "its base was taken while commands ran, and the archived log misses some of them: its documents may disagree"
            )
        if stubs := _stubs_of(order, lacks):
            cautions.append(f"{documents_of(stubs)} are unavailable until their packs are copied back into the archive")
        shards.append(order.with_warning("; ".join(cautions)))
    return replace(plan, shards=tuple(shards))


def _owns(order: ShardRecovery, document: DocumentId) -> bool:
    """Whether a document is in the shard's range. In a plan without ranges, `end` is 0 and every document is."""
    return not order.end or order.start <= key_hash(*document) < order.end


def _stubs_of(order: ShardRecovery, lacks: MissingObjects) -> list[Stub]:
    return [stub for stub in lacks.stubs if stub.shard == order.shard]
