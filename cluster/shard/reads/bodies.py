"""Encodes the body of a viewer's next delta: a patch where one can be derived, and otherwise a full view.

`cluster.shard.reads.fanout` decides who is served and when.

Invariant: a body depends only on its `DeltaKey` and on the document, so that viewers with equal keys can share it. Presence
values differ between such viewers, and are added afterward.
"""

from __future__ import annotations

import contextlib
from typing import Any

import msgspec

from cluster.documents.runtime import VIEW_BYTES_MAX, Instance, Projection
from cluster.documents.state.patches.differences import diff
from cluster.documents.state.patches.patch import encode
from cluster.errors import ApplyHalted, TooLarge
from cluster.foundation.payloads import Payload, Relayed
from cluster.foundation.session.failures import failure_of
from cluster.ids import Principal
from cluster.shard.model.document import LiveDocument
from cluster.shard.reads.paused_reads import PausedReads
from cluster.shard.reads.presence import PresenceValues, join_patches, with_member
from cluster.shard.reads.rounds import DeltaKey, Encoded
from cluster.shard.reads.viewers import Viewer
from cluster.shard.reads.watched import WatchedDocument


def add_body(
    watched: WatchedDocument, step: DeltaKey, who: Principal, shared: dict[DeltaKey, Encoded], paused_reads: PausedReads
) -> Encoded:
    """Encode the body for a step, add it to `shared`, and return it."""
    live = watched.live
    assert live.instance is not None, "the viewers of a deleted document are refused"
    aborted = live.instance.reads_aborted
    try:
        encoded = _encode(watched, step, who, paused_reads)
    except TooLarge as error:
        encoded = failure_of(error)
        watched.projections.pop(step.sight, None)
    except ApplyHalted:
        watched.projections.pop(step.sight, None)  # it may be half advanced
        raise
    shared[step] = encoded
    if live.instance.reads_aborted != aborted:
        watched.incomplete_at = (live.epoch, live.index)
    return encoded


def _encode(watched: WatchedDocument, step: DeltaKey, who: Principal, paused_reads: PausedReads) -> Encoded:
    """Encode the patch for a step, or a full view if no patch is possible. `who` is any viewer with this step."""
    live = watched.live
    assert live.instance is not None, "the viewers of a deleted document are refused"
    changes = None if step.afresh else _changes_since(live, step.epoch, step.index)
    incomplete = (step.epoch, step.index) <= watched.incomplete_at
    if incomplete:
        changes = None

    held = step.held
    sight = step.sight
    followed = watched.projections.get(held)
    if followed is not None and followed[:2] != (step.epoch, step.index):
        followed = None

    # A command that wrote nothing must look like one that wrote hidden values: without a projection, both yield a full view.
    if changes == [] and held == sight and (followed is not None or step.index == live.index):
        if followed is not None:  # the next patch begins at this position
            watched.projections[held] = (live.epoch, live.index, followed[2])
        return False, b"[]"
    if changes is not None and held == sight:
        patch: Payload | None = live.instance.patch_since(changes, who)
        if patch is not None:
            return False, patch

    if followed is not None and changes is not None:
        projection = followed[2] if held == sight else followed[2].fork()
        patch = projection.advance(changes, who, sight[1])
        if held == sight or sight not in watched.projections:
            watched.projections[sight] = (live.epoch, live.index, projection)
        if len(patch) <= VIEW_BYTES_MAX:
            return False, patch
        return True, projection.full()

    projection, view, is_complete = paused_reads.run(live, who, _project, live.instance, who, sight[1])
    watched.projections[sight] = (live.epoch, live.index, projection)
    if not is_complete:
        watched.incomplete_at = (live.epoch, live.index)

    upgraded = (step.epoch, step.index + 1) == (live.epoch, live.upgraded_index)
    before = watched.before
    # With remote policies, the old code may no longer have the verdicts from which the viewer's view was computed.
    if upgraded and before is not None and before.remote_policies is None and not incomplete and _finish_preparing(before, who):
        aborted = before.reads_aborted
        with contextlib.suppress(TooLarge):
            patch = _difference(before.view(who, held[1]), view)  # new code usually yields a similar view
            if len(patch) < len(view) and before.reads_aborted == aborted:
                return False, patch
    return True, view


def _project(instance: Instance, who: Principal, arguments: bytes) -> tuple[Projection, Payload, bool]:
    """Return a new projection, its full view, and whether no read was aborted. Raises TooLarge."""
    aborted = instance.reads_aborted
    projection = instance.projection(who, arguments)
    view = projection.full()
    return projection, view, instance.reads_aborted == aborted


def _finish_preparing(instance: Instance, who: Principal) -> bool:
    """Do all the work for a view at once, unless it is slow. Returns whether it is done."""
    while not instance.prepare(who):
        if instance.is_slow(who):
            return False
    return True


def _changes_since(live: LiveDocument, epoch: int, index: int) -> list[Any] | None:
    """Return the changes after a position, or None if they are no longer known."""
    if epoch != live.epoch or index < 0:
        return None
    return live.changes_since(index)


def gate_may_differ(live: LiveDocument, viewer: Viewer) -> bool:
    """Return whether the gate, which has just admitted a viewer, may have denied it at some point since its position."""
    if live.instance is None or not live.instance.reads_run_code:
        return False
    changes = _changes_since(live, viewer.epoch, viewer.index)
    return bool(changes and live.instance.gate_may_differ(changes))


def with_presence(
    shown: PresenceValues, viewer: Viewer, live: LiveDocument, reset: bool, body: Payload, *, opening: bool
) -> Payload:
    """Add the presence values to a view or patch. A viewer that may not see them receives an empty object."""
    instance = live.instance
    assert instance is not None, "the viewers of a deleted document are refused"
    seen = viewer.presence
    presence = instance.presence
    if presence is not None and presence.sees_presence(viewer.who):
        viewer.presence = shown.revision
    else:
        viewer.presence = -1
    whole = shown.whole() if viewer.presence >= 0 else b"{}"
    if reset:
        return with_member(body, shown.name, whole)

    # A patch would list departed connections, including those that were present only while the viewer was excluded.
    in_doubt = seen != viewer.presence and viewer.rights != instance.rights_revision and viewer.index + 1 != live.index
    if opening or in_doubt or (seen < 0) != (viewer.presence < 0):
        return join_patches(body, shown.replacement(whole))
    if seen < 0:
        return body
    return join_patches(body, shown.since(seen))


def _difference(before: Payload, after: Payload) -> Relayed:
    """The patch from one view to another."""
    if before == after:
        return Relayed(b"[]")
    patch = diff(msgspec.json.decode(before), msgspec.json.decode(after))
    return Relayed(encode(patch))
