"""The episodes of a privacy run, as data that can be printed and shrunk."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum, auto

import msgspec

VIEWER = "viewer@sim"
"""The user who must not be able to tell the worlds apart."""
CONTROL_SPACE = "control"
"""The space whose documents reveal their secrets, so the worlds must differ there."""


class Circumstance(StrEnum):
    """The way in which the viewer watches a document during a privacy test, such as live, under backpressure or resuming.

    The document's owner always watches too.
    """

    LIVE = auto()
    OUT_OF_CREDIT = auto()
    RESUMES_ALONE = auto()
    RESUMES_IN_A_BATCH = auto()
    """The viewer resumes right after another viewer of its class, which left at the same position."""
    RESUMES_BESIDE_A_LAGGARD = auto()
    """Another viewer of its class is out of credit at the position from which the viewer resumes."""
    IN_A_CROWD = auto()
    CHANGES_ARGUMENTS = auto()


RESUMING = (Circumstance.RESUMES_ALONE, Circumstance.RESUMES_IN_A_BATCH, Circumstance.RESUMES_BESIDE_A_LAGGARD)
"""The viewer resumes from the position of the owner's first view, even if the gate excluded the viewer there."""


class Interruption(StrEnum):
    """A cluster event that interrupts all scripts of a privacy test midway: a restart, failover, upgrade or shard split."""

    RESTART = auto()
    FAILOVER = auto()
    UPGRADE = auto()
    SPLIT = auto()


@dataclass(frozen=True, slots=True)
class Step:
    """One command in the script of a privacy test.

    slot: the parameter that takes a generated value, if any.
    values: the generated value in each of the two runs that the test compares.
    by_viewer: whether the viewer sends the command instead of the owner.
    refused: whether the document refuses it.
    pipelined: whether it is sent in the same frame as the previous step.
    """

    channel: str
    parameters: tuple[tuple[str, str | int | bool], ...] = ()
    slot: str = ""
    values: tuple[str | int, ...] = ()
    by_viewer: bool = False
    refused: bool = False
    pipelined: bool = False

    def payload(self, variant: int) -> bytes:
        """The parameters in one of the worlds."""
        return msgspec.json.encode(dict(self.parameters) | ({self.slot: self.values[variant]} if self.slot else {}))

    def __str__(self) -> str:
        words = [self.channel, *(str(value) for _, value in self.parameters), "|".join(map(str, dict.fromkeys(self.values)))]
        return ("+" if self.pipelined else "") + " ".join(words).rstrip()


@dataclass(frozen=True, slots=True)
class Episode:
    """One privacy test case: a script of commands and a way of watching (`Circumstance`), on a document of its own.

    unwatched: the commands that are sent before any watch opens.
    early: the commands that are sent before the cluster event (`Interruption`) that interrupts the script.
    late: the commands that are sent after that event.
    """

    action: str
    circumstance: Circumstance
    space: str
    unwatched: tuple[Step, ...]
    early: tuple[Step, ...]
    late: tuple[Step, ...]

    @property
    def name(self) -> tuple[str, str]:
        """The space and the key of its document."""
        return self.space, f"{self.action}.{self.circumstance}"

    def __str__(self) -> str:
        parts = (", ".join(map(str, steps)) for steps in (self.unwatched, self.early, self.late))
        return "{}/{}: [{}] watch [{}] interruption [{}]".format(*self.name, *parts)


@dataclass(frozen=True, slots=True)
class PrivacyPlan:
    """The plan of a privacy run: the test cases (episodes), which all run concurrently, and the event that interrupts them.

    repeated: whether the first of the two compared runs is repeated, to check that it is deterministic.
    """

    episodes: tuple[Episode, ...]
    interruption: Interruption | None
    repeated: bool
