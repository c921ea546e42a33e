"""Reads a shard's stored history."""


def all_rows(history, after=b""):
    """The name and body of every row after a name."""
    return [history.unseal(*row) for row in history.walk(after)]
