"""Infers the record that the asks of each answer handler send. Only the schema uses the result, so it never affects replay.

ask_index.py  collects the asks, variables and annotations of the source, before any of it runs
kinds.py      determines what an expression evaluates to, from that index and the executed modules
inference.py  combines the asks of each handler
"""
