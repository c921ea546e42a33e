"""Tests for the size limit of a login's claims."""

import pytest

from cluster.errors import TooLarge
from cluster.foundation.session.claims import CLAIMS_BYTES_MAX, encode_claims


def test_claims_may_fill_their_limit_exactly():
    group = "x" * (CLAIMS_BYTES_MAX - len(encode_claims("", [""], 0, 0)))
    assert len(encode_claims("", [group], 0, 0)) == CLAIMS_BYTES_MAX
    with pytest.raises(TooLarge):
        encode_claims("", [f"{group}x"], 0, 0)
