"""Loads code on this machine, and fetches the code of a space."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cluster.cli.cluster_calls import Cluster
from cluster.client import Client
from cluster.documents.deploy.bundle import Bundle, from_path
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.typescript.building import build
from cluster.foundation.command_errors import WrongUsage
from cluster.tools.transfer.calls import insist

if TYPE_CHECKING:
    from cluster.simulate.project import ProjectClass


def load(bundle: Bundle) -> DocumentProgram:
    """Load a bundle on this machine. Raises InvalidBundle, TooLarge or UnsupportedPython."""
    return BundleLoader().load(bundle.encode())


def read_bundle(path: Path, bundle_of: Callable[[Path], Bundle] = from_path) -> Bundle:
    """Bundle a file or directory, building TypeScript first. Raises CommandFailed if it is unreadable, or InvalidBundle."""
    try:
        build(path)
        return bundle_of(path)
    except OSError as error:
        raise WrongUsage(f"cannot read {path}: {error.strerror}", state="nothing was deployed") from None


def local_classes(path: Path) -> list[ProjectClass[DocumentProgram]]:
    """Return the classes that `moot deploy` may deploy from a path, without building pages. Raises like `read_bundle`."""
    from cluster.simulate.project import Project
    from cluster.simulate.unbuilt_pages import local_bundle

    return Project.read(path, partial(read_bundle, bundle_of=local_bundle)).classes(load)


def deployed_bundle(cluster: Cluster, space: str) -> bytes:
    """Return the code that a space runs, waiting while the node fetches or compiles it. Raises UnknownSpace."""

    async def fetch(client: Client) -> bytes:
        described: Any = await insist(client.admin, "GetSpace", space=space)
        code: Any = await client.admin("GetBundle", code_hash=described.space.code_hash)
        return bytes(code.bundle)

    return cluster.call(fetch)
