"""`moot npm-package`: writes the JavaScript client as an npm package."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

import cluster
from cluster.cli.output import command, if_json, say
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.tools.projects.npm_package import NAME, semantic, write_package


@command
def npm_package(
    folder: Annotated[Path, typer.Argument(help="Directory of the package.", metavar="DIRECTORY")],
) -> Exit:
    """Write the JavaScript client as an npm package.

    The package has the version of this Moot installation, so write it again after an upgrade. Existing files with the same
    names are overwritten.

    Exit codes: 0 written. 2 the directory cannot be written.

    Example: moot npm-package moot-client
    """
    try:
        write_package(folder)
    except OSError as error:
        raise WrongUsage(
            f"cannot write {folder}: {error.strerror}",
            state="the package may be incomplete",
            next_step="use a writable directory with free space",
        ) from None
    version = semantic(cluster.__version__)
    if_json({"folder": str(folder), "name": NAME, "version": version})
    say(f"wrote {NAME} {version} to {folder}")
    return Exit.DONE
