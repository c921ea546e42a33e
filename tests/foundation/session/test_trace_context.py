"""Tests for the `traceparent` header of W3C Trace Context."""

import pytest

from cluster.foundation.session.trace_context import parent_of, text_of, traceparent_in

TRACE, SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"


def test_a_trace_context_is_parsed_and_formatted():
    parent = parent_of(f"00-{TRACE}-{SPAN}-01")
    assert parent == (bytes.fromhex(TRACE + SPAN), True)
    assert text_of(parent.context) == f"00-{TRACE}-{SPAN}-01"
    assert parent_of(f"00-{TRACE}-{SPAN}-02").sampled is False
    assert parent_of(f"cc-{TRACE}-{SPAN}-01-what-comes-later").sampled is True


@pytest.mark.parametrize(
    "text",
    [
        "",
        "tea",
        f"ff-{TRACE}-{SPAN}-01",
        f"00-{TRACE}-{SPAN}-01-more",
        f"00-{TRACE.upper()}-{SPAN}-01",
        f"00-{'0' * 32}-{SPAN}-01",
        f"00-{TRACE}-{'0' * 16}-01",
        f"00-{TRACE}-{SPAN}-1",
        f"00-{TRACE}-{SPAN}-01\n",
        f"cc-{TRACE}-{SPAN}-01-{'x' * 1_000}",
    ],
)
def test_a_malformed_trace_context_is_ignored(text):
    assert parent_of(text) is None


def test_a_trace_context_is_found_in_headers_and_metadata():
    assert traceparent_in([(b"host", b"a"), (b"traceparent", b"00")]) == "00"
    assert traceparent_in((("moot-principal", "ann@acme"), ("traceparent", "01"))) == "01"
    assert traceparent_in([]) == ""
