"""The client-facing edge of a node: gRPC for clients and operators, and HTTP for documents that serve requests.

The gateway is independent of shards and storage. It uses the node only through the `Backend` protocol.

A session message arrives from `cluster.http2` in `documents.py`, and passes through `session_grpc.py`, `session.py`,
`codec.py`, `fairness.py` and `redaction.py` to the node. Its reply is queued in `session.py` until `session_grpc.py` encodes it
with `events.py` and writes it.

| file | what it does |
|---|---|
| `server.py` | the gRPC server; start here |
| `backend.py` | the interface to the node |
| `entrance.py` | the state that gRPC, WebSockets and HTTP share on one port |
| `calls.py` | helpers for all gRPC handlers: decoding, authentication, errors |
| `documents.py` | DocumentService |
| `unary.py` | runs single operations, and retries them within the caller's deadline |
| `session.py`, `session_grpc.py` | sessions, which multiplex operations and watches on one stream; their gRPC transport |
| `shared_stream.py` | multiplexes the sessions of many users on one gRPC stream |
| `resumption.py` | keeps a gRPC session open while its client replaces a lost stream |
| `anonymous_throttle.py` | backpressure for anonymous sessions |
| `grpc_stream.py` | the base class of gRPC session streams; detects clients that stop reading |
| `websocket_sessions.py` | browser sessions over WebSockets, which survive a reconnect |
| `websocket_protocol.py`, `frames.py` | the WebSocket protocol, and the JSON encoding of session messages |
| `client_files.py`, `static/moot` | the JavaScript client for browsers |
| `login_path.py`, `logins.py` | login discovery for web pages |
| `following.py` | streams one document's deltas, for gRPC's Watch and for HTTP |
| `npm_package.py` | writes the browser client as an npm package |
| `worker_leases.py` | leases asks to workers |
| `admin.py` | AdminService |
| `health.py`, `reflection.py` | grpc.health.v1, and server reflection |
| `unauthenticated_streams.py` | limits the streams that need no token |
| `codec.py` | converts messages to operations, and unary replies to messages |
| `events.py` | converts replies and deltas to session and watch messages |
| `identity.py`, `token_identity.py` | caller identity in a plain cluster; token authentication and revocation in a secure one |
| `guest_admission.py` | restricts guests to their spaces, and rate-limits new ones |
| `stream_token.py` | ends a stream when its token expires without renewal or is revoked |
| `roles.py`, `audit.py` | the roles that admin calls require, and the audit log |
| `refusing.py` | error responses for plaintext clients on a TLS port, and for excess connections |
| `limits.py` | the gateway's resource limits |
| `fairness.py` | rate and stream limits per principal |
| `redaction.py` | hides from unauthorized clients whether a document exists |
| `grpc_errors.py` | maps errors to gRPC statuses |
| `http_port.py` | serves HTTP on the gRPC port |
| `http_service.py` | assembles the HTTP and WebSocket handlers |
| `http_ranges.py` | range requests |
| `webhooks.py` | converts signed webhook deliveries to operations |
| `webhook_signatures.py` | the signature schemes of webhook providers |
| `webhook_secrets.py` | the file of webhook secrets |
| `http_files.py` | streaming uploads and downloads of large files |
| `upload_body.py` | reads the body of an upload in chunks |
| `http_server.py`, `http_connection.py` | the HTTP server, and one HTTP/1.1 connection |
| `http_health.py` | `/-/live` and `/-/ready` |
| `http_metrics.py` | `/-/metrics` in a secure cluster |
| `guard.py` | rejects cross-site and oversized HTTP requests |
| `hosting.py` | maps the URLs at a space's host name to its page, files and documents |
| `http.py` | converts HTTP requests to operations, and replies to responses |
| `http_replies.py` | converts a handler's reply to a response |
| `http_static.py` | serves static files |
| `compression.py` | compresses static files in a thread |
| `page_policy.py` | the Content Security Policy and other security headers |
| `http_direct.py` | the fast path for common requests, without a task or ASGI |
| `http_whole.py` | a fast parser for complete, common HTTP/1.1 requests |
| `http_watch.py` | watches as Server-Sent Events |
| `http_errors.py`, `error_pages.py` | maps errors to HTTP responses: JSON for programs, HTML for browsers |
| `http_date.py` | the Date header |
"""

from cluster.gateway.limits import Limits
from cluster.gateway.server import Gateway

__all__ = ["Gateway", "Limits"]
