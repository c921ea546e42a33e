"""Protects existing files from the commands that write to a path on their command line."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from cluster.cli.output import named_file
from cluster.foundation.command_errors import WrongUsage

Overwrite = Annotated[bool, typer.Option("--force", help="Replace the file if it exists.")]


def check_writable(path: Path | None, *, force: bool) -> None:
    """Raise WrongUsage if writing to a path would destroy data without consent.

    An empty file, as from `mktemp`, and a device or pipe hold no data.
    """
    if path is None or force:
        return
    with named_file("write", path, "nothing was written"):
        has_data = path.is_file() and path.stat().st_size > 0
    if has_data:
        raise WrongUsage(f"{path} already exists", state="nothing was written", next_step="replace it with --force")
