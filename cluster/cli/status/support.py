"""`moot support bundle`: collects diagnostics for a bug report."""

from __future__ import annotations

import contextlib
import time
import zipfile
from pathlib import Path
from typing import Annotated

import typer

from cluster.cli.cluster_calls import Cluster, run
from cluster.cli.output import command, if_json, say
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.private_directories import private
from cluster.tools.admin.support import support_files


@command
def bundle(
    cluster: Cluster,
    file: Annotated[
        Path | None, typer.Argument(help="Output file.", metavar="FILE.zip", show_default="moot-support-TIME.zip")
    ] = None,
) -> None:
    """Write a support bundle with the status, settings, logs, metrics and recent errors of all nodes.

    The bundle contains the names of documents and users, but no document contents or secrets. Review it before you share it.
    Only operators get a complete bundle.

    Exit codes: 0 written. 2 the file already exists. 3 no node is reachable. 4 authentication failed, or you have no role.

    Example: moot support bundle slow-answers.zip
    """
    target = file or Path(time.strftime("moot-support-%Y-%m-%d-%H%M%S.zip"))
    access = cluster.access
    files = run(support_files(access.routes, access.local))
    missing = sorted(name.partition("/")[0] for name in files if name.endswith("/missing.txt"))

    try:
        with open(target, "xb", opener=private) as opened, zipfile.ZipFile(opened, "w", zipfile.ZIP_DEFLATED) as written:
            for name, text in files.items():
                written.writestr(name, text)
    except FileExistsError:
        raise WrongUsage(f"{target} exists", state="nothing was written", next_step="choose another file name") from None
    except OSError:
        with contextlib.suppress(OSError):
            target.unlink()  # a partial file, for example on a full disk, would block the next attempt
        raise

    if_json({"file": str(target), "files": sorted(files), "nodes_missing": missing})
    say(f"{target} contains names of documents and users, but no contents or secrets: review it before you share it")
    if missing:
        say(f"{', '.join(missing)}: some data is missing, see missing.txt; attach the log of each node", "yellow")
