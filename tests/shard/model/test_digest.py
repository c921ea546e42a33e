"""Tests that replicas that applied the same commands have equal digests, wherever each started counting."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from cluster.ids import LogIndex
from cluster.shard.model.digest import SUMS_KEPT, AppliedDigest, difference
from cluster.shard.model.entries import LogCommand
from cluster.shard.storage.engine import Batch
from tests.shard.parts import Parts

STEPS = st.lists(st.tuples(st.integers(1, 5), st.binary(min_size=32, max_size=32)), min_size=1, max_size=30)


def digest_of(steps: list[tuple[int, bytes]], origin: int) -> AppliedDigest:
    """Applied are entries at rising indexes, with gaps of entries that changed nothing; those up to `origin` are not known."""
    digest, index = AppliedDigest(LogIndex(origin)), 0
    for gap, chains in steps:
        index += gap
        if index > origin:
            digest.add(LogIndex(index), chains)
    return digest


def between(digest: AppliedDigest, first: int, last: int) -> int:
    earlier, later = digest.through(LogIndex(first)), digest.through(LogIndex(last))
    assert earlier is not None
    assert later is not None
    return difference(later, earlier)


@given(steps=STEPS, data=st.data())
def test_a_range_has_the_same_sum_wherever_counting_began(steps: list[tuple[int, bytes]], data: st.DataObject) -> None:
    end = sum(gap for gap, _ in steps)
    one, other = (digest_of(steps, data.draw(st.integers(0, end))) for _ in range(2))
    first = data.draw(st.integers(max(one.origin, other.origin), end))
    last = data.draw(st.integers(first, end + 3))
    assert between(one, first, last) == between(other, first, last)


@given(steps=STEPS, data=st.data())
def test_beginning_to_count_later_is_like_never_having_known_the_entries_before(
    steps: list[tuple[int, bytes]], data: st.DataObject
) -> None:
    """A leader compares nothing that spans the place where its own sums begin."""
    end = sum(gap for gap, _ in steps)
    place = data.draw(st.integers(0, end + 3))
    digest, later = digest_of(steps, 0), digest_of(steps, place)
    changes = 0 < place < digest.index
    assert digest.begin_behind(LogIndex(place)) == changes
    if changes:
        assert (digest.origin, digest.first, digest.reported) == (place, place, place)
        assert (digest.index, digest.total) == (later.index, later.total)
        digest.add(LogIndex(end + 1), b"more")
        later.add(LogIndex(end + 1), b"more")
        assert digest.total == later.total
    assert not digest.begin_behind(LogIndex(0)), "what it gave up is not known any more"


@given(steps=STEPS, data=st.data())
def test_one_different_chain_changes_exactly_the_sums_that_cover_its_entry(
    steps: list[tuple[int, bytes]], data: st.DataObject
) -> None:
    place = data.draw(st.integers(0, len(steps) - 1))
    gap, chains = steps[place]
    wrong = [*steps[:place], (gap, bytes([chains[0] ^ 1]) + chains[1:]), *steps[place + 1 :]]
    right, differing = digest_of(steps, 0), digest_of(wrong, 0)
    at, end = sum(gap for gap, _ in steps[: place + 1]), sum(gap for gap, _ in steps)
    assert between(right, at - 1, at) != between(differing, at - 1, at)
    assert between(right, 0, end) != between(differing, 0, end)
    assert between(right, 0, at - 1) == between(differing, 0, at - 1)
    assert between(right, at, end) == between(differing, at, end)


def test_an_entry_that_is_too_old_or_unknown_has_no_sum() -> None:
    digest = AppliedDigest(LogIndex(10))
    assert digest.through(LogIndex(9)) is None
    for index in range(11, 11 + 3 * SUMS_KEPT):
        digest.add(LogIndex(index), b"chain")
    assert digest.through(LogIndex(11)) is None
    assert digest.through(LogIndex(digest.index - SUMS_KEPT + 1)) is not None
    digest.add(LogIndex(digest.index + 2 * SUMS_KEPT), b"chain")
    assert digest.through(LogIndex(digest.index - 2 * SUMS_KEPT - 1)) is None
    assert between(digest, digest.index - 1, digest.index) != 0


def test_replay_gives_the_same_sums_and_begins_again_after_an_entry_that_a_checkpoint_contains() -> None:
    """The sum of an entry with skipped commands is unknown, because the record has a later state of the document."""

    def entries(parts: Parts) -> list[list[LogCommand]]:
        return [[parts.create("a"), parts.create("b")], [parts.add("a", 1)], [parts.add("b", 2)], [parts.add("a", 3)]]

    first = Parts()
    for commands in entries(first):
        first.apply(*commands)
    replayed = Parts()
    for commands in entries(replayed):
        replayed.apply(*commands)
    assert replayed.applier.digest.total == first.applier.digest.total

    batch = Batch()
    first.cache.save(first.live("a"), batch)
    first.engine.write(batch)
    restarted = Parts(first.engine)
    for commands in entries(restarted)[:3]:
        restarted.replay(*commands)
    assert restarted.applier.digest.origin == 2, "a's first two entries are in its record"
    assert between(restarted.applier.digest, 2, 3) == between(first.applier.digest, 2, 3)
    restarted.replay(*entries(restarted)[3])
    assert restarted.applier.digest.origin == 4


@given(entries=st.lists(st.dictionaries(st.sampled_from("abc"), st.sampled_from([b"", b"1", b"2"]))), data=st.data())
def test_pauses_do_not_change_the_sums(entries, data) -> None:
    plain, paused, waiting = AppliedDigest(LogIndex(0)), AppliedDigest(LogIndex(0)), []

    def finish_one():
        index, key, chain = waiting.pop(data.draw(st.integers(0, len(waiting) - 1)))
        paused.fill(index, ("tally", key), chain, counts=bool(chain))

    for index, chains in enumerate(entries, 1):
        busy = [key for key in chains if data.draw(st.booleans())]
        if any(chains.values()):
            plain.add(index, b"".join(chains.values()))
        if busy:
            known = {("tally", key): None if key in busy else chain for key, chain in chains.items()}
            paused.hold(index, known, counts=any(known.values()))
            waiting += [(index, key, chains[key]) for key in busy]
        elif any(chains.values()):
            paused.add(index, b"".join(chains.values()))
        while waiting and data.draw(st.booleans()):
            finish_one()
        finished = min([index, *[each[0] - 1 for each in waiting]])
        assert paused.index <= finished
        assert paused.through(finished) == plain.through(finished)

    while waiting:
        finish_one()
    assert (paused.index, paused.total) == (plain.index, plain.total)
