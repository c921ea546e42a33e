"""The protection of RocksDB's write-ahead logs.

links.py     hard links that protect the logs from log cleaners
audit.py     the check that the open logs still hold what RocksDB wrote
recovery.py  the logs' format, and their validation before they are opened
"""
