"""Tests for chaos tests that run on `simulate()`: bug detection, errors in the test itself, and output."""

from __future__ import annotations

import random
from collections.abc import Callable
from datetime import timedelta
from random import choice  # noqa: TID251 - the mistake
from typing import Any

import pytest

from chaos.authored import single_node
from chaos.sim.authored_seeds import run_seed
from cluster.chaos import Actor, Chaos, Run, answers, eventually, invariant, rule, shown
from cluster.chaos.declaration import read_declaration
from cluster.errors import InvalidName
from cluster.examples.auction import Auction
from cluster.examples.cards import Cards
from cluster.examples.counter import Counter
from cluster.examples.lobby import Lobby
from cluster.examples.profiles import Profile
from cluster.workers import Final
from tests.chaos.authored.planted import ChattyPlayers, Players, Sellers
from tests.chaos.authored.planted_documents import BrokenDoor, Budget, Maze, Notebook
from tests.examples.players import Table
from tests.workers.parcels import Shop

pytestmark = pytest.mark.slow


def run(test: type[Chaos], seed: int = 1) -> single_node.Failure | None:
    return single_node.run(read_declaration(test), seed)


def broken(test: type[Chaos]) -> str:
    failure = run(test)
    assert failure is not None
    return f"{failure.check}: {failure.what}"


@pytest.mark.extended
def test_a_card_game_satisfies_its_invariant() -> None:
    assert run(Table) is None


def test_a_view_that_leaks_a_secret_is_found_and_its_corrected_twin_passes() -> None:
    assert broken(ChattyPlayers).startswith("cards_of_others_are_secret: ")
    assert run(Players) is None


def test_a_seed_repeats_exactly() -> None:
    first, again = run(ChattyPlayers), run(ChattyPlayers)
    assert first is not None
    assert again is not None
    assert (first.log, first.state) == (again.log, again.state)


class Adders(Chaos[Counter]):
    """A base for tests that are wrong in one way each."""

    @rule
    async def add(self, me: Actor) -> None:
        await me.add(amount=me.random.randint(1, 9))


def test_every_position_is_checked_once_and_in_order() -> None:
    seen: list[int] = []

    class Counted(Adders):
        @invariant
        def grows(self, counter: Counter) -> None:
            seen.append(counter.total)

    assert run(Counted) is None
    assert len(seen) > 100
    assert seen == sorted(set(seen)), "each amount is above 0, so no total comes twice"


def test_documents_referenced_by_the_tested_one_exist() -> None:
    assert run(Sellers) is None


def test_a_document_with_a_space_of_its_own_is_checked_too() -> None:
    names: set[str] = set()

    class Renaming(Chaos[Profile]):
        @rule
        async def rename(self, me: Actor) -> None:
            await me.rename(name=me.random.choice(["Ann", "Bo"]))

        @invariant
        def looks(self, profile: Profile) -> None:
            names.add(profile.name)

    assert run(Renaming) is None
    assert {"Ann", "Bo"} <= names


def test_every_run_has_a_test_object_of_its_own() -> None:
    class Remembers(Adders):
        def __init__(self) -> None:
            self.highest = 0

        @invariant
        def never_falls(self, counter: Counter) -> None:
            assert counter.total >= self.highest
            self.highest = counter.total

    assert run(Remembers, 1) is None
    assert run(Remembers, 2) is None


def test_unseeded_randomness_is_rejected_with_the_alternative() -> None:
    class Global(Adders):
        @rule(weight=1000)
        async def add(self, me: Actor) -> None:
            await me.add(amount=int(random.random() * 9))  # noqa: TID251 - the mistake

    class Imported(Adders):
        @rule(weight=1000)
        async def add(self, me: Actor) -> None:
            await me.add(amount=choice((1, 2, 3)))

    assert "random.random: use me.random" in broken(Global)
    assert "use me.random" in broken(Imported)


def test_a_message_without_await_is_a_mistake_of_the_rule() -> None:
    class Forgets(Adders):
        @rule
        async def add(self, me: Actor) -> None:
            me.add(amount=1)

    assert broken(Forgets) == "rule add: add(amount=1) was not sent: add `await` before it"


def test_confusing_leave_with_a_message_gets_a_hint() -> None:
    class Leaving(Adders):
        @rule
        async def go(self, me: Actor) -> None:
            await me.leave()

    assert 'await me.send("leave", {...})' in broken(Leaving)


