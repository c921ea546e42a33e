"""HTTP requests in tests: `alice.http.get("/feed")` runs the same handler as a node does and returns its response.

The HTTP server is bypassed. The principal is the visitor's, and refusals and errors are raised instead of encoded.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from cluster.documents.http.calls import Answer, Requests, answer_of

Run = Callable[[str, bytes], dict[str, Any]]
"""Executes a request, given its method and payload, and returns the response in JSON form."""


class Http(Requests[Answer]):
    """A visitor's client for the HTTP handlers of a simulated document.

    Every method can raise the document's refusals, HandlerFailed, BudgetExceeded, PermissionDenied, TooLarge, or UnknownRoute
    if no route matches.
    """

    def __init__(self, run: Run) -> None:
        super().__init__(lambda request, payload, _: self.run(request.method, payload))
        self._run = run

    def head(self, path: str, headers: Mapping[str, str] | None = None) -> Answer:
        """Like `get`, but without the response body."""
        return replace(self.get(path, headers), body=b"")

    def run(self, method: str, payload: bytes) -> Answer:
        """Send a request whose payload is already encoded."""
        return answer_of(self._run(method, payload), payload)
