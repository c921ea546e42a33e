"""Tests for `moot chaos drill` with real processes."""

import pytest

from tests.cli.terminal import called


@pytest.mark.extended
def test_the_drill_repairs_every_disaster_with_the_commands_that_it_prints(tmp_path):
    done = called("chaos", "drill", "--timeout", "60", cwd=tmp_path)
    assert done.code == 0, done.out
    assert done.out.count("Verified: every shard accepts commands") == 4
    for command in ("shards isolate", "backup verify", "shards recover --lost n2,n3", "backup restore", "backup release"):
        assert f"$ moot {command}" in done.out
