"""The parts of a gRPC response."""

from __future__ import annotations

from cluster.foundation.http2.headers import literal

HEAD = b"\x83\x86" + literal(b":path", b"/a") + literal(b":authority", b"here")
ANSWER = [(":status", "200"), ("content-type", "application/grpc")]
TRAILERS = [("grpc-status", "0")]
