"""The HTTP and WebSocket API: requests to documents, watches, files and browser sessions.

app.py                 converts HTTP requests to operations, and replies to responses
guard.py               rejects cross-site and oversized HTTP requests
virtual_hosts.py       maps the URLs at a space's host name to its page, files and documents
replies.py             converts a handler's reply to a response
responses/             errors, security headers, ranges and compression
watch.py               watches as Server-Sent Events
static_files.py        serves static files
files.py               streaming uploads and downloads of large files
upload_body.py         reads the body of an upload in chunks
webhooks.py            converts signed webhook deliveries to operations
connection.py          one HTTP/1.1 connection
fast_parser.py         a fast parser for complete, common HTTP/1.1 requests
fast_path.py           the fast path for common requests, without a task or ASGI
date.py                the Date header
websocket_sessions.py  browser sessions over WebSockets, which survive a reconnect
websocket_work.py      leases asks to a worker over its WebSocket session
websocket_protocol.py  the sans-I/O server side of the WebSocket protocol
client_files.py        serves the JavaScript client for browsers
login_path.py          `/-/login`: login discovery for web pages
health.py              `/-/live` and `/-/ready`
metrics.py             `/-/metrics` in a secure cluster
"""
