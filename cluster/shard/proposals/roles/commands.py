"""Adds a sender's verdicts to its command, on the command's way into an entry.

Invariant: only a leader writes verdicts, and apply uses only those in the entry.
"""

from __future__ import annotations

from msgspec.structs import astuple

from cluster.documents.api.roles import ROLES_MAX
from cluster.documents.runtime import CONNECT_CHANNEL, Code, Instance, Invocation, Limits, Program
from cluster.documents.seeds import SEED_BYTES
from cluster.documents.verdicts import Caller, Verdicts
from cluster.errors import Overloaded, Unavailable
from cluster.foundation.session.failures import error_of, failure_of
from cluster.foundation.session.operations import Failure, Operation
from cluster.ids import DocumentId, Principal
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import LogCommand
from cluster.shard.model.link_freshness import Undecided
from cluster.shard.proposals.roles.task import RoleTask

_FIELDS = len(LogCommand.__struct_fields__)


class CommandWithVerdicts(LogCommand, array_like=True, frozen=True, gc=False):
    """A command and its sender's verdicts. It is never encoded, because an entry holds the two separately."""

    verdicts: Verdicts

    @property
    def command(self) -> LogCommand:
        """The command as it is logged."""
        return LogCommand(*astuple(self)[:_FIELDS])


def with_verdicts(command: LogCommand, verdicts: Verdicts) -> LogCommand:
    """Return a command that carries these verdicts, if there are any."""
    if not verdicts:
        return command
    assert len(verdicts) <= ROLES_MAX, "the limit on the size of a command leaves room for this many"
    return CommandWithVerdicts(*astuple(command)[:_FIELDS], dict(sorted(verdicts.items())))  # type: ignore[call-arg]


def with_viewer_verdicts(connect: LogCommand, live: LiveDocument | None) -> LogCommand:
    """Return a connect command with the verdicts that its watch has obtained."""
    if live is None or live.instance is None or (roles := live.instance.roles) is None:
        return connect
    known = roles.verdicts_of(Principal.parse(connect.principal))
    sources = roles.sources(roles.uses.of_request(CONNECT_CHANNEL, b""))
    return with_verdicts(connect, {source: known[source] for source in sources if source in known})


class _RequestedVerdicts(dict[str, bool]):
    """The verdicts of a trial run. Each one is requested when it is first read.

    waits, failure: why one is missing. They are recorded because the constructor may catch the exception.
    """

    def __init__(self, task: RoleTask, operation: Operation) -> None:
        self._task = task
        self._operation = operation
        self.waits = False
        self.failure: Failure | None = None

    def __missing__(self, source: str) -> bool:
        if self.waits or self.failure is not None or len(self) >= ROLES_MAX:
            raise KeyError(source)
        try:
            return self.setdefault(source, self._task.verdict(self._operation, source))
        except Undecided:
            self.waits = True
        except (Overloaded, Unavailable) as error:
            self.failure = failure_of(error)
        raise KeyError(source)


def try_creation(
    task: RoleTask, operation: Operation, creation: LogCommand, program: Program, now_ms: int, limits: Limits | None
) -> tuple[Verdicts, Instance | None]:
    """Run a constructor on a scratch document, because it chooses the keys of the sources.

    Returns the verdicts that it read, and the document unless the constructor failed. Raises like `RoleTask.verdict`.
    """
    who = Principal.parse(creation.principal)
    verdicts = _RequestedVerdicts(task, operation)
    invocation = Invocation(creation.channel, creation.payload, who, now_ms, bytes(SEED_BYTES), 1, 1, limits)
    invocation.caller = Caller(who, verdicts)
    trial = program.new(DocumentId(creation.space, creation.key))
    outcome = trial.run(invocation)
    if verdicts.waits:
        raise Undecided
    if verdicts.failure is not None:
        raise error_of(verdicts.failure)
    return dict(verdicts), trial if outcome.code is Code.OK else None
