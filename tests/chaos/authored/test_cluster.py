"""Tests for authors' chaos tests in simulated clusters: bug detection, reproducible seeds, and the command that runs them."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from dataclasses import replace
from datetime import date, datetime, timedelta
from itertools import count
from pathlib import Path

import pytest

from chaos.authored import single_node
from chaos.authored.coverage import ENDED
from chaos.authored.loading import NoSuchTest, load_test
from chaos.plans.faults import ClientRestart
from chaos.sim.authored.plan import plan_of
from chaos.sim.authored_seeds import draw_test, run_seed
from chaos.sim.run import run
from chaos.sim.scenario import draw_authored
from cluster.chaos import Actor, Chaos, Run, eventually, rule
from cluster.chaos.declaration import read_declaration
from cluster.examples.visitors import Visitors
from tests.chaos.authored import planted, planted_documents
from tests.chaos.authored.runners import HERE, found, moot
from tests.chaos.sim.scenarios import reaching
from tests.cli.terminal import environment
from tests.seeds import extended, first_seed, share

pytestmark = pytest.mark.slow

CARDS = f"{HERE.parents[1] / 'examples' / 'test_cards.py'}::Table"


@pytest.mark.parametrize(
    ("wrong", "check"),
    [
        (planted.ChattyPlayers, "cards_of_others_are_secret"),
        extended((planted.PeopleWatching, "who_looks_on_is_here")),
        extended((planted.ForgottenWriters, "what_was_written_is_there")),
        (planted.CountingListeners, "no_beat_is_missing"),
        extended((planted.LateBidders, "no_bid_is_late")),
    ],
)
def test_a_planted_bug_is_found(wrong: type[Chaos], check: str) -> None:
    assert found(wrong).check == check


SOUND = (planted.Players, planted.Watchers, planted.Writers, planted.Listeners, planted.Bidders)
"""The corrected twins. tests/examples has the chaos tests of the examples."""


@pytest.mark.parametrize("sound", share(SOUND, 1))
def test_correct_documents_cause_no_false_positives(sound: type[Chaos]) -> None:
    declaration, seed = read_declaration(sound), first_seed()
    assert run_seed(declaration, seed) is None


@pytest.mark.extended
def test_a_seed_is_reproducible_under_any_string_hash_seed() -> None:
    source = f"from chaos.sim.authored_seeds import *; print(run(draw_test({CARDS!r}, 3)).trace)"
    other = environment() | {"PYTHONHASHSEED": "7"}
    done = subprocess.run([sys.executable, "-c", source], env=other, capture_output=True, text=True, timeout=100, check=True)
    assert done.stdout.strip() == run(draw_test(CARDS, 3)).trace


def test_documents_referenced_by_the_tested_one_exist() -> None:
    assert run_seed(read_declaration(planted.Sellers), 1) is None


def test_http_requests_reach_the_document() -> None:
    place = f"{HERE.parents[1] / 'examples' / 'test_visitors.py'}::Guests"
    reaching((draw_test(place, seed) for seed in count(1)), f"{ENDED}POST /sign done", f"{ENDED}GET /feed done")


def test_messages_may_have_members_of_any_enum() -> None:
    class Wearers(Chaos[planted_documents.Shirt]):
        @rule
        async def choose(self, me: Actor) -> None:
            await me.choose(size=me.random.choice(list(planted_documents.Size)))

        @eventually
        def somebody_has_chosen(self, shirt: planted_documents.Shirt, run: Run) -> None:
            assert any(call.applied for call in run.calls("choose"))

    assert single_node.run(read_declaration(Wearers), 1) is None
    assert run_seed(read_declaration(Wearers), 1) is None


def test_a_rule_ends_when_the_program_of_its_actor_restarts_during_an_http_request() -> None:
    class Readers(Chaos[Visitors]):
        @rule
        async def sign(self, me: Actor) -> None:
            await me.http.post("/sign", form={"text": "hello"})
            assert me.view["owner"]

    scenarios = (draw_authored(seed, plan_of(read_declaration(Readers), seed)) for seed in count(1))
    restarts = tuple(ClientRestart(at_ms, at_ms, client) for at_ms in range(100, 4_000, 100) for client in range(3))
    reaching((replace(each, faults=restarts) for each in scenarios), f"{ENDED}POST /sign unknown")


@pytest.mark.extended
def test_actors_see_the_documents_time() -> None:
    class Punctual(planted.Listeners):
        lasts = timedelta(minutes=1)

        @rule
        async def look(self, me: Actor) -> None:
            assert abs(me.now - datetime.fromisoformat(me.view["now"])) < timedelta(minutes=2)
            assert me.now.date() == date(2030, 1, 1), "dates in `create` are as far away in both ways to run it"
            await me.look()

    declaration = read_declaration(Punctual)
    assert single_node.run(declaration, 1) is None
    assert run_seed(declaration, 1) is None


@pytest.mark.extended
def test_a_game_of_timed_turns_reaches_its_end() -> None:
    class Game(Chaos[planted_documents.Turns]):
        lasts = timedelta(minutes=10)

        @rule
        async def look(self, me: Actor) -> None:
            await me.look()

        @eventually
        def all_turns_were_taken(self, game: planted_documents.Turns, run: Run) -> None:
            assert game.turns >= 50

    declaration = read_declaration(Game)
    assert run_seed(declaration, 1) is None
    usual = draw_authored(1, replace(plan_of(declaration, 1), steps=()))
    forgetful = replace(usual, faults=(), limits=replace(usual.limits, cache_bytes_max=1))
    assert run(forgetful).violation == "", "time waits for the alarms of a document that has left the memory"


@pytest.mark.extended
def test_the_command_reports_the_events_the_state_and_how_to_reproduce() -> None:
    seed = found(planted.ChattyPlayers).seed
    done = moot("planted.py::ChattyPlayers", "--seed", str(seed), "--jobs", "1")
    assert done.returncode == 1, done.stderr
    assert f"seed {seed} FAILED  cards_of_others_are_secret: assert told <= " in done.stdout
    assert f"seed {seed} FAILED  cards_of_others_are_secret: " in done.stderr.partition("shrinking")[0]
    assert "shrunk from " in done.stdout
    assert re.search(r"draw\(\) (-> done|is in flight)", done.stdout), "others may see it before its sender does"
    assert "@test sees {" in done.stdout
    again = re.search(r"^again    moot chaos sim (.* --only .*)$", done.stdout, flags=re.MULTILINE)
    assert again is not None

    fixed = {"PYTHONHASHSEED": "0"}  # otherwise the command begins again with it, as the first one did
    repeated = moot(*again[1].split(), **fixed)
    assert repeated.returncode == 1, repeated.stderr
    assert repeated.stdout.splitlines()[1:] == done.stdout.splitlines()[2 : len(repeated.stdout.splitlines()) + 1]

    done = moot("planted.py::ChattyPlayers", "--seed", str(seed), "--jobs", "1", "--json", **fixed)
    (failure,) = json.loads(done.stdout)["failures"]
    assert failure["replay"] == f"moot chaos sim planted.py::ChattyPlayers --seed {seed}"


def test_a_location_without_a_test_is_rejected_with_the_cause(tmp_path: Path) -> None:
    (tmp_path / "broken.py").write_text("import nowhere\n")
    with pytest.raises(NoSuchTest, match=r"cannot import .*broken\.py: ModuleNotFoundError: "):
        load_test(str(tmp_path / "broken.py"))
    with pytest.raises(NoSuchTest, match=r"nowhere\.py does not exist"):
        load_test("nowhere.py::Table")
    with pytest.raises(NoSuchTest, match=r"planted\.py::Players or "):
        load_test(str(HERE / "planted.py"))
    with pytest.raises(NoSuchTest, match="derives from Chaos"):
        load_test(str(HERE / "planted_documents.py"))
    assert load_test(CARDS).cls.__name__ == "Table"
