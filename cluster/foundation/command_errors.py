"""The exit codes of `moot`, and the expected failures of its commands.

The packages below the CLI and the test harnesses raise these failures, and `cluster.cli.output` prints them.

All commands use the same exit codes:

    0    success
    1    negative result: a check failed, or a cluster is unhealthy
    2    invalid command line, file or configuration
    3    no node is reachable
    4    the cluster rejected the request; nothing changed
    5    the outcome is unknown: check before retrying
    6    a node cannot continue without operator intervention
    130  interrupted
"""

from __future__ import annotations

from enum import IntEnum

from cluster.errors import Unavailable


class Exit(IntEnum):
    """The exit codes shared by all `moot` commands."""

    DONE = 0
    NO = 1
    USAGE = 2
    UNREACHABLE = 3
    REFUSED = 4
    UNKNOWN = 5
    OPERATOR = 6
    INTERRUPTED = 130


class CommandFailed(Exception):
    """An expected failure of a CLI command, with its cause, its effect on state, and a suggested next step."""

    def __init__(
        self, what: str, *, state: str = "", next_step: str = "", code: Exit = Exit.NO, reason: str = "FAILED"
    ) -> None:
        super().__init__(what)
        self.what = what
        self.state = state
        self.next_step = next_step
        self.code = code
        self.reason = reason
        self.details: dict[str, str] = {}


class WrongUsage(CommandFailed):
    """A CLI failure caused by an invalid command line, file or configuration."""

    def __init__(self, what: str, *, state: str = "", next_step: str = "", reason: str = "USAGE") -> None:
        super().__init__(what, state=state, next_step=next_step, code=Exit.USAGE, reason=reason)


class Refused(CommandFailed):
    """A CLI failure in which a precondition did not hold, so the command changed nothing."""

    def __init__(self, what: str, *, next_step: str, reason: str) -> None:
        super().__init__(what, state="nothing changed", next_step=next_step, code=Exit.REFUSED, reason=reason)


START_NODES = "check that the nodes are running (moot node start) and reachable; or select another: --address host:port"


class Unreachable(CommandFailed):
    """A CLI failure in which no node of the cluster responded."""

    def __init__(self, what: str = "no node answered", next_step: str = START_NODES) -> None:
        super().__init__(what, state="nothing changed", next_step=next_step, code=Exit.UNREACHABLE, reason=Unavailable.reason)
