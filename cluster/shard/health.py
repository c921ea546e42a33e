"""The health of a replica: what can be wrong with it, what it may still do then, and what ends it.

Two tables say all of it. `FORBIDS` lists what a replica in a condition may not do. `TRANSITIONS` lists the conditions that an
event begins and ends. Several conditions can hold at once; each has a reason for operators.

A replica that may not lead still votes and acknowledges entries, so the shard keeps its quorum. Damaged and diverged state is
replaced from the leader. So is a replica that has halted at a command, if another one has applied it; otherwise an operator
isolates the command (`cluster.core.replicas.halts`).
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto
from typing import NamedTuple

from cluster.errors import shortened


class Condition(Enum):
    """What can be wrong. The first that holds is what operators are told."""

    FAILED = auto()
    """Moot's own code has raised an unexpected exception, so the state in memory is unknown. Only a restart ends this."""
    DAMAGED = auto()
    """Stored state cannot be read, or is known to be wrong as a whole."""
    HALTED = auto()
    """Apply met a fault that is not an answer to a command."""
    SILENT = auto()
    """Raft takes no events any more, because the log contradicts Raft's guarantees or the replica was stopped. Only a restart
    ends this."""
    DIVERGED = auto()
    """The majority has another state of some document."""
    STALLED = auto()
    """Apply waits for code, or for documents that a split copies. It goes on by itself."""
    NO_ROOM = auto()
    """The node's disk is full. Nothing is logged until it has room; reads go on."""
    LOG_LOST = auto()
    """The log lacks entries that were acknowledged. The pump takes the replica down before anything of this turn is sent."""


class Ability(Enum):
    """What a replica may do while it is well."""

    VOTE = auto()
    """Take part in Raft at all: vote, acknowledge, replicate."""
    LEAD = auto()
    """Campaign, and answer clients as the leader."""
    PROPOSE = auto()
    """Append commands to the log as the leader."""
    APPLY = auto()
    """Apply committed entries."""
    REPLAY = auto()
    """Apply entries again that it had applied before a halt."""
    READ = auto()
    """Answer reads that need not be the newest."""
    COMPARE = auto()
    """Tell a leader what its documents are, to find out which replicas diverged."""


class HealthEvent(Enum):
    """What changes the health of a replica."""

    CODE_MISSING = auto()
    COPIES_MISSING = auto()
    """A split is committed, and its documents are not copied yet."""
    DOCUMENT_PARKED = auto()
    """A split is committed, and a document that may leave with it lags behind."""
    RETRY = auto()
    """What apply waits for may have arrived."""
    DECISIONS_CHANGED = auto()
    """Code was deployed, or a command was isolated. A command that halted apply may be skipped now."""
    APPLY_FAILED = auto()
    STATE_UNREADABLE = auto()
    STATE_WRONG = auto()
    """The state can be read, but must be replaced as a whole."""
    DIVERGENCE_FOUND = auto()
    DIVERGENCE_HEALED = auto()
    SNAPSHOT_INSTALLED = auto()
    ROOM_GONE = auto()
    ROOM_BACK = auto()
    LOG_CONTRADICTED = auto()
    LOG_LOST = auto()
    STOPPED = auto()
    EXCEPTION_RAISED = auto()


FORBIDS: Mapping[Condition, frozenset[Ability]] = {
    Condition.FAILED: frozenset(Ability),
    Condition.DAMAGED: frozenset(Ability) - {Ability.VOTE},
    Condition.HALTED: frozenset({Ability.LEAD, Ability.PROPOSE, Ability.APPLY, Ability.COMPARE}),
    Condition.SILENT: frozenset(Ability) - {Ability.READ},
    Condition.DIVERGED: frozenset({Ability.LEAD, Ability.PROPOSE, Ability.READ}),
    Condition.STALLED: frozenset({Ability.PROPOSE, Ability.APPLY, Ability.REPLAY}),
    Condition.NO_ROOM: frozenset({Ability.PROPOSE}),
    Condition.LOG_LOST: frozenset(),
}


class Transition(NamedTuple):
    """What an event begins and ends. keeps_reason: a condition that holds already keeps its reason."""

    begins: tuple[Condition, ...] = ()
    ends: tuple[Condition, ...] = ()
    keeps_reason: bool = False


