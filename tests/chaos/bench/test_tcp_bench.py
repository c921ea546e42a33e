"""Tests that the benchmark over real TCP runs, and prints its table."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.end_to_end.hosts import ROOT, why_not


@pytest.mark.extended
@pytest.mark.skipif(bool(why_not()), reason=why_not())
@pytest.mark.skipif(not Path("/dev/net/tun").exists(), reason="needs a TUN device")
@pytest.mark.skipif(shutil.which("etcd") is None, reason="needs the Debian package etcd-server")
def test_a_short_run_compares_both_systems_across_the_delay():
    options = ("--parts=steady", "--round-trip-ms=20", "--rate=20", "--seconds=0.5", "--repeat=1")
    command = [sys.executable, "-m", "chaos.bench.tcp", *options]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr

    header, *rows = [line.split() for line in done.stdout.splitlines()]
    assert header == ["moot", "etcd", "ratio", "load"]
    assert [row[:2] for row in rows] == [["steady", "p50"], ["steady", "p99"]]
    assert all(int(ms) >= 20 for row in rows for ms in row[2:4]), "no write can commit in less than a round trip"
