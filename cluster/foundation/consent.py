"""Plans, which list the effects of an admin call that need consent: each loss of data, and each widening of access.

A plan's digest covers the operation, the state from which the plan was computed, and the effects. Whoever presents the digest
has therefore consented to this plan and to no other.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any, Final, NamedTuple

import msgspec

from cluster.errors import ConsentRequired

DIGEST_BYTES: Final = 8
"""A digest guards against mistakes, not against attackers, who could ask for it. It is short enough to type."""


class EffectKind(enum.StrEnum):
    """What an effect puts at risk. A script consents to each kind with its own flag."""

    FIELDS = "fields"
    """Documents lose the values of fields."""
    HISTORY = "history"
    """Documents lose old commands."""
    EXPIRY = "expiry"
    """Idle documents are deleted sooner."""
    DATA = "data"
    """Documents or copies are deleted."""
    ACCESS = "access"
    """More principals can see or do something."""
    BREAKAGE = "breakage"
    """Other spaces or clients lose something that they use, or get wrong results."""
    DELETED = "deleted"
    """A deleted document comes back."""
    ERASED = "erased"
    """Data comes back that was erased, or may have been."""
    PENDING = "pending"
    """Pending alarms, asks or flows are cancelled."""
    OVERDUE = "overdue"
    """Overdue alarms fire, although they may have fired elsewhere."""


class Effect(NamedTuple):
    """One effect of an operation. Its text is one line, which is the same whenever the plan is computed."""

    kind: EffectKind
    text: str


@dataclass(frozen=True, slots=True)
class Plan:
    """The effects of an operation that need consent, and the digest that identifies them."""

    digest: str
    effects: tuple[Effect, ...]

    @classmethod
    def of(cls, subject: object, effects: Iterable[Effect]) -> Plan:
        """Build a plan. subject: the operation and the state that the effects depend on, as a value that msgspec encodes."""
        distinct = tuple(dict.fromkeys(effects))
        encoded = msgspec.json.encode([subject, distinct], order="sorted")
        return cls(blake2b(encoded, digest_size=DIGEST_BYTES).hexdigest(), distinct)

    def check(self, consent: str) -> None:
        """Raise ConsentRequired unless the operation may run with this consent.

        Consent to another plan is rejected even if this one has no effects, because the caller expects another operation.
        """
        if self is NO_CHANGE or consent == self.digest or not (consent or self.effects):
            return
        heading = "the plan has changed since you consented to it" if consent else "this operation needs your consent"
        lines = [heading, *(each.text for each in self.effects)]
        kinds = ",".join(sorted({each.kind for each in self.effects}))
        raise ConsentRequired("\n".join(lines), digest=self.digest, kinds=kinds)


NO_CHANGE: Final = Plan("", ())
"""The plan of a dry run, or of a request whose work is already done. It accepts any consent, so that retries succeed."""


def effects_of(kind: EffectKind, texts: Iterable[str]) -> list[Effect]:
    """Return an effect of one kind for each text."""
    return [Effect(kind, text) for text in texts]


def read_plan(message: Any) -> Plan:
    """Convert an OperationPlan message."""
    return Plan(message.digest, tuple(Effect(EffectKind(each.kind), each.text) for each in message.effects))
