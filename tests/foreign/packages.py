"""A helper that installs the locked npm packages, which several test files use."""

from __future__ import annotations

import fcntl
import subprocess
from pathlib import Path

HERE = Path(__file__).parent
MODULES = HERE / "node_modules"
INSTALL_TIMEOUT_S = 110


def install(folder: Path = HERE, timeout_s: float = INSTALL_TIMEOUT_S) -> None:
    """Install those of a folder, unless they are there. One process does it, and others wait: npm begins by deleting all."""
    stamp, locked = folder / "node_modules" / ".package-lock.json", folder / "package-lock.json"
    with locked.open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.stat().st_mtime < locked.stat().st_mtime:
            command = ["npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts"]
            subprocess.run(command, cwd=folder, check=True, capture_output=True, timeout=timeout_s)
