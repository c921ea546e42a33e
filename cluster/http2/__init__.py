"""An HTTP/2 server and client for gRPC, optimized for batching many calls into each socket read and write.

`grpc.aio` passes each call through a thread and several event-loop iterations. This package handles all frames from one socket
read together, and sends all responses from one loop iteration in one write.

    frames.py             the frame encoding of RFC 9113
    limits.py             a named limit on each resource that a peer can consume
    headers.py            decoding, caching and validation of header blocks
    endpoint.py           the sans-I/O state machine that both ends of a connection share
    connection.py         the server end of a connection
    client_connection.py  the client end of a connection
    messages.py           the gRPC wire protocol: length-prefixed messages, headers, timeouts, trailers
    status.py             gRPC status codes
    call.py               the server side of one gRPC call, and the two kinds of method
    asgi.py               one non-gRPC request over HTTP/2, served by a callback or an ASGI application
    link.py               the adapter between a connection and an asyncio transport
    client.py             a gRPC channel to one server
    client_call.py        the client side of one gRPC call
    client_link.py        one client connection on asyncio
    dialling.py           connection setup: multiple addresses, proxies, TLS
    protocol.py           accepted connections; HTTP/1.1 and non-gRPC requests go to an ASGI server
    tls.py                the listener for a TLS port
    listening.py          closing a listener without leaking a connection that was just accepted
    unfinished.py         limits on incomplete requests, especially from unauthenticated clients
    untaken.py            limits on responses that unauthenticated clients have not read
    line.py               the admission queue for requests from unauthenticated clients
    lined_call.py         gRPC calls that wait in that queue
    paced.py              a transport that writes to the sockets of such clients in small chunks
    spare_files.py        a reserve of file descriptors that connections cannot use
    server.py             the server: listeners, and routing of methods by path
"""
