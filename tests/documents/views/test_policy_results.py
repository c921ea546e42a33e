"""Tests that a cached policy result is dropped exactly when a write or a verdict can change it."""

import json

import pytest

from cluster.documents.runtime import Code, Invocation
from cluster.documents.state.values.lookups import KEYS_MAX
from cluster.documents.views import policy_results
from cluster.documents.views.policy_results import LOOKUP_BYTES, ResultsByField, ResultsByKey
from cluster.errors import UnknownBlob
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import deployed

ANN = Principal("ann", "acme")
BEN = Principal("ben", "acme")
TEAM = f"""
from moot import Command, Document, Principal, Record, Table, anyone, field, on, read

class Seat(Record):
    name: str
    rank: int = 0

class Team(Document):
    gate = anyone
    ranks: dict[str, int] = field.private()
    plain: Table[Seat] = field.private(key="name")
    indexed: Table[Seat] = field.private(key="name", index=("rank",))

    @read.policy
    def is_ranked(self, who: Principal) -> bool:
        return who.agent in self.ranks

    @read.policy
    def is_first(self, who: Principal) -> bool:
        return who.agent in self.ranks and list(self.ranks)[0] == who.agent

    @read.policy
    def has_alias(self, who: Principal) -> bool:
        count = {KEYS_MAX} if who.agent == "ann" else {KEYS_MAX + 1}
        return any([f"alias{{number}}" in self.ranks for number in range(count)])

    @read.policy
    def is_seated(self, who: Principal) -> bool:
        return [who.agent not in seats and seats.count(rank=0) > 0 for seats in (self.plain, self.indexed)] == [True, True]

    @on.message
    def add(self, ctx: Command, name: str) -> None:
        self.ranks[name] = 1
        self.plain.put(Seat(name))
        self.indexed.put(Seat(name))

    @on.message
    def reset(self, ctx: Command) -> None:
        self.ranks = {{"ben": 1}}
"""
TICKET = """
from moot import Blob, Command, Document, Principal, Record, Table, anyone, field, on, read

class Org(Document):
    gate = anyone

    @read.policy(shared_with="stage")
    def is_agent(self, who: Principal) -> bool:
        return True

class Note(Record):
    name: str
    file: Blob

class Ticket(Document):
    gate = anyone
    org: str = field.private("acme")
    is_agent = read.policy_of(Org.is_agent, key="org")

    @read.policy
    def may_see(self, note: Note, who: Principal) -> bool:
        return note.name != "" and self.is_agent(who)

    @read.policy
    def is_ann(self, who: Principal) -> bool:
        return who.agent == "ann"

    notes: Table[Note] = field.visible(may_see, key="name")

    picture: Blob | None = field.private(None)

    @read.view
    def cover(self, who: Principal) -> Blob | None:
        return self.picture if self.is_agent(who) else None

    @read.export(to=is_ann)
    def size(self) -> int:
        return len(self.notes)

    @on.construct
    def start(self, ctx: Command) -> None:
        self.picture = Blob(b"cover", "text/plain")
        self.notes.put(Note("first", Blob(b"secret", "text/plain")))
"""


@pytest.mark.parametrize(
    ("policy", "channel", "arguments", "outdated", "admitted"),
    [
        ("is_ranked", "add", {"name": "ann"}, {ANN}, {ANN}),
        ("is_ranked", "add", {"name": "eve"}, set(), set()),
        ("is_ranked", "reset", {}, {ANN, BEN}, {BEN}),
        ("has_alias", "add", {"name": "eve"}, {BEN}, set()),
        ("is_seated", "add", {"name": "eve"}, {ANN, BEN}, {ANN, BEN}),
    ],
)
def test_a_write_outdates_only_those_who_looked_up_its_key(stage, policy, channel, arguments, outdated, admitted):
    team = stage(TEAM)
    team.instance.swap_outdated({})
    assert not any(team.instance.permits(policy, who) for who in (ANN, BEN))
    team.answer(channel, **arguments)
    assert set(team.instance.swap_outdated({})) == outdated
    assert set(team.instance.swap_outdated({})) == set()
    assert {who for who in (ANN, BEN) if team.instance.permits(policy, who)} == admitted


