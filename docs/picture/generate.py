"""Draws failover.svg: a terminal in which a cluster loses a leader and still commits a write.

The picture is a pure function of recording.json, which `--record` captures from a real three-node cluster. The recording holds
the data behind `moot status`, not its text. The CLI's own code renders that data, so a change to the command's layout or
wording changes the picture, and tests/project/test_readme.py fails until `make picture` has redrawn it.
"""

from __future__ import annotations

import argparse
import io
import json
import subprocess
import sys
import tempfile
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final

from rich.console import Console
from rich.terminal_theme import TerminalTheme
from rich.text import Text

from cluster.cli.status.report import overview
from cluster.tools.local.local_cluster import environment_of_children
from cluster.tools.status.verdict import diagnose

RECORDING: Final = Path(__file__).with_name("recording.json")
PICTURE: Final = Path(__file__).with_name("failover.svg")
DOCUMENT: Final = "counter/hits"
COLUMNS: Final = 88
DETECTION_TIMEOUT_S: Final = 60

_ANSI: Final = [
    (72, 79, 88),
    (255, 123, 114),
    (86, 211, 100),
    (227, 179, 65),
    (121, 192, 255),
    (210, 168, 255),
    (86, 212, 221),
    (240, 246, 252),
]
THEME: Final = TerminalTheme((22, 27, 34), (240, 246, 252), _ANSI, _ANSI)
"""The terminal has its own background, so it is legible on light and dark pages."""
TEMPLATE: Final = """\
<svg viewBox="0 0 {width} {height}" xmlns="http://www.w3.org/2000/svg">
<style>
.{unique_id}-matrix {{ font: {char_height}px ui-monospace, Menlo, Consolas, "DejaVu Sans Mono", monospace }}
{styles}
</style>
<defs>{lines}</defs>
{chrome}
<g transform="translate({terminal_x}, {terminal_y})">{backgrounds}<g class="{unique_id}-matrix">{matrix}</g></g>
</svg>
"""
"""Replaces Rich's default template, which loads a font from a CDN."""


@dataclass(frozen=True, slots=True)
class Recording:
    """A terminal session: commands with their output, followed by `moot status --json` at the Unix time `now_ms`."""

    commands: dict[str, str]
    status: dict[str, Any]
    now_ms: int


def record() -> Recording:
    """Start a temporary cluster, kill the leader of a document, and write to that document."""
    with tempfile.TemporaryDirectory() as directory:

        def moot(arguments: str, *, check: bool = True) -> str:
            command = [sys.executable, "-m", "cluster", *arguments.split()]
            env = environment_of_children()
            return subprocess.run(command, cwd=directory, env=env, stdout=subprocess.PIPE, text=True, check=check).stdout

        try:
            moot("up --detach")
            moot("status --wait-healthy")
            moot(f"doc create {DOCUMENT}")
            shard = json.loads(moot(f"doc inspect {DOCUMENT} --json"))["replicas"][0]["shard"]
            leader = json.loads(moot(f"shards show {shard} --json"))["leader"]
            commands = {f"moot {each}": moot(each) for each in (f"kill {leader}", f"doc send {DOCUMENT} add")}
            deadline = time.monotonic() + DETECTION_TIMEOUT_S
            while time.monotonic() < deadline:
                status = json.loads(moot("status --json", check=False))  # a degraded cluster exits with 1
                if any(node["state"] == "dead" for node in status["nodes"]):
                    del status["findings"]
                    return Recording(commands, status, time.time_ns() // 1_000_000)
            raise SystemExit(f"the cluster did not declare {leader} dead")
        finally:
            moot("down", check=False)


def load() -> Recording:
    """Read the committed recording."""
    return Recording(**json.loads(RECORDING.read_text(encoding="utf-8")))


def render(recording: Recording) -> str:
    """Return the recording as SVG."""
    console = Console(file=io.StringIO(), record=True, width=COLUMNS, height=50, highlight=False, markup=False, no_color=False)
    for command, output in recording.commands.items():
        console.print(_prompt(command))
        console.print(output, end="")
    console.print(_prompt("moot status"))
    console.print(overview(diagnose(recording.status, recording.now_ms, whole=False)))
    return console.export_svg(title="", theme=THEME, code_format=TEMPLATE, unique_id="t")


def _prompt(command: str) -> Text:
    return Text.assemble(("$ ", "dim"), (command, "bold blue"))


def main() -> None:
    """Write the picture, and with --record a new recording first."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--record", action="store_true", help="capture a new recording from a temporary cluster")
    if parser.parse_args().record:
        RECORDING.write_text(json.dumps(asdict(record()), indent=1) + "\n", encoding="utf-8")
    PICTURE.write_text(render(load()), encoding="utf-8")


if __name__ == "__main__":
    main()
