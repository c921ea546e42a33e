"""Tests for the sizes of the reads with which a time slice works through the log."""

from itertools import islice

from cluster.shard.persistence.read_ahead import read_sizes


def test_reads_double_up_to_their_limit():
    assert list(islice(read_sizes(20_000), 5)) == [4_096, 8_192, 16_384, 20_000, 20_000]
