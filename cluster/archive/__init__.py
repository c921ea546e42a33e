"""The format of the archive: object names, encodings and retention rules. This package performs no I/O.

names      the name of each kind of object
objects    the envelope that all objects share: header, compressed frames and digest
identity   the random id that distinguishes one archive from another
logs       log objects, which hold committed entries of many shards
bases      base backups, which hold the checkpoints of one shard
packs      the checkpoints of cold documents
history    old commands of documents
files      large files that documents reference
erased     erasure markers, which keep erased documents out of restores
hints      facts from the log that retention needs
retention  decides which objects are still needed
"""
