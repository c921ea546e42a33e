"""Tests for the links to write-ahead logs on plain files: which names exist after each operation."""

import os
import threading
from contextlib import suppress

import pytest

from cluster.shard.storage.wal import links as module
from cluster.shard.storage.wal.links import WalLinks, link_logs, restore_logs


class Directory:
    """The linked logs 4 and 5 of a database that needs all logs from number `oldest` on."""

    def __init__(self, path):
        self.path = path
        self.oldest = 4
        self.restored = 0
        for number in (4, 5):
            (path / f"{number}.log").write_bytes(b"batch")
        self.links = WalLinks(path, lambda: self.oldest, self.count_restored)
        self.links.update(wait=True)

    def count_restored(self):
        self.restored += 1

    def names(self):
        return " ".join(sorted(os.listdir(self.path)))

    def delete(self, *names):
        for name in names:
            (self.path / name).unlink()

    def set_time(self, ns):
        os.utime(self.path, ns=(ns, ns))


@pytest.fixture
def directory(tmp_path):
    return Directory(tmp_path)


def is_open(status):
    """Whether this process has a descriptor of the file with this status."""
    for name in os.listdir("/dev/fd"):
        with suppress(OSError):  # such as the descriptor of the listing itself
            if os.path.samestat(os.fstat(int(name)), status):
                return True
    return False


@pytest.mark.parametrize("change", ["nothing", "created", "deleted", "obsolete"])
def test_links_are_outdated_by_a_change_even_if_the_timestamp_hides_it(directory, change):
    directory.set_time(10**9)
    directory.links.update()

    if change == "deleted":
        directory.delete("5.log")
    elif change == "obsolete":
        directory.oldest = 5
    directory.set_time(2 * 10**9 if change == "created" else 10**9)
    assert directory.links.is_outdated == (change != "nothing")


def test_links_stay_outdated_until_a_log_is_found(directory):
    directory.delete("4.log", "4.wal", "5.log", "5.wal")
    directory.links.update()
    assert not directory.links.has_logs
    assert directory.links.is_outdated


@pytest.mark.parametrize(("oldest", "names", "restored"), [(4, "4.log 4.wal 5.log 5.wal", 2), (5, "5.log 5.wal", 1)])
def test_an_update_restores_and_reports_exactly_the_needed_logs(directory, oldest, names, restored, caplog):
    directory.delete("4.log", "5.log")
    directory.oldest = oldest
    directory.links.update(wait=True)
    assert (directory.names(), directory.restored, len(caplog.messages)) == (names, restored, restored)


@pytest.mark.parametrize("wait", [True, False])
def test_an_obsolete_log_is_freed_by_another_thread_unless_the_caller_waits(directory, wait, monkeypatch):
    threads = []
    monkeypatch.setattr(threading.Thread, "start", lambda thread: threads.append(thread))
    obsolete = (directory.path / "4.log").stat()
    directory.delete("4.log")
    directory.oldest = 5

    directory.links.update(wait=wait)
    assert directory.names() == "5.log 5.wal"
    assert is_open(obsolete) != wait
    for thread in threads:
        thread.run()
    assert not is_open(obsolete)


def test_the_deletion_of_obsolete_logs_is_durable(directory, monkeypatch):
    durable = [directory.names()]
    monkeypatch.setattr(module, "sync_directory", lambda path: durable.append(directory.names()))
    directory.oldest = 5
    directory.links.delete_obsolete()
    assert durable[-1] == "5.log 5.wal"


def test_an_append_is_confirmed_only_if_a_named_log_has_grown(directory):
    (directory.path / "5.log").write_bytes(b"")
    assert directory.links.confirm_append()
    assert not directory.links.confirm_append()

    (directory.path / "5.log").write_bytes(b"batch")
    assert directory.links.confirm_append()
    assert directory.links.sizes == {directory.path / "4.log": 5, directory.path / "5.log": 5}


@pytest.mark.parametrize(("deleted", "reports"), [(["4.log"], 0), (["4.log", "5.log"], 2)])
def test_a_start_restores_every_log_and_blames_another_program_only_if_none_was_left(directory, deleted, reports, caplog):
    directory.delete(*deleted)
    restore_logs(directory.path)
    assert (directory.names(), len(caplog.messages)) == ("4.log 4.wal 5.log 5.wal", reports)


def test_an_obsolete_log_gets_no_link(directory):
    directory.delete("4.wal", "5.wal")
    assert list(link_logs(directory.path, 5)) == [directory.path / "5.log"]
    assert directory.names() == "4.log 5.log 5.wal"


def test_a_copied_link_is_replaced_but_the_link_of_a_rotated_log_is_kept(directory):
    path = directory.path
    directory.delete("4.wal", "5.log")
    (path / "4.wal").write_bytes(b"batch")
    (path / "5.log").touch()

    link_logs(path)
    assert (path / "4.wal").samefile(path / "4.log")
    assert (path / "5.wal").read_bytes() == b"batch"
