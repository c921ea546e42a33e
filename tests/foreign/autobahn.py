"""Installs and runs the Autobahn test suite for WebSockets, which needs Python 2."""

from __future__ import annotations

import fcntl
import json
import shutil
import subprocess
from pathlib import Path

VERSION = "25.10.1"
PREFIX = Path(__file__).parents[2] / ".tools" / f"autobahn-{VERSION}"
TIMEOUT_S = 400


def install() -> None:
    """Install the suite unless it is there. One process does it, and others wait."""
    stamp = PREFIX / "complete"
    with Path(__file__).open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if stamp.exists():
            return
        assert shutil.which("micromamba"), "micromamba is not installed, and Autobahn needs it to obtain Python 2"
        shutil.rmtree(PREFIX, ignore_errors=True)
        _run(
            "micromamba", "create", "--yes", "--prefix", PREFIX, "--override-channels", "-c", "conda-forge", "python=2.7", "pip"
        )
        _run(PREFIX / "bin" / "python", "-m", "pip", "install", "--no-compile", f"autobahntestsuite=={VERSION}")
        stamp.touch()


def run_section(section: int, url: str, subprotocol: str, folder: Path) -> dict[str, dict[str, object]]:
    """Run one section against an echo server, and return the result of each case. The folder gets a report in HTML."""
    settings = folder / "settings.json"
    servers = [{"agent": "gateway", "url": url, "protocols": [subprotocol]}]
    # The default timeouts are too short for a busy machine.
    patience = dict.fromkeys(("openHandshakeTimeout", "closeHandshakeTimeout", "serverConnectionDropTimeout"), 30)
    settings.write_text(json.dumps({"servers": servers, "options": patience, "cases": [f"{section}.*"], "outdir": str(folder)}))
    _run(PREFIX / "bin" / "wstest", "--mode", "fuzzingclient", "--spec", settings)
    return dict(json.loads((folder / "index.json").read_text())["gateway"])


def _run(*command: str | Path) -> None:
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
