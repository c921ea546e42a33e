"""Adds a sender's verdicts to its command, on the command's way into an entry.

Invariant: only a leader writes verdicts, and apply uses only those in the entry.
"""

from __future__ import annotations

from functools import partial
from itertools import islice

from msgspec.structs import astuple

from cluster.documents.api.roles import ROLES_MAX
from cluster.documents.quarantine import QUARANTINE, ReadAborted
from cluster.documents.runtime import CONNECT_CHANNEL, Invocation, Limits, Program
from cluster.documents.seeds import SEED_BYTES
from cluster.documents.verdicts import Caller, Probe, Verdicts, as_logged
from cluster.errors import Unavailable
from cluster.foundation.session.operations import Operation
from cluster.ids import DocumentId, Principal
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.proposals.roles.task import RoleTask

_FIELDS = len(LogCommand.__struct_fields__)


class CommandWithVerdicts(LogCommand, array_like=True, frozen=True, gc=False):
    """A command and its sender's verdicts. It is never encoded, because an entry holds the two separately."""

    verdicts: Verdicts

    @property
    def command(self) -> LogCommand:
        """The command as it is logged."""
        return LogCommand(*astuple(self)[:_FIELDS])


def with_verdicts(command: LogCommand, verdicts: Verdicts, semantics: int) -> LogCommand:
    """Return a command for code of these semantics that carries these verdicts, if there are any."""
    if not verdicts:
        return command
    assert len(verdicts) <= 2 * ROLES_MAX, "they are those of a sender and of its guest"
    logged = {source: as_logged(verdicts[source], semantics) for source in sorted(verdicts)}
    return CommandWithVerdicts(*astuple(command)[:_FIELDS], logged)  # type: ignore[call-arg]


def with_viewer_verdicts(connect: LogCommand, live: LiveDocument | None) -> LogCommand:
    """Return a connect command with the verdicts that its watch has obtained."""
    if live is None or live.program is None or live.instance is None or live.instance.roles is None:
        return connect
    roles = live.instance.roles
    known = roles.verdicts_of(Principal.parse(connect.principal))
    sources = roles.sources(roles.uses.of_request(CONNECT_CHANNEL, b""))
    return with_verdicts(connect, {source: known[source] for source in sources if source in known}, live.program.semantics)


def try_creation(
    task: RoleTask, operation: Operation, creation: LogCommand, program: Program, now_ms: int, limits: Limits | None
) -> Verdicts:
    """Return the verdicts that a constructor reads. It chooses their keys, so it runs on a scratch document, as a read.

    Raises like `RoleTask.verdict`.
    """
    who = Principal.parse(creation.principal)
    document = DocumentId(creation.space, creation.key)
    sources = Probe(lambda source: as_logged(task.guess(creation.space, who, source), program.semantics))
    invocation = Invocation(creation.channel, creation.payload, who, now_ms, bytes(SEED_BYTES), 1, 1, limits)
    invocation.caller = Caller(who, sources)
    try:
        QUARANTINE.run((creation.code_hash.hex(), str(document), "constructor"), partial(program.new(document).run, invocation))
    except ReadAborted as aborted:
        raise Unavailable(f"the constructor exceeded the node's {aborted.limit} limit", retry_after_ms=1_000) from None
    return {source: task.verdict(operation, source) for source in islice(sources, ROLES_MAX)}
