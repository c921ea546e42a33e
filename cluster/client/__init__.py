"""The Python client of a cluster. Applications begin with `connect`.

    client.py       `connect`, `Client`, `Document`: the calls of applications
    sync.py         the same for code without asyncio. make_sync.py makes it
    blocking.py     what it runs on: an event loop in a thread
    watch.py        `Watch`: follows a document and keeps its view
    pages.py        asks a window for the next page of its table
    additions.py    merges what is added to a tally
    uploads.py      sends large files in parts
    editor.py       `TextEditor`: edits a text together with others
    local_text.py   the local copy of that text, with edits that the document does not have yet
    asks.py         `Asks`: work that documents give to people and services
    working.py      runs functions that answer what documents ask
    handle.py       `Handle`: the base class of generated typed clients
    connection.py   the stream of the session: opens it, reads, writes, and opens it again at another gateway
    users.py        the other users for whom a client acts
    lines.py        the HTTP/2 connections that all of them share
    user_calls.py   one stream for all users on a connection
    openings.py     lets few streams open at the same time
    own_loop.py     refuses use from another event loop or thread
    channel.py      opens channels to gateways
    proxies.py      finds the proxy for an address
    redirects.py    moves the session to another gateway, when its own one says so or all have failed
    pulses.py       knows when a gateway last said something to anybody in this process
    second_gateway.py  finds another one beside a gateway that says nothing
    codec.py        converts between frames of the session and protobuf messages
    failures.py     converts errors of the protocol to exceptions
    conversion.py   converts JSON to the types of a generated client
    credentials.py  proves who the client is, and knows the gateways' certificate authority
    renewal.py      renews the token of open streams in time
    traces.py       passes on the traces of applications that use OpenTelemetry
    handshake.py    finds out why a TLS connection does not open
    context_file.py a file that says how to reach a cluster, with a proof of who the client is
    contexts.py     the contexts that a user has saved

Numbering, resending and resuming of operations are decided in `cluster.session.client`, which does no input or output.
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
