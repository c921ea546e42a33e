"""Documents that pass a count on, end themselves, and ask a principal whom only another document's policy admits."""

from datetime import timedelta
from enum import Enum

from moot import Command, Document, Maybe, Principal, anyone, field, on, read

AUDITOR = Principal("auditor", "test")


class Phase(Enum):
    NEW = "new"
    USED = "used"


class Relay(Document, space="relays"):
    gate = anyone

    phase: Phase = field.public(Phase.NEW)
    sent: int = field.public(0)
    received: int = field.public(0)

    @on.message
    def start(self, ctx: Command, to: str) -> None:
        self.phase = Phase.USED
        self.sent += 1
        ctx.send(Relay.arrive, to)

    @on.message
    def arrive(self, ctx: Command) -> None:
        self.received += 1

    @read.policy(shared_with="audits")
    def may_audit(self, who: Principal) -> bool:
        return who.authority == "test"


class Audit(Document, space="audits"):
    may_audit = read.policy_of(Relay.may_audit, key="relay")

    relay: str = field.public("r0")
    recipient: Principal = field.public()

    @read.gate
    def enter(self, who: Principal) -> bool:
        return self.may_audit(who)

    @on.construct
    def begin(self, ctx: Command, recipient: Principal) -> None:
        self.recipient = recipient
        ctx.ask(recipient, "fine?", then=self.answered, within=timedelta(days=1))

    @on.answer
    def answered(self, ctx: Command, fine: Maybe[bool]) -> None:
        ctx.delete()
