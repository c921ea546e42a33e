"""Generates typed clients from the schema of a document type: `moot space schema NAME --format FORMAT`.

python.py      generates an asyncio or synchronous Python class with one method per channel
typescript.py  generates TypeScript types and a thin, transport-independent wrapper
records.py     the input and output types of each record
names.py       name allocation and schema helpers that both generators share

The output depends only on the schema, so a generated file can be committed and checked for changes later.
"""