TRANSITIONS: Mapping[HealthEvent, Transition] = {
    HealthEvent.CODE_MISSING: Transition(begins=(Condition.STALLED,)),
    HealthEvent.COPIES_MISSING: Transition(begins=(Condition.STALLED,)),
    HealthEvent.DOCUMENT_PARKED: Transition(begins=(Condition.STALLED,)),
    HealthEvent.RETRY: Transition(ends=(Condition.STALLED,)),
    HealthEvent.DECISIONS_CHANGED: Transition(ends=(Condition.STALLED, Condition.HALTED)),
    HealthEvent.APPLY_FAILED: Transition(begins=(Condition.HALTED,)),
    HealthEvent.STATE_UNREADABLE: Transition(begins=(Condition.DAMAGED,)),
    HealthEvent.STATE_WRONG: Transition(begins=(Condition.DAMAGED,), keeps_reason=True),
    HealthEvent.DIVERGENCE_FOUND: Transition(begins=(Condition.DIVERGED,)),
    HealthEvent.DIVERGENCE_HEALED: Transition(ends=(Condition.DIVERGED,)),
    HealthEvent.SNAPSHOT_INSTALLED: Transition(
        ends=(Condition.DAMAGED, Condition.HALTED, Condition.DIVERGED, Condition.STALLED)
    ),
    HealthEvent.ROOM_GONE: Transition(begins=(Condition.NO_ROOM,)),
    HealthEvent.ROOM_BACK: Transition(ends=(Condition.NO_ROOM,)),
    HealthEvent.LOG_CONTRADICTED: Transition(begins=(Condition.HALTED, Condition.SILENT)),
    HealthEvent.LOG_LOST: Transition(begins=(Condition.LOG_LOST,), keeps_reason=True),
    HealthEvent.STOPPED: Transition(begins=(Condition.SILENT,)),
    HealthEvent.EXCEPTION_RAISED: Transition(begins=(Condition.FAILED,)),
}


class Health:
    """An immutable value: `after` returns the next one. All replicas that are well share `WELL`.

    failed, damaged, halted, diverged, stalled, no_room, log_lost: the reason of each condition; empty while it does not hold.
    cause: what is wrong with this replica so that it takes no commands; empty if nothing is, or only its node's disk is full.
    suspected_offset: the command within its entry at which apply halted, if that is known.

    Everything is computed once, because the pump asks in every turn and health rarely changes.
    """

    __slots__ = (
        "_reasons",
        "cause",
        "damaged",
        "diverged",
        "failed",
        "halted",
        "log_lost",
        "may_apply",
        "may_compare",
        "may_lead",
        "may_propose",
        "may_read",
        "may_replay",
        "may_vote",
        "no_room",
        "stalled",
        "suspected_offset",
    )

    def __init__(self, reasons: Mapping[Condition, str], suspected_offset: int | None = None) -> None:
        self._reasons = reasons
        self.suspected_offset = suspected_offset
        self.failed = reasons.get(Condition.FAILED, "")
        self.damaged = reasons.get(Condition.DAMAGED, "")
        self.halted = reasons.get(Condition.HALTED, "")
        self.diverged = reasons.get(Condition.DIVERGED, "")
        self.stalled = reasons.get(Condition.STALLED, "")
        self.no_room = reasons.get(Condition.NO_ROOM, "")
        self.log_lost = reasons.get(Condition.LOG_LOST, "")
        forbidden = frozenset[Ability]().union(*[FORBIDS[condition] for condition in reasons])
        self.may_vote = Ability.VOTE not in forbidden
        self.may_lead = Ability.LEAD not in forbidden
        self.may_propose = Ability.PROPOSE not in forbidden
        self.may_apply = Ability.APPLY not in forbidden
        self.may_replay = Ability.REPLAY not in forbidden
        self.may_read = Ability.READ not in forbidden
        self.may_compare = Ability.COMPARE not in forbidden
        wrong = [each for each in Condition if each in reasons and each is not Condition.NO_ROOM]
        told = [reasons[each] for each in wrong if Ability.PROPOSE in FORBIDS[each]]
        self.cause = told[0] if told else ""

    def after(self, event: HealthEvent, reason: str = "", suspected_offset: int | None = None) -> Health:
        """The health of a replica to which `event` happened. suspected_offset: only with APPLY_FAILED."""
        begins, ends, keeps_reason = TRANSITIONS[event]
        reasons = {condition: why for condition, why in self._reasons.items() if condition not in ends}
        for condition in begins:
            if condition not in reasons or not keeps_reason:
                reasons[condition] = shortened(reason)
        if Condition.HALTED in begins:
            offset = suspected_offset
        else:
            offset = self.suspected_offset if Condition.HALTED in reasons else None
        return Health(reasons, offset) if reasons else WELL


WELL = Health({})
