"""Refuses operations on documents whose code may not serve.

A document is *suspended* if its code has an earlier format (`MetadataCache.suspends`), or if it is *stranded*: it cannot reach
the deployed code, and that code has other access rules. If only message handlers differ, only their messages are refused.

Such a document runs only upgrades and the commands of operators. A client's command never runs on the old code because the
upgrade before it has failed: the leader does not propose it, or apply rejects it (`upgrades.check_not_overtaken`). The leader's
own commands, such as alarms, are proposed only once the upgrade has been applied.

Operations also wait while a link holds a field that its source hides, until the leader has logged the corrected copy, and while
an imported document has overdue alarms.

Invariant: suspension determines what leaders propose and replicas serve. Apply ignores it, so logged commands always replay.
"""

from __future__ import annotations

from typing import Final

from cluster.documents.runtime import EVERYTHING
from cluster.errors import ClusterError, CodeMissing, DocumentSuspended, Unavailable
from cluster.errors.wording import STRANDED
from cluster.foundation.suggestions import moot
from cluster.shard.apply.upgrades import next_code
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.code.link_filters import link_filter
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import DOCUMENTS
from cluster.shard.model.metadata_cache import MetadataCache

UPGRADE_RETRY_MS: Final = 10
SUSPENDED_RETRY_MS: Final = 1_000

_UNCHANGED: Final[frozenset[str]] = frozenset()


def awaits_upgrade(live: LiveDocument, metadata: MetadataCache, programs: ProgramCache) -> bool:
    """Return whether a document has an upgrade ahead, which may end its suspension without a further deployment."""
    space = metadata.find_space(live.id.space)
    return space is not None and next_code(space, live.id.key, live, metadata.unlisted, programs) is not None


def upgrading_error() -> Unavailable:
    """Return the error for an operation that must be retried once its document follows the deployed code."""
    return Unavailable("the document is catching up with a deployment", retry_after_ms=UPGRADE_RETRY_MS)


def importing_error() -> Unavailable:
    """Return the error for an operation that must be retried once its imported document has fired its overdue alarms."""
    return Unavailable("the document is being imported", retry_after_ms=UPGRADE_RETRY_MS)


def suspended_error(space: str, principal: str = "", message: str = "") -> ClusterError:
    """Return the error for an operation on suspended code. Other documents must retry, or their messages would be lost."""
    message = message or f"the code was deployed by an earlier release, and is suspended; deploy {space} again"
    if principal.endswith(DOCUMENTS):
        return Unavailable(message, retry_after_ms=SUSPENDED_RETRY_MS)
    return DocumentSuspended(message, space=space)


def suspends(live: LiveDocument, metadata: MetadataCache, programs: ProgramCache) -> bool:
    """Return whether a document may run no code at all, or this node cannot tell yet."""
    try:
        return metadata.suspends(live.program) or EVERYTHING in _changed_outlets(live, metadata, programs)
    except CodeMissing:
        return True


def is_standing(live: LiveDocument, metadata: MetadataCache) -> bool:
    """Return whether a document's code may serve, as far as that depends only on the code and the space."""
    return (live.id.space, live.code_hash) in metadata.standing and not metadata.suspends(live.program)


def is_impaired(live: LiveDocument) -> bool:
    """Return whether a document's own past may keep it from serving, although its code `is_standing`."""
    return bool(live.upgrade_failed or live.frozen or live.overdue_ms)


def refusal(
    live: LiveDocument, metadata: MetadataCache, programs: ProgramCache, principal: str = "", channel: str | None = ""
) -> ClusterError | None:
    """Return the error for an operation on a document that may not serve it, or None if it may.

    A stranded document is recorded for `moot status`.

    principal: the caller, or empty for the leader's own commands.
    channel: the name of the message, or None if the operation may call any handler.
    """
    has_links = live.instance is not None and live.instance.links is not None
    if not (has_links or is_impaired(live)) and is_standing(live, metadata):
        return None

    is_old = metadata.suspends(live.program)
    try:
        is_suspended = is_old or _is_refused(_changed_outlets(live, metadata, programs), live, channel)
        if not is_suspended and not _has_exposed_links(live, metadata, programs):
            return importing_error() if principal and live.is_catching_up() else None
    except CodeMissing:
        return upgrading_error()

    if not (is_suspended or live.frozen) or awaits_upgrade(live, metadata, programs):
        return upgrading_error()
    space = live.id.space
    if is_old:
        return suspended_error(space, principal)

    cause, remedy = _explain(live, metadata.space(space))
    if not live.frozen:  # `moot status` lists it as frozen
        metadata.stranded[space] = f"{live.id} {STRANDED}: {cause}, and the access rules have changed; {remedy}"
    message = f"the document is suspended, because the deployed code has other fields or access rules, and {cause}; {remedy}"
    return suspended_error(space, principal, message)


def changes_ahead(space: Space, key: str, code_hash: bytes, metadata: MetadataCache, programs: ProgramCache) -> frozenset[str]:
    """Return `Program.changed_by` the code that is deployed for a key, if this code is older. Raises CodeMissing."""
    if space.lists(code_hash):
        is_behind = bool(space.codes_after(code_hash, key))
    else:  # it may also be newer than this node's metadata
        is_behind = metadata.unlisted.version_of(code_hash, programs) < space.version_max
    if not is_behind:
        return _UNCHANGED
    return programs.changed_outlets(code_hash, space.code_for(key))


def _is_refused(changed: frozenset[str], live: LiveDocument, channel: str | None) -> bool:
    if not changed or EVERYTHING in changed:
        return bool(changed)
    return not live.frozen and (channel is None or channel in changed)  # a frozen document has its own error for messages


def _changed_outlets(live: LiveDocument, metadata: MetadataCache, programs: ProgramCache) -> frozenset[str]:
    """Return `Program.changed_by` the deployed code, if a document cannot reach that code. Raises CodeMissing."""
    is_stuck = live.upgrade_failed or live.frozen
    if not is_stuck and (live.id.space, live.code_hash) in metadata.standing:
        return _UNCHANGED
    space = metadata.find_space(live.id.space)
    if space is None or not live.alive or (not is_stuck and awaits_upgrade(live, metadata, programs)):
        return _UNCHANGED
    return changes_ahead(space, live.id.key, live.code_hash, metadata, programs)


def _has_exposed_links(live: LiveDocument, metadata: MetadataCache, programs: ProgramCache) -> bool:
    links = None if live.instance is None else live.instance.links
    if links is None or live.program is None:
        return False
    withheld = link_filter(metadata, programs, live.id.space, live.program)
    return withheld is not None and bool(links.corrections(withheld))


def _explain(live: LiveDocument, deployed: Space) -> tuple[str, str]:
    """Return why a document is stranded, and the remedy."""
    space = live.id.space
    if live.frozen:
        return "the document is frozen", "an operator must thaw it"
    if deployed.is_rolled_back and deployed.has_withdrawn(live.code_hash):
        return "it cannot revert to that code", f"deploy a higher version of {space} that continues from the withdrawn code"
    if live.upgrade_failed:
        remedy = f"fix the hook ({moot('space errors', space)}) and deploy it, or run: {moot('space rollback', space)}"
        return "its upgrade has failed", remedy
    return "no upgrade leads to that code", f"deploy a higher version of {space} that keeps the document's fields"
