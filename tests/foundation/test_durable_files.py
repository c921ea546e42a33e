"""Tests of atomic file replacement."""

from cluster.foundation.durable_files import replace_file, replacing


def test_overlapping_replacements_each_leave_a_whole_file(tmp_path):
    path = tmp_path / "context.toml"
    with replacing(path) as slow:
        slow.write(b"begun first, ")
        replace_file(path, b"begun second")
        assert path.read_bytes() == b"begun second"
        slow.write(b"finished last")

    assert path.read_bytes() == b"begun first, finished last"
    assert list(tmp_path.iterdir()) == [path]
