"""`moot space restore-code`: rebuilds code that no node has from its source."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.output import changing, if_json, say
from cluster.cli.space.code import load
from cluster.cli.space.deploy import CodePath, read_bundle
from cluster.documents.deploy.bundle import FORMAT, FORMAT_MIN
from cluster.errors import InvalidBundle
from cluster.tools.admin.restore_code import restore_bundles


@changing("moot status")
def restore_code(cluster: Cluster, file: CodePath) -> None:
    """Rebuild code that `moot status` reports as lost, and send it to the cluster.

    The source must be exactly what was deployed, because code is identified by its hash. Nothing is deployed, so restoring an
    earlier version does not roll its space back.

    Exit codes: 0 restored, or no code is lost. 2 the file cannot be read. 3 no node is reachable. 4 the source does not match.

    Example: moot space restore-code guestbook.py
    """
    from cluster.simulate.importing import each_class

    bundles = [read_bundle(file)]
    with suppress(InvalidBundle):  # this release may reject code that an earlier one accepted
        bundles += [bundle for bundle, _ in each_class(bundles[0], load)]
    bundles.append(bundles[0].as_example())
    candidates = (
        replace(bundle, format=format, marker=marker).encode()
        for bundle in bundles
        for format in range(FORMAT_MIN, FORMAT + 1)
        for marker in (None, f"0.{format}".encode())
    )
    restored = [each.hex() for each in run(restore_bundles(cluster.routes, candidates))]
    if_json({"restored": restored})
    say(f"restored {', '.join(each[:12] for each in restored)}" if restored else "no code is lost", hint="moot status")
