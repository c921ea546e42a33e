"""The unready documents of the stand-ins for `DocumentCache`."""

from cluster.shard.persistence.budget import CacheBudget
from cluster.shard.persistence.cache import DocumentCache
from cluster.shard.persistence.unready import UnreadyDocuments
from cluster.shard.scheduling.read_scheduler import ReadScheduler


def make_unready(**fields):
    """Return documents in the given states, such as `held={name}`."""
    unready = UnreadyDocuments(CacheBudget(0), ReadScheduler())
    for field, value in fields.items():
        setattr(unready, field, value)
    return unready


class FakeCache:
    """The base of a stand-in for `DocumentCache`. A test lists the documents that are `held` or `busy`."""

    held = busy = ()
    is_readable = DocumentCache.is_readable
    peek_if_readable = DocumentCache.peek_if_readable
    unreadable_names = DocumentCache.unreadable_names

    @property
    def unready(self):
        return make_unready(held=self.held, busy=self.busy)
