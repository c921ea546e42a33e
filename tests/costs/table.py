"""Every routine operation, and how its cost may depend on what the shard stores."""

from collections.abc import Callable
from typing import NamedTuple

from cluster.shard.proposals.alarms import Alarms
from cluster.shard.proposals.asks import Asks
from cluster.shard.proposals.cold_storage import ColdStorageQueue
from cluster.shard.proposals.connections import Connections
from cluster.shard.proposals.link_guard import LinkGuard
from cluster.shard.proposals.links import Links
from cluster.shard.proposals.outbox_relay import OutboxRelay
from cluster.shard.proposals.remote_policies.task import RemotePolicyTask
from cluster.shard.proposals.renewal_waits import RenewalWaits
from tests.costs import scenarios
from tests.costs.contents import Size
from tests.costs.scenarios import PAGE, SUBJECT


class Cost(NamedTuple):
    """An expected cost. grows_with: the fields of `Size` to which the total may be proportional."""

    kind: str
    grows_with: tuple[str, ...] = ()


def result(*grows_with):
    """Return a cost that is proportional to what it changes or returns. By default, that is the same at all sizes."""
    return Cost("result", grows_with)


def shard(*grows_with):
    """Return a cost that is proportional to the shard. docs/sizes.md must list it."""
    return Cost("shard", grows_with)


CONSTANT = Cost("constant")
SPACE = shard("documents", "alarms", "asks")
CHECKPOINTS = shard(*SPACE.grows_with, "links")
EVERYTHING = shard(*Size._fields)


class Row(NamedTuple):
    """One operation. covers: the leader tasks and admin methods that it must exercise."""

    name: str
    cost: Cost
    run: Callable
    covers: tuple = ()


def call(method, cost=CONSTANT, **request):
    """Return the row of an admin method that needs no preparation."""

    def run(world):
        with world.measured():
            world.call(method, **request)

    return Row(method, cost, run, (method,))


