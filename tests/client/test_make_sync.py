"""Tests the command that writes and checks the blocking client."""

from cluster.client import make_sync


def test_a_check_fails_until_the_outdated_file_is_written(tmp_path, monkeypatch):
    made = tmp_path / "sync.py"
    made.write_text("old")
    monkeypatch.setattr(make_sync, "MADE", made)
    monkeypatch.setattr(make_sync, "generate", lambda: "new")

    def run(*options):
        monkeypatch.setattr("sys.argv", ["make_sync", *options])
        return make_sync.main(), made.read_text()

    assert [run("--check"), run(), run("--check")] == [(1, "old"), (0, "new"), (0, "new")]
