"""The format of the archive: object names, encodings and retention rules. This package performs no I/O.

names.py            the name of each kind of object
objects.py          the envelope that all objects share: header, compressed frames and digest
identity.py         the random id that distinguishes one archive from another
logs.py             log objects, which hold committed entries of many shards
bases.py            base backups, which hold the checkpoints of one shard
packs.py            the checkpoints of cold documents
history.py          old commands of documents
files.py            large files that documents reference
erasure_markers.py  erasure markers, which keep erased documents out of restores
hints.py            facts from the log that retention needs
retention.py        decides which objects are still needed
"""
