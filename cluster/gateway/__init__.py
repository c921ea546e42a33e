"""The edge of a node: gRPC for clients and operators, and HTTP for documents that answer requests.

The gateway knows nothing of shards or disks. All it uses of the node is the protocol `Backend`.

A message of a session comes from `cluster.http2` to `documents.py`, and goes through `session_grpc.py`, `session.py`,
`codec.py`, `fairness.py` and `redaction.py` to the node. Its reply waits in `session.py` until `session_grpc.py` writes it
with `events.py`.

| file | what it does |
|---|---|
| `server.py` | the gRPC server; begin here |
| `backend.py` | the interface to the node |
| `entrance.py` | what gRPC, WebSockets and HTTP at one port share |
| `calls.py` | what all gRPC handlers share: decoding, the caller, errors |
| `documents.py` | DocumentService |
| `unary.py` | runs single operations, and retries them within the caller's deadline |
| `session.py`, `session_grpc.py` | sessions: many operations and watches over one stream; that stream over gRPC |
| `shared_stream.py` | sessions of many users over one stream of gRPC |
| `anonymous_throttle.py` | the operations of a session without an account wait for room for their answers |
| `grpc_stream.py` | what both share: finds out who does not read |
| `websocket_sessions.py` | sessions of browsers over WebSockets; they outlive a lost connection |
| `websocket_protocol.py`, `frames.py` | the protocol of WebSockets, and messages as JSON |
| `client_files.py`, `static/moot` | the client for browsers, in JavaScript |
| `login_path.py`, `logins.py` | tells pages where people log in, and lets them get there |
| `following.py` | follows one document, for gRPC's Watch and for HTTP |
| `npm_package.py` | writes the same client as an npm package |
| `worker_leases.py` | hands out asks to workers |
| `admin.py` | AdminService |
| `health.py`, `reflection.py` | grpc.health.v1, and server reflection |
| `unauthenticated_streams.py` | few places for streams that need no token |
| `codec.py` | converts messages to operations, and replies of single calls to messages |
| `events.py` | converts replies and deltas to the messages of sessions and watches |
| `identity.py`, `token_identity.py` | who calls, in a plain and in a secure cluster, where tokens can be revoked |
| `stream_token.py` | ends a stream when its token does not count any more, unless the client renews it |
| `roles.py`, `audit.py` | who may administer a secure cluster, and the log of it |
| `refusing.py` | tells clients why they are not served: without TLS where there is TLS, or one too many |
| `limits.py` | bounds of a gateway |
| `fairness.py` | what each principal may use of it |
| `redaction.py` | does not tell strangers whether a document exists |
| `grpc_errors.py` | errors as gRPC statuses |
| `http_port.py` | HTTP on the port of gRPC |
| `http_service.py` | puts together what serves HTTP and WebSockets |
| `http_ranges.py` | sends parts of files |
| `http_files.py` | large files, on their way in and out |
| `http_server.py`, `http_connection.py` | the HTTP server, and one connection of HTTP/1.1 |
| `http_health.py` | `/-/live` and `/-/ready` |
| `http_metrics.py` | `/-/metrics` of a secure cluster |
| `guard.py` | refuses HTTP requests of other sites, and too large ones |
| `http.py` | converts HTTP requests to operations, and replies to responses |
| `http_direct.py` | answers usual requests without a task and without ASGI |
| `http_whole.py` | recognises a usual request of HTTP/1.1 that has arrived whole |
| `http_watch.py` | documents as Server-Sent Events |
| `http_errors.py`, `error_pages.py` | errors as HTTP responses: JSON, and pages for people |
| `http_date.py` | the time of each response |
"""

from cluster.gateway.limits import Limits
from cluster.gateway.server import Gateway

__all__ = ["Gateway", "Limits"]
