"""Moot: documents that are small deterministic state machines, replicated by Raft.

The author of a document type imports everything from this package:

    from cluster import Command, Document, anyone, field, on, read

A name is loaded when it is first used, so that tools which need only `cluster.ids` do not load the document runtime.
docs/authoring/reference.md describes each name; `python -m cluster.documents.deploy.reference` prints that page.

The folders, in the order in which a request passes them. A module imports only from layers below its own (pyproject.toml).

    client/           the Python client; sync.py is the same one for code without asyncio
    gateway/          public gRPC and HTTP: decodes requests, checks who calls
    http2/            the server below it: HTTP/2 and the gRPC wire protocol
    node/             one running node: connects sockets, disks and clocks with the pump
    transport/        connections between nodes
    security/         secrets, certificates and tokens of a secure cluster
    core/             the turns of a node: client streams and watches, heartbeats, snapshots, moves, splits of all its shards
    router.py         finds the shard of a document and the node that leads it
    shard/            one replica of a shard: proposals, applied commands, reads
    session/          the client protocol: sequences, resending, flow control, for both sides
    raft/             consensus
    storage/          the Raft log, document records and history on disk
    archive/          the form of what is kept in an object store
    documents/        runs the code of document types: declarations, limits, state, views
    typescript/       what authors write documents in TypeScript with
    wasm/             runs the WebAssembly modules of documents
    shardmap/         which shard owns which key hashes, and the nodes of the cluster
    gossip/           which nodes are alive
    placement/        decides where replicas are: repair, drain, balance, split

    cli/              the command `moot`
    local/            runs a cluster as processes on this machine
    projects/         creates and compiles authors' projects
    web/              the pages of `moot dev` and `moot dashboard`
    overview/         asks a running cluster how it is, and says what is wrong
    stubs/            generates typed clients from the schema of a document type
    replay/           runs the history of a document again, to show or check its past
    restore/          makes the data of a node from the archive of a lost cluster
    simulate/         runs a document in a test, without a cluster
    workers/          functions that answer what documents ask
    chaos/            what authors declare in chaos tests of their documents
    pytest_plugin.py  the fixtures `simulate` and `chaos` for pytest
    examples/         document types that work
    health.py         the health check of a container
    __main__.py       `python -m cluster` is the command `moot`

    logs.py           names the events of the log, and writes it for people or for programs
    errors.py         every error
    command_errors.py the exit codes and expected failures of `moot` commands
    rewording.py      clearer wording for error messages that are part of replicated answers
    config.py         the settings of a node
    access.py         who may do what in a secure cluster
    python_support.py the Python versions that run nodes and documents
    ids.py            names of nodes, shards, documents, principals
    empty.py          shared empty containers
    decoding.py       what decoders raise for bytes of others
    zstd.py           Zstandard compression, imported on first use
    text_files.py     reads text files as people save them
    other_name.py     gives the package two names, `moot` and `cluster`
    durable_files.py  replaces small files so that a crash leaves the old content or the new
    own_folders.py    keeps folders of data and secrets from other users, and out of git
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

__version__ = "0.4.0.dev0"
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
        raise ImportError(f"{name} is for documents: install `moot` in place of `moot-client`") from None

    globals().update(AUTHOR_NAMES)
    return AUTHOR_NAMES[name]
