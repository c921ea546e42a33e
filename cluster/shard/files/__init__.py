"""Large files in a shard: their uploads, and the references that commands make to them.

state.py       a node's state for large files
uploads.py     uploads in progress
references.py  accepts large files and validates references to them
chunks.py      serves the chunks of files
"""
