"""Modified versions of a generated class, which circumstances deploy. None reveals more to the viewer than the original."""

from __future__ import annotations

from typing import Final

from chaos.privacy.classes import IS_MEMBER, OWNER

_METHOD: Final = "    def copied(self)"
_TEAM: Final = """class Team(Document):
    gate = anyone
    people: list[Principal] = field.private()

    @on.message
    def staff(self, ctx: Command, people: list[Principal]) -> None:
        self.people = people

    @read.export
    def listed(self) -> list[Principal]:
        return self.people

"""
_SHARES: Final = """    team = link(Team.listed, key=lambda self: "document" * (Principal("team", "acme") in self.members))

    @on.message
    def share(self, ctx: Command, shared: bool) -> None:
        self.members.discard(Principal("team", "acme"))
        if shared:
            self.members.add(Principal("team", "acme"))

"""
_IS_LATE: Final = """    @read.policy
    def is_late(self, who: Principal) -> bool:
        return who.agent == "document:latecomer/document"

"""
_LATECOMER: Final = """class Latecomer(Document):
    gate = anyone
    kept: list[Note] = field.public()
    source = link(Subject.exported, key=lambda self: "document")

    @on.link(source)
    def keep(self, ctx: Command) -> None:
        if self.source.present:
            self.kept.append(deepcopy(self.source.value))

"""
_DIARY: Final = """class Diary(Document):
    gate = anyone
    title: str = field.public("")

    @on.message
    def publish(self, ctx: Command, title: str) -> None:
        self.title = title

    @read.export
    def published(self) -> Step | None:
        return Step(self.title, "") if self.title else None

class Diaries(Aggregate, source=Diary.published):
    gate = anyone
    listed = measure.index("name")

"""
VARIANTS: Final = {
    "shared with a team": {
        "class Step(": f"{_TEAM}class Step(",
        _METHOD: _SHARES + _METHOD,
        IS_MEMBER: f"{IS_MEMBER} or who in self.team.get([])",
    },
    "exported to a latecomer": {
        "@read.export(to=may_see)": f"{_IS_LATE.lstrip()}    @read.export(to=is_late)",
        "class Reader(": f"{_LATECOMER}class Reader(",
    },
    "beside a diary": {"class Totals(": f"{_DIARY}class Totals("},
    "beside a newer diary": {"class Totals(": f"{_DIARY}CHANGE = 1\nclass Totals("},
    "masked and opened": {
        "-> Note:\n        return self.copied()": '-> Note:\n        return self.made("")',
        f'return who == "{OWNER}"\n\n    best': "return True\n\n    best",
        '    listed = measure.index("name")': '    listed = measure.index("name")\n    last = measure.max("rank")',
    },
}
"""The source replacements of each variant."""


def varied(source: str, variant: str) -> str:
    """The source of a variant."""
    for old, new in VARIANTS[variant].items():
        assert old in source, f"{variant} does not fit a class without {old!r}"
        source = source.replace(old, new)
    return source
