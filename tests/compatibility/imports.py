"""What each release's `moot space import` made of the files in `import_inputs.py`.

    python -m tests.compatibility.imports VERSION     after `python -m tests.upgrade.release`, and after adding an input

This runs the release's packed code, and writes `released_imports/VERSION.jsonl`. Each line has one input and the documents that
the release sent to the cluster, so it outlives both the packed code and the entry in `import_inputs.py`. Existing lines are
kept.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from tests.compatibility.import_inputs import INPUTS
from tests.upgrade.release import ROOT, Release, packed, unpacked

RECORDS: Final = Path(__file__).with_name("released_imports")
FIRST_RELEASE: Final = (0, 4)
"""The first release with an import."""
IN_RELEASE: Final = """
import asyncio, importlib, json, os, sys
import cluster

assert cluster.__file__.startswith(os.getcwd()), "the release's code must run, not today's"
if os.path.isdir("cluster/transfer"):  # a release before 0.5
    for name in ("calls", "export_file", "importing", "row_import", "text_input"):
        sys.modules[f"cluster.tools.transfer.{name}"] = importlib.import_module(f"cluster.transfer.{name}")
    sys.modules["cluster.foundation.command_errors"] = importlib.import_module("cluster.command_errors")

from cluster.tools.transfer.row_import import RowOptions
from tests.compatibility.import_results import result_of

for given in json.load(sys.stdin):
    if given["options"].keys() <= RowOptions.__dataclass_fields__.keys():
        print(json.dumps(given | asyncio.run(result_of(given, []))))
"""


def recorded(version: str) -> list[dict[str, Any]]:
    """The inputs that were recorded for a release, each with its result."""
    path = RECORDS / f"{version}.jsonl"
    return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []


def with_import() -> dict[str, Release]:
    """The packed releases that have an import, by version."""
    return {each.version: each for each in packed() if tuple(map(int, each.version.split("."))) >= FIRST_RELEASE}


def run(release: Release, inputs: list[dict[str, Any]]) -> str:
    """Import with a release, and return one line for each input whose options the release has."""
    with tempfile.TemporaryDirectory() as cache:
        folder = unpacked(release, Path(cache))
        environment = os.environ | {"PYTHONPATH": str(ROOT)}
        command = [sys.executable, "-c", IN_RELEASE]
        return subprocess.check_output(command, input=json.dumps(inputs), cwd=folder, env=environment, text=True)


def main(arguments: Sequence[str]) -> str:
    """Record the release that the arguments name. Returns an error message, which is empty on success."""
    releases = with_import()
    if len(arguments) != 1 or arguments[0] not in releases:
        return f"usage: python -m tests.compatibility.imports {'|'.join(releases)}"
    (version,) = arguments
    known = {each["name"] for each in recorded(version)}
    lines = run(releases[version], [{"name": name, **given._asdict()} for name, given in INPUTS.items() if name not in known])
    with (path := RECORDS / f"{version}.jsonl").open("a") as file:
        file.write(lines)
    print(f"{path}: commit it")
    return ""


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]) or 0)