def test_an_unknown_message_is_an_error_in_the_rule() -> None:
    class Misspells(Adders):
        @rule
        async def add(self, me: Actor) -> None:
            await me.ad(amount=1)

    assert broken(Misspells).startswith("rule add: UnknownChannel: ")


def test_a_bare_assert_is_quoted_and_the_state_there_is_shown() -> None:
    class Bounded(Adders):
        @invariant
        def stays_small(self, counter: Counter) -> None:
            assert counter.total < 20

    failure = run(Bounded)
    assert failure is not None
    assert failure.check == "stays_small"
    assert "20" in failure.what
    assert '"total": 2' in failure.state
    assert "stays_small: " in failure.log[-1]


@pytest.mark.parametrize("runner", [single_node.run, run_seed])
def test_the_log_names_the_alarms_and_answers_that_ran(runner: Callable[[Any, int], single_node.Failure | None]) -> None:
    class Sale(Chaos[Auction]):
        actors = ("ann@acme", "bob@acme")
        create = {"title": "A vase", "minutes": 1}  # noqa: RUF012 - as an author writes it
        lasts = timedelta(minutes=3)

        @rule
        async def bid(self, me: Actor) -> None:
            await me.bid(cents=me.random.randint(1, 1_000))

        @answers("payments@acme")
        def charge(self, request: Any) -> str:
            return "receipt 17"

        @invariant
        def nobody_has_paid(self, sale: Auction) -> None:
            assert not sale.paid

    failure = runner(read_declaration(Sale), 1)
    assert failure is not None
    assert failure.check == "nobody_has_paid"
    lines = [line.partition(" ms  ")[2] for line in failure.log]
    assert lines.count("alarm close()") == 1
    (answer,) = [line for line in lines if line.startswith("answer ")]
    assert "'receipt 17'" in answer
    assert lines.index("alarm close()") < lines.index(answer)


def test_a_failed_document_creation_is_reported_with_its_cause() -> None:
    class Unknown(Adders):
        create = {"size": 3}  # noqa: RUF012 - as an author writes it

    class Chance(Adders):
        def __init__(self) -> None:
            self.first = random.random()  # noqa: TID251 - the mistake

    assert broken(Unknown) == "create: InvalidPayload: construct has no parameter 'size'"
    assert broken(Chance).startswith("Chance: it uses random.random: use me.random")


class Walkers(Chaos[Maze]):
    create = {"seed": 7}  # noqa: RUF012 - as an author writes it

    @rule
    async def walk(self, me: Actor) -> None:
        await me.walk()


def test_a_constructor_may_have_parameters_of_any_name() -> None:
    assert run(Walkers) is None


def test_a_failing_constructor_is_reported_with_its_cause() -> None:
    class Wrong(Walkers):
        create = {"seed": 0}  # noqa: RUF012 - as an author writes it

    assert broken(Wrong).startswith("create: HandlerFailed: ")


def test_a_handler_that_fails_is_shown_with_the_authors_lines() -> None:
    class Overflowing(Adders):
        @rule
        async def add(self, me: Actor) -> None:
            await me.add(amount=str(1 << 62))

    assert "self.total += amount" in broken(Overflowing)


def test_a_check_cannot_write() -> None:
    class Writes(Adders):
        @invariant
        def resets(self, counter: Counter) -> None:
            counter.total = 0

    assert "state can only be changed while" in broken(Writes)


def test_actors_may_disconnect_and_reconnect() -> None:
    seen = []

    class Guests(Adders):
        @rule
        async def leave(self, me: Actor) -> None:
            me.leave()
            assert me.view is None

        @rule
        async def look_in(self, me: Actor) -> None:
            seen.append(me.view["total"])

    assert run(Guests) is None
    assert seen[-1] > seen[0]


def test_a_rule_that_needs_a_view_its_actor_lacks_is_reported() -> None:
    class Strangers(Chaos[Auction]):
        actors = ("ann@acme", "eve@elsewhere")
        create = {"title": "A vase"}  # noqa: RUF012 - as an author writes it

        @rule
        async def bid(self, me: Actor) -> None:
            await me.bid(cents=me.view["bidders"])

    assert broken(Strangers).endswith("(me.view is None: the actor was denied access)")


def test_a_connection_that_the_document_refuses_is_no_mistake() -> None:
    class Guests(Chaos[Lobby]):
        create = {"size": 1}  # noqa: RUF012 - as an author writes it

        @rule
        async def resize(self, me: Actor) -> None:
            await me.resize(size=1)

    assert run(Guests) is None


