"""The name of `redacted_export` up to release 0.4."""

from cluster.replay.redacted_export import instance_of, seen_past

__all__ = ["instance_of", "seen_past"]
