"""What a test does if the machine lacks something that CI must have."""

from __future__ import annotations

import os
from typing import NoReturn

import pytest


def skip_outside_ci(reason: str) -> NoReturn:
    """Skip the test, or fail it in CI, where nobody would notice the skip."""
    if os.environ.get("CI"):
        pytest.fail(reason)
    pytest.skip(reason)
