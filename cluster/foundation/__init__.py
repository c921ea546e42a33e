"""The bottom layer: configuration, protocols and utilities that the other packages share.

It imports none of the other nine packages, so clients and nodes can both build on it.

session/                both sides of the client protocol: sequence numbers, retries and flow control
http2/                  the HTTP/2 server and client, and the gRPC wire protocol
security/               the secrets, certificates and tokens of a secure cluster
config.py               node configuration
environment.py          the environment variables of Kubernetes and OpenTelemetry
access.py               the access control state of a secure cluster
consent.py              the plans of operations that can lose data or widen access
guests.py               the tokens and principals of guests
payloads.py             the types of the bytes that replies, deltas and events may carry
logs.py                 structured logging, as text or JSON
command_errors.py       the exit codes and expected failures of `moot` commands
suggestions.py          builds the `moot` commands that messages suggest
humanize.py             formats numbers, sizes and durations for display
durable_files.py        replaces small files atomically and durably
private_directories.py  keeps data and secrets directories private and out of git
text_files.py           decodes text, JSON, TOML and PEM files
decoding.py             the exceptions that decoding untrusted input can raise
zstd.py                 Zstandard compression, imported on first use
window.py               limits the bytes that a transfer has in flight
sized_cache.py          an LRU cache that is bounded in bytes
frozen_heap.py          frees retired reference cycles without a full garbage collection
empty.py                shared empty containers
python_support.py       the Python versions that run nodes and documents
import_alias.py         the package's name, and the alias `moot` for a checkout
"""
