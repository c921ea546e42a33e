"""`moot npm-package`: writes the JavaScript client as an npm package."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

import cluster
from cluster.cli.output import check_writable, command, if_json, say
from cluster.foundation.command_errors import Exit, WrongUsage
from cluster.tools.projects.npm_package import NAME, has_package, package_files, semantic, write_package


@command
def npm_package(
    folder: Annotated[Path, typer.Argument(help="Directory of the package.", metavar="DIRECTORY")],
    force: Annotated[bool, typer.Option("--force", help="Replace files even if the directory holds another project.")] = False,
) -> Exit:
    """Write the JavaScript client as an npm package.

    The package has the version of this Moot installation, so write it again after an upgrade. The command replaces an earlier
    copy of the package, but any other files only with --force.

    Exit codes: 0 written. 2 other files would be replaced, or the directory cannot be written.

    Example: moot npm-package moot-client
    """
    if not has_package(folder):
        for name in package_files():
            check_writable(folder / name, force=force)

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
