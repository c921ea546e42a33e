"""Tests for the background work behind aggregates: its limits per turn, its pauses, and its waits for builds and code."""

import json
import math
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.errors import CodeMissing, Unavailable
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.persistence import slice_budget
from cluster.shard.reads import index_pages, live_queries, outdated, totals
from cluster.shard.scheduling import upgrade_pace
from cluster.shard.scheduling.upgrade_pace import BATCH_MS, IDLE_SCALE, IDLE_SHARE, SHARE
from tests.shard.lone_replica import raising
from tests.shard.parts import STREAM
from tests.shard.persistence.disk import name
from tests.shard.reads.leader import DOUBLED, Leader


def advance(leader):
    with leader.batch() as batch:
        return leader.totals.advance(leader.now_ms, batch)


def list_indexed(leader, keys):
    """Return the keys whose index entries are current."""
    store = leader.cache.indexer.store("tally")
    return "".join(key for key in keys if store.entry(key).position == leader.live(key).applied_through)


def follow(leader, cursor=(), feed="Lines"):
    """Return the next cursor of a feed, and the keys that it delivers."""
    _, cursor, _, changes = json.loads(leader.ask(leader.make_query(feed, json.dumps(cursor).encode())))["merged"]
    return cursor, "".join(each["document"] for each in changes)


@pytest.fixture
def unscaled(monkeypatch):
    """Give an idle node the batches of one that has clients."""
    monkeypatch.setattr(upgrade_pace, "IDLE_SCALE", 1)


def request_upgrades(leader, documents):
    leader.cache.touched = {}
    documents.upgrade(0)
    return "".join(key for _, key in leader.cache.touched)


@pytest.mark.parametrize(("limit", "value", "first"), [("CHANGED_AT_ONCE", 2, "ab"), ("CHANGED_BYTES", 1, "a")])
def test_a_query_waits_only_for_earlier_changes_which_are_indexed_in_slices(limit, value, first, monkeypatch):
    leader = Leader("abcde")
    leader.count()
    monkeypatch.setattr(totals, limit, value)
    for key in "abcd":
        leader.put(key, 1)
    assert not leader.totals.busy, "nobody has asked for these changes"

    assert leader.totals.answer(query := leader.make_query()) is None
    leader.put("e", 1)
    assert (advance(leader), list_indexed(leader, "abcde"), leader.totals.busy) == (True, first, True)
    assert not leader.settle(), "one signal wakes the query"
    assert (leader.totals.answer(query) is not None, list_indexed(leader, "abcde")) == (True, "abcd")


def test_the_backlog_of_changes_is_bounded_without_a_query(monkeypatch):
    monkeypatch.setattr(totals, "CHANGED_MAX", 2)
    leader = Leader()
    leader.count()
    for key, indexed in ("a", ""), ("b", ""), ("c", "abc"):
        leader.put(key, 1)
        assert leader.totals.busy == bool(indexed)
        leader.settle()
        assert key in indexed or key not in list_indexed(leader, "abc")
    assert list_indexed(leader, "abc") == "abc"


def test_a_query_whose_exports_are_queued_leaves_the_leader_idle():
    leader = Leader()
    leader.stand(STREAM)
    leader.put("a", 1)
    leader.reads.saturated = True
    assert leader.totals.answer(query := leader.make_query()) is None
    advance(leader)

    assert leader.totals.answer(query) is None
    assert (leader.totals.busy, leader.totals.deadline_ms, list_indexed(leader, "a")) == (False, math.inf, "")
    assert leader.settle()
    assert leader.totals.answer(query) is not None


def test_queries_fail_once_they_have_waited_too_long_for_a_build(monkeypatch):
    monkeypatch.setattr(totals, "BUILD_TURNS_MAX", 2)
    leader = Leader()
    leader.put("a", 3)
    leader.cache.indexer.narrow(5)
    leader.cache.indexer.narrow(leader.cache.interval[1])
    for _ in range(2):
        assert leader.totals.answer(leader.make_query()) is None
        leader.totals.rebuilding()
        assert (leader.totals.outdated, advance(leader), leader.totals.busy) == (True, True, False)
    with pytest.raises(Unavailable, match="being built"):
        leader.totals.answer(leader.make_query())

    leader.totals.housekeep()
    assert leader.settle()
    assert leader.count() == 3


