"""Checks whether the documents of a space can follow a save, under the rules of a deployment.

Three things differ from a cluster. The version need not increase unless a hook must run. Effects on clients and on access need
no consent, because the author is the only user. Each upgrade is tried on a copy first, so that an undo needs no rollback.
"""

from __future__ import annotations

from typing import Final

from cluster.documents.declaration.compatibility import Change
from cluster.documents.deploy.checks.typescript_terms import spelt_for
from cluster.documents.deploy.version_check import (
    OR_DROP,
    author_file,
    check_successor,
    expiry_shortened,
    fields_dropped,
    handlers_lost,
    reject,
    values_lost,
)
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.meter import METER
from cluster.documents.runtime import UPGRADE_CHANNEL, Invocation
from cluster.errors import ApplyHalted, InvalidBundle
from cluster.foundation.consent import Effect, EffectKind, effects_of
from cluster.ids import DocumentId, Principal
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import UPGRADER
from cluster.simulate.node import SimulatedNode

SEED: Final = bytes(32)


def check_save(node: SimulatedNode, space: str, after: DocumentProgram) -> list[Effect]:
    """Return the effects of a save that need consent. Raises InvalidBundle if a document cannot follow it."""
    documents = node.documents_of(space)
    if not documents:
        return []

    codes = dict.fromkeys([node.core.metadata.space(space).code_hash, *(node.document(each).code_hash for each in documents)])
    before = [program for program in map(node.core.programs.get, codes) if isinstance(program, DocumentProgram)]
    for old in before:
        _check_fields(old, after)
    lost = frozenset().union(*(handlers_lost(old, after) for old in before))
    check_successor([], after, armed=node.pending(space, lost), waiting=before)
    for document in documents:
        _try_upgrade(node, node.document(document), after)

    effects = []
    dropped = [name for old in before for name in fields_dropped(old, after)]
    if (loss := values_lost(before, after, node.filled_fields(space, dropped))) is not None:
        effects += effects_of(EffectKind.FIELDS, loss.message.replace(OR_DROP, "").splitlines())
    for old in before:
        effects += effects_of(EffectKind.EXPIRY, expiry_shortened(space, old, after))
    return effects


def _check_fields(old: DocumentProgram, after: DocumentProgram) -> None:
    """Raise InvalidBundle if a hook is missing, or if the version decreases, after which a hook could run twice."""
    version = old.declaration.version
    try:
        check_successor([old], after)
    except InvalidBundle as error:
        if after.declaration.version <= version:
            advice = f"a hook runs only when the version increases, so if you write one, also write version={version + 1}"
            error.message += f"\n{spelt_for(author_file(after), advice)}"
        raise
    if after.declaration.version < version:
        reject([Change("", "version", f"documents have version {version} already", f"write version={version}")], after, old)


def _try_upgrade(node: SimulatedNode, live: LiveDocument, after: DocumentProgram) -> None:
    """Upgrade a copy of a document. Raises InvalidBundle, with the hook's output and traceback, if that fails."""
    assert live.instance is not None, "the document exists"
    assert live.program is not None, "an existing document has code"
    invocation = Invocation(UPGRADE_CHANNEL, b"{}", Principal.parse(UPGRADER), node.now_ms, SEED, live.index + 1, live.epoch)
    printed: list[str] = []
    METER.on_print = printed.append
    try:
        with node.guarded():
            upgraded, outcome = after.upgrade(live.id, live.instance.dump(), live.program, invocation)
        if upgraded is not None:
            return
        reason = outcome.error
    except ApplyHalted as error:
        reason = error.message
    finally:
        METER.on_print = None
    raise InvalidBundle(describe_failure(live.id, "".join(printed) + reason))


def describe_failure(document: DocumentId, reason: str) -> str:
    """Describe the failed upgrade of a document."""
    return f"the upgrade of {document} failed:\n{reason}".rstrip()
