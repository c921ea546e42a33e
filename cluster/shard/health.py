"""The health of a replica: its fault conditions, what each one forbids, and the events that set and clear them.

Two tables define the state machine. `FORBIDS` lists what a replica may not do in each condition, and `TRANSITIONS` lists the
conditions that each event sets and clears. Several conditions can hold simultaneously, and each has a reason for operators.

A replica that may not lead still votes and acknowledges entries, so the shard keeps its quorum. Damaged or diverged state is
replaced with the leader's. A replica that has halted at a command is also rebuilt if another replica has applied the command;
otherwise an operator isolates it (`cluster.node.core.replicas.halts`).
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto
from typing import NamedTuple

from cluster.errors import shortened


class Condition(Enum):
    """A fault condition of a replica. If several conditions hold, operators see the one that is declared first here."""

    FAILED = auto()
    """Moot's own code raised an unexpected exception, so the in-memory state is unknown. Only a restart clears this."""
    DAMAGED = auto()
    """The stored state is unreadable, or is known to be wrong as a whole."""
    HALTED = auto()
    """Apply encountered a fault that is not a valid command outcome."""
    SILENT = auto()
    """Raft processes no more events, because the log violates its guarantees or the replica was stopped. Only a restart clears
    this.
    """
    DIVERGED = auto()
    """The majority has a different state for at least one document."""
    STALLED = auto()
    """Apply is waiting for code, or for a split to copy documents. It resumes automatically."""
    NO_ROOM = auto()
    """The node's disk is full. Nothing is logged until space is freed, but reads continue."""
    LOG_LOST = auto()
    """The log is missing acknowledged entries. The node core closes the replica before it sends this turn's messages."""


class Ability(Enum):
    """An activity that a healthy replica may perform and that a fault condition can forbid."""

    VOTE = auto()
    """Participate in Raft: vote, acknowledge and replicate."""
    LEAD = auto()
    """Campaign, and serve clients as the leader."""
    PROPOSE = auto()
    """Append commands to the log as the leader."""
    APPLY = auto()
    """Apply committed entries."""
    REPLAY = auto()
    """Replay the entries that the replica had applied before it halted."""
    READ = auto()
    """Serve reads that are allowed to be stale."""
    COMPARE = auto()
    """Report document states to the leader for divergence checks."""


class HealthEvent(Enum):
    """An event that sets or clears fault conditions of a replica."""

    CODE_MISSING = auto()
    COPIES_MISSING = auto()
    """A split is committed, but its documents have not been copied yet."""
    DOCUMENT_PARKED = auto()
    """A split is committed, but a document that it may move is parked."""
    RETRY = auto()
    """The code or documents that apply is waiting for may have arrived."""
    DECISIONS_CHANGED = auto()
    """The cluster metadata changed through a deployment or an isolation, so apply may now get past the halting command."""
    APPLY_FAILED = auto()
    STATE_UNREADABLE = auto()
    STATE_WRONG = auto()
    """The state is readable, but must be replaced as a whole."""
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
    """The fault conditions that one health event sets and clears.

    keeps_reason: whether a condition that already holds keeps its original reason.
    """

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
    """The current fault conditions of a replica, and the activities that they allow.

    The value is immutable: `after` returns the new value after an event, and all healthy replicas share `WELL`. All attributes
    are precomputed, because the node core reads them in every turn and health rarely changes.

    failed, damaged, halted, diverged, stalled, no_room, log_lost: the reason for each condition, or empty if it does not hold.
    cause: why the replica accepts no commands. Empty if it is healthy or the only problem is a full disk.
    suspected_offset: if the replica has halted at a known command, that command's offset within its entry.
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
        causes = [reasons[each] for each in wrong if Ability.PROPOSE in FORBIDS[each]]
        self.cause = causes[0] if causes else ""

    def after(self, event: HealthEvent, reason: str = "", suspected_offset: int | None = None) -> Health:
        """Return the health that results from `event`. `suspected_offset` is used only with APPLY_FAILED."""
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