def test_saved_changes_are_compared_with_live_queries_early_only_if_they_pile_up(monkeypatch):
    monkeypatch.setattr(totals, "MOVED_MAX", 1)
    leader = Leader()
    waiting = leader.stand(STREAM)
    for key, is_busy in ("a", False), ("b", True):
        leader.put(key, 1)
        leader.save_all()
        assert leader.totals.busy == is_busy
    advance(leader)
    assert (leader.totals.due, leader.totals.busy) == ([waiting], True)


@pytest.mark.parametrize("backlog_max", [1, 99])
def test_comparisons_continue_in_later_turns_unless_too_many_changes_wait(backlog_max, monkeypatch):
    monkeypatch.setattr(live_queries, "COMPARED_AT_ONCE", 2)
    monkeypatch.setattr(live_queries, "BACKLOG_MAX", backlog_max)
    leader = Leader()
    waiting = [leader.stand(("n1", number)) for number in range(5)]
    leader.put("a", 1)
    leader.put("b", 1)

    woken = []
    while leader.totals.stands:
        leader.now_ms = max(leader.now_ms, math.ceil(leader.totals.deadline_ms))
        advance(leader)
        woken.append(len(leader.totals.due))
    assert (leader.totals.due, woken) == (waiting, [5] if backlog_max == 1 else [1, 3, 5])


def test_the_rest_after_work_for_live_queries_grows_with_its_duration_and_the_watched_shards():
    leader = Leader()
    leader.stand(STREAM)
    leader.watched.add("another shard")
    leader.put("a", 0)
    leader.cache.observer = SimpleNamespace(report_read_failures=lambda *_: setattr(leader, "now_ms", leader.now_ms + 3))
    advance(leader)

    leader.put("a", 1)
    assert leader.totals.deadline_ms == leader.now_ms + totals.REST_FACTOR * 3 * 2


def begin_page(monkeypatch):
    """Return a leader with an unfinished page, its query, and the turns that a whole page takes."""
    monkeypatch.setattr(index_pages, "STEP_COST", 1)
    monkeypatch.setattr(index_pages, "ENTRIES_AT_ONCE", 1)
    leader = Leader()
    leader.count()
    query = leader.make_query("Lines.ranked", b"{}")
    turns = next(turn for turn in range(99) if leader.totals.answer(query))
    assert leader.totals.answer(query) is None
    return leader, query, turns


@pytest.mark.parametrize(("rounds", "restarts"), [(1, False), (2, True)])
def test_an_unfinished_page_is_forgotten_after_a_whole_round_without_its_query(rounds, restarts, monkeypatch):
    leader, query, turns = begin_page(monkeypatch)
    for _ in range(rounds):
        leader.totals.housekeep()
    assert next(turn for turn in range(99) if leader.totals.answer(query)) == turns - (not restarts)


def test_documents_with_unknown_code_are_left_out_only_after_a_wait():
    leader = Leader()
    leader.deploy(DOUBLED.replace("number: int\n", "number: int\n    size: int = 0\n").replace('sum("number")', 'sum("size")'))
    leader.metadata.absorb(ClusterMetadata(9, None, (Space("tally", leader.code_hash, 3, "operator@moot", 0),)))
    for waited_ms in 0, totals.CODE_WAIT_MS - 1:
        leader.now_ms += waited_ms
        with pytest.raises(Unavailable, match="code of some documents"):
            leader.count()

    leader.now_ms += 1
    assert leader.count() == 0


@pytest.mark.parametrize(("is_compiling", "reason"), [(False, "code of some documents"), (True, "compiling")])
def test_an_index_that_lacks_code_is_built_again_when_the_code_arrives(is_compiling, reason, monkeypatch):
    def get_unless_earlier(programs, code_hash):
        if code_hash != earlier:
            return get(programs, code_hash)
        if not is_compiling:
            programs.missing.add(code_hash)
        raise CodeMissing("compiling")

    leader = Leader()
    leader.put("a", 3)
    leader.save_all()
    earlier = leader.code_hash
    leader.deploy(DOUBLED)
    get = ProgramCache.get
    with monkeypatch.context() as patch:
        patch.setattr(ProgramCache, "get", get_unless_earlier)
        leader.cache.indexer.note_damage()
        with pytest.raises((Unavailable, CodeMissing), match=reason):
            leader.count()

    with pytest.raises(Unavailable, match="code of some documents"):
        leader.count()
    assert leader.count() == 3


