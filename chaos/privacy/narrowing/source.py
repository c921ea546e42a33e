"""The Python source of a design: the class `Subject`, the club that decides for it, and a document that links to it."""

from __future__ import annotations

from typing import Final

from chaos.privacy.narrowing.design import Design, Secret
from chaos.privacy.revocation.world import OWNER

SLOW: Final = "a slow view runs"
"""What a view prints to take simulated time."""

_CLUB: Final = """from datetime import timedelta
from moot import Aggregate, Command, Document, Event, Maybe, Principal, Record, Refused, Request, Table
from moot import anyone, field, link, measure, on, read

OWNER = "{owner}"


def check(broken: str, part: str) -> None:
    if broken == f"{{part}} raises":
        raise ValueError(part)
    if broken == f"{{part}} exceeds its budget":
        print(len(part * 10**9))


class Club(Document, space="clubs", version={version}):
    members: list[Principal] = field.private()
    banned: list[Principal] = field.private()
    expelled: list[Principal] = field.private()
    broken: str = field.private("")

    @read.gate
    def enter(self, who: Principal) -> bool:
        if who == OWNER:
            return True
        check(self.broken, "gate")
        return who not in self.expelled

    @read.policy{sharing}
    def is_member(self, who: Principal) -> bool:
        check(self.broken, "policy")
        return {membership}

    @read.policy{sharing}
    def is_banned(self, who: Principal) -> bool:
        check(self.broken, "policy")
        return who in self.banned

    @read.export
    def staff(self) -> list[Principal]:
        check(self.broken, "export")
        return [who for who in self.members if {membership}]

    @read.view
    def report(self, who: Principal) -> int:
        print("{slow}")
        return len(self.members)

    @on.message
    def appoint(self, ctx: Command, members: list[Principal], banned: list[Principal]) -> None:
        self.members = members
        self.banned = banned

    @on.message
    def expel(self, ctx: Command, people: list[Principal]) -> None:
        self.expelled = people

    @on.message
    def spoil(self, ctx: Command, how: str) -> None:
        self.broken = how

    @on.delete
    def may_delete(self, ctx: Command) -> bool:
        return True
{hook}
"""
_SUBJECT: Final = """
class NotAllowed(Refused):
    pass


class Line(Record):
    text: str


class Said(Event):
    text: str


class Question(Record):
    text: str
    note: str = field.private()


class Card(Record):
    text: str = field.{marker}()


class Owned(Record):
    owner: Principal
    club: str
    text: str = field.{marker}()


class Scoped(Record):
    club: str
    rank: int
    text: str


class Subject(Document, space="subjects", version={version}):
    listing = anyone
    is_member = read.policy_of(Club.is_member, key="club")
    is_banned = read.policy_of(Club.is_banned, key="club")
    staff = link(Club.staff, key=lambda self: self.club)

    def is_listed(self, who: Principal) -> bool:
        check(self.broken, "policy")
        return who in self.listed

    def is_known_as_banned(self, who: Principal) -> bool:
        try:
            return self.is_banned(who)
        except Exception:
            return False

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who == OWNER or {gate}

    @read.policy
    def may_see(self, who: Principal) -> bool:
        return {field}

    @read.policy
    def may_read(self, line: Line, who: Principal) -> bool:
        return {row}

    @read.policy
    def may_call(self, who: Principal) -> bool:
        return {allow}

    @read.policy
    def may_hear(self, who: Principal) -> bool:
        return {event}

    @read.policy
    def on_turn(self, who: Principal) -> bool:
        return who == self.players[0]

    club: str = field.public("document")
    listed: list[Principal] = field.private()
    players: list[Principal] = field.private()
    broken: str = field.private("")
    marked: str = field.{marker}("")
    guarded: str = field.visible(may_see, "")
    lines: Table[Line] = field.visible(may_read)

    @on.construct
    def open(self, ctx: Command, listed: list[Principal], players: list[Principal]) -> None:
        self.listed = listed
        self.players = players
        self.write(ctx)

    @on.message
    def write(self, ctx: Command) -> None:
        self.marked = f"{MARKED} {{len(self.lines)}}"
        self.guarded = f"{FIELD} {{len(self.lines)}}"
        self.lines.put(Line("{ROW}"))

    @on.message
    def say(self, ctx: Command) -> None:
        ctx.emit(Said("{EVENT}"), to=self.may_hear)

    @on.message
    def pass_turn(self, ctx: Command) -> None:
        ctx.emit(Said("{TURN}"), to=self.on_turn)
        self.players.append(self.players.pop(0))

    @on.message
    def inquire(self, ctx: Command) -> None:
        ctx.ask(self.players[0], Question("{ASKED}", "{PRIVATE}"), self.answered, timedelta(days=1){and_disclose})

    @on.answer
    def answered(self, ctx: Command, answer: Maybe[str]) -> None:
        pass

    @on.message
    def spoil(self, ctx: Command, how: str) -> None:
        self.broken = how

    @on.delete
    def may_delete(self, ctx: Command) -> bool:
        return True

    @on.message(allow=may_call)
    def allowed(self, ctx: Command) -> str:
        return "{ALLOWED}"

    @on.message
    def checked(self, ctx: Command) -> str:
        who = ctx.sender
        if not ({allow}):
            raise NotAllowed()
        return "{CHECKED}"

    @on.message{disclose}
    def latest(self, ctx: Command) -> list[Line]:
        return self.lines.latest(1)

    @read.view{disclose}
    def recent(self, count: int) -> list[Line]:
        return self.lines.latest(count)

    @read.http("/allowed", allow=may_call)
    def get_allowed(self) -> str:
        return "{ALLOWED}"

    @read.http("/lines"{and_disclose})
    def get_lines(self) -> Table[Line]:
        return self.lines

    @on.http("/lines"{and_disclose})
    def post_lines(self, ctx: Command, request: Request) -> list[Line]:
        return list(self.lines)

    @read.export
    def card(self) -> Card:
        return Card("{LINKED}")

    @read.export
    def owned(self) -> Owned:
        return Owned(min(self.players), self.club, "{OWNED}")

    @read.export
    def scoped(self) -> Scoped:
        return Scoped(self.club, 1, "{SCOPED}")
{hook}

class Mine(Aggregate, source=Subject.owned):
    gate = anyone
    {feed}
    rows = measure.index("club", of="owner")


class Team(Aggregate, source=Subject.scoped):
    gate = anyone
    rows = measure.index("rank", scope="club", allow=Club.is_member)


class Reader(Document, space="readers"):
    gate = anyone
    subject: str = field.public()
    card = link(Subject.card, key=lambda self: self.subject)

    @on.construct
    def open(self, ctx: Command, subject: str) -> None:
        self.subject = subject

    @read.view
    def shown(self, who: Principal) -> Card | None:
        return self.card.get(None)
"""
_HOOK: Final = """
    @on.upgrade(since=1)
    def convert(self, ctx: Command) -> None:
        {}
"""


def club_source(version: int = 1, *, hook: str = "", is_shared: bool = True, has_members: bool = True) -> str:
    """Return the source of the club alone."""
    return _CLUB.format(
        owner=OWNER,
        slow=SLOW,
        version=version,
        hook=hook and _HOOK.format(hook),
        sharing='(shared_with="subjects")' if is_shared else "",
        membership="who in self.members" if has_members else "who == OWNER",
    )


def source_of(design: Design) -> str:
    """Return the source of all three classes."""
    return club_source() + _SUBJECT.format(
        version=design.version,
        marker=design.marker,
        hook=design.hook and _HOOK.format(design.hook),
        disclose="(disclose=True)" * design.discloses,
        and_disclose=", disclose=True" * design.discloses,
        feed="feed = anyone" * design.discloses,
        **{name: formula.source for name, formula in design.policies.items()},
        **Secret.__members__,
    )
