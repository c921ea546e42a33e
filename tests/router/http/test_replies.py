"""Tests for the HTTP response that a handler's reply becomes."""

import json

import pytest

from cluster.foundation.session.operations import Reply
from cluster.router.http.replies import answer_of


@pytest.mark.parametrize(
    ("media_type", "request_headers", "timing"),
    [
        ("text/html", {}, b'moot;desc="c0de"'),
        ("text/html", {"authorization": "Bearer token"}, b'moot;desc="c0de", moot-user'),
        ("text/plain", {}, None),
    ],
)
def test_a_page_learns_its_code_version_and_whether_its_request_had_credentials(media_type, request_headers, timing):
    payload = json.dumps({"status": 200, "text": "Hello", "media_type": media_type, "code": "c0de"}).encode()
    _, headers, _ = answer_of(Reply(1, 1, 7, payload), request_headers, reads=True)
    assert dict(headers).get(b"server-timing") == timing
