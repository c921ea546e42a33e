"""Tests for signal handling in `moot worker`: which signals let running functions finish."""

from __future__ import annotations

import asyncio
import os
import signal
from unittest.mock import Mock

import pytest

from cluster.cli.project.worker import _stop
from cluster.foundation.command_errors import Exit


def test_only_ctrl_c_interrupts_a_graceful_shutdown(monkeypatch: pytest.MonkeyPatch) -> None:
    """systemd tells all processes of a service, and the first one tells the others again."""
    ended, stop = Mock(), asyncio.Event()
    monkeypatch.setattr(os, "_exit", ended)
    _stop(stop, signal.SIGTERM)
    _stop(stop, signal.SIGTERM)
    assert (stop.is_set(), ended.called) == (True, False)
    _stop(stop, signal.SIGINT)
    ended.assert_called_once_with(Exit.INTERRUPTED)