def test_each_unknown_code_version_gets_a_full_wait():
    leader = Leader()
    leader.deploy(DOUBLED)
    leader.upgrade("a", leader.bundle)
    leader.deploy(DOUBLED.replace("number: int\n", "number: int\n    size: int = 0\n").replace('sum("number")', 'sum("size")'))
    for forgotten, waited_ms in (1, 0), (2, 10), (2, totals.CODE_WAIT_MS - 1):
        space = Space("tally", leader.code_hash, 3 + forgotten, "operator@moot", 0, leader.timeline[forgotten:])
        leader.metadata.absorb(ClusterMetadata(leader.metadata.current.version + 1, None, (space,)))
        leader.now_ms += waited_ms
        with pytest.raises(Unavailable, match="code of some documents"):
            leader.count()

    leader.now_ms += 1
    assert leader.count() == 0


@pytest.mark.parametrize(("event", "delivered"), [("nothing", ""), ("idle", "a"), ("rebuild", "a")])
def test_a_feed_repeats_an_unchanged_value_only_after_the_leader_has_lost_its_pins(event, delivered, monkeypatch):
    monkeypatch.setattr(totals, "FORGOTTEN_AFTER", 0)
    leader = Leader()
    cursor, first = follow(leader)
    leader.put("a", 0)
    assert (first, follow(leader, cursor)[1]) == ("abc", "")

    if event == "idle":
        leader.totals.housekeep()
    elif event == "rebuild":
        leader.cache.indexer.note_damage()
        leader.totals.rebuilding()
    leader.save_all()
    assert follow(leader, cursor)[1] == delivered


def test_only_the_last_upgrade_wakes_a_live_query_whose_rows_do_not_change():
    leader = Leader("ab")
    leader.deploy(DOUBLED)
    waiting = leader.stand(STREAM)
    for key, due in ("a", []), ("b", [waiting]):
        leader.now_ms += 30
        leader.upgrade(key, leader.bundle)
        leader.settle()
        assert (leader.due, leader.totals.outdated) == (due, not due)


def test_a_feed_with_an_open_gate_keeps_its_pins_across_a_deployment():
    leader = Leader()
    cursor, _ = follow(leader)
    leader.put("a", 0)
    follow(leader, cursor)
    leader.deploy(DOUBLED)
    assert follow(leader, cursor)[1] == ""


def test_a_deployment_restarts_unfinished_pages_and_retries_their_queries(monkeypatch):
    leader, query, turns = begin_page(monkeypatch)
    leader.settle()

    leader.deploy(DOUBLED)
    assert advance(leader)
    query = leader.make_query("Lines.ranked", b"{}")
    assert next(turn for turn in range(99) if leader.totals.answer(query)) == turns


@pytest.mark.parametrize(("moved_max", "is_busy"), [(0, True), (1, False)])
def test_slices_of_comparisons_are_an_interval_apart_unless_changes_pile_up(moved_max, is_busy, monkeypatch):
    monkeypatch.setattr(live_queries, "COMPARED_AT_ONCE", 2)
    monkeypatch.setattr(totals, "MOVED_MAX", moved_max)
    leader = Leader()
    for number in range(5):
        leader.stand(("n1", number))
    leader.put("a", 1)
    for _ in range(2):
        leader.now_ms = max(leader.now_ms, math.ceil(leader.totals.deadline_ms))
        advance(leader)
        leader.totals.due = []
        assert (leader.totals.busy, leader.totals.deadline_ms) == (is_busy, leader.now_ms + totals.LOOK_EVERY_MS)


def test_the_spaces_of_a_shard_take_turns(monkeypatch):
    leader = Leader()
    spaces = (leader.space, replace(leader.space, name="other"))
    leader.metadata.absorb(ClusterMetadata(9, None, spaces))
    leader.apply(*[replace(leader.create(key, code_hash=leader.code_hash), space="other") for key in "abc"])
    leader.count()
    leader.ask(replace(leader.make_query(), space="other"))
    leader.settle()

    monkeypatch.setattr(totals, "CHANGED_AT_ONCE", 1)
    for space in "tally", "other":
        leader.apply(*[replace(leader.message(key, "put", number=1), space=space) for key in "abc"])
        assert leader.totals.answer(replace(leader.make_query(), space=space)) is None
    advance(leader)
    advance(leader)
    stores = [leader.cache.indexer.store(space.name) for space in spaces]
    assert [sum(store.entry(key).position > 2 for key in "abc") for store in stores] == [1, 1]


