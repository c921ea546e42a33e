"""The data types and node-wide state that the components of a shard share.

entries.py           the log format: commands, batched into entries
causes.py            the entries of other shards on which an entry depends
decoders.py          decoders that report malformed bytes as Moot errors
document.py          a document in memory, and its checkpoint
events.py            buffers the events that a document has emitted until its viewers are served
code/                deployments and compiled programs
epochs.py            raises document epochs after a recovery from quorum loss
lifetime.py          a document's idle timeout, and the start of its idle period
link_freshness.py    which copies of linked values their sources have confirmed
purge_summary.py     a shard's summary of its purged documents
parked.py            a document that lags behind because a command was interrupted
deduplication.py     exactly-once execution of messages between documents
outbox_queries.py    queries about messages between documents
digest.py            a running sum over applied entries, for comparing replicas
settings.py          the settings of spaces
usage.py             metered usage, and the balances of spaces
message_chains.py    detects unbounded chains of messages between documents
failures.py          how failures of document code are recorded
failed_commands.py   a document's record of the failed commands that nobody retries
read_observer.py     how reads report failures in document code
cluster_metadata.py  the replicated state of the system shard
metadata_cache.py    a node's local copy of the cluster metadata
"""
