"""A script that lets a release run programs with its own code, and records their histories in `recorded`.

    python -m tests.upgrade.histories.record VERSION            once, after `python -m tests.upgrade.release`
    python -m tests.upgrade.histories.record VERSION probes     again, for each release that runs a new probe

| Recording | Contents |
|---|---|
| `VERSION-programs` | The histories that the release's own tests produce: examples, chats, Yjs, TypeScript and WebAssembly |
| `VERSION-probes` | Those of `probes`, which aim at the rules of bundle formats |
| `VERSION-python3.X` | Those of `probes/interpreter.py`. They replay only on the Python that recorded them |

It needs the release's commit, Node.js and npm, and a Python that the release supports.
"""

from __future__ import annotations

import io
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.upgrade.histories.recordings import PYTHON, RECORDED, SUFFIX
from tests.upgrade.release import ROOT, Release, packed

HERE: Final = Path(__file__).parent
PROBES: Final = "tests/upgrade/histories/probes"
TESTS: Final = {
    "programs": (
        "tests/examples",
        "tests/ai/test_chat_document.py",
        "tests/yjs/test_ydocument.py",
        "tests/editors/provider/test_provider.py::test_the_typescript_base",
        "tests/typescript/test_build.py",
        "tests/documents/typescript/test_build.py",
        "tests/documents/wasm/test_example.py",
        "tests/documents/wasm/test_upgrades.py",
        "tests/simulate/test_guests.py",
        "tests/simulate/test_identify.py",
        "tests/simulate/test_roles.py",
        "tests/simulate/test_rollbacks.py",
        "tests/simulate/test_versions.py",
        "tests/simulate/test_webhooks.py",
    ),
    "probes": tuple(
        f"{PROBES}/{file.name}" for file in sorted((HERE / "probes").glob("*.py")) if file.stem not in ("driver", "interpreter")
    ),
    PYTHON: (f"{PROBES}/interpreter.py",),
}
"""The tests that produce each recording. A release runs those that it has."""
OPTIONS: Final = (
    *("-q", "--tb=short", "-o", "python_functions=test_ probe_"),
    *("-W", "ignore::DeprecationWarning"),  # as an error, it would be the outcome of a command
    *("-p", "asyncio", "-p", "timeout", "-p", "xdist", "-p", "tests.upgrade.histories.harvest"),
    *("-k", "not javascript and not in_python"),  # their modules embed an interpreter, which is too large to commit
)


def check_out(release: Release, folder: Path) -> None:
    """Write the source tree of a release."""
    tar = subprocess.run(["git", "archive", release.commit], cwd=ROOT, capture_output=True, check=True).stdout
    with tarfile.open(fileobj=io.BytesIO(tar)) as opened:
        opened.extractall(folder)


def record(version: str, checkout: Path, kind: str, path: Path, *options: str) -> int:
    """Run the tests of a recording in a release's source tree, and write their histories. Returns pytest's exit code."""
    shutil.copytree(HERE, checkout / HERE.relative_to(ROOT), ignore=shutil.ignore_patterns(RECORDED.name), dirs_exist_ok=True)
    tests = [test for test in TESTS[kind] if (checkout / test.partition("::")[0]).exists()]
    environment = os.environ | {
        "PYTHONHASHSEED": "0",
        "PYTHONPATH": os.pathsep.join([str(checkout), str(checkout / "deploy/checkout")]),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",  # the entry points are those of the current code
        "RECORDING": str(path),
        "RELEASE": version,
    }
    return subprocess.run(
        [sys.executable, "-m", "pytest", *OPTIONS, *options, *tests], cwd=checkout, env=environment
    ).returncode


def main(arguments: Sequence[str]) -> str:
    """Returns why a recording is missing; empty if none is."""
    releases = {release.version: release for release in packed()}
    if not arguments or arguments[0] not in releases or not set(arguments[1:]) <= TESTS.keys():
        return f"usage: python -m tests.upgrade.histories.record {'|'.join(releases)} [{'|'.join(TESTS)}]"
    version, *kinds = arguments
    with tempfile.TemporaryDirectory() as checkout:
        check_out(releases[version], Path(checkout))
        for kind in kinds or TESTS:
            path = RECORDED / f"{version}-{kind}{SUFFIX}"
            if record(version, Path(checkout), kind, path):
                return f"{path} was not written, because a test failed"
            print(f"{path}: commit it")
    return ""


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]) or 0)
