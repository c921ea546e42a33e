"""`moot support bundle`: one file for a bug report."""

from __future__ import annotations

import contextlib
import time
import zipfile
from pathlib import Path
from typing import Annotated

import typer

from cluster.cli.output import command, if_json, say
from cluster.cli.reach import Cluster, run
from cluster.command_errors import WrongUsage
from cluster.overview.support import support_files
from cluster.own_folders import private


@command
def bundle(
    cluster: Cluster,
    file: Annotated[
        Path | None, typer.Argument(help="Where to write it.", metavar="FILE.zip", show_default="moot-support-TIME.zip")
    ] = None,
) -> None:
    """Write one file for a bug report: status, settings, logs, metrics and recent errors of all nodes.

    It has names of documents and users, but no contents of documents and no secrets. Look into it before you give it away.

    Exit codes: 0 written. 2 the file exists. 3 no node answers. 4 the cluster does not know you, or you have no role in
    it. Only operators get all of it.

    Example: moot support bundle slow-answers.zip
    """
    target = file or Path(time.strftime("moot-support-%Y-%m-%d-%H%M%S.zip"))
    way = cluster.way
    files = run(support_files(way.places, way.local))
    missing = sorted(name.partition("/")[0] for name in files if name.endswith("/missing.txt"))
    try:
        with open(target, "xb", opener=private) as opened, zipfile.ZipFile(opened, "w", zipfile.ZIP_DEFLATED) as written:
            for name, text in files.items():
                written.writestr(name, text)
    except FileExistsError:
        raise WrongUsage(f"{target} exists", state="nothing was written", next_step="name another file") from None
    except OSError:
        with contextlib.suppress(OSError):
            target.unlink()  # half a file, as on a full disk, would be in the way of the next try
        raise
    if_json({"file": str(target), "files": sorted(files), "nodes_missing": missing})
    say(f"{target} has names of documents and users, but no contents and no secrets: look into it before you give it away")
    if missing:
        say(f"{', '.join(missing)}: not everything is there, see missing.txt; add the log of each", "yellow")
