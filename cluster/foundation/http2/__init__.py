"""An HTTP/2 server and client for gRPC, optimized for batching many calls into each socket read and write.

`grpc.aio` passes each call through a thread and several event-loop iterations. This package handles all frames from one socket
read together, and sends all responses from one loop iteration in one write.

frames.py          the frame encoding of RFC 9113
limits.py          a named limit on each resource that a peer can consume
compression.py     the HPACK decoder
headers.py         decoding, caching and validation of header blocks
endpoint.py        the sans-I/O state machine that both ends of a connection share
server/            the server: listeners, calls and admission control
client/            the client: channels, calls and connection setup
messages.py        the gRPC wire protocol: length-prefixed messages, headers, timeouts, trailers
status.py          gRPC status codes
link.py            the adapter between a connection and an asyncio transport
addresses.py       parsing and formatting `host:port`
listening.py       disabling Nagle's algorithm, and closing a listener without leaking a connection
pipelining.py      concurrent calls for the chunks of a file, for clients and the HTTP gateway
dual_stack.py      listeners that accept both IPv6 and IPv4
chunked_writes.py  a transport that writes to the sockets of unauthenticated clients in small chunks
"""
