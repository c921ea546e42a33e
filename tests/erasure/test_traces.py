"""Erases unique words in generated runs, waits until the printed dates, and searches every file for them."""

from __future__ import annotations

import math
import re
from contextlib import closing
from functools import partial
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import pytest

from cluster.ids import DocumentId
from cluster.node.admin.spaces.documents import DISKS_CLEAR_DAYS
from cluster.node.core.files import reconciler
from cluster.node.core.retention import purger
from cluster.shard.archive.names import BASES, DAY_MS, FILES, LOGS
from cluster.shard.archive.retention import CLEAR_AFTER_DAYS
from cluster.shard.compaction import CompactionConfig
from cluster.shard.model.purge_summary import marker_of
from cluster.shard.storage import rocks
from tests.erasure.events import BRIEF_EVENTS, pass_a_day
from tests.erasure.nodes import ARCHIVE_DAYS, StoredWorld
from tests.erasure.planting import BUNDLE, Fate, Subject
from tests.erasure.search import check_absent, check_present, read_files
from tests.node.core.world import SHORT_LOGS
from tests.seeds import first_seed, named_seeds, share

pytestmark = pytest.mark.slow

SEEDS_IN_CI = 1
SEEDS_IN_FULL = 100
PURGE_DAYS = 1
"""The printed dates count from the purge of the tombstone."""
TTL_DAYS = 30
"""RocksDB measures this period with the real clock, so a run forces the rewrite that ends it, without restarting a node."""
POLL_MS = 150
"""Replaces polling intervals of seconds and minutes, because the nodes run only briefly between two jumps of their clocks."""
IN_MEMORY = Path("/dev/shm")
MANUAL = Path(__file__).parents[2] / "docs" / "limits.md"

EXCEPTIONS = {
    "A document that still exists": lambda fate, word: fate is Fate.HISTORY_ERASED and word.use in ("key", "reason"),
    "The shard and its archive": None,  # the marker is none of the digests that `Word` searches for
    "Copies": None,
    "A node that is down": None,
    "Data set aside": None,
    "Records of faults and rollouts": None,
    "Usage counters": None,
    "The bucket": None,
    "Packs in the archive": None,
    "An archive that does not expire": None,
    "Unreadable archive objects": None,
}
"""What the manual says remains, with the planted words that each exception covers. None covers no word of any run."""
IN_THE_STATE = ("key", "dictionary key", "field", "indexed", "member")


def test_the_exceptions_are_those_of_the_manual():
    section = MANUAL.read_text().partition("### What remains after the printed date")[2].partition("\n#")[0]
    assert re.findall(r"^\| (.+?) \|", section, re.MULTILINE) == ["Where", *EXCEPTIONS]


@pytest.fixture
def folder():
    """A temporary folder, in memory where possible, because RocksDB and the archive sync thousands of times in a run."""
    with TemporaryDirectory(dir=IN_MEMORY if IN_MEMORY.is_dir() else None) as name:
        yield Path(name)


def is_excepted(subject, word):
    return any(covers(subject.fate, word) for covers in EXCEPTIONS.values() if covers is not None)


def erased_words(subjects):
    return [word for each in subjects if each.fate is not Fate.KEPT for word in each.words if not is_excepted(each, word)]


def words_of(subject, *uses):
    return [word for word in subject.words if word.use.startswith(uses)]


def shuffle_and_run(random, world, steps, events):
    steps = [*steps, *(partial(each, random, world) for each in events)]
    for step in random.sample(steps, len(steps)):
        print(f"{world.now_ms:12.0f} ms", getattr(step, "func", step).__name__)
        step()
    world.boot_all()
    world.await_archive()


def check_search_of_logs(world, kept):
    """The search finds a word that was just written in every kind of log."""
    kept.write_field()
    world.await_archive()
    latest = words_of(kept, "field")[-1:]
    check_present(world.folder, "*/*.log", latest)
    check_present(world.folder, "*/*.wal", latest)
    check_present(world.archive_folder, f"{LOGS}**/*", latest)