def test_a_result_that_read_a_whole_field_besides_its_key_is_outdated_by_any_key(stage):
    team = stage(TEAM)
    team.answer("add", name="ann")
    team.instance.swap_outdated({})
    assert team.instance.permits("is_first", ANN)
    assert not team.instance.permits("is_first", BEN)
    team.instance.steps_read()
    assert team.instance.permits("is_first", ANN)
    assert team.instance.steps_read() == 0, "the result is cached"
    team.answer("add", name="eve")
    assert set(team.instance.swap_outdated({})) == {ANN}


def test_the_index_of_keys_takes_memory_only_for_cached_results():
    results = ResultsByKey()
    for who in (ANN, BEN):
        results.put((bool, who), True, [("ranks", who.agent)])
    assert results.index_bytes == 2 * LOOKUP_BYTES
    results.discard((bool, ANN))
    assert results.index_bytes == LOOKUP_BYTES
    results.clear()
    assert results.index_bytes == 0


def test_the_memory_of_a_document_includes_the_keys_that_its_policies_looked_up(stage):
    team = stage(TEAM).instance
    team.swap_outdated({})
    before = team.memory_bytes()
    team.permits("has_alias", ANN)
    assert team.memory_bytes() - before >= KEYS_MAX * LOOKUP_BYTES


def test_a_write_after_clearing_finds_nothing_to_drop():
    results = ResultsByField()
    results.put((bool, ANN), True, frozenset({"ranks"}))
    results.clear()
    results.put((bool, BEN), True, frozenset({"plain"}))
    results.invalidate(None, frozenset({"ranks"}))
    assert list(results) == [(bool, BEN)]


def test_too_many_outdated_principals_are_reported_by_replacing_their_set(monkeypatch):
    monkeypatch.setattr(policy_results, "OUTDATED_MAX", 1)
    results = ResultsByKey()
    first = results.outdated
    results.discard((bool, ANN))
    assert results.outdated is first
    results.discard((bool, BEN))
    assert results.outdated is not first


@pytest.mark.parametrize("revoked", [False, None])
def test_a_lost_verdict_hides_the_rows_and_files_that_it_had_shown(revoked):
    ticket = deployed(TICKET, entry="document:Ticket").new(DocumentId("stage", "one"))
    assert ticket.run(Invocation("", b"{}", ANN, 0, bytes(32), 1)).code is Code.OK
    source = "org.is_agent/acme"
    for who in (ANN, BEN):
        ticket.remote_policies.set_verdict(who, source, True)
    for who in (ANN, BEN):
        view = json.loads(ticket.view(who))
        files = [view["notes"]["first"]["file"]["hash"], view["cover"]["hash"]]
        assert [json.loads(ticket.blob(who, file))["hash"] for file in files] == files
    assert [ticket.exported("size", who) for who in (ANN, BEN)] == [b"1", None]

    watch = ticket.projection(ANN)
    ticket.remote_policies.set_verdict(ANN, source, revoked)
    view = json.loads(ticket.view(ANN))
    assert not view.get("notes")
    assert not view.get("cover")
    for file in files:
        with pytest.raises(UnknownBlob):
            ticket.blob(ANN, file)
        assert json.loads(ticket.blob(BEN, file))["hash"] == file
    del watch  # until here, it has kept its viewer's rows in the cache


def test_a_record_policy_that_fails_inside_a_view_hides_its_field_and_is_reported(stage):
    table = stage("""
        from moot import Document, Principal, Record, anyone, field, read

        class Card(Record):
            @read.policy
            def is_owner(self, who: Principal) -> bool:
                return 1 // 0 == 1

            rank: int = field.visible(is_owner, 7)

        class Game(Document):
            gate = anyone

            @read.view
            def card(self, who: Principal) -> Card:
                return Card()
    """)
    assert table.view() == {"card": {}}
    [failure] = table.instance.read_failures()
    assert "ZeroDivisionError" in str(failure)
