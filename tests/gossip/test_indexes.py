"""Tests that the member table's indexes, counters and history agree with its records, and the limits of what it accepts."""

from __future__ import annotations

import random
from collections import Counter

import pytest
from msgspec.structs import replace

from cluster.gossip import members as member_table
from cluster.gossip.broadcast import BroadcastQueue
from cluster.gossip.config import GossipConfig
from cluster.gossip.health import SCORE_MAX, STALL_MS_MIN, LocalHealth
from cluster.gossip.indexes import BucketHashes, hash_of
from cluster.gossip.member import EPISODES_MAX, Reachability, Transition, accusation
from cluster.gossip.members import INCARNATION_JUMP_MAX, Members
from cluster.gossip.messages import BUCKETS, Address, RejectReason, State, SyncRecord, SyncReply, encode_message
from cluster.gossip.sync import answer, compare, entries
from tests.gossip.cores import accusers, alive, dead, hints, left, load, node, suspect, table
from tests.seeds import chance, seeds

ALL_BUCKETS = (1 << BUCKETS) - 1


def change_at_random(members, source, now_ms):
    number, generation = source.randint(1, 9) + now_ms // 1_000, source.randint(1, 2)
    identity = {"generation": generation, "incarnation": source.randrange(1 + now_ms // 100)}
    announced = alive(number, zone=source.choice("xyz"), **identity)
    match source.randrange(12):
        case 0:
            members.expire(now_ms)
            members.forget_dead(now_ms)
        case 1:
            members.note(hints(number, generation=generation, sequence=source.randint(1, 9)))
        case 2 | 3:
            members.merge(
                SyncRecord(announced, source.choice(list(State)), accusers(3), source.randrange(300)), node(1), now_ms
            )
        case 4:
            source.choice([members.restate, members.restate, lambda: members.set_hints(b"")])()
        case 5 if source.random() < 0.1:
            members.remove([node(number)], 1)
        case _:
            against = [suspect(number, source.randint(10, 12), **identity), dead(number, **identity), left(number, **identity)]
            members.hear(source.choice([announced, announced, *against]), now_ms)


@pytest.mark.parametrize("seed", seeds(range(4)))
def test_the_indexes_agree_with_the_records_after_every_change(seed) -> None:
    source, members = random.Random(seed), table(config=GossipConfig(dead_retention_ms=400))
    for now_ms in range(0, 3_000, 10):
        change_at_random(members, source, now_ms)

        def names(listed):
            return sorted(member.alive.node for member in listed)

        by_state = {state: [member for member in members if member.state is state] for state in State}
        assert names(members.live()) == names(by_state[State.ALIVE] + by_state[State.SUSPECT])
        assert (names(members.suspects()), names(members.dead())) == (
            names(by_state[State.SUSPECT]),
            names(by_state[State.DEAD]),
        )
        assert members.population.zones == Counter(member.alive.tags.zone for member in by_state[State.ALIVE])
        assert members.population.unsuspected == len(by_state[State.ALIVE])
        assert all(member.taught for member in members.live())
        assert not any(member.accusers for member in by_state[State.ALIVE])

        hashes = BucketHashes()
        for entry in entries(members, ALL_BUCKETS):
            hashes.put(entry.node, hash_of(entry.node, entry.generation, entry.incarnation, entry.state, entry.hints))
        assert members.hashes.differing(hashes.encode()) == 0


def test_transitions_are_counted_and_recorded() -> None:
    members = table(3)
    for now_ms, update, what, since_ms in (
        (10, suspect(1, 2), Transition.SUSPECTED, 10),
        (20, suspect(1, 3), Transition.CONFIRMED, 10),
        (30, suspect(1, 2, incarnation=1), Transition.SUSPECTED, 10),
        (45, alive(1, incarnation=2), Transition.REFUTED, 45),
        (50, dead(1, 2, incarnation=2), Transition.DIED, 50),
        (60, alive(1, incarnation=3), Transition.RETURNED, 60),
        (70, left(1, incarnation=3), Transition.LEFT, 70),
        (80, alive(1, incarnation=4), Transition.RETURNED, 80),
        (90, alive(1, generation=2), Transition.RESTARTED, 80),
    ):
        members.hear(update, now_ms)
        member = members.get(node(1))
        episode = member.episodes[-1]
        assert (episode.at_ms, episode.what, episode.incarnation, member.since_ms) == (
            now_ms,
            what,
            update.incarnation,
            since_ms,
        )
        assert accusation(member) == (suspect(1, 2, 3) if what is Transition.CONFIRMED else update)

    counted = members.counters
    assert (counted.suspected, counted.refuted, counted.refute_ms, counted.died, counted.returned) == (2, 1, 35, 1, 1)
    assert len(members.changes) == 7, "the state stays the same in the second and third step"

    for generation in range(3, 3 + EPISODES_MAX):
        members.hear(alive(1, generation=generation), 100)
    assert [episode.generation for episode in member.episodes] == list(range(3, 3 + EPISODES_MAX))


@pytest.mark.parametrize(
    ("update", "reported", "keeps_paths"),
    [
        (alive(1, incarnation=1), False, True),
        (alive(1, incarnation=1, zone="other"), True, True),
        (replace(alive(1, incarnation=1), address=Address("moved", 1)), True, False),
        (alive(1, generation=2), True, False),
    ],
)
def test_reachability_is_measured_anew_for_another_process_or_address(update, reported, keeps_paths) -> None:
    members = table(1)
    members.get(node(1)).reach.record(8)
    members.hear(update, 5)
    assert (bool(members.changes), members.get(node(1)).reach.view().rtt_ms == 8) == (reported, keeps_paths)


def test_hints_and_load_count_only_if_they_are_newer_and_about_the_member_of_their_record() -> None:
    members = table(2)
    members.merge(SyncRecord(alive(1), State.ALIVE, (), 0, hints(2), load(2)), node(1), 0)
    for note in (hints(3), hints(1, generation=2), load(1, generation=2)):
        members.note(note)
    assert members.changes == []

    for make in (hints, load):
        for sequence in (1, 3, 3, 2):
            members.note(make(1, sequence=sequence))
    assert (len(members.changes), members.get(node(1)).hints_sequence, members.get(node(1)).load.sequence) == (4, 3, 3)


@pytest.mark.parametrize(("generation", "incarnation", "kept"), [(1, 1, True), (2, 0, False)])
def test_a_later_tombstone_keeps_hints_only_for_the_same_process(generation, incarnation, kept) -> None:
    members = table(1)
    members.note(hints(1))
    members.hear(dead(1), 0)
    members.merge(SyncRecord(alive(1, generation=generation, incarnation=incarnation), State.LEFT, (), 0), node(2), 0)
    assert (members.get(node(1)).state, members.get(node(1)).hints is not None) == (State.LEFT, kept)


@pytest.mark.parametrize(
    ("state", "expected"), [(State.SUSPECT, suspect(1, 3)), (State.DEAD, suspect(1, 2)), (State.LEFT, left(1))]
)
def test_a_synced_record_of_a_live_member_names_the_right_accusers(state, expected) -> None:
    members = table(3)
    members.merge(SyncRecord(alive(1), state, accusers(3), 0), node(2), 0)
    assert accusation(members.get(node(1))) == expected


@pytest.mark.parametrize("excess", [0, 1])
@pytest.mark.parametrize(
    ("make", "number", "generation", "base"),
    [(alive, 1, 1, 5), (dead, 1, 1, 5), (alive, 1, 2, 0), (alive, 2, 1, 0), (dead, 0, 1, 1)],
)
def test_an_incarnation_may_jump_only_so_far(make, number, generation, base, excess) -> None:
    members = table(1)
    members.restate()
    members.hear(alive(1, incarnation=5), 0)
    before = members.hashes.encode()

    members.hear(make(number, generation=generation, incarnation=base + INCARNATION_JUMP_MAX + excess), 0)
    assert (members.refusals[RejectReason.IMPLAUSIBLE_INCARNATION], members.hashes.encode() == before) == (excess, excess)


def test_the_oldest_removed_ids_are_forgotten_first(monkeypatch) -> None:
    monkeypatch.setattr(member_table, "REMOVED_MAX", 2)
    broadcasts = BroadcastQueue()
    members = Members(alive(0), GossipConfig(), broadcasts, LocalHealth())
    members.hear(alive(1), 0)

    members.remove([node(1), node(2), node(3)], 1)
    assert [members.is_removed(node(number)) for number in (1, 2, 3)] == [False, True, True]
    assert broadcasts.take(1_000, 1) == [encode_message(alive(0))]


def test_a_tombstone_is_shared_for_half_of_its_retention() -> None:
    members = table(2, GossipConfig(dead_retention_ms=100))
    members.hear(dead(1), 10)
    for now_ms, shared, known in ((59, 1, 2), (60, 0, 2), (109, 0, 2), (110, 0, 1)):
        members.forget_dead(now_ms)
        assert ([record.age_ms for record in answer(members, [node(1)] * 2, now_ms)], members.known) == ([49] * shared, known)
        assert len(compare(members, SyncReply(ALL_BUCKETS, [], [], False), now_ms).records) == 2 + shared


def test_a_comparison_exchanges_exactly_the_records_that_differ() -> None:
    here, there = table(4), table(6)
    here.remove([node(6)], 1)
    here.note(hints(1))
    there.hear(suspect(2, 3), 0)

    def differences():
        delta = compare(here, SyncReply(ALL_BUCKETS, entries(there, ALL_BUCKETS), [], False), 0)
        return [record.alive.node for record in delta.records], delta.wanted

    assert differences() == (["n1"], ["n2", "n5"])
    here.set_hints(b"")
    assert differences() == (["n0", "n1"], ["n2", "n5"])
    there.set_hints(b"")
    assert differences() == (["n1"], ["n2", "n5"])
    here.leave()
    assert differences() == (["n0", "n1"], ["n2", "n5"])


def test_rare_members_are_found_even_if_a_sample_misses_them() -> None:
    population, source = table(30).population, chance()
    for count, wanted in ((1, {"n7"}), (2, {"n7", "n9"}), (3, {"n7", "n9"}), (2, {"n7", "n8", "n9"})) * 3:
        drawn = [member.alive.node for member in population.draw(count, source, lambda each, w=wanted: each.alive.node in w)]
        assert len(drawn) == len(wanted.intersection(drawn)) == min(count, len(wanted))


def test_the_round_trip_time_is_estimated_as_in_tcp() -> None:
    reach = Reachability()
    for rtt_ms, smoothed_ms, high_ms in ((16, 16, 48), (32, 18, 58), (2, 16, 62)):
        reach.record(rtt_ms)
        assert (reach.view().rtt_ms, reach.rtt_high_ms) == (smoothed_ms, high_ms)


def test_a_stall_counts_once_and_only_if_it_is_long() -> None:
    health = LocalHealth()
    stalls = [(0, STALL_MS_MIN - 1), (0, STALL_MS_MIN), (0, STALL_MS_MIN + 1), (50, STALL_MS_MIN + 300)]
    assert [health.record_stall(*stall) for stall in stalls] == [0, STALL_MS_MIN, 0, 300]
    assert (health.stalls, health.stalled_ms, health.scale(10)) == (2, STALL_MS_MIN + 300, 30)

    health.adjust(100)
    assert health.score == SCORE_MAX


def test_two_tables_agree_on_a_departure_and_on_a_tombstone_that_was_renewed() -> None:
    here, there = table(), Members(alive(1), GossipConfig(), BroadcastQueue(), LocalHealth())
    here.hear(alive(1), 0)
    there.hear(alive(0), 0)
    there.leave()
    here.hear(left(1), 0)
    assert here.hashes.encode() == there.hashes.encode()

    later_ms = GossipConfig().dead_retention_ms // 2
    here.forget_dead(later_ms)
    here.merge(SyncRecord(alive(1, incarnation=1), State.DEAD, (), 7), node(2), later_ms)
    assert [record.age_ms for record in answer(here, [node(1)], later_ms)] == [7]
