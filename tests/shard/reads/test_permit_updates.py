"""Tests that permits always hold the decision of a fresh evaluation, and that a write costs only those that it affects."""

import json
import random
from itertools import product

import pytest
from msgspec.structs import replace

from cluster.documents.quarantine import ReadAborted
from cluster.documents.views import evaluator, policy_results
from cluster.documents.views.evaluator import Evaluator
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import Principal
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import SUBSCRIBER
from cluster.shard.model.read_observer import NO_OBSERVER
from cluster.shard.reads.subscribers import Subscribers
from tests.counting import count_lines
from tests.seeds import seeds
from tests.shard.parts import STREAM
from tests.shard.reads.authored import Authored

SOURCE = """
import copy
import enum
from moot import Command, Document, OrderedSet, Principal, Record, Table, field, on, read

class Rank(enum.Enum):
    LOW = 0

class Member(Record):
    who: Principal
    rank: int
    tags: list[int]

class Team(Document, version=1):
    ranks: dict[Principal, int] = field.private()
    names: dict[str, int] = field.private()
    letters: dict[str, str] = field.private()
    numbers: dict[int, int] = field.private()
    nested: dict[str, dict[str, Member]] = field.private()
    maybe: dict[Principal, int] | None = field.private(None)
    staff: OrderedSet[Principal] = field.private()
    agents: OrderedSet[str] = field.private()
    queue: list[Principal] = field.private()
    rows: Table[Member] = field.private(key="who")
    indexed: Table[Member] = field.private(key="who", index=("rank",))
    banned: OrderedSet[Principal] = field.private()
    other: int = field.private(0)

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who not in self.banned
"""
POLICY = """
    @read.policy
    def p{0}(self, who: Principal) -> bool:
        return bool({1})
"""
HANDLER = """
    @on.message
    def w{0}(self, ctx: Command, who: Principal, n: int) -> None:
        {1}
"""
LOOKUPS = [
    "who in self.ranks",
    "self.ranks[who] > 0",
    "self.ranks.get(str(who), 0)",
    "self.names.get(who)",
    "who.agent in self.letters",
    "who in self.staff",
    "str(who) in self.staff",
    "who.agent in self.agents",
    "who in self.rows",
    "self.rows[who].rank",
    "(row := self.indexed.get(who)) and 1 in row.tags",
    "self.nested[who.agent]['a'].rank",
    "len(self.nested.get(who.agent, {}))",
    "who in self.ranks.keys()",
]
OTHER_READS = [
    "self.numbers.get(len(who.agent))",
    "self.ranks.get(Principal('u0', 'acme'))",
    "self.names.get(f'u{self.ranks.get(who, 0)}@acme')",
    "self.maybe is None",
    "self.maybe is not None and who in self.maybe",
    "who in self.queue",
    "self.rows.get(who) in self.rows",
    "self.rows.name_of(self.indexed[who])",
    "self.indexed.count(rank=1) % 2",
    "self.indexed.find(rank=1).who == who",
    "self.indexed.where(rank=2)[0].who == who",
    "self.rows.latest()[0].who == who",
    "self.rows.order_by('rank')[0].who == who",
    "self.rows == self.indexed",
    "self.ranks == self.maybe",
    "{who: 1} == self.ranks",
    "sum(self.ranks.values()) % 2",
    "len(self.names | {'x': 1}) % 2",
    "len(copy.deepcopy(self.nested)) % 2",
    "len(str.maketrans(self.letters)) < 9",
    "len(self.staff & self.banned) or self.staff <= self.banned",
    "sum(f'x{n}' in self.agents for n in range(20)) + (who.agent in self.agents)",
    "self.ranks.pop(who, 1)",
    "self.ranks[who, self.names]",
    "Rank([self.ranks] * 100)",
    *[
        use.format(f"self.{name}")
        for name in ("ranks", "staff", "rows")
        for use in (
            "{0}",
            "len({0}) % 2",
            "str(who) in str(list({0})[0])",
            "str(who) in str(next(reversed({0})))",
            "len(repr({0})) % 2",
            "{0} is {0}",
        )
    ],
]
WRITES = [
    "self.ranks[who] = n",
    "self.ranks.pop(str(who), None)",
    "self.names[str(who)] = n",
    "self.names.pop(who, None)",
    "self.letters[who.agent] = 'x'",
    "self.letters.pop(who.agent, None)",
    "self.numbers[n] = 1 - self.numbers.get(n, 0)",
    "self.nested[who.agent] = {'a': Member(who, n, [])}",
    "self.nested[who.agent]['a'].rank = n",
    "self.nested[who.agent].clear()",
    "self.nested['u1'], self.nested[who.agent] = self.nested[who.agent], self.nested['u1']",
    "self.maybe = {who: n} if n else None",
    "self.maybe[who] = n",
    "self.staff.add(who)",
    "self.staff.discard(str(who))",
    "self.staff ^= [who]",
    "self.agents ^= [who.agent]",
    "self.queue = [who]",
    "self.banned.add(who) if n == 0 else self.banned.discard(who)",
    "self.rows.put(Member(who, n, []))",
    "self.rows.discard(who)",
    "self.rows[who].rank = n",
    "self.indexed.put(Member(who, n, [n]))",
    "self.indexed.put(self.rows.pop(who))",
    "self.indexed[who].tags.append(n)",
    "self.indexed[who].rank = n",
    "self.indexed.discard(who)",
    "[self.ranks, self.staff, self.rows][n].clear()",
    "self.ranks, self.staff, self.rows = {who: n}, [who], [*self.rows, Member(who, n, [])]",
    "self.ranks[who] = n; self.staff.add(who); assert n",
    "self.other += 1",
]
PEOPLE = [Principal(f"u{number}", "acme") for number in range(4)]


