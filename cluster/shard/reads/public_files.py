"""Serves the public files of a space, including the assets that open pages of its recent deployments still request.

Invariant: a file is served only if the code that contains it and the space's current code both have a public page.
"""

from __future__ import annotations

import msgspec

from cluster.documents.http.hashed_names import may_have_hash
from cluster.errors import UnknownRoute
from cluster.foundation.session.operations import Operation
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.metadata_cache import MetadataCache


def public_file(operation: Operation, metadata: MetadataCache, programs: ProgramCache) -> tuple[bytes, bytes]:
    """Return the response to a read of a public file, and the hash of the code that has it. Raises UnknownRoute.

    Only names with a hash outlive their deployment, so that deleting any other file takes effect at once.
    """
    current = programs.get(metadata.code_for(operation.space, operation.key))
    try:
        return current.public_file(operation.payload), current.code_hash
    except UnknownRoute:
        if current.has_page and may_have_hash(path := msgspec.json.decode(operation.payload)["path"]):
            for code_hash in metadata.space(operation.space).recent_codes(operation.key):
                # The listing comes first, so that a request for an unknown file cannot make the node compile old code.
                if path in programs.static_paths(code_hash) and (earlier := programs.get(code_hash)).has_page:
                    return earlier.public_file(operation.payload), code_hash
        raise
