"""The Python client for a Moot cluster. The entry point is `connect`.

    client.py          the public API: `connect`, `Client` and `Document`
    make_sync.py       generates sync.py, the synchronous version of this API
    blocking.py        the background event loop on which the synchronous client runs
    watch.py           `Watch`: a subscription that keeps a document's view up to date
    pages.py           pagination of table windows
    additions.py       coalesces increments to a tally
    uploads.py         uploads large files in chunks
    editor.py          `TextEditor`: collaborative text editing
    local_text.py      the editor's local copy of a text, including unacknowledged edits
    asks.py            `Asks`: receives the requests that documents address to users and workers
    working.py         runs worker functions that answer asks
    handle.py          `Handle`: the base class of generated typed clients
    connection.py      drives the session's stream, and fails over between gateways
    users.py           sessions for the other users that a client acts as
    lines.py           the pool of HTTP/2 connections that these sessions share
    user_calls.py      multiplexes the sessions on a connection over one stream
    openings.py        limits concurrent connection attempts
    own_loop.py        rejects use from another event loop or thread
    channel.py         opens gRPC channels to gateways
    proxies.py         selects the proxy for an address
    redirects.py       switches gateways after a redirect, or when all configured ones have failed
    heartbeat.py       detects a dead gateway on a quiet stream, even through a proxy
    slow_start.py      paces a session after a proxy has cut its stream
    pulses.py          shares gateway liveness among the clients of an event loop
    second_gateway.py  probes other gateways while the current one is unresponsive
    codec.py           converts between session frames and protobuf messages
    failures.py        converts protocol errors to exceptions
    conversion.py      converts JSON to the types of a generated client
    credentials.py     client authentication and TLS configuration
    renewal.py         refreshes the token of open streams before it expires
    traces.py          propagates OpenTelemetry trace context
    handshake.py       diagnoses failed TLS handshakes
    context_file.py    the context file: a cluster's addresses and the client's credentials
    contexts.py        a user's saved contexts

Sequencing, retries and resumption are implemented without I/O in `cluster.session.client`.
"""

from cluster.client.asks import Ask, Asks
from cluster.client.channel import ForkedProcess
from cluster.client.client import Answer, Client, Document, PendingAnswer, connect
from cluster.client.editor import TextEditor
from cluster.client.failures import TypedRefusal
from cluster.client.handle import ClientOutdated, Handle, HandleWithArguments, TypedWatch, WatchWithArguments
from cluster.client.handshake import HandshakeFailed
from cluster.client.own_loop import WrongLoop
from cluster.client.pages import page_after, page_before
from cluster.client.watch import Change, Watch
from cluster.documents.refusal import Refusal
from cluster.documents.state.blob import Blob, BlobReference
from cluster.session.client_events import Settings
from cluster.session.operations import Consistency, Counted, FeedChange, Found

__all__ = [
    "Answer",
    "Ask",
    "Asks",
    "Blob",
    "BlobReference",
    "Change",
    "Client",
    "ClientOutdated",
    "Consistency",
    "Counted",
    "Document",
    "FeedChange",
    "ForkedProcess",
    "Found",
    "Handle",
    "HandleWithArguments",
    "HandshakeFailed",
    "PendingAnswer",
    "Refusal",
    "Settings",
    "TextEditor",
    "TypedRefusal",
    "TypedWatch",
    "Watch",
    "WatchWithArguments",
    "WrongLoop",
    "connect",
    "page_after",
    "page_before",
]
