"""Keeps keys out of RocksDB's text log, `LOG`, which no erasure reaches.

At its default level, RocksDB logs the keys at which a requested compaction starts and stops. Those contain the keys of
documents, indexed values and the hashes of files. Its warnings and errors contain no keys.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from rocksdict import Options

BASE_OPTIONS: Final = Path(__file__).with_name("base_options")
_KEYS_LOGGED: Final = b"Manual compaction from"


def quiet_options() -> Options:
    """Return default options that log only warnings and errors. rocksdict can only load that level from a file."""
    options, _ = Options.load_latest(str(BASE_OPTIONS))
    return options


def delete_logs_with_keys(directory: Path) -> None:
    """Delete the old logs in which release 0.7 or earlier has left keys."""
    for log in directory.glob("LOG.old.*"):
        with suppress(OSError):  # the next start tries again
            if _KEYS_LOGGED in log.read_bytes():
                log.unlink()
