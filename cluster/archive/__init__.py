"""What an archive in an object store contains: the names of its objects and their bytes. Nothing here talks to a store.

names      where each object is
objects    the form that all objects share: a header, compressed frames, a digest
identity   the id that tells one archive from another
logs       committed log entries of many shards
bases      records of one shard, behind which entries are replayed
packs      records of documents that nobody uses
history    old commands of documents
files      large files that documents name
erased     notes of what no restore may bring back
hints      what retention must know of the log
retention  what is still needed of all this
"""
