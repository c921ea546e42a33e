"""The data that a shard works on.

entries          what the log holds: commands, batched into entries
causes           the entries of other shards on which an entry depends
decoders         turn bytes that do not decode into errors of Moot
document         a document in memory, and its durable record
epochs           how documents continue after a shard lost its majority
parked           a document that lags behind because a command was interrupted
deduplication    what a document remembers of others that send it something, so that each item runs once
digest           one number per entry, to compare what replicas applied
deployments      the code of a space, in order, and which code a document gets next
compilations     which nodes have compiled which code
files            what a node knows of large files
uploads          files that clients are uploading
settings         what owners have set for their spaces
usage            what documents cost, and the balances of spaces
recent_work      whose work took the time of this node lately
fair_shares      what spaces and principals have cost a node lately
traces           what a node knows of the traces that go through it
read_observer    how reads report failures of the author's code
cluster_metadata the replicated state of the system shard
metadata_cache   a node's local copy of the cluster metadata
program_cache    a node's compiled programs
"""
