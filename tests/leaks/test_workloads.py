"""Tests that running nodes leave no cyclic garbage in the frozen heap."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.pythons import ROOT


@pytest.mark.slow
def test_workloads_leak_only_the_planted_cycle():
    command = [sys.executable, "-m", "tests.leaks.workloads"]
    leaked = json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True, timeout=300).stdout)
    assert leaked == {"list": 1}, "break these cycles when their owner ends, or see cluster.foundation.frozen_heap"