def test_each_batch_of_upgrades_begins_when_the_pause_after_the_last_one_ends(monkeypatch, unscaled):
    monkeypatch.setattr(outdated, "BATCH_WEIGHT", 1)
    leader = Leader("abc")
    assert not leader.totals.outdated, "no space is queried"
    leader.deploy(DOUBLED)
    leader.count()
    monkeypatch.setattr(totals, "CHANGED_AT_ONCE", 1)
    leader.put("b", 1)
    leader.put("c", 1)
    leader.totals.housekeep()
    assert leader.totals.busy
    leader.settle()
    assert (list(leader.cache.touched), list_indexed(leader, "bc")) == ([name("a")], "bc")

    leader.cache.touched = {}
    leader.now_ms += 10
    leader.reads.scheduler.read_ms = leader.now_ms
    leader.upgrade("a", leader.bundle)
    leader.count()
    assert leader.totals.deadline_ms == leader.now_ms + 10

    leader.now_ms += 10
    advance(leader)
    assert list(leader.cache.touched) == [name("b")]


def test_no_batch_of_upgrades_is_requested_while_one_of_the_last_is_queued(monkeypatch, unscaled):
    monkeypatch.setattr(outdated, "BATCH_WEIGHT", 2)
    leader = Leader("abcd")
    leader.deploy(DOUBLED)
    documents = leader.find_outdated()
    documents.begin_round()
    assert request_upgrades(leader, documents) == "ab"

    leader.upgrading.add(name("b"))
    leader.upgrade("a", leader.bundle)
    documents.examine("a")
    documents.note_upgrade("a", 0)
    assert request_upgrades(leader, documents) == ""

    leader.upgrading.clear()
    assert len(request_upgrades(leader, documents)) == 2


@pytest.mark.parametrize(("each_ms", "batch"), [(None, "a"), (500.0, "a"), (BATCH_MS / 3, "abc"), (0.0, "abcd")])
def test_a_batch_of_upgrades_is_sized_by_their_cost(each_ms, batch, unscaled):
    leader = Leader("abcd")
    leader.deploy(DOUBLED)
    leader.set_upgrade_ms(each_ms)
    documents = leader.find_outdated()
    documents.begin_round()
    assert request_upgrades(leader, documents) == batch


@pytest.mark.parametrize(("each_ms", "weight"), [(BATCH_MS, 16), (0.0, 1)])
@pytest.mark.parametrize(("has_clients", "size"), [(True, 1), (False, IDLE_SCALE)])
def test_only_a_node_without_clients_has_larger_batches(has_clients, size, each_ms, weight, monkeypatch):
    monkeypatch.setattr(outdated, "BATCH_WEIGHT", weight)
    leader = Leader("abcdef")
    leader.deploy(DOUBLED)
    leader.set_upgrade_ms(each_ms)
    if has_clients:
        leader.reads.scheduler.read_ms = 0
    documents = leader.find_outdated()
    documents.begin_round()
    assert len(request_upgrades(leader, documents)) == size


def test_the_shards_of_a_node_take_turns_and_book_again_if_upgrades_turn_out_to_be_costly():
    leader = Leader("abcd")
    leader.deploy(DOUBLED)
    leader.set_upgrade_ms(None)
    leader.reads.scheduler.read_ms = leader.now_ms
    shards = [leader.find_outdated() for _ in range(3)]
    for documents in shards:
        documents.begin_round()
    assert [request_upgrades(leader, documents) for documents in shards] == ["a", "", ""]
    assert [documents.deadline_ms for documents in shards[1:]] == [BATCH_MS / SHARE, 2 * BATCH_MS / SHARE]

    leader.set_upgrade_ms(100.0)
    for documents in shards[1:]:
        documents.upgrade(documents.deadline_ms)
    assert (shards[2].deadline_ms - shards[1].deadline_ms, list(leader.cache.touched)) == (100 / SHARE, [])
    shards[1].upgrade(shards[1].deadline_ms)
    assert list(leader.cache.touched) == [name("a")]


def test_turns_that_were_booked_on_an_idle_node_are_booked_again_once_it_has_clients(unscaled):
    leader = Leader("abcd")
    leader.deploy(DOUBLED)
    leader.set_upgrade_ms(BATCH_MS)
    shards = [leader.find_outdated() for _ in range(3)]
    for documents in shards:
        documents.begin_round()
    assert [request_upgrades(leader, documents) for documents in shards] == ["a", "", ""]
    assert shards[2].deadline_ms - shards[1].deadline_ms == BATCH_MS / IDLE_SHARE

    leader.reads.scheduler.read_ms = leader.now_ms
    for documents in shards[1:]:
        documents.upgrade(documents.deadline_ms)
    assert (shards[2].deadline_ms - shards[1].deadline_ms, list(leader.cache.touched)) == (BATCH_MS / SHARE, [])