class Team(Authored):
    """A shard with one team, whose policies are these expressions, and the decisions that its permits have received."""

    def __init__(self, policies, writes=WRITES):
        handlers = [HANDLER.format(*each) for each in enumerate(writes)]
        super().__init__("".join([SOURCE, *[POLICY.format(*each) for each in enumerate(policies)], *handlers]), "a")
        self.fanout.subscribers = Subscribers(
            self.cache, self.damage, self.checks, self.fanout.reads, self.metadata, NO_OBSERVER
        )
        self.permits, self.decisions = [], {}

    def open(self, policy, who):
        payload = json.dumps({"by": "tally/x", "export": f"p{policy}", "link": "", "caller": str(who)}).encode()
        operation = Operation(len(self.permits), Kind.WATCH, "tally", "a", SUBSCRIBER, "", payload)
        self.permits.append((f"p{policy}", who))
        self.fanout.subscribers.open(STREAM, operation, turn := ReadyBuilder())
        self.receive(turn)

    def receive(self, turn):
        for delta in turn.deltas.get(STREAM, ()):
            self.decisions[delta.watch] = json.loads(delta.body).get("present", False)

    def run(self, write, who, n=1):
        for live in self.commit([self.message("a", f"w{write}", who=str(who), n=n)], ReadyBuilder()):
            self.fanout.note_change(live)

    def serve(self):
        self.fanout.flush(turn := ReadyBuilder())
        self.reads.run(turn, caught_up=True)
        self.receive(turn)

    def fresh(self):
        live = self.live("a")
        return live.program.load(live.id, live.instance.dump())

    def check(self):
        fresh = self.fresh()
        assert self.decisions == {watch: fresh.permits(*permit) for watch, permit in enumerate(self.permits)}


@pytest.mark.parametrize("seed", seeds([1, 2, 3]))
def test_permits_equal_a_fresh_evaluation_after_every_write(seed, monkeypatch):
    source, reads = random.Random(seed), LOOKUPS + OTHER_READS
    monkeypatch.setattr(policy_results, "OUTDATED_MAX", source.choice([3, 4096]))
    forms = ["({}) and not ({})", "({}) or ({})"]
    policies = source.sample(reads, 16) + [source.choice(forms).format(*source.sample(reads, 2)) for _ in range(6)]
    team = Team(policies)
    for who in PEOPLE:
        team.open(source.randrange(len(policies)), who)

    for _ in range(250):
        match source.randrange(40):
            case 0:
                team.live("a").instance = team.fresh()
            case 1:
                team.live("a").instance._evaluator._policy_results.clear()
            case 2 | 3 | 4:
                team.open(source.randrange(len(policies)), source.choice(PEOPLE))
        team.reads.saturated = source.random() < 0.2
        for _ in range(source.choice([1, 1, 3])):
            team.run(source.randrange(len(WRITES)), source.choice(PEOPLE), source.randrange(3))
        team.serve()
        team.check()


