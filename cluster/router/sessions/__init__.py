"""Client sessions, single operations and watches, which gRPC, WebSockets and HTTP share.

session.py             sessions, which multiplex operations and watches on one stream
unary.py               runs single operations, and retries them within the caller's deadline
retries.py             the rules for those retries
gateway_session.py     numbers the writes without an idempotency key, so that a retry is recognized
delta_stream.py        streams one document's deltas, for gRPC's Watch and for HTTP
transfers.py           uploads a large file in chunks, for HTTP and typed gRPC
codec.py               converts messages to operations, and unary replies to messages
frames.py              the JSON encoding of session messages, for browsers
resumption.py          keeps a gRPC session open while its client replaces a lost stream
anonymous_throttle.py  backpressure for anonymous sessions
fairness.py            rate and stream limits per principal
redaction.py           hides from unauthorized clients whether a document exists
"""
