"""The procedure behind `moot space restore-code`: sends rebuilt bundles to the nodes that have lost them.

A deployment cannot do this in general. It is checked against the lost code, and it rejects an earlier version.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cluster.errors import ClusterError, InvalidRequest
from cluster.shard.storage.bundles import bundle_hash
from cluster.tools.admin.recovery import STEP_TIMEOUT_S
from cluster.tools.admin.recovery_messages import code_fields
from cluster.tools.rpc.calls import NodeRoute, ask_all, ask_one
from cluster.tools.rpc.gateways import gateways


async def restore_bundles(addresses: Sequence[NodeRoute], candidates: Iterable[bytes]) -> list[bytes]:
    """Install each candidate that is lost on one node, from which the others fetch it. Return the hashes of those installed.

    Raises InvalidRequest if code is lost, but no candidate matches it.
    """
    routes = await gateways(addresses)
    statuses = [each for each in (await ask_all(routes, "GetStatus")).items() if not isinstance(each[1], ClusterError)]
    lost = {each.code_hash: routes[node] for node, status in statuses for each in status.code_lost}
    matches = {code_hash: bundle for bundle in candidates if (code_hash := bundle_hash(bundle)) in lost}
    if lost and not matches:
        hashes = ", ".join(each.hex()[:12] for each in sorted(lost))
        raise InvalidRequest(
            f"this source does not build the lost code ({hashes}); use exactly the files that were deployed, and name "
            "the class (FILE.py:Class) if the deployment did. If the code is from another release, use the CLI of the release "
            "that deployed it, because a bundle may include files of that release, such as a base class"
        )
    for code_hash, bundle in matches.items():
        for fields in code_fields(bundle):
            await ask_one(lost[code_hash], "InstallCode", timeout_s=STEP_TIMEOUT_S, **fields)
    return list(matches)
