"""The operations of the table. Each prepares a cluster, runs in `world.measured()`, and checks that it had its effect."""

from dataclasses import replace
from unittest.mock import patch

from cluster.documents.state.values.blob import UPLOAD_DIGITS
from cluster.documents.views.indexes import AffectedRange
from cluster.foundation.session.operations import Kind
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.retention import history
from cluster.shard.archive.names import PACKS
from cluster.shard.indexes.store import PLACE_BYTES_MAX, IndexStore
from cluster.shard.placement.rules import PlacementRules
from cluster.shard.reads import index_pages
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.files import PART_BYTES
from tests.costs.budgets import BYTES, ROWS
from tests.costs.contents import (
    ALARM_DAYS,
    CLUB,
    COUNTED,
    DAY_MS,
    GROUPED,
    ITEM,
    LISTENER,
    NOTE,
    OWNED,
    ROOM,
    SPARE_FIELD,
    SPARE_HANDLER,
    create,
    deploy,
    request,
    write,
)
from tests.costs.world import SHARD
from tests.node.core.alarm_cluster import Worker
from tests.node.core.world import SHORT_LOGS

PAGE = 5
"""The size of every result that a scenario asks for."""
SUBJECT = {"space": "items", "key": "subject"}
NEXT_VERSION = ITEM.replace("version=1", "version=2")


def reconfigure(world, down_ms=0, **settings):
    world.core = replace(world.core, **settings)
    world.restart(down_ms)


def count_of(world, key, space="items"):
    return request(world, Kind.READ, key, space=space)["count"]


def await_complete(world):
    """Run until every replica has its shard's log and history."""
    world.run_until(lambda: len({node.core.replicas[SHARD].applied for node in world.holders(SHARD)}) == 1)
    world.run_until(lambda: not any(each.incomplete for each in world.replicas()), 120_000)


# -- replicas ----------------------------------------------------------------------------------------------------------------


def restart(world):
    with world.measured():
        world.restart()
        write(world, "subject")


def fail_over(world):
    with world.measured():
        world.go_on_without(world.leading)
        write(world, "subject")


def add_listeners(world):
    deploy(world, "listeners", LISTENER, "Mirror")
    create(world, "link", world.size.links, "listeners")
    world.settle()
    world.restart()


def fail_over_listeners(world):
    add_listeners(world)
    fail_over(world)


def transfer_leader(world):
    successor = world.others(world.leading)[0]
    with world.measured():
        world.call("TransferLeader", shard_id=SHARD, to_node=successor.name)
    assert world.leading is successor


def miss_writes(world, count):
    """Stop a follower, write, and move the leadership. Return the follower."""
    absent, successor = world.others(world.leading)
    absent.crash(lose_unsynced=False)
    write(world, "plain000", count)
    world.call("TransferLeader", shard_id=SHARD, to_node=successor.name)
    world.settle()
    return absent


def catch_up(world):
    absent = miss_writes(world, 3 * world.compaction.every_entries)
    with world.measured():
        absent.boot()
        await_complete(world)


def catch_up_by_snapshot(world, **options):
    world.compaction = SHORT_LOGS
    world.restart()
    absent = miss_writes(world, 3 * SHORT_LOGS.every_entries)
    with world.measured(**options):
        absent.boot()
        await_complete(world)
    assert absent.core.replicas[SHARD].cache.generation, "a snapshot starts a generation"


def fill_history_gap(world):
    catch_up_by_snapshot(world, families=[Family.HISTORY])


def move(world):
    leaving = world.others(world.leading)[0]
    world.join("n4", world.client())
    world.settle()
    with world.measured():
        world.run_until(lambda: world.call("MoveReplica", shard_id=SHARD, from_node=leaving.name, to_node="n4")["done"])
        world.run_until(lambda: leaving not in world.holders(SHARD))
        await_complete(world)


def split(world):
    with world.measured():
        child = world.call("SplitShard", shard_id=SHARD)["child_shard_id"]
        world.run_until(lambda: len(world.holders(child)) == 3)
        await_complete(world)


def estimate_size(world):
    with world.measured():
        reconfigure(world, placement=PlacementRules())
        write(world, "subject", 2 * world.compaction.every_entries)


def verify(world):
    with world.measured():
        page = world.call("VerifyReplica", shard_id=SHARD)
        while page["after"]:
            page = world.call("VerifyReplica", shard_id=SHARD, after=page["after"])
    assert not page["problem"]


