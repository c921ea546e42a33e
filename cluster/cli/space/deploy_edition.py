"""Agrees with a cluster on the edition of a deployment.

The CLI proposes an edition in a dry run, and proposes an earlier one if a node cannot run it. That works with nodes of every
release, and needs no permission beyond the one to deploy.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from importlib.util import find_spec
from typing import Any, Final

from cluster.cli.cluster_calls import Cluster
from cluster.client import Client
from cluster.documents.deploy.bundle import FORMAT, FORMAT_MIN, Bundle, decode
from cluster.documents.deploy.edition_choice import Choice, candidates, choose
from cluster.documents.deploy.editions import EDITIONS, UNPINNED
from cluster.documents.deploy.fingerprints.examples import is_example_code
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.errors import InvalidBundle, UnknownSpace, UnsupportedPython
from cluster.tools.transfer.calls import insist

_UNKNOWN_FORMAT: Final = re.compile(r"bundle format \d+ is not (known here|supported)")
"""How a node of any release rejects a format that it does not have."""


@dataclass(frozen=True, slots=True)
class NegotiatedCode:
    """Code in an edition that the cluster accepts.

    dry_run: the cluster's response to the check.
    choice: None if this machine cannot load the code, for example without `moot[wasm]`.
    """

    bundle: bytes
    dry_run: Any
    choice: Choice[DocumentProgram] | None

    @property
    def edition(self) -> str:
        """The name of the edition."""
        return EDITIONS[decode(self.bundle).semantics]

    def warnings(self) -> Iterator[str]:
        """Yield the warnings about the edition."""
        if self.choice is not None:
            yield from self.choice.warnings()
            yield from self.choice.advisories()
            semantics = self.choice.bundle.semantics
            if semantics < UNPINNED and not self.choice.bundle.is_pinned and self.choice.passed_over is None:
                yield (
                    f"the code runs in edition {self.edition} here, but in {EDITIONS[UNPINNED]} in tests and `moot dev`. "
                    f"To use {self.edition} everywhere, {self.choice.how_to_pin(semantics)}"
                )


def load(bundle: Bundle) -> DocumentProgram:
    """Load a bundle on this machine. Raises InvalidBundle, TooLarge or UnsupportedPython."""
    return BundleLoader().load(bundle.encode())


def deployed_bundle(cluster: Cluster, space: str) -> bytes:
    """Return the code that a space runs, waiting while the node fetches or compiles it. Raises UnknownSpace."""

    async def fetch(client: Client) -> bytes:
        described: Any = await insist(client.admin, "GetSpace", space=space)
        code: Any = await client.admin("GetBundle", code_hash=described.space.code_hash)
        return bytes(code.bundle)

    return cluster.call(fetch)


def agree(cluster: Cluster, space: str, files: Bundle, dry_run: Callable[[bytes], Any]) -> NegotiatedCode:
    """Choose the edition of code for a space, and have the cluster check the deployment. Raises ClusterError."""
    deployed = None if files.is_pinned else authors_code(cluster, space)
    newest = FORMAT
    choice = _local_choice(files, deployed, FORMAT)

    while True:
        bundle = choice.bundle if choice else candidates(files, deployed, newest)[0]
        try:
            return NegotiatedCode(bundle.encode(), dry_run(bundle.encode()), choice)
        except InvalidBundle as error:
            if error.details.get("first") != "release" and not _UNKNOWN_FORMAT.search(error.message):
                raise
            too_new = _too_new(bundle, error)

        if files.is_pinned or bundle.format <= (deployed.format if deployed else FORMAT_MIN):
            raise too_new
        newest = bundle.format - 1
        try:
            choice = _local_choice(files, deployed, newest)
        except InvalidBundle:
            raise too_new from None


def _too_new(bundle: Bundle, cause: InvalidBundle) -> InvalidBundle:
    """Return the error for code whose edition some node does not have."""
    edition = EDITIONS[bundle.semantics]
    release = EDITIONS[bundle.format]
    why, remedy = ("pins", "pin an earlier edition") if bundle.is_pinned else ("needs", "do without its features")
    return InvalidBundle(
        f"release: the code {why} edition {edition}, which requires release {release} on every node; upgrade them, or "
        f"{remedy}\n{cause.message.removeprefix('release: ')}",
        findings=1,
        first="release",
    )


def authors_code(cluster: Cluster, space: str) -> Bundle | None:
    """Return the code of a space, or None if it has none or only an example."""
    try:
        bundle = deployed_bundle(cluster, space)
    except UnknownSpace:
        return None
    if is_example_code(space, bundle):
        return None
    return decode(bundle)


def _local_choice(files: Bundle, deployed: Bundle | None, newest: int) -> Choice[DocumentProgram] | None:
    """Choose an edition, or return None if this machine cannot load such code. Raises InvalidBundle."""
    if files.manifest and find_spec("wasmtime") is None:
        return None
    try:
        return choose(files, load, deployed, newest)
    except UnsupportedPython:
        return None
