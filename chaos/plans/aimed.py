"""The triggers of an aimed run. They are values, so they can be printed and omitted individually."""

from __future__ import annotations

import enum
from dataclasses import dataclass


class Action(enum.Enum):
    """What a trigger does. `chaos.sim.aimed.actions` has a method with each name."""

    CRASH = "crash"
    CUT_POWER = "cut_power"
    PAUSE = "pause"
    PARTITION = "partition"
    DISCONNECT = "disconnect"
    CONGEST = "congest"
    REORDER = "reorder"
    HOLD = "hold"
    FILL_DISK = "fill_disk"
    FAIL_DISK = "fail_disk"
    CORRUPT = "corrupt"
    CHANGE_LEADER = "change_leader"
    SPLIT = "split"
    MOVE = "move"
    SNAPSHOT = "snapshot"
    COMPACT = "compact"
    READ = "read"
    RESUME = "resume"

    @property
    def mark(self) -> str:
        """The coverage mark that counts the action."""
        return f"action_{self.value}"


class Target(enum.Enum):
    """The node that an action affects.

    NODE: the node that takes the step.
    PEER: the other end of the step's message.
    LEADER: the leader of the step's shard.
    ANY: a random node, which also substitutes for a missing peer or leader.
    """

    NODE = "node"
    PEER = "peer"
    LEADER = "leader"
    ANY = "any"


@dataclass(frozen=True, slots=True)
class Trigger:
    """An action that follows a step.

    skips: how many occurrences of the step pass first.
    times: how many consecutive occurrences fire the trigger. With more than one, it also hits retries.
    delay_ms: the time between the step and the action.
    lasts_ms: the duration of a fault.
    """

    step: str
    action: Action
    target: Target = Target.NODE
    skips: int = 0
    times: int = 1
    delay_ms: float = 0.0
    lasts_ms: float = 0.0

    @property
    def mark(self) -> str:
        """The coverage mark that counts the triggers that fired at this step."""
        return f"at_{self.step}"

    def __str__(self) -> str:
        when = f"skips={self.skips} times={self.times} delay_ms={self.delay_ms:.0f} lasts_ms={self.lasts_ms:.0f}"
        return f"{self.step}: {self.action.value} target={self.target.value} {when}"


@dataclass(frozen=True, slots=True)
class AimedPlan:
    """The mechanisms that an aimed run enables, its triggers, and the length of its safety phase."""

    mechanisms: tuple[str, ...]
    triggers: tuple[Trigger, ...]
    lasts_ms: float
