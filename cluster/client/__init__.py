"""The Python client for a Moot cluster. The entry point is `connect`.

client.py            the public API: `connect`, `Client` and `Document`
make_sync.py         generates sync.py, the synchronous version of this API
blocking.py          the background event loop on which the synchronous client runs
watch.py             `Watch`: a subscription that keeps a document's view up to date
pages.py             pagination of table windows
tally_coalescing.py  coalesces increments to a tally
uploads.py           uploads large files in chunks
editor.py            `TextEditor`: collaborative text editing
local_text.py        the editor's local copy of a text, including unacknowledged edits
asks.py              `Asks`: receives the requests that documents address to users and workers
worker_runner.py     runs worker functions that answer asks
worker_slots.py      the concurrency limit of a worker, which isolates an ask that crashes it
handle.py            `Handle`: the base class of generated typed clients
connection/          connections to gateways: streams, pooling, failure detection and failover
failures.py          converts protocol errors to exceptions
conversion.py        converts JSON to the types of a generated client
credentials.py       client authentication and TLS configuration
trust.py             the certificate authorities that verify gateways
traces.py            propagates OpenTelemetry trace context
context_file.py      the context file: a cluster's addresses and the client's credentials
contexts.py          a user's saved contexts

Sequencing, retries and resumption are implemented without I/O in `cluster.foundation.session.client`.
"""

from cluster.client.asks import Ask, Asks
from cluster.client.client import Answer, Client, Document, PendingAnswer, connect
from cluster.client.connection.channel import ForkedProcess
from cluster.client.connection.handshake import HandshakeFailed
from cluster.client.connection.loop_affinity import WrongLoop
from cluster.client.editor import TextEditor
from cluster.client.failures import TypedRefusal
from cluster.client.handle import ClientOutdated, Handle, HandleWithArguments, TypedWatch, WatchWithArguments
from cluster.client.pages import page_after, page_before
from cluster.client.watch import Change, Watch
from cluster.documents.refusal import Refusal
from cluster.documents.state.values.blob import Blob, BlobReference
from cluster.documents.words import words
from cluster.foundation.session.client_events import Settings
from cluster.foundation.session.operations import Consistency, Counted, FeedChange, FeedPage, Found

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
    "FeedPage",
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
    "words",
]
