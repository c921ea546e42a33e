"""The episodes of a run with two worlds, as data that can be printed and left out."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum, auto

import msgspec

VIEWER = "viewer@sim"
"""The user who must not be able to tell the worlds apart."""
CONTROL_SPACE = "control"
"""Its documents show their secrets, so the worlds must differ there."""


class Circumstance(StrEnum):
    """How the viewer watches during an action. The owner always watches too."""

    LIVE = auto()
    OUT_OF_CREDIT = auto()
    RESUMES_ALONE = auto()
    RESUMES_IN_A_BATCH = auto()
    """Behind a viewer of its class, who left at the same position."""
    RESUMES_BESIDE_A_LAGGARD = auto()
    """A viewer of its class is out of credit at the position from which it resumes."""
    IN_A_CROWD = auto()
    CHANGES_ARGUMENTS = auto()


RESUMING = (Circumstance.RESUMES_ALONE, Circumstance.RESUMES_IN_A_BATCH, Circumstance.RESUMES_BESIDE_A_LAGGARD)
"""The viewer resumes from the position of the owner's first view, even if the gate excluded the viewer there."""


class Interruption(StrEnum):
    """What happens to the cluster in the middle of all actions."""

    RESTART = auto()
    FAILOVER = auto()
    UPGRADE = auto()
    SPLIT = auto()


@dataclass(frozen=True, slots=True)
class Step:
    """One command.

    slot: the parameter that takes a value, if any. values: that value in each world.
    by_viewer: whether the viewer sends it instead of the owner. refused: whether the document refuses it.
    pipelined: whether it is sent in one frame with the step before it.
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
    """One action in one circumstance, on a document of its own.

    unwatched: the steps before anybody watches. early, late: those before and after the interruption.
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
    """The episodes of a run, which all play at once. repeated: whether the first world runs again, and must equal itself."""

    episodes: tuple[Episode, ...]
    interruption: Interruption | None
    repeated: bool
