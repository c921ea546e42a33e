"""Tests that deployment rejects a gate or policy that an empty link opens, unless the author says what is meant."""

import pytest

from cluster.errors import InvalidBundle
from tests.documents.conftest import deployed, loaded

SOURCE = """from moot import Document, Principal, anyone, link, read
class Club(Document, space="clubs"):
    gate = anyone
    @read.export
    def banned(self) -> list[Principal]:
        return []
class Board(Document, space="boards"):
    bans = link(Club.banned, key=lambda self: "chess")
    @read.gate
    def enter(self, who: Principal) -> bool:
        {}
    def is_listed(self, who: Principal) -> bool:
        return who in self.bans.get([])
    def is_unlisted(self, who: Principal) -> bool:
        return not self.is_listed(who)
    def is_cleared(self, who: Principal) -> bool:
        return self.bans.present and (self.is_unlisted(who) or not self.is_cleared(who))
    @property
    def listed(self) -> list[Principal]:
        return self.bans.get([])
def is_unlisted(who: Principal, board: Board) -> bool:
    return who not in board.bans.get([])
"""


@pytest.mark.parametrize(
    "body",
    [
        "return who not in self.bans.get([])",
        "return not (who.agent == 'eve' or who in self.bans.get(()))",
        "return who.agent == 'ann' and who not in (self.bans.value or [])",
        "return not self.bans",
        "return not any(each == who for each in self.bans.get([]))",
        "if who in self.bans.get([]):\n            return False\n        return True",
        "if not self.bans.get(None):\n            return True\n        return False",
        "return all(each != who for each in self.bans.get([]))",
        "listed = set(self.bans.get([])); return who not in listed",
        "bans = self.bans; is_listed = who in bans.get([]); return not is_listed",
        "return not self.is_listed(who)",
        "return self.is_unlisted(who)",
        "return who not in self.listed",
        "return is_unlisted(who, self)",
    ],
)
def test_a_gate_that_an_empty_link_opens_is_rejected_but_still_loads(body):
    with pytest.raises(InvalidBundle, match=r"^document.py:11: empty-link: enter admits if self.bans is empty.*present"):
        deployed(SOURCE.format(body), "document:Board")
    assert loaded(SOURCE.format(body), entry="document:Board")


@pytest.mark.parametrize(
    "body",
    [
        "return who in self.bans.get([])",
        "return who not in self.bans.get([who])",
        "return self.bans.present and who not in self.bans.get([])",
        "return not self.bans.present or who not in self.bans.get([])",
        "if who not in self.bans.get([]):\n            return False\n        return True",
        "bans = self.bans; return bans.present and who not in bans.get([])",
        "listed = self.bans.get([]); listed = listed or [who]; return who not in listed",
        "return not self.is_unlisted(who)",
        "return self.is_cleared(who)",
    ],
)
def test_a_gate_that_denies_without_a_value_or_says_what_it_means_is_accepted(body):
    assert deployed(SOURCE.format(body), "document:Board")


CREATED = SOURCE.replace('space="boards"', 'space="boards", on_missing="create"')


@pytest.mark.parametrize(
    "body",
    [
        "return who.agent == 'ann' or who in self.bans.get([])",
        "return who.agent == 'ann' or self.is_listed(who)",
        "return any(each == who for each in self.bans.get([]))",
        "listed = self.bans.get([])\n        return who in listed",
        "if not self.is_listed(who):\n            return False\n        return True",
        "return self.bans.present and not self.is_listed(who)",
    ],
)
def test_a_gate_that_fails_closed_may_read_a_link_while_a_first_use_creates_the_document(body):
    assert deployed(CREATED.format(body), "document:Board")


@pytest.mark.parametrize(
    "body",
    [
        "return self.is_listed(who) is False",
        "return is_unlisted(who, self) is True",
        "return who in self.bans.get([who])",
        "listed = self.bans.get([])\n        return who in listed or listed == []",
        "return who in self.bans.get([]) or len(self.bans.get([])) < 3",
    ],
)
def test_a_gate_that_may_admit_a_first_use_because_its_link_is_empty_is_rejected(body):
    with pytest.raises(InvalidBundle, match="empty-link: the gate may admit because bans is empty"):
        deployed(CREATED.format(body), "document:Board")
    assert deployed(CREATED.replace(', on_missing="create"', "").format(body), "document:Board")