def checkpoint(world):
    write(world, "plain000")  # waits for the code
    client = world.client()
    for number in [client.submit(Kind.SEND, f"plain{each:03}", "add", space="items") for each in range(world.size.documents)]:
        assert client.reply_to(number).failure is None
    world.run(10)  # the followers apply the writes
    with world.measured():
        assert world.call("Checkpoint", shard_id=SHARD)["records"] == world.size.documents


# -- deployments -------------------------------------------------------------------------------------------------------------


def deployment_of(source):
    def run(world):
        with world.measured():
            assert deploy(world, "items", source)["changed"]

    return run


deploy_version = deployment_of(NEXT_VERSION)
remove_handler = deployment_of(NEXT_VERSION.replace(SPARE_HANDLER, ""))
remove_field = deployment_of(NEXT_VERSION.replace(SPARE_FIELD, ""))


def queried_deployment_of(source):
    def run(world):
        query(world)
        with world.measured():
            assert deploy(world, "items", source)["changed"]
            query(world)
            world.settle()
            assert query(world)["complete"]

    return run


deploy_comment = queried_deployment_of(ITEM + "# A comment.\n")
deploy_export = queried_deployment_of(ITEM.replace("return self.count", "return self.count + 1"))


def roll_back(world):
    deploy(world, "items", ITEM.replace("+= 2", "+= 3"))
    with world.measured():
        world.call("RollbackSpace", space="items")


def get_bundle(world):
    with world.measured():
        assert world.call("GetBundle", code_hash=world.leading.core.metadata.space("items").code_hash)["bundle"]


# -- the first use after a restart -------------------------------------------------------------------------------------------


def take_ask(world):
    with world.measured():
        worker = Worker(world, world.client(), space="items")
        world.run_until(lambda: worker.take(1) or worker.take(0, wait=True))


def ring_alarm(world):
    create(world, "soon", 1, alarm_s=60)
    world.settle()
    with world.measured():
        world.restart(60_000)
    assert count_of(world, "soon000") == 1


def ring_all_alarms(world):
    with world.measured():
        world.restart(ALARM_DAYS * DAY_MS)
    assert count_of(world, f"alarm{world.size.alarms - 1:03}") == 1


def time_out_all_asks(world):
    with world.measured():
        world.restart(2 * ALARM_DAYS * DAY_MS)
    assert count_of(world, f"ask{world.size.asks - 1:03}") == 1


def notify_listeners(world):
    add_listeners(world)
    world.settle()
    with world.measured():
        write(world, "source")
    assert count_of(world, f"link{world.size.links - 1:03}", "listeners") == 1


def read_link(world):
    with world.measured():
        write(world, "source")
        assert request(world, Kind.SEND, "link000", "look", space="mirrors") == 1


def read_with_role(world):
    deploy(world, "clubs", CLUB, "Club")
    deploy(world, "matches", CLUB, "Match")
    create(world, "club", 1, "clubs")
    create(world, "match", 1, "matches")
    world.restart()
    with world.measured():
        assert request(world, Kind.READ, "match000", payload=b"", space="matches")["note"] == "for members"


def send_between_documents(world):
    with world.measured():
        request(world, Kind.SEND, "subject", "tell", {"key": "plain000"})
    assert count_of(world, "plain000") == 1


def connect(world):
    deploy(world, "rooms", ROOM)
    create(world, "room", 1, "rooms")
    world.restart()
    with world.measured():
        request(world, Kind.WATCH, "room000", payload=b"", space="rooms")
    assert count_of(world, "room000", "rooms") == 1


def query(world):
    return request(world, Kind.QUERY, "", "Items.ranked", {"limit": PAGE})


def query_first(world):
    with world.measured():
        assert len(query(world)["rows"]) == PAGE


def query_again(world):
    query(world)
    write(world, "subject")
    query_first(world)


def search_first(world):
    deploy(world, "notes", NOTE)
    create(world, "common", world.size.documents, "notes", text="tea")
    create(world, "rare", PAGE, "notes", text="tea cake")
    world.settle()
    world.restart()
    world.settle()  # followers replay their logs
    with world.measured():
        for text in ("tea", "cake", "tea ca*"):
            page = request(world, Kind.QUERY, "", "Notes.every", {"where": {"text": text}, "limit": PAGE}, "notes")
            assert len(page["rows"]) == PAGE


