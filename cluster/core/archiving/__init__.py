"""Ships what the shards led here have to an archive in an object store.

archiver   the whole: what is kept for the archive, what is told to other nodes
identity   which archive the store is
ownership  whether it holds this cluster's history
survey     who has written to it, and what they shipped last
known      the shards and lines that this cluster can explain
evidence   what a recovery needs to answer the same question
audit      whether it still has what it has acknowledged
scrub      whether that can still be read
metadata  whether it has the decisions that a restore needs
uploads    objects on their way to the store, and what is tried again
logs       committed log entries
erasures   notes of what the entries have erased
bases      the records of one shard after the other
files      large files
history    old commands, before they are deleted from the disks
packing    documents that nobody uses leave the disks
fetching   and come back when somebody does
lost_files large files that no node has come back
lost_packs packs that the archive lacks or has damaged
lost_code  code that no node has comes back
downloads  objects that are wanted of the store
base_queue which shard is next
code       bundles
config     intervals and bounds
"""
