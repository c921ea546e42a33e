"""The commands that finalize a rolling upgrade, and that prepare its rollback."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Annotated

import typer

from cluster.cli.cluster_calls import Cluster
from cluster.cli.output import changing, command, if_json, say
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.python_support import require_supported_python
from cluster.node.membership.data_directory import STORE, process_directories
from cluster.shard.indexes import validity
from cluster.shard.storage.engine import Family
from cluster.shard.storage.keys import WAITS_END


@changing("moot nodes")
def finish_upgrade(cluster: Cluster) -> None:
    """Finalize a rolling upgrade after all nodes and routers run this release.

    The cluster switches to this release's behavior and rejects nodes of older releases, so you can no longer downgrade. The
    first deployment in this release's edition also finalizes the upgrade.

    Exit codes: 0 success. 3 no node is reachable. 4 a node or router runs an older release, or a node does not respond.
    5 outcome unknown: retry.

    Example: moot node finish-upgrade
    """
    answer = cluster.ask("FinishUpgrade")
    if_json({"changed": answer.changed})
    say("the upgrade is finished: nodes of older releases are refused")


@command
def drop_indexes(data_dir: Annotated[Path, typer.Argument(help="Data directory of a stopped node.")]) -> None:
    """Delete the indexes of aggregates from a stopped node's disk, for a rollback to release 0.6 or earlier.

    Those releases do not know the indexes, so the words of a document that they erase would stay on disk. You can also run this
    after the rollback. Run it as the user that runs the node. No data is lost: this release rebuilds the indexes.

    Exit codes: 0 success. 2 the directory holds no node's data. 6 the node is running.

    Example: moot node drop-indexes /var/lib/moot/data
    """
    require_supported_python()
    from cluster.shard.storage.rocks import RocksEngine

    stores = [each / STORE for each in (data_dir, *process_directories(data_dir).values()) if any(each.glob(f"{STORE}/*"))]
    if not stores:
        raise WrongUsage(f"{data_dir} holds no node's data", state="nothing changed", next_step="pass the node's data_dir")
    for store in stores:
        with closing(RocksEngine.open(store)) as engine:
            validity.drop_indexes(engine)
            engine.scrub_now(Family.WAITS, b"\0", WAITS_END)
        RocksEngine.open(store).close()  # replaces the MANIFEST, which has the first and last keys of deleted files
    if_json({"stores": [str(store) for store in stores]})
    say(f"deleted the indexes in {data_dir}")
