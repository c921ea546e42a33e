"""The router tier: serves clients over gRPC, WebSockets and HTTP, authenticates them, and finds the leaders of their shards.

Every node runs this tier, and `cluster.node.router` runs it without replicas. Its servers, together called the gateway, use the
node only through the `Backend` protocol.

A session message arrives from `cluster.foundation.http2` in grpc/documents.py, and passes through grpc/session.py and then
session.py, codec.py, fairness.py and redaction.py in sessions/ to the node. Its reply is queued in sessions/session.py until
grpc/session.py encodes it with grpc/events.py and writes it.

server.py        the gRPC server; start here
backend.py       the interface to the node
routing.py       finds a document's shard and that shard's leader
grpc/            the gRPC services and session streams
http/            (optional) the HTTP and WebSocket API
sessions/        the sessions, single operations and watches that all transports share
auth/            authentication and authorization
port_state.py    the state that gRPC, WebSockets and HTTP share on one port
calls.py         helpers for all gRPC handlers: decoding, authentication, errors
grpc_errors.py   maps errors to gRPC statuses
rejection.py     error responses for plaintext clients on a TLS port, and for excess connections
limits.py        the gateway's resource limits
http_port.py     (optional) serves HTTP on the gRPC port
http_service.py  (optional) assembles the HTTP and WebSocket handlers
http_server.py   (optional) the HTTP/1.1 server
static/          the JavaScript client for browsers
"""