class Poor(Chaos[Budget]):
    """The boss allows too little."""

    allowed: Any = 3

    @rule
    async def ask(self, me: Actor) -> None:
        await me.ask()

    @answers("boss@acme")
    def allow(self, request: Any) -> Any:
        return self.allowed


def test_an_answer_that_the_document_refuses_is_no_mistake() -> None:
    assert run(Poor) is None


def test_an_answer_of_a_wrong_type_is_a_mistake_of_the_worker() -> None:
    class Vague(Poor):
        allowed = "enough"

    assert broken(Vague).startswith("worker boss@acme: ")


class Sale(Chaos[Shop]):
    """Two services, of which the document asks one. Each second card is refused."""

    @rule
    async def buy(self, me: Actor) -> None:
        await me.buy(cents=me.random.randint(1, 2))

    @answers("payments@acme")
    @answers("parcels@acme")
    def charge(self, request: Any, ask: str) -> Any:
        if request["cents"] == 2:
            raise Final("card refused")
        return {"number": ask}

    @eventually
    def each_question_has_its_own_end(self, shop: Shop, run: Run) -> None:
        receipts = [line for line in shop.log if not line.startswith("unpaid: ")]
        refused = [line for line in shop.log if line.startswith("unpaid: ")]
        assert (len(receipts), len(set(receipts))) == (2, 2)
        assert set(refused) == {"unpaid: card refused"}


@pytest.mark.parametrize("runner", [single_node.run, run_seed])
@pytest.mark.extended
def test_a_worker_receives_the_request_and_may_decline_to_answer(
    runner: Callable[..., single_node.Failure | None],
) -> None:
    declaration = read_declaration(Sale)
    assert [worker.principal for worker in declaration.workers] == ["payments@acme", "parcels@acme"]
    assert runner(declaration, 1) is None


def test_a_function_cannot_have_two_role_decorators() -> None:
    with pytest.raises(TypeError, match="both @answers and @invariant"):
        invariant(answers("payments@acme")(lambda self, request: None))


def test_a_failing_connect_handler_is_shown_with_the_authors_lines() -> None:
    class Guests(Chaos[BrokenDoor]):
        @rule
        async def knock(self, me: Actor) -> None:
            await me.knock()

    assert "self.people.remove(ctx.sender)" in broken(Guests)


class Own(Chaos[Notebook]):
    key = "ann@test"

    @rule
    async def write(self, me: Actor) -> None:
        await me.write()


def test_a_test_can_name_its_document() -> None:
    class Nameless(Own):
        key = ""

    assert run(Own) is None
    assert run_seed(read_declaration(Own), 1) is None
    assert broken(Nameless) == "create: NotYours: ann@test"


def test_a_misspelt_setting_is_refused_and_other_values_are_not() -> None:
    class Misspelt(Adders):
        actor = ("ann@test",)

    class Limited(Adders):
        most = 1_000_000

        @invariant
        def stays_small(self, counter: Counter) -> None:
            assert counter.total < self.most

    class Sale(Chaos[Auction]):
        minutes = 10
        create = {"title": "A vase", "minutes": minutes}  # noqa: RUF012 - as an author writes it

        @rule
        async def bid(self, me: Actor) -> None:
            await me.bid(cents=1)

    with pytest.raises(TypeError, match=r"Misspelt\.actor is not a setting, .* are actors, key, .*, workers$"):
        read_declaration(Misspelt)
    assert run(Limited) is None
    assert read_declaration(Sale).create["minutes"] == 10


def test_an_invalid_chaos_test_is_rejected_with_the_cause() -> None:
    class Nameless(Chaos):
        @rule
        async def add(self, me: Actor) -> None:
            await me.add()

    class Idle(Chaos[Cards]):
        pass

    class Crowd(Table):
        actors = ("ann",)

    with pytest.raises(TypeError, match=r"class Nameless\(Chaos\[YourDocument\]\)"):
        read_declaration(Nameless)
    with pytest.raises(TypeError, match="Idle must have at least one @rule"):
        read_declaration(Idle)
    with pytest.raises(TypeError, match="derive a class from"):
        read_declaration(Cards)  # type: ignore[arg-type]
    with pytest.raises(InvalidName, match="ann"):
        read_declaration(Crowd)
    with pytest.raises(TypeError, match="async def _sit"):
        rule(_sit)
    with pytest.raises(ValueError, match="must be positive"):
        rule(weight=0)
    with pytest.raises(TypeError, match="ordinary function"):
        shown(Table.sit)


def _sit(self, me) -> None:
    """A rule that is no coroutine."""
