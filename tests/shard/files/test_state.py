"""Tests for Files: its accounts of holds against a model, and the states through which a missing file passes."""

import random
from collections import Counter

import pytest

from cluster.shard.files.state import SOUGHT_MAX, Files
from cluster.shard.messages.files import Hold
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from cluster.shard.storage.files import StoredFile
from tests.node.core.files.file_node import NAME, FileNode, hash_of, hold_of
from tests.seeds import seeds

NAMES, USERS, SIZES = [("album", "a"), ("album", "b")], ["alice", "bob"], {"0a": 1, "0b": 10, "0c": 100}
FILM = b"film"
HASH = hash_of(FILM)


@pytest.mark.parametrize("seed", seeds(range(4)))
def test_the_accounts_match_the_holds_and_references(seed):
    source, node = random.Random(seed), FileNode()
    files, batch, holds, named = node.files, node.turn.batch, {}, set()
    for step in range(250):
        name, hash, upload = source.choice(NAMES), source.choice([*SIZES]), source.choice("uvwxy")
        new, action = Hold(upload, *name, source.choice(USERS), hash, SIZES[hash], step), source.randrange(6)
        if action == 0:
            files.keep(new, batch)
            holds.setdefault(upload, new)
        elif action == 1:
            files.note_references(name, {hash: SIZES[hash]})
            named |= {hold for hold in holds.values() if (hold.hash, hold.key) == (hash, name[1])}
        elif action == 2:
            files.found_named({hash: SIZES[hash], "ff": 1})
            named |= {hold for hold in holds.values() if hold.hash == hash}
        elif action == 3:
            files.renew(new, batch)
            holds[upload] = new
        elif upload in holds:
            hold, doubted = holds.pop(upload), action == 4
            files.doubtful.clear()
            files.note_holder("n2", upload)
            files.release(hold, batch, doubted=doubted)
            assert bool(files.doubtful) == (doubted and all(each.hash != hold.hash for each in holds.values()))
            assert not files.holds_it("n2", upload)

        own = {hold for hold in holds.values() if hold.key == name[1]}
        unnamed = sum((Counter({hold.who: hold.size}) for hold in set(holds.values()) - named), Counter())
        assert (dict(files.unnamed), dict(files.held)) == (unnamed, Counter(hold.hash for hold in holds.values()))
        assert files.find(name, upload) == (holds[upload] if holds.get(upload) in own else None)
        assert files.promised_files(name) == {hold.hash: hold.size for hold in own}
        assert files.unnamed_in(name, "bob") == sum({hold.size for hold in own - named if hold.who == "bob"})
        replaced = {hold.size for hold in own} - {hold.size for hold in own - named} - {SIZES[hash]}
        assert files.replaced_bytes(name, {hash}) == sum(replaced)

    files.keep(hold_of(FILM, upload="a"), batch)
    node.end_turn()
    node.engine.corrupt(Family.BUNDLES, keys.file_note(b"a"), b"rotten")
    assert Files(node.engine).holds == holds, "a restart skips a corrupt hold"


@pytest.mark.parametrize(
    "change",
    [
        lambda files, batch: files.keep(hold_of(FILM), batch),
        lambda files, batch: files.promise(hold_of(FILM)),
        lambda files, batch: files.doubt([], []),
        lambda files, batch: files.need(HASH, 4),
        lambda files, batch: files.found_damaged(HASH, batch),
        lambda files, batch: files.note_damaged(HASH),
        lambda files, batch: files.node_connected(),
        lambda files, batch: files.archive_failed(),
        lambda files, batch: files.found_unarchived("00"),
        lambda files, batch: files.want((NAME, "u")),
    ],
)
def test_every_change_that_makes_work_wakes_the_file_task(change):
    node = FileNode()
    node.files.has_news, node.files.away["00"] = False, 1
    change(node.files, node.turn.batch)
    assert node.files.has_news


def test_a_missing_file_is_sought_at_the_peers_and_in_the_archive_before_it_is_gone():
    node = FileNode()
    files, missing = node.files, {HASH: 4}
    files.has_archive = True
    files.note_references(NAME, missing)
    files.found_nowhere(HASH, certain=True)
    files.need(HASH, 4)
    assert (files.lacking, files.away, files.awaited_files(), list(files.named_now)) == ({}, missing, [HASH], [(HASH, NAME)])

    files.read[HASH] = None
    files.node_connected()
    assert (files.lacking, files.away, files.read) == (missing, {}, {})
    files.found_nowhere(HASH, certain=False)
    files.archive_failed()
    assert files.lacking == files.away == missing

    files.read[HASH] = None
    files.found_unarchived(HASH)
    files.found_nowhere(HASH, certain=False)
    assert (files.lacking, files.away, files.read, files.awaited_files()) == (missing, {}, {}, [HASH])
    files.found_nowhere(HASH, certain=True)
    assert files.awaited_files() == []

    node.store(FILM)
    assert (files.lacking, files.gone, files.not_archived, list(files.settled)) == ({}, set(), set(), [HASH])


def test_a_node_without_an_archive_records_nothing_for_one():
    node = FileNode()
    node.files.has_news = False
    node.files.note_references(NAME, {node.store(FILM): 4})
    node.files.node_connected()
    assert (node.files.named_now, node.files.settled, node.files.has_news) == ({}, {}, False)


def test_a_new_upload_of_a_file_replaces_corrupt_chunks_that_nobody_has_read():
    node = FileNode()
    store = node.files.store
    node.store(FILM)
    node.engine.corrupt(Family.BUNDLES, keys.file_part(store.find(HASH).receipt, 0), b"rotten")
    node.store(FILM)
    assert store.part(store.find(HASH), 0) == FILM


def test_a_second_copy_of_a_file_replaces_the_first_and_keeps_its_archived_flag():
    node = FileNode()
    node.files.note_archived(HASH, node.turn.batch)
    node.store(FILM)
    node.files.note_archived(HASH, node.turn.batch)
    node.store(FILM)
    assert (node.count_rows(), node.files.store.find(HASH).archived) == (2, True)
    node.files.note_archived(HASH, node.turn.batch)
    assert not node.turn.batch

    node.corrupt_metadata(HASH)
    node.files.note_archived(HASH, node.turn.batch)
    assert not node.files.has(HASH)
    node.store(FILM)
    assert (node.files.has(HASH), node.files.store.has_orphans) == (True, True)


def test_a_file_can_be_read_before_its_batch_is_written():
    node = FileNode()
    store, file = node.files.store, StoredFile(node.files.new_receipt(), 4)
    store.put_part(node.turn.batch, file.receipt, 0, FILM)
    store.complete(node.turn.batch, HASH, file)
    assert store.part(store.find(HASH), 0) == FILM

    node.end_turn()
    assert (store.erase(node.turn.batch, HASH), store.find(HASH), store.erase(node.turn.batch, HASH)) == (4, None, 0)


def test_wanted_uploads_are_bounded_and_a_lost_node_no_longer_counts():
    files = FileNode().files
    assert all(files.want((NAME, str(number))) for number in range(SOUGHT_MAX))
    assert (files.want((NAME, "more")), files.want((NAME, "0"))) == (False, True)

    files.holders["0"], files.unknown[NAME, "0"] = {"n2", "n3"}, {"n2", "n3"}
    files.forget_node("n2")
    assert files.holders["0"] == files.unknown[NAME, "0"] == {"n3"}
