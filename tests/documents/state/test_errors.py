"""Tests which messages of refusals count as generated, and are therefore withheld if they could quote hidden data."""

from dataclasses import dataclass

import pytest

from cluster.documents.state.errors import Refused, is_text_made


@dataclass
class Taken(Refused):
    name: str


@pytest.mark.parametrize(("format", "expected"), [(3, False), (4, True)])
def test_a_message_of_one_string_field_counts_as_generated_from_format_4_on(format, expected):
    assert is_text_made(Taken("ann"), format) is expected
    assert not is_text_made(Refused("it is taken"), format)
