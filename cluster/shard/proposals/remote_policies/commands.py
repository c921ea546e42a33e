"""Adds a sender's verdicts to its command, on the command's way into an entry.

Invariant: only a leader writes verdicts, and apply uses only those in the entry.
"""

from __future__ import annotations

from itertools import islice

from msgspec.structs import astuple

from cluster.documents.api.remote_policies import REMOTE_POLICIES_MAX
from cluster.documents.runtime import CONNECT_CHANNEL, Limits, Program
from cluster.documents.verdicts import Probe, Verdicts, as_logged
from cluster.foundation.session.operations import Operation
from cluster.ids import Principal
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.proposals.remote_policies.task import RemotePolicyTask
from cluster.shard.proposals.trial import run_trial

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
    assert len(verdicts) <= 2 * REMOTE_POLICIES_MAX, "they are those of a sender and of its guest"
    logged = {source: as_logged(verdicts[source], semantics) for source in sorted(verdicts)}
    return CommandWithVerdicts(*astuple(command)[:_FIELDS], logged)  # type: ignore[call-arg]


def with_viewer_verdicts(connect: LogCommand, live: LiveDocument | None) -> LogCommand:
    """Return a connect command with the verdicts that its watch has obtained."""
    if live is None or live.program is None or live.instance is None or live.instance.remote_policies is None:
        return connect
    remote_policies = live.instance.remote_policies
    known = remote_policies.verdicts_of(Principal.parse(connect.principal))
    sources = remote_policies.sources(remote_policies.uses.of_request(CONNECT_CHANNEL, b""))
    return with_verdicts(connect, {source: known[source] for source in sources if source in known}, live.program.semantics)


def try_creation(
    task: RemotePolicyTask, operation: Operation, creation: LogCommand, program: Program, now_ms: int, limits: Limits | None
) -> Verdicts:
    """Return the verdicts that a constructor reads. It chooses their keys, so it runs on a scratch document, as a read.

    Raises like `RemotePolicyTask.verdict`.
    """
    who = Principal.parse(creation.principal)
    sources = Probe(lambda source: as_logged(task.guess(creation.space, who, source), program.semantics))
    run_trial(creation, sources, program, now_ms, limits)
    return {source: task.verdict(operation, source) for source in islice(sources, REMOTE_POLICIES_MAX)}