TABLE = [
    Row("restart", CONSTANT, scenarios.restart),
    Row("failover", CONSTANT, scenarios.fail_over),
    Row("failover with link handlers", shard("links"), scenarios.fail_over_listeners, (Links,)),
    Row("leadership transfer", CONSTANT, scenarios.transfer_leader, ("TransferLeader",)),
    Row("catch-up from the log", result(), scenarios.catch_up),
    Row("catch-up from a snapshot", CHECKPOINTS, scenarios.catch_up_by_snapshot),
    Row("filling a history gap", result(), scenarios.fill_history_gap),
    Row("move", EVERYTHING, scenarios.move, ("MoveReplica",)),
    Row("split", EVERYTHING, scenarios.split, ("SplitShard",)),
    Row("estimating the size", CHECKPOINTS, scenarios.estimate_size),
    Row("verifying a replica", CHECKPOINTS, scenarios.verify, ("VerifyReplica",)),
    Row("forced checkpoint", result("documents"), scenarios.checkpoint, ("Checkpoint",)),
    # Deployments
    Row("deploying a version", CONSTANT, scenarios.deploy_version, ("DeploySpace",)),
    Row("deploying a comment", CONSTANT, scenarios.deploy_comment),
    Row("changing an export", SPACE, scenarios.deploy_export),
    Row("removing a handler", SPACE, scenarios.remove_handler),
    Row("removing a field", SPACE, scenarios.remove_field),
    Row("rollback", CONSTANT, scenarios.roll_back, ("RollbackSpace",)),
    # Clients and documents
    Row("first ask", result(), scenarios.take_ask, (Asks,)),
    Row("first alarm", result(), scenarios.ring_alarm, (Alarms,)),
    Row("backlog of alarms", result("alarms"), scenarios.ring_all_alarms),
    Row("backlog of timeouts", result("alarms", "asks"), scenarios.time_out_all_asks),
    Row("change of a linked source", result("links"), scenarios.notify_listeners),
    Row("first query of a linked export", CONSTANT, scenarios.query_linked),
    Row("first use of a link", CONSTANT, scenarios.read_link, (LinkGuard,)),
    Row("first use of another document's policy", CONSTANT, scenarios.read_with_role, (RemotePolicyTask,)),
    Row("first message between documents", CONSTANT, scenarios.send_between_documents, (OutboxRelay,)),
    Row("first connection", CONSTANT, scenarios.connect, (Connections,)),
    Row("first query", result(), scenarios.query_first),
    Row("first search", result(), scenarios.search_first),
    Row("first sum", CONSTANT, scenarios.sum_first),
    Row("first grouped query", result("documents"), scenarios.group_first),
    Row("later grouped query", CONSTANT, scenarios.group_again),
    Row("comparing live searches", shard("documents"), scenarios.compare_live_searches),
    Row("searching for a word of others", shard("documents"), scenarios.search_word_of_others),
    Row("paging a long sort value", shard("documents"), scenarios.page_long_sort_value),
    Row("building an index", SPACE, scenarios.build_index),
    Row("later query", result(), scenarios.query_again),
    Row("first page of a feed", result(), scenarios.follow_feed),
    Row("listing", result(), scenarios.list_page),
    Row("listing large documents", CONSTANT, scenarios.list_large_documents),
    # Deletion
    Row("erasure and purge", CONSTANT, scenarios.erase, ("EraseDocument",)),
    Row("expiry", result(), scenarios.expire),
    Row("expiry of many", result("documents"), scenarios.expire_many),
    Row("deleting a space", result("links"), scenarios.delete_space, ("DeleteSpace", "GetPlan")),
    Row("history retention", EVERYTHING, scenarios.retain_history),
    Row("log retention", CONSTANT, scenarios.retain_log),
    # The archive
    Row("base backup", CHECKPOINTS, scenarios.back_up_base),
    Row("backup of a write", result(), scenarios.back_up_write),
    Row("backup of a quiet day", CHECKPOINTS, scenarios.back_up_quiet_day),
    Row("backup of an erasure", CONSTANT, scenarios.back_up_erasure),
    Row("offloading", CHECKPOINTS, scenarios.offload),
    Row("loading a cold document", CONSTANT, scenarios.load_cold, (ColdStorageQueue,)),
    # Other admin methods
    Row("import", result(), scenarios.import_document, ("ImportDocuments",)),
    Row("importing a file", result(), scenarios.import_file, ("ImportFile",)),
    Row("repeating a failed command", CONSTANT, scenarios.repeat_failure, ("ListFailures", "ResolveFailure")),
    Row("fork", CONSTANT, scenarios.fork, ("ForkDocument",)),
    Row("restoring a document", CONSTANT, scenarios.restore, ("RestoreDocument",)),
    Row("downloading code", CONSTANT, scenarios.get_bundle, ("GetBundle",)),
    call("ChangeStanding", node_id="n3", standing="NODE_STANDING_ACTIVE"),
    call("ConfigureSpace", space="items", settings={"history_days": "0"}),
    call("ExplainNode", node_id="n3"),
    call("ExplainPlacement"),
    call("ExportDocuments", result(), space="items", limit=PAGE),
    call("ExportLocalDocuments", result(), space="items", limit=PAGE),
    call("FinishUpgrade"),
    call("FreezePlacement", frozen=True),
    call("FundSpace", space="items", steps=10**9),
    call("GetCounters"),
    call("GetDiagnostics"),
    call("GetShardConfiguration", shard_id=1),
    call("GetSpace", space="items"),
    call("GetSpaceSettings", space="items"),
    call("GetStatus"),
    call("GetUsage", result(), space="items", limit=PAGE),
    call("InspectDocument", document=SUBJECT, with_record=True),
    call("ListDivergences"),
    call("ListHalted"),
    call("ListNodes"),
    call("ListRecoveries"),
    call("ListShards"),
    call("ListSpaceErrors", space="items"),
    call("ListSpaces", with_exposures=True),
    call("RaiseReplicationFactor", replication_factor=3),
    call("ReadHistory", result(), document=SUBJECT, limit=PAGE, with_record=True),
    call("RepairDocument", document=SUBJECT, patch=b'[{"op": "replace", "path": "/count", "value": 0}]', reason="reset"),
    call("RetryUpgrades", space="items"),
    call("SetMaintenance", node_id="n3", duration_ms=60_000),
    call("SurveyReplicas"),
    call("Where", document=SUBJECT),
]

UNMEASURED = {
    "they use only the system document and the secrets of a secure cluster": (
        "AddAuthority",
        "CreateInvitation",
        "CreateToken",
        "DistrustNode",
        "GrantRole",
        "ListAccess",
        "RemoveAuthority",
        "RevokeRole",
        "RevokeTokens",
        "RotateSecrets",
    ),
    "they are not routine, but follow a disaster": (
        "AppendArchived",
        "BarNodes",
        "GiveUpRetiredCopies",
        "InstallArchived",
        "InstallCode",
        "KeepRetiredCopies",
        "PoisonCommand",
        "RecordRecovery",
        "RecoverShard",
        "ReleaseAlarms",
        "SaveSafetyCopy",
        "ThawDocument",
    ),
    "they exist for chaos tests": ("CauseFault", "SetDocumentSpeed"),
    "it reads no storage, and knows only the operations that wait": (RenewalWaits,),
    "it reads one chunk by its key": ("ExportFile",),
}
"""The admin methods that have no scenario, by reason."""
