"""The unready documents of a stand-in for `DocumentCache`."""

from cluster.shard.persistence.budget import CacheBudget
from cluster.shard.persistence.unready import UnreadyDocuments
from cluster.shard.scheduling.read_scheduler import ReadScheduler


def make_unready(**fields):
    """Return documents in the given states, such as `held={name}`."""
    unready = UnreadyDocuments(CacheBudget(0), ReadScheduler())
    for field, value in fields.items():
        setattr(unready, field, value)
    return unready
