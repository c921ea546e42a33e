"""Tests that the source uses no system interface that macOS lacks, unless it has a fallback."""

import re
import subprocess
import sys

import pytest

from tests.project.checkout import TRACKED, name_of

SYSTEM_MODULES = ("errno", "fcntl", "mmap", "os", "resource", "select", "signal", "socket", "time")
GUARDED = {
    ("chaos/live/authored/callers.py", "socket.AF_NETLINK"),
    ("cluster/foundation/durable_files.py", "os.fdatasync"),
    ("cluster/foundation/http2/link.py", "socket.TCP_INFO"),
    ("cluster/node/transport/tcp_local.py", "socket.TCP_CONGESTION"),
    ("cluster/node/transport/tcp_local.py", "socket.TCP_USER_TIMEOUT"),
    ("cluster/node/transport/tcp_packets.py", "socket.TCP_INFO"),
    ("cluster/node/watchdogs/last_resort.py", "time.pthread_getcpuclockid"),
    ("cluster/shard/storage/reserve.py", "os.posix_fallocate"),
    ("cluster/tools/supervisor/cores.py", "os.sched_getaffinity"),
}
"""The uses whose module falls back to something else on macOS."""


def uses():
    """Each module of the product with each system name that it mentions."""
    modules = "|".join(SYSTEM_MODULES)
    for path in TRACKED:
        if path.suffix == ".py" and name_of(path).startswith(("cluster/", "chaos/")):
            text = path.read_text()
            for module in set(re.findall(rf"^ *import ({modules})$", text, re.MULTILINE)):
                yield from ((name_of(path), name) for name in re.findall(rf"(?<![\w.`]){module}\.\w+", text))
            for module, names in re.findall(rf"^ *from ({modules}) import (.*)", text, re.MULTILINE):
                yield from ((name_of(path), f"{module}.{name}") for name in names.split(", "))


def missing_on(platform, names, folder):
    """The names that mypy's stubs lack on a platform. Checking the whole source for it would take minutes."""
    (folder / "names.py").write_text("\n".join([*names, f"import {', '.join(SYSTEM_MODULES)}"]))
    command = [sys.executable, "-m", "mypy", "--config-file=", f"--platform={platform}", "--cache-dir=/dev/null", "names.py"]
    printed = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=300).stdout
    return {names[int(line) - 1] for line in re.findall(r"^names\.py:(\d+): .*\[attr-defined\]$", printed, re.MULTILINE)}


@pytest.mark.slow
def test_every_name_that_macos_lacks_is_guarded(tmp_path):
    used = set(uses())
    missing = missing_on("darwin", sorted({name for _, name in used}), tmp_path)
    assert {(path, name) for path, name in used if name in missing} == GUARDED
