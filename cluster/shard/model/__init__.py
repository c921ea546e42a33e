"""The data types and node-wide state that the components of a shard share.

entries          the log format: commands, batched into entries
causes           the entries of other shards on which an entry depends
decoders         decoders that report malformed bytes as Moot errors
document         a document in memory, and its checkpoint
epochs           raises document epochs after a recovery from quorum loss
lifetime         how long a document may stay idle, and since when it has been
link_freshness   which copies of linked values their sources have confirmed
floors           what a shard remembers of its purged documents
parked           a document that lags behind because a command was interrupted
deduplication    exactly-once execution of messages between documents
digest           a running sum over applied entries, for comparing replicas
deployments      a space's deployments, and which code a document upgrades to
unlisted_code    upgrades from code that a space does not list
compilations     which nodes have compiled which code
files            a node's state for large files
uploads          uploads in progress
settings         the settings of spaces
usage            metered usage, and the balances of spaces
recent_work      which documents and clients have recently used this node's time
fair_shares      decaying CPU usage per space and principal
message_chains   detects documents that message each other without end
traces           the traces that pass through a node
failures         how failures of document code are recorded
read_observer    how reads report failures in document code
cluster_metadata the replicated state of the system shard
metadata_cache   a node's local copy of the cluster metadata
program_cache    a node's compiled programs
"""