def find_in_short_steps(world, index, **query):
    """Measure a query of `OWNED`, including its work on postings and hits in memory. Return the rows."""
    number, row = world.metered(bytes), world.metered(tuple)
    read_postings, make_hit = IndexStore.postings, index_pages.PageRead._hit

    def postings(*arguments, **options):
        for chunk in read_postings(*arguments, **options):
            yield {number(each): weight for each, weight in chunk.items()}

    world.settle()
    with (
        patch.multiple(index_pages, STEP_COST=ROWS, ENTRIES_AT_ONCE=ROWS),
        patch.object(IndexStore, "postings", postings),
        patch.object(index_pages.PageRead, "_hit", lambda read, entry: (hit := make_hit(read, entry)) and row(hit)),
        world.measured(),
    ):
        return request(world, Kind.QUERY, "", f"Notes.{index}", {"limit": PAGE, **query}, "notes")["rows"]


def search_word_of_others(world):
    deploy(world, "notes", OWNED)
    create(world, "mine", world.size.documents, "notes", text="tea", owner="alice@acme")
    create(world, "other", 2 * world.size.documents, "notes", text="cake", owner="bob@acme")
    assert find_in_short_steps(world, "mine", where={"text": "cake"}) == []


def page_long_sort_value(world):
    deploy(world, "notes", OWNED)
    create(world, "long", world.size.documents, "notes", text="x" * PLACE_BYTES_MAX, owner="alice@acme")
    assert [row["document"] for row in find_in_short_steps(world, "by_text")] == [f"long{each:03}" for each in range(PAGE)]


def compare_live_searches(world):
    deploy(world, "notes", NOTE)
    create(world, "first", 1, "notes", text="tea")
    client = world.client(world.leading.name)
    for number in range(world.size.documents):
        search = {"where": {"text": f"word{number}"}}
        watch = client.submit(Kind.WATCH, "", "Notes.every", search, space="notes", credit=BYTES)
    assert client.reply_to(watch).failure is None
    world.settle()
    client.deltas.clear()
    with patch.object(AffectedRange, "includes", world.counting(AffectedRange.includes)), world.measured():
        create(world, "second", 1, "notes", **search["where"])
    assert [delta.watch for delta in client.deltas] == [watch]


def add_groups(world):
    deploy(world, "notes", GROUPED)
    for number in range(world.size.documents):
        request(world, Kind.CREATE, f"note{number}", "", {"text": f"{number:03}"}, "notes")
    world.settle()


def count_groups(world):
    return len(request(world, Kind.QUERY, "", "Notes", b"", "notes")["value"]["times"])


def group_first(world):
    add_groups(world)
    with world.measured():
        assert count_groups(world) == world.size.documents


def group_again(world):
    add_groups(world)
    count_groups(world)
    with world.measured():
        create(world, "new", 1, "notes", text="tea")
        assert count_groups(world) == world.size.documents + 1


def sum_first(world):
    with world.measured():
        assert request(world, Kind.QUERY, "", "Items", b"")["value"]["total"] == world.size.history


def build_index(world):
    for node in world.holders(SHARD):
        batch, cache = Batch(), node.core.replicas[SHARD].cache
        cache.indexer._root.clear(batch)
        node.engine.write(batch)
    with world.measured():
        world.restart()
        assert len(query(world)["rows"]) == PAGE


def query_linked(world):
    deploy(world, "counted", COUNTED, "Mirror")
    create(world, "link", world.size.links, "counted")
    world.settle()
    world.restart()
    world.settle()
    with world.measured():
        found = request(world, Kind.QUERY, "", "Mirrors", b"", space="counted")
    assert found["value"] == {"mirrors": world.size.links}


def follow_feed(world):
    with world.measured():
        assert request(world, Kind.QUERY, "", "Items", b'""')["changes"]


def list_keys(world, space="items"):
    return request(world, Kind.LIST, "", payload=b"", space=space, credit=PAGE)["documents"]


def list_large_documents(world):
    """A listing reads the checkpoints of the keys that it returns, so large ones shorten the page."""
    create(world, "a", PAGE, text="x" * 100 * world.size.documents)
    world.settle()
    world.restart()
    with world.measured():
        assert list_keys(world)


def list_page(world):
    with world.measured():
        assert len(list_keys(world)) == PAGE


