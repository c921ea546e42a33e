"""The Python lock files of the checkout."""

from pathlib import Path

from packaging.requirements import Requirement
from packaging.version import Version

from tests.project.checkout import ROOT

LOCKS = [ROOT / name for name in ("requirements.lock", "deploy/requirements.lock", "docs/site/requirements.lock")]
DEMO_LOCK = ROOT / "deploy" / "demo.lock"
LOWEST_LOCK = ROOT / "tests" / "deploy" / "lowest.lock"
NEWEST_LOCK = ROOT / "tests" / "deploy" / "newest.lock"


def lock(path: Path = LOCKS[0]) -> dict[str, Version]:
    """The versions that a file names. Each has the hashes of its files."""
    versions = {}
    for line in path.read_text().replace("\\\n", "").splitlines():
        if line and not line.startswith("#"):
            named, *hashes = line.split(" --hash=sha256:")
            requirement = Requirement(named)
            (pin,) = requirement.specifier
            assert pin.operator == "==", line
            assert hashes, line
            versions[requirement.name] = Version(pin.version)
    return versions
