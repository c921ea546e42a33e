"""What a deployment must consider if the author wrote a space's code for an earlier release."""

from __future__ import annotations

from cluster.cli.cluster_calls import Cluster
from cluster.documents.deploy.checks.typescript_terms import spelt_for
from cluster.documents.deploy.checks.wider_access import authors_stamp
from cluster.documents.deploy.fingerprints.examples import is_example_code
from cluster.documents.deploy.narrowing.places import narrowed_places
from cluster.documents.deploy.warnings.notices import Harmless, Notice
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.stored_formats.rules import GUARDED_RESULTS
from cluster.documents.stored_formats.stamp import Stamp
from cluster.errors import InvalidRequest, Unavailable, UnknownSpace


def deployed_stamp(cluster: Cluster, space: str) -> Stamp | None:
    """Return the stamp with which a space's author deployed its code, or None if it has no code or only an example."""
    try:
        timeline = [each.code_hash for each in cluster.ask("GetSpace", space=space).timeline]
    except UnknownSpace:
        return None

    def bundle_of(code_hash: bytes) -> bytes | None:
        try:
            return bytes(cluster.ask("GetBundle", code_hash=code_hash).bundle)
        except (InvalidRequest, Unavailable):
            return None

    latest = bundle_of(timeline[-1])
    if latest is not None and is_example_code(space, latest):
        return None
    return authors_stamp(timeline, bundle_of)


def narrowed_results(cluster: Cluster, space: str, program: DocumentProgram) -> list[Notice]:
    """Name the places of new code that give less than they would have under the rules for which the space was written.

    The nodes may still run that release.
    """
    places = narrowed_places(program)
    stamp = deployed_stamp(cluster, space) if places else None
    if stamp is None or stamp.format >= GUARDED_RESULTS:
        return []
    return [Notice(Harmless.NARROWED_RESULT, spelt_for(place.file, str(place))) for place in places]