def test_the_progress_of_upgrades_has_their_total_and_the_time_left():
    leader = Leader("abcd")
    leader.count()
    assert leader.totals.upgrade_progress() == {"tally": (4, 4, 0)}

    leader.deploy(DOUBLED)
    leader.count()
    found = [leader.totals.upgrade_progress()["tally"]]
    began_ms = leader.now_ms
    for keys in "a", "bcd":
        for key in keys:
            leader.upgrade(key, leader.bundle)
        leader.now_ms = began_ms + 1_000
        leader.count()
        leader.totals.housekeep()
        leader.settle()
        found.append(leader.totals.upgrade_progress()["tally"])
    assert found == [(0, 4, None), (1, 4, 3_000), (4, 4, 0)]


# -- the search for outdated documents -------------------------------------------------------------------------------


def test_only_living_documents_that_can_be_upgraded_are_outdated():
    leader = Leader("abcd")
    leader.deploy(DOUBLED)
    leader.live("a").frozen = "by an operator"
    leader.live("b").instance = None
    leader.cache.documents.pop(name("c"))
    documents = leader.find_outdated()
    assert [documents.examine(key) for key in "abcdx"] == [False, False, True, True, False]


def test_documents_that_stay_outdated_take_turns_and_are_requested_once_per_round(monkeypatch):
    monkeypatch.setattr(outdated, "UPGRADED_AT_ONCE", 2)
    leader = Leader()
    leader.deploy(DOUBLED)
    documents, requested = leader.find_outdated(), []
    for allowance in 2, 2, 9:
        monkeypatch.setattr(outdated, "UPGRADED_AT_ONCE", allowance)
        documents.begin_round()
        assert documents.deadline_ms < math.inf
        requested.append(request_upgrades(leader, documents))
        assert (documents.deadline_ms, request_upgrades(leader, documents)) == (math.inf, "")
    assert requested == ["ab", "ca", "bca"]


@pytest.mark.parametrize(("batch_weight", "batch"), [(3, "a"), (4, "ab"), (6, "ab"), (7, "abc")])
def test_large_exports_make_batches_smaller(batch_weight, batch, monkeypatch, unscaled):
    leader = Leader("abcd")
    monkeypatch.setattr(outdated, "BATCH_WEIGHT", batch_weight)
    monkeypatch.setattr(outdated, "BYTES_PER_WEIGHT", len(leader.live("a").shown) // 2)
    leader.deploy(DOUBLED)
    documents = leader.find_outdated()
    documents.begin_round()
    assert request_upgrades(leader, documents) == batch


def test_the_search_proceeds_in_slices_up_to_its_limit(monkeypatch):
    monkeypatch.setattr(slice_budget, "ROWS_MAX", outdated.SHARES)
    monkeypatch.setattr(outdated, "OUTDATED_MAX", 4)
    leader = Leader("abcdef")
    leader.deploy(DOUBLED)
    documents = leader.find_outdated()
    documents.begin_round()
    assert request_upgrades(leader, documents) == "ab"

    for is_searching in True, True, False:
        assert documents.is_searching == is_searching
        documents.search()
    assert request_upgrades(leader, documents) == "abcd"


def test_a_small_batch_searches_for_only_as_many_documents_as_it_upgrades(unscaled):
    leader = Leader("abcdef")
    leader.deploy(DOUBLED)
    leader.set_upgrade_ms(BATCH_MS / 2)
    documents = leader.find_outdated()
    documents.begin_round()
    assert request_upgrades(leader, documents) == "ab"
    assert [key for key in "abcdef" if key in documents] == ["a", "b", "c"]


def test_the_search_waits_for_a_bundle_that_has_not_arrived():
    leader, other = Leader("a"), Leader("a")
    other.deploy(DOUBLED)
    documents = leader.find_outdated(other.space)
    assert (bool(documents), documents.is_searching, request_upgrades(leader, documents)) == (True, False, "")

    leader.deploy(DOUBLED)
    documents.begin_round()
    assert request_upgrades(leader, documents) == "a"


def test_a_document_whose_latest_bundle_is_missing_stays_outdated_but_is_not_upgraded(monkeypatch):
    leader = Leader("a")
    leader.deploy(DOUBLED)
    documents = leader.find_outdated()
    monkeypatch.setattr(outdated, "changes_exports", raising(CodeMissing("fetching")))
    assert (documents.examine("a"), "a" in documents) == (False, True)
