"""`moot space restore-code`: rebuilds code that no node has from its source."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.output import changing, if_json, say
from cluster.cli.space.code import load
from cluster.cli.space.deploy import CodePath
from cluster.cli.space.rebuilding import file_selections, in_every_format
from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.project import space_paths
from cluster.errors import InvalidBundle
from cluster.foundation.command_errors import WrongUsage
from cluster.tools.admin.restore_code import restore_bundles


@changing("moot status")
def restore_code(cluster: Cluster, file: CodePath) -> None:
    """Rebuild code that `moot status` reports as lost, and send it to the cluster.

    The source must be exactly what was deployed, because code is identified by its hash. Nothing is deployed, so restoring an
    earlier version does not roll its space back. Code that contains files of another release, such as a base class, needs the
    CLI of that release.

    Exit codes: 0 restored, or no code is lost. 2 the file cannot be read. 3 no node is reachable. 4 the source does not match.

    Example: moot space restore-code guestbook.py
    """
    try:
        selections = [files for path in space_paths(file) for files in file_selections(path)]
    except OSError as error:
        raise WrongUsage(f"cannot read {file}: {error.strerror}", state="nothing was restored") from None

    bundles = [replace(files, entry=entry) for files in selections for entry in _entries(files)]
    bundles += [files.as_example() for files in selections]
    candidates = (each.encode() for bundle in bundles for each in in_every_format(bundle))
    restored = [each.hex() for each in run(restore_bundles(cluster.routes, candidates))]
    if_json({"restored": restored})
    say(f"restored {', '.join(each[:12] for each in restored)}" if restored else "no code is lost", hint="moot status")


def _entries(files: Bundle) -> set[str]:
    """Return the entries by which a deployment may have named the document classes."""
    from cluster.simulate.importing import each_class, entry_of

    for stamped in in_every_format(files):
        with suppress(InvalidBundle):  # a later format may reject code that an earlier one accepts
            classes = each_class(stamped, load)
            others = (entry_of(cls) for _, program in classes for cls in program.declaration.documents)
            return {files.entry, *(bundle.entry for bundle, _ in classes), *others}
    return {files.entry}
