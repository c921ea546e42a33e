"""Tests the declaration of scoped measures, what their queries reveal and read, and what replicas store for them."""

from __future__ import annotations

import sys
from itertools import count
from pathlib import Path

import pytest

import chaos.documents
from cluster.errors import InvalidBundle, InvalidRequest, PermissionDenied
from cluster.shard.indexes.store import IndexStore
from cluster.simulate import Leak, assert_hidden, load

SOURCE = Path(chaos.documents.__file__).with_name("scoreboard.py").read_text()
SCOPE = 'scope="team", allow=Team.is_agent'
ANN, EVE = "ann@acme", "eve@acme"


@pytest.fixture
def variant(tmp_path):
    """A function that loads the scoreboard after replacements in its source."""
    numbers = count()

    def load_variant(*edits):
        file, source = tmp_path / f"board{next(numbers)}.py", SOURCE
        for old, new in edits:
            assert old in source
            source = source.replace(old, new)
        file.write_text(source)
        return sys.modules[load(f"{file}:Score").__module__]

    return load_variant


def first_score(code):
    score = code.Score.simulate(key="s1", team="acme", number=3)
    for key, agent in (("acme", ANN), ("acme2", EVE)):
        score.beside(code.Team, key=key).visitor("lead@acme").appoint(agents=[agent])
    return score


def ask(score, name, who=ANN, team="acme"):
    return score.aggregate(f"Scores.{name}", {"team": team}, by=who).value[name]


def stored_measures(score):
    stores = [replica.cache.indexer.store("scores") for replica in score.node.core.replicas.values()]
    return [pair for store in stores for kind in (b"G", b"T") for pair in store.scan(kind)]


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (", allow=Team.is_agent", "", "needs both"),
        ('scope="team", ', "", "needs both"),
        ('scope="team"', 'scope=""', "name of a field"),
        ('scope="team"', 'scope="club"', "has no field club"),
        ('scope="team"', 'scope="number"', "holds a string"),
        ("Team.is_agent", "Team.appoint", "must be a @read.policy"),
        ("Team.is_agent", "None", "a @read.policy of a document"),
        ('group("number"', 'group("team"', "disclose=True"),
        (f'group("number", {SCOPE}', f'group("number", measure.count({SCOPE})', "to the group"),
    ],
)
def test_a_wrong_declaration_is_rejected(variant, old, new, message):
    with pytest.raises(InvalidBundle, match=message):
        variant((old, new))


def test_each_scope_has_its_own_result_and_readers(variant):
    code = variant()
    score = first_score(code)
    for number, team in enumerate(("acme", "", "acme\nacme2", "acme2"), 10):
        score.beside(code.Score, key=f"s{number}", team=team, number=number)

    best = [{"document": "s10", "value": {"number": 10}}, {"document": "s1", "value": {"number": 3}}]
    for name, value in {"played": 2, "total": 13, "best": best, "per_number": {"10": 1, "3": 1}}.items():
        assert ask(score, name) == value
        with pytest.raises(PermissionDenied):
            ask(score, name, EVE)

    score.visitor(ANN).move(team="acme2")
    assert (ask(score, "total"), ask(score, "total", EVE, "acme2")) == (10, 16)


def test_no_result_counts_the_documents_of_other_scopes(variant):
    score = first_score(variant())
    whole = score.aggregate("Scores", by=EVE)
    assert (whole.value, whole.documents) == ({}, 0)
    assert score.aggregate("Scores.total", {"team": "acme2"}, by=EVE).documents == 0


def test_a_wrong_query_is_rejected(variant):
    score = first_score(variant(("    played =", f"    queue = measure.index({SCOPE})\n    played =")))
    for name, where, message in (
        ("Scores.total", None, "must set team"),
        ("Scores.total", {"team": 7}, "must set team"),
        ("Scores.total", {"team": "acme\nacme2"}, "must set team"),
        ("Scores.total", {"team": "acme", "number": 3}, "set only team"),
        ("Scores.totals", {"team": "acme"}, "available: queue, total"),
        ("Scores.queue", {"team": "acme"}, "use `find` for an index"),
        ("Scores", {"team": "acme"}, "AGGREGATE.MEASURE"),
    ):
        with pytest.raises(InvalidRequest, match=message):
            score.aggregate(name, where, by=ANN)
    with pytest.raises(InvalidRequest, match="`aggregate` for a scoped measure"):
        score.find("Scores.best", {"team": "acme"}, by=ANN)


def test_a_query_reads_nothing_of_other_scopes(variant, monkeypatch):
    code = variant()
    score, scan, read = first_score(code), IndexStore.scan, []

    def counting_scan(*arguments, **options):
        read.extend(pairs := scan(*arguments, **options))
        return pairs

    def cost():
        ask(score, "played")  # indexes the new documents
        for replica in score.node.core.replicas.values():
            if replica.reader.totals is not None:
                replica.reader.totals.forget_groups()
        read.clear()
        for name in ("played", "total", "best", "per_number"):
            ask(score, name)
        return len(read)

    monkeypatch.setattr(IndexStore, "scan", counting_scan)
    alone = cost()
    for number in range(20):
        score.beside(code.Score, key=f"other{number}", team=f"acme{number}", number=number)
    assert cost() == alone > 0


@pytest.mark.parametrize("edit", [("is_agent", "is_lead"), ('"teams"', '"clubs"'), (f", {SCOPE}", "")])
def test_documents_with_older_code_are_left_out_under_another_policy(variant, edit):
    cores = [code.Score.simulate(team="acme").node.core for code in (variant(), variant(edit))]
    old, new = (core.programs.get(core.metadata.space("scores").code_hash).aggregates["Scores"] for core in cores)
    assert not new.includes(old.outline, "best" if "best" in new.scoped else "")


def test_a_rollback_leaves_nothing_behind(variant):
    score = first_score(variant((SOURCE[SOURCE.index("    total =") :], "    played = measure.count()\n")))
    score.deploy(variant().Score)
    score.visitor(ANN).put(number=4)
    assert ask(score, "total") == 4
    assert stored_measures(score)

    score.rollback()
    score.visitor(ANN).view()
    assert score.aggregate("Scores").value == {"played": 1}
    assert stored_measures(score) == []


def test_assert_hidden_reads_the_scopes_that_admit_the_viewer(variant):
    code = variant()

    def scenario(secret):
        score = first_score(code)
        for who in (ANN, EVE):
            score.visitor(who).view()
        score.visitor("lead@acme").put(number=secret)

    assert_hidden(scenario, secrets=[1, 2], viewer=EVE)
    with pytest.raises(Leak, match=r"Scores\.\w+"):
        assert_hidden(scenario, secrets=[1, 2], viewer=ANN)