@pytest.mark.parametrize("seed", seeds([2]))
def test_tracking_changes_no_result_and_misses_no_read(seed):
    """Each other read also follows lookups in the same fields, which must not hide it."""
    lookups = "[who in each for each in (self.ranks, self.names, self.nested, self.staff, self.rows, self.indexed)]"
    source, policies = random.Random(seed), LOOKUPS + OTHER_READS + [f"{lookups} and ({each})" for each in OTHER_READS]
    team = Team(policies)
    names = [(f"p{number}", who) for number in range(len(policies)) for who in PEOPLE[:2]]
    cached = team.live("a").instance
    cached.swap_outdated({})

    def evaluate(instance):
        return [(name, instance.permits(*name), instance.steps_read(), instance.read_failures()) for name in names]

    for step in range(120):
        team.run(source.randrange(len(WRITES)), source.choice(PEOPLE[:3]), source.randrange(3))
        fresh = team.fresh()
        expected = evaluate(fresh)
        assert [each[:2] for each in evaluate(cached)] == [each[:2] for each in expected]
        if step % 10 == 0:
            tracked = team.fresh()
            tracked.swap_outdated({})
            assert evaluate(tracked) == expected


def test_a_write_costs_the_same_with_any_number_of_permits():
    writes = [f"self.ranks[who] = n; self.staff.add(who); self.{name}.put(Member(who, n, []))" for name in ("rows", "indexed")]
    writes += ["self.rows[who].rank = 0", "del self.ranks[who]; self.staff.discard(who); self.rows.remove(who)"]
    writes += ["self.other += 1", "self.banned.add(who)", "self.nested[who.agent] = {'a': Member(who, n, [])}"]

    def costs(count):
        team = Team(LOOKUPS, writes)
        others = [Principal(f"s{number}", "acme") for number in range(20)]
        for who, write in product(others, (0, len(writes) - 1)):
            team.run(write, who)
        for who in [PEOPLE[0], *others[:count]]:
            for policy in range(len(LOOKUPS)):
                team.open(policy, who)
        found = [count_lines(lambda write=write: (team.run(write, PEOPLE[0]), team.serve())) for write in range(len(writes))]
        team.check()
        return found

    costs(0)  # fills the process's caches
    assert costs(20) == costs(0)


def test_a_full_cache_loses_no_revocation(monkeypatch):
    monkeypatch.setattr(evaluator, "POLICY_RESULTS_MAX", 3)
    team = Team(["who not in self.staff"], ["self.staff.add(who)"])
    for who in PEOPLE:
        team.open(0, who)
    for who in PEOPLE:
        team.run(0, who)
        team.serve()
        team.check()


def test_an_aborted_decision_is_repeated_after_any_write(monkeypatch):
    def abort(*given):
        raise ReadAborted("time", "too slow")

    team = Team(["True"], ["self.other += 1"])
    with monkeypatch.context() as patch:
        patch.setattr(Evaluator, "_run_guarded", abort)
        team.open(0, PEOPLE[0])
    assert team.decisions == {0: False}
    team.run(0, PEOPLE[1])
    team.serve()
    assert team.decisions == {0: True}


def test_only_a_change_of_metadata_that_concerns_permits_makes_them_due():
    team = Team(["True"], ["self.other += 1"])
    team.open(0, PEOPLE[0])
    team.metadata.absorb(replace(team.metadata.current, version=99))
    team.run(0, PEOPLE[0])
    assert not team.fanout.subscribers.unserved

    team.metadata.deleted = frozenset({"tally"})
    assert team.fanout.subscribers.unserved
    team.serve()
    assert team.decisions == {0: False}


def test_a_write_does_not_serve_the_permits_that_only_an_earlier_write_has_affected(monkeypatch):
    team = Team(["who in self.ranks"], ["self.ranks[who] = n"])
    for who in PEOPLE:
        team.open(0, who)
    team.run(0, PEOPLE[0])
    team.serve()

    served = []
    monkeypatch.setattr(type(NO_OBSERVER), "report_read_failures", lambda observer, live, who: who and served.append(who))
    for who in PEOPLE[1:]:
        team.run(0, who)
        team.serve()
    assert served == PEOPLE[1:]
