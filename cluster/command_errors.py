"""The exit codes of `moot`, and the expected failures of its commands.

The packages below the command line and the harnesses raise these failures; `cluster.cli.output` prints them.

Exit codes, the same for every command:

    0    done, or the answer is yes
    1    the answer is no: a check failed, a cluster is not healthy
    2    the command line, a file or the configuration is wrong
    3    no node could be reached
    4    the cluster refused; nothing changed
    5    the outcome is not known: look before repeating
    6    a node cannot go on: somebody must look at it
    130  interrupted
"""

from __future__ import annotations

from enum import IntEnum

from cluster.errors import Unavailable


class Exit(IntEnum):
    """The exit codes of all commands. The module docstring explains them."""

    DONE = 0
    NO = 1
    USAGE = 2
    UNREACHABLE = 3
    REFUSED = 4
    UNKNOWN = 5
    OPERATOR = 6
    INTERRUPTED = 130


class CommandFailed(Exception):
    """An expected failure of a command: what happened, what it did to the state, and the next step."""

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
    """The command line, a file or the configuration is wrong."""

    def __init__(self, what: str, *, state: str = "", next_step: str = "", reason: str = "USAGE") -> None:
        super().__init__(what, state=state, next_step=next_step, code=Exit.USAGE, reason=reason)


class Refused(CommandFailed):
    """The command has found something that forbids it, and has changed nothing."""

    def __init__(self, what: str, *, next_step: str, reason: str) -> None:
        super().__init__(what, state="nothing changed", next_step=next_step, code=Exit.REFUSED, reason=reason)


START_NODES = "start nodes: moot up, moot restart N; or name one: --address host:port"


class Unreachable(CommandFailed):
    """No node answered."""

    def __init__(self, what: str = "no node answered", next_step: str = START_NODES) -> None:
        super().__init__(what, state="nothing changed", next_step=next_step, code=Exit.UNREACHABLE, reason=Unavailable.reason)