# -- deletion ----------------------------------------------------------------------------------------------------------------


def repeat_failure(world):
    world.call("FinishUpgrade")
    request(world, Kind.SEND, "subject", "tell", {"key": "absent"})
    world.settle()
    with world.measured():
        (failure,) = world.call("ListFailures", space="items")["failures"]
        world.call("ResolveFailure", document=SUBJECT, position=failure["position"])


def erase(world):
    reconfigure(world, tombstones_kept_ms=3_000)
    query(world)
    with world.measured():
        world.call("EraseDocument", document=SUBJECT, reason="requested")
        query(world)
        world.run_until(lambda: all(node.core.replicas[SHARD].cache.purged.through for node in world.holders(SHARD)))
        query(world)


def expire(world, count=PAGE):
    deploy(world, "rooms", ROOM)
    create(world, "room", count, "rooms")
    world.settle()
    world.restart()
    with world.measured():
        world.run(11_000)
    assert not list_keys(world, "rooms")


def expire_many(world):
    expire(world, world.size.documents)


def delete_space(world):
    with world.measured():
        plan = world.call("GetPlan", delete_space={"space": "mirrors"})["plan"]
        world.call("DeleteSpace", space="mirrors", consent=plan["digest"])
    assert not world.call("DeleteSpace", space="mirrors")["waiting_for"]


def retain_history(world):
    reconfigure(world, 2 * DAY_MS, history_ms=DAY_MS)
    with world.measured():
        world.run(history.FIRST_MS)
    assert world.call("ReadHistory", document=SUBJECT)["earliest_index"] > 1


def retain_log(world):
    write(world, "subject", PAGE)
    last = world.leading.core.replicas[SHARD].applied
    reconfigure(world, log_kept_ms=1_000)
    with world.measured():
        world.run_until(lambda: world.leading.core.replicas[SHARD].log.snapshot.index >= last)


# -- the archive and transfers -----------------------------------------------------------------------------------------------


def start_archive(world, **settings):
    reconfigure(world, archive=ArchiveConfig(every_ms=1_000, object_bytes=4 * BYTES, **settings))
    world.run_until(world.store.bases)
    world.settle()


def back_up_base(world):
    with world.measured():
        start_archive(world)


def back_up_write(world, down_ms=0):
    start_archive(world)
    with world.measured():
        world.restart(down_ms)
        write(world, "subject")
    assert world.leading.core.replicas[SHARD].applied in world.store.entries()


def back_up_quiet_day(world):
    back_up_write(world, DAY_MS)


def back_up_erasure(world):
    start_archive(world)
    with world.measured():
        world.call("EraseDocument", document=SUBJECT, reason="requested")


def offload(world):
    create(world, "large", 1, text="x" * BYTES)
    start_archive(world, cold_after_ms=16_000, cold_bytes_min=BYTES)
    with world.measured():
        world.restart(60_000)
        world.run_until(lambda: world.store.names(PACKS))
    assert world.leading.core.replicas[SHARD].cache.is_cold("items", "large000")


def load_cold(world):
    offload(world)
    start_archive(world)  # without further scans for idle documents
    with world.measured():
        write(world, "large000")


def exported(world):
    (document,) = world.call("ExportDocuments", **SUBJECT)["documents"]
    world.restart()
    return {"state": document["state"], "code_hash": document["code_hash"]}


def import_document(world):
    copy = exported(world)
    with world.measured():
        documents = [{"key": "copy", "index": 1, **copy}]
        world.run_until(lambda: world.call("ImportDocuments", space="items", documents=documents)["results"] == [{}])
    assert count_of(world, "copy") == world.size.history


def import_file(world):
    data, copy = bytes(PART_BYTES), {"space": "items", "key": "copy"}
    with world.measured():
        for offset in (0, PART_BYTES):
            world.call("ImportFile", document=copy, upload="a" * UPLOAD_DIGITS, size=2 * PART_BYTES, offset=offset, data=data)


def fork(world):
    copy = exported(world)
    with world.measured():
        world.call(
            "ForkDocument",
            document={"space": "items", "key": "copy"},
            source="items/subject",
            position={"epoch": 1, "index": 1},
            **copy,
        )


def restore(world):
    copy = exported(world)
    with world.measured():
        world.call("RestoreDocument", document=SUBJECT, idempotency_key=bytes(range(16)), reason="undo", **copy)