def check_search_of_the_rest(world, kept):
    """The search finds what was not erased in tables and bases, also as a digest."""
    for folder, pattern in ((world.folder, "*/*.sst"), (world.archive_folder, f"{BASES}*/*/*")):
        check_present(folder, pattern, words_of(kept, *IN_THE_STATE))
        check_present(folder, pattern, words_of(kept, "member"), "BLAKE2b in hex")
        check_present(folder, pattern, words_of(kept, "file"), "SHA-256 in hex")
    check_present(world.folder, "*/*.sst", words_of(kept, "file"))
    check_present(world.archive_folder, f"{FILES}**/*", words_of(kept, "file"))


def pass_days(world, days):
    for _ in range(days):
        world.skip(DAY_MS)
        world.trim_archive()


def check_printed_dates(world, kept, subjects):
    """Whatever is deleted TTL_DAYS before the date for disks is rewritten by that date."""
    erased = erased_words(subjects)
    disk_days = PURGE_DAYS + DISKS_CLEAR_DAYS - TTL_DAYS
    pass_days(world, disk_days - 1)
    world.skip(DAY_MS * 2 / 3)
    for node in world.running:
        node.engine.expire_tables()
    world.skip(DAY_MS / 3)
    check_absent(world.folder, erased)

    world.trim_archive()
    pass_days(world, PURGE_DAYS + ARCHIVE_DAYS + CLEAR_AFTER_DAYS - disk_days)
    check_absent(world.archive_folder, erased)
    check_search_of_the_rest(world, kept)


def check_markers(world, erased, others):
    """Only the erased document has left a marker."""
    stored = b"".join(read_files(world.folder).values())
    assert [each for each in (erased, *others) if marker_of(DocumentId(each.space, each.key)) in stored] == [erased]


def check_restored(world, subjects):
    """A restored node removes the erased data within a day. Only a tombstone, with its key and reason, waits for its purge."""
    for _ in range(3):
        world.skip(rocks.SCRUB_PAUSE_MS)
    world.skip(DAY_MS / 3)
    check_absent(world.folder, [word for word in erased_words(subjects) if word.use not in ("key", "reason")])


@pytest.mark.parametrize(
    "seed", named_seeds("ERASURE_SEEDS") or share(range(first_seed(), first_seed() + SEEDS_IN_FULL), SEEDS_IN_CI)
)
def test_no_file_keeps_an_erased_word_beyond_the_printed_date(seed, folder, monkeypatch):
    print(f"ERASURE_SEEDS={seed} .venv/bin/pytest tests/erasure")
    random = Random(seed)
    monkeypatch.setattr(purger, "ROUND_MS", POLL_MS)
    monkeypatch.setattr(reconciler, "LOOK_MS", POLL_MS)
    if random.random() < 0.5:
        monkeypatch.setattr(rocks, "SMALL_FAMILY_BYTES", 0)  # large column families are not compacted every hour
    nodes = random.choice((1, 3))
    options = {
        "nodes": nodes,
        "replication_factor": nodes,
        "shards": random.randint(1, 2),
        "compaction": random.choice((SHORT_LOGS, CompactionConfig())),
    }
    archives = folder / "archives"
    archives.mkdir()

    with closing(StoredWorld(folder / "original", archives, random.randbytes(16), seed=seed, **options)) as world:
        client = world.bootstrap()
        for space in ("patients", "visitors"):
            client.deploy(space, BUNDLE)
        subjects = [Subject(random, world, space) for space in ("patients", "patients", "patients", "visitors")]
        kept, erased, edited, visitor = subjects
        subjects.append(refused := Subject(random, world, "patients", is_created=False))
        plantings = [step for each in subjects for step in each.plantings]
        shuffle_and_run(random, world, plantings, random.sample([*BRIEF_EVENTS, pass_a_day], 3))
        check_search_of_logs(world, kept)

        planted_ms = world.wall_ms
        world.run(100)
        erasures = [erased.erase, edited.erase_history, visitor.delete_space, refused.erase]
        shuffle_and_run(random, world, erasures, random.sample(BRIEF_EVENTS, 2))

        at_ms, gone = random.choice(
            [(math.inf, subjects), (planted_ms, [erased, edited, refused])]
        )  # an earlier time has the space
        with closing(world.restored(folder / "restored", at_ms)) as restored:
            check_restored(restored, gone)
            check_printed_dates(restored, kept, gone)
        check_printed_dates(world, kept, subjects)
        check_markers(world, erased, [kept, edited, visitor, refused])
