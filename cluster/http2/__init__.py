"""HTTP/2 for gRPC, server and client, made for one read of many calls and one write of many answers.

`grpc.aio` passes each call through a thread and several turns of the event loop. Here everything that one read of a socket
brings is handled at once, and everything that is answered in one turn of the loop leaves in one write.

    frames.py      the frames of RFC 9113, as bytes
    limits.py      a named bound for everything that a peer can make the server hold or do
    headers.py     header blocks: decoding, remembering repeated ones, checking them
    endpoint.py    one end of a connection, pure: bytes and the time in, events and bytes out
    connection.py  the server's end
    client_connection.py  the client's end
    messages.py    the gRPC wire protocol: messages with their prefix, headers, time-outs, trailers
    status.py      status codes of gRPC
    call.py        one gRPC call, as handlers see it, and the two kinds of methods
    asgi.py        one plain HTTP request over HTTP/2, answered by a callback or by an ASGI application
    link.py        carries a connection over a socket of asyncio
    client.py      a channel: calls to a server
    client_call.py  one gRPC call, as whoever makes it sees it
    client_link.py  one connection of a client
    dialling.py    opens their connections: several addresses of a name, proxies, TLS
    protocol.py    connections of clients; HTTP/1.1 and plain HTTP/2 requests go to an ASGI server
    tls.py         accepts connections on a port with TLS
    listening.py   ends a listening socket without losing who was just accepted
    unfinished.py  how much callers may leave unfinished, above all those without an account
    untaken.py     how much these may leave unread
    line.py        their requests are served few at a time
    lined_call.py  and so are their calls
    paced.py       their sockets are given little at a time
    spare_files.py keeps some of the files that a process may open from connections
    server.py      listens, and knows the methods by their paths
"""
