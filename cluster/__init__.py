"""Moot: a distributed runtime for documents, which are small deterministic state machines replicated by Raft.

Document code imports everything it needs from this package:

    from cluster import Command, Document, anyone, field, on, read

These names are loaded lazily, so that tools that need only `cluster.ids` do not load the document runtime.
docs/authoring/reference.md describes each name; `python -m cluster.documents.deploy.reference` generates that page.

The packages are listed in the order in which a request passes through them. A module imports only from lower layers (see
pyproject.toml).

    client/           the asyncio Python client; sync.py is its synchronous counterpart
    gateway/          the public gRPC and HTTP APIs: decodes requests and authenticates callers
    http2/            the HTTP/2 server and the gRPC wire protocol
    node/             the server process: connects sockets, disks and clocks to the node core
    transport/        connections between nodes
    security/         the secrets, certificates and tokens of a secure cluster
    core/             the sans-I/O node core: client streams, watches, heartbeats, snapshots, shard moves and splits
    router.py         finds a document's shard and that shard's leader
    shard/            one replica of a shard: proposes and applies commands, and serves reads
    session/          both sides of the client protocol: sequence numbers, retries and flow control
    raft/             consensus
    storage/          on-disk storage for the Raft log, document checkpoints and history
    archive/          the format of backups in an object store
    documents/        the document runtime: declarations, limits, state and views
    typescript/       the library and build tool for documents written in TypeScript
    wasm/             runs documents compiled to WebAssembly
    shardmap/         the mapping from key hashes to shards, and the node registry
    gossip/           failure detection
    placement/        replica placement: repair, draining, rebalancing and splitting

    cli/              the `moot` command
    supervisor/       runs several nodes on one machine, to use all of its cores
    local/            runs a cluster as processes on this machine
    projects/         creates and compiles authors' projects
    web/              the web UIs of `moot dev` and `moot dashboard`
    overview/         collects the status of a running cluster and diagnoses problems
    stubs/            generates typed clients from the schema of a document type
    replay/           replays a document's history to inspect or verify past states
    restore/          rebuilds a node's data from the archive of a lost cluster
    transfer/         exports a space to a file, and imports exports, JSON Lines and CSV
    simulate/         runs a document in a test, without a cluster
    workers/          worker functions, which answer asks from documents
    chaos/            the API for writing chaos tests of documents
    pytest_plugin.py  the pytest fixtures `simulate` and `chaos`
    examples/         example document types
    health.py         the container health check
    __main__.py       runs the `moot` command as `python -m cluster`

    logs.py           structured logging, as text or JSON
    queued_output.py  stdout and stderr that never block a service
    errors.py         the error hierarchy
    command_errors.py the exit codes and expected failures of `moot` commands
    sized_cache.py    an LRU cache that is bounded in bytes
    rewording.py      clearer wording for error messages that are part of replicated answers
    config.py         node configuration
    environment.py    the environment variables of Kubernetes and OpenTelemetry
    access.py         the access control state of a secure cluster
    python_support.py the Python versions that run nodes and documents
    guests.py         the tokens and principals of guests
    ids.py            identifiers of nodes, shards, documents and principals
    empty.py          shared empty containers
    decoding.py       the exceptions that decoding untrusted input can raise
    zstd.py           Zstandard compression, imported on first use
    text_files.py     decodes text, JSON, TOML and PEM files
    other_name.py     makes the package importable as both `moot` and `cluster`
    durable_files.py  replaces small files atomically and durably
    own_folders.py    keeps data and secrets directories private and out of git
    payloads.py       the types of the bytes that replies, deltas and events may carry
    v1/               code generated from proto/cluster/v1
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.documents.declaration.aggregates import Aggregate, measure
    from cluster.documents.declaration.document import Before, Document, anyone, field, on, read
    from cluster.documents.declaration.links import link, links
    from cluster.documents.declaration.presence import Presence
    from cluster.documents.handlers.context import Command, Context, Maybe, Random
    from cluster.documents.handlers.flow_calls import Cancelled
    from cluster.documents.http.requests import BadRequest, Request, Response
    from cluster.documents.state import Blob, Event, OrderedSet, Record, Refused, StaleEdit, Table, Tally, Text, latest
    from cluster.errors import InvalidName
    from cluster.ids import Principal

__version__ = "0.5.0.dev0"
__all__ = [
    "Aggregate",
    "BadRequest",
    "Before",
    "Blob",
    "Cancelled",
    "Command",
    "Context",
    "Document",
    "Event",
    "InvalidName",
    "Maybe",
    "OrderedSet",
    "Presence",
    "Principal",
    "Random",
    "Record",
    "Refused",
    "Request",
    "Response",
    "StaleEdit",
    "Table",
    "Tally",
    "Text",
    "anyone",
    "field",
    "latest",
    "link",
    "links",
    "measure",
    "on",
    "read",
]


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    try:
        from cluster.documents.deploy.allowed_modules import AUTHOR_NAMES
    except ModuleNotFoundError as missing:
        if __name__ not in (missing.name or ""):
            raise
        raise ImportError(
            f"{name} is needed only to write documents and is not in `moot-client`: install `moot` instead"
        ) from None

    globals().update(AUTHOR_NAMES)
    return AUTHOR_NAMES[name]
