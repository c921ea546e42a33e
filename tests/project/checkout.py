"""The files of the checkout."""

import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]


def tracked() -> list[Path]:
    """Files of the checkout as git knows them, or, without git, everything outside hidden and generated folders."""
    try:
        listing = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, check=True, timeout=30).stdout
        paths = [ROOT / name for name in listing.decode().split("\0") if name]
    except (OSError, subprocess.CalledProcessError):
        skipped = {"node_modules", "__pycache__", "build", "dist", "data"}
        paths = [
            path
            for path in ROOT.rglob("*")
            if path.is_file() and not any(part.startswith(".") or part in skipped for part in path.relative_to(ROOT).parts[:-1])
        ]
    return sorted(path for path in paths if path.is_file())


TRACKED = tracked()


def name_of(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()
