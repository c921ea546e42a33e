"""Sends an actor's HTTP requests over real connections.

Like a well-behaved webhook sender, it retries a request with the same Idempotency-Key until it gets a response or times out.
"""

from __future__ import annotations

import asyncio
import http.client
import itertools
import secrets
import ssl
import time
from collections.abc import Mapping, Sequence
from typing import Any, Final
from urllib.parse import quote, urlencode

import msgspec

from chaos.authored.payloads import decoded
from cluster.chaos.actor import Call
from cluster.client.credentials import Credentials
from cluster.client.trust import trusted_certificates
from cluster.documents.http.calls import Answer
from cluster.documents.http.multi_dict import grouped
from cluster.documents.http.requests import RESPONSE_HEADERS, Request
from cluster.documents.http.requests import decode_request as request_of
from cluster.errors import Applied, OutcomeUnknown
from cluster.foundation.session.failures import error_of
from cluster.foundation.session.operations import Failure
from cluster.ids import DocumentId

AGAIN_S: Final = 0.1
FAILED: Final = 400
"""The lowest status that may indicate a cluster error."""


class HttpClient:
    """An HTTP client for one user's requests.

    addresses: the gateways, in the order in which they are tried.
    proof: the credentials, as keyword arguments for `connect`.
    """

    def __init__(self, addresses: Sequence[str], proof: Mapping[str, Any], patience_s: float) -> None:
        self._addresses = addresses
        self._credentials = Credentials(**proof)
        self._patience_s = patience_s

    async def send(self, document: DocumentId, call: Call) -> Answer:
        """Send a request. Raises the document's refusal, another ClusterError, or OutcomeUnknown on timeout."""
        request = request_of(call.request)
        headers = dict(await self._credentials.metadata()) | request.headers | {"idempotency-key": secrets.token_hex()}
        if request.media_type:
            headers["content-type"] = request.media_type
        ends_s = time.monotonic() + self._patience_s
        for address in itertools.cycle(self._addresses):
            left_s = ends_s - time.monotonic()
            if left_s <= 0:
                break
            try:
                answer = await asyncio.to_thread(self._ask, address, document, request, headers, left_s)
            except (OSError, http.client.HTTPException):
                await asyncio.sleep(AGAIN_S)  # the node is unreachable
                continue
            failure = _failure_in(answer)
            if failure is None:
                return answer
            if not failure.retryable:
                raise error_of(failure)
            await asyncio.sleep(AGAIN_S)
        raise OutcomeUnknown("the request timed out", applied=Applied.UNKNOWN)

    def _ask(
        self, address: str, document: DocumentId, request: Request, headers: Mapping[str, str], timeout_s: float
    ) -> Answer:
        """Make one blocking attempt. Runs in a separate thread."""
        connection = http.client.HTTPConnection(address, timeout=timeout_s)
        try:
            connection.connect()
            if self._credentials.secure:
                name = self._credentials.server_name or connection.host
                trusted = ssl.create_default_context(cadata=trusted_certificates(self._credentials.ca) or None)
                connection.sock = trusted.wrap_socket(connection.sock, server_hostname=name)
                headers = {**headers, "host": name}
            query = f"?{urlencode(grouped(request.query), doseq=True)}" if request.query else ""
            path = f"/{document.space}/{quote(document.key, safe='')}{quote(request.path)}"
            connection.request(request.method, f"{path}{query}", request.body or None, dict(headers))
            answer = connection.getresponse()
            kept = {name.lower(): value for name, value in answer.getheaders() if name.lower() in RESPONSE_HEADERS}
            return Answer(answer.status, answer.read(), answer.getheader("content-type", ""), kept)
        finally:
            connection.close()


def _failure_in(answer: Answer) -> Failure | None:
    """Return the cluster error in a response, or None if the response came from the document."""
    try:
        error = decoded(answer.body)["error"] if answer.status >= FAILED else {}
        return Failure(
            error["reason"],
            error.get("message", ""),
            error["retryable"],
            error["applied"],
            details=error.get("details", {}),
        )
    except (msgspec.DecodeError, KeyError, TypeError):
        return None
