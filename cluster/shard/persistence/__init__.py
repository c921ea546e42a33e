"""Documents between memory and disk.

cache           which documents are in memory, and when their records are written
pending_work            goes through the documents for which something waits, a few at a time
snapshot        the stored state of a replica as a whole: read in pieces, received, switched to
old_history     cuts histories so that the rest can still be run
last_rows       leaves the last command of a document that nobody uses to the archive
erased_history  keeps erased and deleted history away from replicas that get history from others
split_data      moves the documents of a split to the new shard
"""
