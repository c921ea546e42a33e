"""What happens to the cluster between comparisons. An episode fails if it cannot reach the state that it is named after."""

from __future__ import annotations

from dataclasses import replace

from tests.queries.notes import INDEXES, KEYS, MEASURES, PERMANENT, SCOPED, Query, draw_query, secret_of

ERASED_WITHIN_MS = 60_000


def crash_leader(driver):
    site = driver.site
    _crash_during_write(driver, site.await_leader(driver.random.choice(site.shards).shard))


def restart_all(driver):
    _crash_during_write(driver, *driver.site.running)


def _crash_during_write(driver, *nodes):
    key = driver.random.choice(list(driver.notes))
    note = driver.draw_edit(key)
    driver.start_put(key, note)
    driver.site.world.run(driver.random.randrange(5))
    driver.log("crash", *(node.name for node in nodes))
    driver.site.crash(*nodes)
    driver.put(key, note)


def _maybe_crash(driver):
    if driver.random.random() < 0.3:
        driver.random.choice((crash_leader, restart_all))(driver)


def lead_from_snapshot(driver):
    """A node misses writes, catches up from a snapshot, and then serves the queries."""
    site = driver.site
    shard = site.shard_of(driver.random.choice(KEYS))
    last = site.last_index(site.await_leader(shard), shard)
    away = driver.random.choice(site.world.holders(shard))
    site.crash(away)
    driver.write(6)
    for _ in site.polls("the truncation of the logs"):
        driver.put(driver.random.choice([key for key in KEYS if site.shard_of(key) == shard]))
        if site.truncated_index(shard) > last:
            break

    away.boot()
    site.hand_over(shard, away)
    assert site.snapshots_installed(away)


def split(driver):
    site, shards = driver.site, len(driver.site.shards)
    site.split()
    driver.check_race()
    _maybe_crash(driver)
    driver.check()
    site.world.boot_all()
    site.wait("the split", lambda: len(site.shards) > shards)


def edit_comment(driver):
    driver.deploy(replace(driver.code, revision=driver.code.revision + 1))


def add_index(driver):
    _add(driver, [INDEXES], intact=driver.code.indexes + driver.code.scoped)


def add_measure(driver):
    _add(driver, [MEASURES, SCOPED], intact=driver.code.scoped)


def _add(driver, kinds, intact):
    declared = driver.code.declared
    added = {driver.random.choice([name for name in names if name not in declared]) for names in kinds}
    _upgrade(driver, replace(driver.code, declared=declared | added), intact)


def remove_index_and_measure(driver):
    code = driver.code
    removed = {driver.random.choice(sorted(set(names) - PERMANENT)) for names in (code.indexes, code.measures, code.scoped)}
    _upgrade(driver, replace(code, declared=code.declared - removed), intact=code.indexes + code.scoped)


def change_export(driver):
    code = driver.code
    changes = {"bonus": code.bonus + 1, "exports_drafts": not code.exports_drafts, "shows_labels": not code.shows_labels}
    chosen = driver.random.sample(list(changes.items()), driver.random.randint(1, 2))
    _upgrade(driver, replace(code, **dict(chosen)), intact=())


def _upgrade(driver, code, intact):
    """Deploy code, write and read during the upgrades, and wait for them to end."""
    old = driver.code
    driver.deploy(code)
    _maybe_crash(driver)
    for _ in range(3):
        if driver.check_upgrading(old, intact):
            return
        driver.random.choice(driver.mirrors).read_page()
        driver.write(2)
        driver.site.world.run(driver.random.randrange(1_000))
    queries = [Query(), *(draw_query(driver.random, name) for name in code.indexes)]
    driver.site.wait("the upgrades", lambda: all(driver.site.ask(each)["complete"] for each in queries), every_ms=1_000)


def go_cold(driver):
    """Most notes move to the archive, where the next episode finds those that are not edited first."""
    site = driver.site
    site.wait("cold notes", lambda: 2 * sum(map(site.is_cold, driver.notes)) > len(driver.notes))
    _maybe_crash(driver)


def restore(driver):
    driver.site.restore()
    driver.connect()


def erase_some(driver):
    _erase(driver, driver.random.sample(sorted(driver.unerased), len(driver.unerased) // 3))


def erase_all(driver):
    _erase(driver, sorted(driver.unerased), "steam", "самовар", "work out")
    driver.check_everything()
    driver.check_feeds()
    driver.check_live()


def _erase(driver, keys, *shared_words):
    """Erase notes, and wait until no node stores a word of any erased note. No query helps with that."""
    site = driver.site
    assert site.traces(map(secret_of, keys)), "the scan finds words that are not erased"
    if driver.random.random() < 0.3:
        site.crash(driver.random.choice(site.running))
    for key in keys:
        driver.erase(key)
    site.world.boot_all()

    words = [*shared_words, *(secret_of(key) for key in KEYS if key not in driver.unerased)]
    deadline_ms = site.world.now_ms + ERASED_WITHIN_MS
    while (traces := site.traces(words)) and site.world.now_ms < deadline_ms:
        site.world.run(1_000)
    assert traces == [], "no erased word is left on any node"
    if site.purges:
        site.wait("the purges", lambda: not any(map(site.checkpoints, keys)))


DEPLOYMENTS = (add_index, change_export, edit_comment, add_measure, remove_index_and_measure)


def draw_episodes(seed, random, *, archives):
    """Draw a run's episodes. Ten consecutive seeds have each deployment with and without an archive."""
    episodes = [random.choice((crash_leader, restart_all)), lead_from_snapshot, split, DEPLOYMENTS[seed % len(DEPLOYMENTS)]]
    if random.random() < 0.3:
        episodes.append(random.choice(DEPLOYMENTS))
    random.shuffle(episodes)
    episodes.insert(random.randrange(len(episodes)), go_cold if archives else erase_some)
    # A restore comes last, because it leaves a single node.
    return [*episodes, erase_some, restore] if archives else episodes
