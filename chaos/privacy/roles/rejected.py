"""The uses of a role that never have a verdict. Deployment must reject each, and name its entry point."""

from __future__ import annotations

from typing import Final

from chaos.privacy.roles.guards import OPEN, Guard, checking
from cluster.documents.deploy.remote_policies.entry_points import ASKED_POLICY, RESUMED_FLOW

_ANN: Final = 'Principal("ann", "acme")'
_THEN: Final = """@on.message
def relay(self, ctx: Command) -> None:
    ctx.send(Subject.store, "other", "", then=self.relayed)

"""
_FLOW: Final = """async def remind(self, ctx: Command) -> None:
    await ctx.sleep(timedelta(seconds=1))
    self.check(ctx.sender)
"""
_LINK: Final = "size = link(Organization.size, key=lambda self: {})\n\n"
_EXPORT: Final = "@read.export{}\ndef line(self) -> Line:\n    return Line({})\n\n"
_LINE: Final = _EXPORT.format("", "self.secret")
_POLICY: Final = "@read.{}\ndef decide(self, who: Principal) -> bool:\n    return {}\n"
_ROLE_IN_GATE: Final = 'gate = read.gate(is_staff)\nsecret: str = field.public("")\n\n'
_AGGREGATE_GATE: Final = """class Lines(Aggregate, source=Subject.line):
    is_member = read.policy_of(Organization.is_member, key="org")
    count = measure.count()

    @read.gate
    def enter(self, who: Principal) -> bool:
        return self.is_member(who)
"""
_FEED: Final = _AGGREGATE_GATE.replace("@read.gate", "gate = anyone\n\n    @read.feed")
_SCOPED: Final = "class Lines(Aggregate, source=Subject.line):\n    gate = anyone\n    scoped = measure.{}\n"
_INDEX: Final = 'index("text", scope="name", allow=Subject.{})'
_RECORD: Final = """class Note(Record):
    is_member = read.policy_of(Organization.is_member, key="org")
    org: str = ""
    text: str = field.visible(is_member, "")
"""
_CHAIN: Final = 'in_parent = read.policy_of(is_staff, key="parent")\nparent: str = field.private("")\n'

REJECTED: Final = {
    "alarm": Guard("an alarm", OPEN + checking("on.alarm", "ring")),
    "then": Guard("the then= handler of ctx.send", OPEN + _THEN + checking("on.answer", "relayed", ", done: Maybe[None]")),
    "resumed flow": Guard(RESUMED_FLOW, OPEN + _FLOW),
    "link handler": Guard("a link handler", OPEN + _LINK.format("self.org") + checking("on.link(size)", "resized")),
    "link key": Guard("the key of a link", OPEN + _LINK.format(f"self.org if self.is_staff({_ANN}) else None")),
    "disconnect": Guard("a disconnect handler", OPEN + checking("on.disconnect", "leave")),
    "upgrade": Guard("an upgrade hook", OPEN + checking("on.upgrade(since=1)", "migrate"), bases="Document, version=2"),
    "shared view": Guard(
        "a view without `who`", f"{OPEN}@read.view\ndef staffed(self) -> bool:\n    return self.is_staff({_ANN})\n"
    ),
    "export": Guard("an export", OPEN + _EXPORT.format("", f"str(self.is_staff({_ANN}))")),
    "to": Guard("the to= policy of an export", OPEN + _EXPORT.format("(to=is_staff)", "self.secret")),
    "listing": Guard("a listing policy", OPEN + _POLICY.format("listing", "self.is_staff(who)")),
    "aggregate gate": Guard("the gate of an aggregate", OPEN + _LINE, beside=_AGGREGATE_GATE),
    "feed": Guard("the feed policy of an aggregate", OPEN + _LINE, beside=_FEED),
    "record policy": Guard("the policy of a record's field", OPEN, beside=_RECORD),
    "chain": Guard(ASKED_POLICY, OPEN + _CHAIN),
    "shared policy": Guard(ASKED_POLICY, OPEN + _POLICY.format('policy(shared_with="notes")', "self.is_staff(who)")),
    "gate of a shared policy": Guard(ASKED_POLICY, _ROLE_IN_GATE + _POLICY.format('policy(shared_with="notes")', "True")),
    "scoped index": Guard(ASKED_POLICY, OPEN + _LINE, beside=_SCOPED.format(_INDEX.format("is_staff"))),
    "scoped count": Guard(ASKED_POLICY, OPEN + _LINE, beside=_SCOPED.format('count(scope="name", allow=Subject.is_staff)')),
    "gate of a scope": Guard(
        ASKED_POLICY, _ROLE_IN_GATE + _LINE + _POLICY.format("policy", "True"), beside=_SCOPED.format(_INDEX.format("decide"))
    ),
}
