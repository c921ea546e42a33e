"""The other supported interpreters, for tests that compare outcomes across Python versions.

    python -m tests.pythons      creates .pythons/3.X for each of them; `make pythons` runs it

An interpreter comes from PATH, or else from conda-forge through micromamba, mamba or conda. It gets only the packages that
documents need, at their locked versions.
"""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from cluster.foundation.python_support import VERSIONS
from tests.prerequisites import skip_outside_ci

ROOT = Path(__file__).parents[1]
FOLDER = ROOT / ".pythons"
NEEDED = ("greenlet", "msgspec", "sortedcontainers", "zstandard")
OWN = "{}.{}".format(*sys.version_info)
OTHERS = [name for name in (f"{major}.{minor}" for major, minor in VERSIONS) if name != OWN]


def _works(python, statement):
    return shutil.which(python) and subprocess.run([python, "-c", statement], capture_output=True, check=False).returncode == 0


def _installed(version):
    python = str(FOLDER / version / "bin" / "python")
    return python if _works(python, f"import {', '.join(NEEDED)}") else None


def interpreter(version):
    """The path of a supported interpreter. If it is missing, the test fails in CI and is skipped elsewhere."""
    found = sys.executable if version == OWN else _installed(version)
    if found is None:
        skip_outside_ci(f"Python {version} is not installed: run `make pythons`")
    return found


def install(version):
    """Create the environment of one interpreter."""
    folder = FOLDER / version
    shutil.rmtree(folder, ignore_errors=True)
    if _works(f"python{version}", "import ensurepip"):
        subprocess.run([f"python{version}", "-m", "venv", folder], check=True)
    elif conda := next(filter(shutil.which, ("micromamba", "mamba", "conda")), None):
        subprocess.run([conda, "create", "-qy", "-p", folder, "-c", "conda-forge", f"python={version}", "pip"], check=True)
    else:
        sys.exit(f"Python {version} was not found: put python{version} on PATH, or install micromamba")
    pins = re.findall(rf"^(?:{'|'.join(NEEDED)})==\S+", (ROOT / "requirements.lock").read_text(), re.MULTILINE)
    subprocess.run([folder / "bin" / "python", "-m", "pip", "install", "--quiet", *pins], check=True)


if __name__ == "__main__":
    for missing in [version for version in OTHERS if not _installed(version)]:
        install(missing)
