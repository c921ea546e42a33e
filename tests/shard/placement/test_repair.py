"""Tests for the one order that each defect of a shard leads to, and for the counts and limits of a draft."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from cluster.errors import InvalidRequest
from cluster.shard.placement.move import CATCH_UP_ENTRIES, Action, next_replacement
from cluster.shard.placement.plan import Cause, Move
from cluster.shard.placement.repair import find_repair, order_repair
from tests.seeds import chance
from tests.shard.placement.executor import RULES
from tests.shard.placement.views import draft_of, report

LAG_MAX = RULES.catch_up_entries


def repair_first(draft):
    """Repair the first shard, and describe its order or the reason why it has none."""
    shard = min(draft.known)
    if (repair := find_repair(draft, shard, draft.known[shard])) is not None:
        order_repair(draft, repair)

    order, explanation = draft.orders.get(shard), draft.explained.get(shard)
    if order is not None:
        return f"{order.cause.name} {explanation.why}"
    return f"{'queued' if explanation.queued else explanation.state.value}: {explanation.why}" if explanation else "sound"


@pytest.mark.parametrize(
    ("shards", "cluster", "expected"),
    [
        (["abc"], {}, "sound"),
        (["abc"], {"dead": "c"}, "UNSAFE from c to d"),
        (["abc"], {"removed": "c"}, "UNSAFE from c to d"),
        (["abc", "abd"], {"dead": "c"}, "UNSAFE from c to e"),
        (["abc"], {"dead": "c", "zones": "xyzxz"}, "UNSAFE from c to e"),
        (["abc"], {"dead": "c", "full": "de"}, "blocked: c is dead, and no other node can take a replica: every"),
        (["abc"], {"dead": "c", "full": "abde"}, "blocked: c is dead, and no other node can take a replica: none"),
        (["abc"], {"down": "c"}, "waiting: c appears dead; its replicas will be rebuilt in 20 s"),
        (["abcde"], {"names": "abcdef", "factor": 5, "dead": "e"}, "DEAD from e to f"),
        (["abcde"], {"names": "abcdef", "factor": 5, "dead": "de"}, "UNSAFE from d to f"),
        (["abcd"], {"dead": "d"}, "UNSAFE away from d"),
        (["abcd"], {}, "LEAVING away from b"),
        (["abcd"], {"down": "d", "leaving": "c"}, "LEAVING away from d"),
        (["abcd"], {"leaving": "d", "zones": "xyyzw"}, "LEAVING away from d"),
        (["abcd"], {"zones": "xyzzw"}, "LEAVING away from c"),
        (["abcd", "ade"], {}, "LEAVING away from d"),
        (["abcde"], {"down": "cde"}, "blocked: it has 5 voters and should have 3"),
        (["abcde"], {"suspect": "e"}, "LEAVING away from e"),
        (["abcde"], {"suspect": "cde"}, "blocked: it has 5 voters and should have 3"),
        ([report("abc", lags={"c": LAG_MAX + 1})], {"factor": 1}, "LEAVING away from c"),
        ([report("abc", lags={"c": LAG_MAX + 1})], {"factor": 1, "suspect": "b"}, "blocked"),
        (["ab"], {}, "UNSAFE to c"),
        (["ab"], {"names": "abc", "leaving": "c"}, "sound"),
        (["ab"], {"names": "abc", "draining": "c"}, "blocked"),
        (["ab+e"], {"zones": "xyzzz"}, "UNSAFE to e"),
        (["ab+e"], {"names": "abe"}, "UNSAFE to e"),
        (["ab+e"], {"suspect": "e"}, "UNSAFE to e"),
        (["ab+e"], {"unknown": "e"}, "UNSAFE to e"),
        (["ab+e"], {"suspect": "e", "draining": "e"}, "LEFT_OVER away from e"),
        (["ab+e"], {"down": "e"}, "LEFT_OVER away from e"),
        (["ab+e"], {"removed": "e"}, "LEFT_OVER away from e"),
        (["ab+e"], {"zones": "xyzxx"}, "LEFT_OVER away from e: e is no longer a suitable target"),
        (["abc"], {"leaving": "a"}, "LEAVING from a to d"),
        (["abc"], {"leaving": "c", "down": "b"}, "waiting"),
        (["a+d"], {"leaving": "a", "factor": 1}, "LEAVING from a to d"),
        ([report("abc+d", lags={"d": LAG_MAX + 1})], {"leaving": "a"}, "LEAVING from a to d"),
        ([report("abc+d", lags={"d": LAG_MAX, "b": LAG_MAX + 1})], {"leaving": "a"}, "LEAVING transferring leadership to c"),
        (["abc+d"], {"leaving": "a", "draining": "b"}, "LEAVING transferring leadership to c"),
        (["abc+d"], {"leaving": "a", "draining": "bc"}, "LEAVING transferring leadership to b"),
        ([report("abc+d", transferring_to=2)], {"leaving": "a"}, "waiting"),
        ([report("abc+d", outgoing=(1, 2))], {"leaving": "a"}, "waiting"),
        (["abc"], {"zones": "xxyzz"}, "SPREAD from a to d: two voters share a zone"),
        (["abc"], {"hosts": "xxyzz"}, "SPREAD from a to d: two voters share a host"),
        (["abc", "bce"], {"zones": "xxyzz"}, "SPREAD from b to d"),
        (["abc"], {"zones": "xxyzz", "draining": "b"}, "SPREAD from b to d"),
        (["cab+e"], {"zones": "xxyyz"}, "SPREAD from a to e"),
        (["abc+d"], {"zones": "xxyzz", "unknown": "bc"}, "waiting"),
        (["abc"], {"zones": "xxyzz", "unlabeled": "de"}, "sound"),
        (["abc"], {"zones": "xxyyx"}, "sound"),
        (["abcd"], {"first": 0, "hosts": "xxyzy"}, "SPREAD to e"),
        (["abcd+f"], {"first": 0, "names": "abcdef", "hosts": "xxyzyy"}, "SPREAD to f"),
        (["abcd"], {"first": 0, "hosts": "xxyzx"}, "SPREAD away from b"),
        (["abcd"], {"first": 0, "hosts": "xxyzx", "suspect": "c"}, "sound"),
        (["abcde"], {"first": 0, "hosts": "xxxyz"}, "SPREAD away from b"),
        (["abcde"], {"first": 0, "dead": "e"}, "DEAD away from e"),
        (["abcdef"], {"first": 0, "names": "abcdef"}, "LEAVING away from b"),
        (["ab"], {"first": 0, "factor": 1}, "UNSAFE to c"),
        (["ab"], {"rules": replace(RULES, moves_in_max=0)}, "queued"),
        (["ab+c"], {"rules": replace(RULES, moves_in_max=0)}, "UNSAFE to c"),
        (["ab", "bce+d", "bce+d"], {"full": "ce"}, "queued: it has 2 voters and should have 3; all nodes"),
        (["ab", "bce+d"], {"full": "ce"}, "UNSAFE to d"),
        (["ab", "abc+d", "abc+e"], {}, "queued: it has 2 voters and should have 3; a is at its limit"),
        (["abc", "bce+d", "bce+d"], {"zones": "xxyzx"}, "queued: two voters share a zone; all better nodes"),
    ],
)
def test_a_shard_gets_the_most_urgent_repair_that_is_safe_and_possible(shards, cluster, expected) -> None:
    assert repair_first(draft_of(shards, **cluster)).startswith(expected)


@pytest.mark.parametrize(("names", "shared", "best"), [("abcdefghij", 1, "j"), ("abcdefghij", 3, "d"), ("abcdefghj", 1, "d")])
def test_a_large_cluster_prefers_the_partners_of_a_shard_until_they_are_overloaded(names, shared, best) -> None:
    draft = draft_of(["abc", *["abj"] * shared], names, dead="c")
    assert draft.candidates(draft.known[1], "c")[0] == best


def test_shards_that_lose_the_same_node_follow_the_first_one() -> None:
    draft = draft_of(["abc", "abc", "def", "ghi"], "abcdefghijk", dead="c")
    draft.move(1, "c", "j", Cause.DEAD, "")
    assert draft.candidates(draft.known[2], "c")[:2] == ["j", "k"]


def test_a_draft_counts_replicas_leaders_and_moves_as_they_will_be_after_its_orders() -> None:
    source, names = chance(), "abcde"
    for _ in range(20):
        layouts = ["".join(source.sample(names, 3)) for _ in range(5)]
        learners = [source.choice(["", *sorted(set(names) - set(voters))]) for voters in layouts]
        draft = draft_of([f"{voters}+{learner}" for voters, learner in zip(layouts, learners, strict=True)], first=0)
        assert (draft.holds, draft.led) == (Counter("".join(layouts + learners)), Counter(each[0] for each in layouts))
        assert draft.fair_share == 3

        replicas, leads, receiving, sending = Counter(), Counter(), Counter(), Counter()
        for shard, (voters, learner) in enumerate(zip(layouts, learners, strict=True)):
            leaving, joining = source.choice([None, *names]), source.choice([None, *names])
            if source.random() < 0.3:
                draft.transfer(shard, voters[1], Cause.LEADERS, "")
            elif leaving != joining:
                draft.move(shard, leaving, joining, Cause.REPLICAS, "")
            order = draft.orders.get(shard)
            if not isinstance(order, Move):
                leaving = joining = None

            copies = {learner, joining} - {"", None, *voters}
            receiving.update(copies)
            sending[voters[0]] += len(copies)
            if shard != 0:
                replicas.update({*voters, joining} - {leaving, None})
                leads[getattr(order, "to", voters[0])] += 1

        assert (+draft.replicas, +draft.leads) == (replicas, leads)
        for name in names:
            assert draft.room_at(name) == (receiving[name] < RULES.moves_in_max)
            assert draft.room_to_send(name) == (sending[name] < RULES.moves_out_max)


def test_only_shards_that_may_need_an_order_are_evaluated_individually() -> None:
    calm = ["abc", report("abc", lags={"b": LAG_MAX})]
    restless = [report("abc", lags={"b": LAG_MAX + 1}), report("abc", held="manual"), report("abc", load=1), "abc+d", "dab"]
    shards = ["abc", *calm, *restless, report("abc", committed=False), "ab", "abc", "abc", None, "eab"]
    draft = draft_of(shards, first=0, draining="d", down="e", settings={"frozen_shards": (10,)}, avoid=[(11, "b")])

    assert list(draft.at_rest.values()) == [[1, 2]]
    assert draft.looked_at == [0, *range(3, 12)]
    assert list(draft.explained) == [12, 13]


def test_a_removed_node_is_away_and_gets_nothing() -> None:
    draft = draft_of([], removed="e")
    assert (draft.away("e"), draft.takes_replicas("e"), bool(draft.must_not_lead("e"))) == (True, False, True)


@pytest.mark.parametrize(
    ("zones", "hosts", "pairs", "exposed"),
    [
        ("", "", (0, 0), (True, True)),
        ("wxyz", "hhhh", (0, 0), (False, False)),
        ("xxyz", "hijk", (1, 0), (True, False)),
        ("xxxy", "hhii", (3, 1), (True, True)),
        ("wxyz", "", (0, 0), (False, True)),
    ],
)
def test_hosts_are_identified_within_their_zone(zones, hosts, pairs, exposed) -> None:
    domains = draft_of([], "abcd", zones=zones, hosts=hosts).domains
    assert (domains.crowding("xabcd"), domains.exposure("abcd")) == ((0, *pairs), (True, *exposed))


@pytest.mark.parametrize(
    ("before", "lost", "wanted", "expected"),
    [
        (report("ac"), 2, False, (Action.CHANGE, (1,), (2,), ())),
        (report("ab+c"), 3, True, (Action.CHANGE, (1, 2), (), ())),
        (report("ab+d", highest=7), 7, True, (Action.CHANGE, (1, 2), (3, 8), ((8, "c"),))),
        (report("ab"), 7, False, (Action.DONE, (), (), ())),
        (report("ab+c", lags={"c": CATCH_UP_ENTRIES + 1}), 7, True, (Action.WAIT, (), (), ())),
        (report("ab+c", lags={"c": CATCH_UP_ENTRIES}), 7, True, (Action.CHANGE, (1, 2, 3), (), ())),
        (report("abc"), 7, True, (Action.DONE, (), (), ())),
        (report("abc", committed=False), 3, True, (Action.WAIT, (), (), ())),
        (report("abc", outgoing=(1, 2)), 3, True, (Action.WAIT, (), (), ())),
    ],
)
def test_a_lost_replica_is_removed_before_its_node_gets_a_new_one(before, lost, wanted, expected) -> None:
    step = next_replacement(before.status, lost, "c", wanted=wanted)
    assert (step.action, step.voters, step.learners, step.places) == expected


def test_a_lost_sole_voter_cannot_be_replaced() -> None:
    with pytest.raises(InvalidRequest, match="only voter"):
        next_replacement(report("c").status, 1, "c", wanted=True)
